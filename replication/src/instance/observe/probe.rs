//! The probe reads a member's role, WAL positions and replication state. It is cheap and has a deadline, and it reports unknown values as
//! unknown. On a primary, it also terminates WAL senders that pose as members or that members need.

use crate::instance::config::sync_standby_names;
use crate::instance::connection::local_sql::{IN_RECOVERY, NoConnection, STATEMENT_TIME_MAX, Sql};
use crate::instance::connection::process_titles;
use crate::instance::connection::role_names;
use crate::instance::disk::promotion_file::Promotion;
use crate::instance::handle::applied_config::Applied;
use crate::instance::handle::processes::postgres_processes;
use crate::instance::handle::waiting_logins::is_standby_start;
use crate::instance::lifecycle::promote::promotion_of;
use crate::instance::wal::end_of_wal::{self, WalSeen};
use crate::instance::wal::timelines::{self, timeline_of_file};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::proc::{ProcessId, Stat};
use crate::slowness::stretch;
use pgstead_types::report::wal_marks::Replay;
use pgstead_types::report::{PostgresSeen, PrimarySeen, ReceiverSeen, SenderSeen, StandbySeen};
use pgstead_types::{Incarnation, Lsn, Tick, Timeline};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// The deadline of a whole probe, after which Postgres counts as unresponsive. A healthy Postgres answers within a few milliseconds.
const PROBE_TIME_MAX: Duration = Duration::from_secs(3);

/// The WAL senders reserved per member, for streaming and a base backup. The same number is reserved for one future member.
const SENDERS_OF_MEMBER: usize = 2;

/// Reads a standby's WAL receiver and physical slots. The probe sends it together with the statements of [`end_of_wal`].
const STANDBY: &str = "SELECT json_build_object(\
      'streaming', status = 'streaming', \
      'slots', (SELECT coalesce(json_agg(slot_name), '[]') FROM pg_get_replication_slots() \
        WHERE slot_type = 'physical' AND wal_status IS DISTINCT FROM 'lost'), \
      'has_heard', last_msg_receipt_time <> last_msg_send_time, \
      'silent_ms', greatest(0, (extract(epoch from clock_timestamp() - last_msg_receipt_time) * 1000)::bigint)) \
     FROM (VALUES (1)) AS one LEFT JOIN pg_stat_wal_receiver ON true";

const ASKING_STANDBY: &str = "query the status of a standby";

/// The views of these functions join `pg_authid` and `pg_database`, and would wait for a lock on them.
const PRIMARY: &str = "SELECT json_build_object(\
     'flushed', pg_current_wal_flush_lsn(), \
     'file', pg_walfile_name(pg_current_wal_insert_lsn()), \
     'sync_names', current_setting('synchronous_standby_names'), \
     'senders_max', current_setting('max_wal_senders')::int, \
     'slots', (SELECT coalesce(json_agg(slot_name), '[]') FROM pg_get_replication_slots() \
        WHERE slot_type = 'physical' AND wal_status IS DISTINCT FROM 'lost'), \
     'senders', (SELECT coalesce(json_agg(json_build_object(\
        'pid', pid, 'counts', sync_priority > 0, 'name', application_name, 'streaming', sender.state = 'streaming', \
        'flushed', flush_lsn, 'replayed', replay_lsn, 'replied', reply_time, 'dn', ssl_client_dn) ORDER BY backend_start), '[]') \
        FROM pg_stat_get_wal_senders() AS sender JOIN pg_stat_get_activity(NULL) USING (pid)))";

#[derive(Deserialize)]
struct ReceiverRow {
    streaming: Option<bool>,
    /// False until the first message. The silence then includes the login.
    has_heard: Option<bool>,
    silent_ms: Option<u64>,
    slots: Vec<String>,
}

#[derive(Deserialize)]
struct PrimaryRow {
    flushed: Lsn,
    file: String,
    sync_names: String,
    senders_max: usize,
    slots: Vec<String>,
    /// The WAL senders, oldest first.
    senders: Vec<SenderRow>,
}

#[derive(Deserialize)]
struct SenderRow {
    pid: i32,
    counts: bool,
    name: String,
    streaming: Option<bool>,
    flushed: Option<Lsn>,
    replayed: Option<Lsn>,
    replied: Option<String>,
    dn: Option<String>,
}

impl Instance {
    /// Reads the state of the member's Postgres from its guard and through SQL.
    pub async fn probe(&self) -> PostgresSeen {
        let unresponsive = |why: String| PostgresSeen::Unresponsive { why };
        let status = match self.guard_status().await {
            Ok(status) => status,
            Err(error) => return unresponsive(error.with_causes()),
        };
        let Some(status) = status else {
            return match postgres_processes(&self.config()) {
                Ok(left) if left.is_empty() => PostgresSeen::Down { clean: self.clean_stop().await },
                Ok(left) => unresponsive(format!("the guard is gone and {} processes are left", left.len())),
                Err(error) => unresponsive(error.with_causes()),
            };
        };
        let Some(postmaster) = status.postmaster else {
            return if status.tree_empty {
                PostgresSeen::Down { clean: self.clean_stop().await }
            } else {
                unresponsive("the postmaster has exited and some of its processes are left".to_string())
            };
        };
        // The kept backend answers without its postmaster. Short waits for the disk are normal, so one sight of it unblocked is enough.
        let begun = Tick::now();
        while is_blocked(postmaster) {
            if Tick::now().since(begun) > stretch(PROBE_TIME_MAX) {
                return unresponsive("the postmaster is stopped or blocked, and accepts no connection".to_string());
            }
            crate::slowness::pause(Duration::from_millis(5)).await;
        }
        match tokio::time::timeout(stretch(PROBE_TIME_MAX), self.observe_postgres(postmaster)).await {
            Ok(Ok(seen)) => {
                if let PostgresSeen::Standby(StandbySeen { receiver: Some(receiver), .. }) = &seen
                    && let Err(error) = self.fit_receiver_timeout(receiver.silent_ms).await
                {
                    tracing::warn!(error = %error.with_causes(), "cannot change the timeout of the WAL receiver");
                }
                if let Err(error) = self.fit_retry_pace(&seen).await {
                    tracing::warn!(error = %error.with_causes(), "cannot change how often the standby looks for WAL");
                }
                seen
            }
            Ok(Err(error)) => unresponsive(error.with_causes()),
            Err(_) => unresponsive(format!("no answer within {PROBE_TIME_MAX:?}")),
        }
    }

    async fn observe_postgres(&self, postmaster: ProcessId) -> Result<PostgresSeen, InstanceError> {
        let mut kept = self.lock_kept().await;
        // Take the cached connection out of its mutex while it is in use. A probe that times out then closes it, instead of leaving it
        // mid-query.
        if let Some(sql) = kept.take().filter(|sql| !sql.is_closed())
            && let Ok(seen) = self.ask(&sql, postmaster).await
        {
            *kept = Some(sql);
            return Ok(seen);
        }
        if self.is_locked().await {
            return self.observe_locked().await;
        }
        match Sql::try_connect(&self.config()).await {
            Ok(sql) => {
                let seen = self.ask(&sql, postmaster).await?;
                *kept = Some(sql);
                Ok(seen)
            }
            // A postmaster that has not opened its socket yet also counts as starting.
            Err(NoConnection::NotYet | NoConnection::Refused) if is_standby_start(&self.config()) => {
                Ok(PostgresSeen::Starting)
            }
            Err(NoConnection::NotYet | NoConnection::Refused) => Ok(PostgresSeen::Unresponsive {
                why: "a primary that takes no connections: it is being shut down, or was not started as a standby"
                    .into(),
            }),
            Err(NoConnection::Other(error)) => Err(error),
        }
    }

    /// Observes a Postgres whose logins wait for a lock, from its processes and its files.
    async fn observe_locked(&self) -> Result<PostgresSeen, InstanceError> {
        let (config, applied) = (self.config(), self.applied());
        if !is_standby_start(&config) {
            return Ok(PostgresSeen::Unresponsive { why: "its logins wait for a lock on a catalog".to_string() });
        }
        // A receiver exits when its upstream is silent, so one that streams has heard from it lately.
        let receiver = self.receiver_process().await?.map(|process| ReceiverSeen {
            streaming: process_titles::is_streaming_receiver(&process_titles::title_of(process.pid)),
            silent_ms: 0,
        });
        let end = if receiver.is_none() { self.scan_wal().await? } else { None };
        let pg_wal = config.pg_wal();
        let expects = end.map(|(end, _)| timelines::expected_after(&pg_wal, end.timeline)).transpose();
        Ok(PostgresSeen::Standby(StandbySeen {
            upstream: applied.upstream(),
            unfinished: applied.unfinished(),
            receiver,
            replayed: end.map(|(end, _)| end.lsn).unwrap_or_default(),
            position: end.map(|(end, _)| end),
            replay: end.map(|(_, readable)| Replay::Ended { readable }),
            may_have_had_more: true,
            expects: expects.map_err(InstanceError::file("read", &pg_wal))?.flatten(),
            relays_to: applied.relays_to(),
            // Its slots cannot be read or changed now.
            slots: applied.relays_to(),
            access: applied.access(),
        }))
    }

    async fn ask(&self, sql: &Sql, postmaster: ProcessId) -> Result<PostgresSeen, InstanceError> {
        let config = self.config();
        let applied = self.applied();
        if let Some(mut values) = ask_standby(sql).await? {
            let positions: Option<WalSeen> = values.pop().flatten().and_then(|text| serde_json::from_str(&text).ok());
            let wait = values.pop().flatten();
            let receiver: Option<ReceiverRow> =
                values.pop().flatten().and_then(|text| serde_json::from_str(&text).ok());
            let (Some(wal), Some(receiver)) = (positions, receiver) else {
                return Err(InstanceError::SqlAnswer { doing: ASKING_STANDBY, answer: format!("{values:?}") });
            };
            let wal = WalSeen { startup_wait: wait, ..wal };
            let mut standby = standby_seen(&config, &applied, &wal, receiver)?;
            if standby.receiver.is_none() {
                standby.replay = self.observe_replay(&wal, standby.position).await;
            }
            Ok(PostgresSeen::Standby(standby))
        } else {
            let doing = "query the status of a primary";
            let text = sql.prepared_values(doing, "", &[PRIMARY], STATEMENT_TIME_MAX).await?.pop().flatten();
            let text = text.unwrap_or_default();
            let mut row: PrimaryRow = serde_json::from_str(&text)
                .map_err(|error| InstanceError::SqlAnswer { doing, answer: format!("{text}: {error}") })?;
            let timeline = timeline_of_file(&row.file).unwrap_or_default();
            self.end_false_senders(sql, &row.senders).await;
            self.end_surplus_senders(sql, &row).await;
            self.mark_silent_senders(&mut row.senders);
            let promotion = promotion_of(&self.config(), postmaster, timeline, row.flushed)?;
            primary_seen(&config, &applied, row, timeline, promotion)
        }
    }
}

/// True if the postmaster is stopped, or waits for a device, a lock or the logger's pipe. One that only lacks CPU time or free connections
/// is not blocked. A test connection would cost a fork, and a line with `log_connections`.
fn is_blocked(postmaster: ProcessId) -> bool {
    let waits_in = pgstead_nofollow::read_to_string(format!("/proc/{}/wchan", postmaster.pid)).unwrap_or_default();
    ["futex", "pipe_write"].into_iter().any(|name| waits_in.contains(name))
        || Stat::read(postmaster.pid).is_some_and(|stat| matches!(stat.state, 'T' | 't' | 'D'))
}

/// The answers to [`STANDBY`] and to the statements of [`end_of_wal`], or `None` on a primary. Only a session's first probe needs a round
/// trip for the role: a standby is then asked along with its status, and a primary never returns to recovery.
async fn ask_standby(sql: &Sql) -> Result<Option<Vec<Option<String>>>, InstanceError> {
    if sql.has_prepared(PRIMARY) || (!sql.has_prepared(STANDBY) && !sql.is_in_recovery().await?) {
        return Ok(None);
    }
    let queries = Vec::from_iter([IN_RECOVERY, STANDBY].into_iter().chain(end_of_wal::STATEMENTS.split(';')));
    let mut values = sql.prepared_values(ASKING_STANDBY, "", &queries, STATEMENT_TIME_MAX).await?.into_iter();
    Ok((values.next().flatten().as_deref() == Some("t")).then(|| values.collect()))
}

impl SenderRow {
    /// True if this WAL sender is synchronous or uses a member's name, but lacks that member's certificate. Postgres compares standby names
    /// without regard to case.
    fn is_false(&self) -> bool {
        let named = self.name.to_ascii_lowercase().parse::<Incarnation>().ok();
        (self.counts || named.is_some()) && (named.is_none() || certified(self.dn.as_deref()) != named)
    }
}

impl Instance {
    /// Terminates WAL senders that pose as members. Any role with `REPLICATION` can use a member's `application_name` and acknowledge WAL
    /// that no standby has. Postgres cannot prevent that, so the probe ends such a sender on sight.
    async fn end_false_senders(&self, sql: &Sql, senders: &[SenderRow]) {
        for sender in senders.iter().filter(|sender| sender.is_false()) {
            let name = &sender.name;
            tracing::error!(
                name,
                pid = sender.pid,
                "a WAL sender has a member's name without that member's certificate, and is being terminated"
            );
            *self.false_sender.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(name.clone());
            let end = format!("SELECT pg_terminate_backend({})", sender.pid);
            if let Err(error) = sql.value("end a WAL sender", &end).await {
                tracing::error!(name, %error, "cannot end it");
            }
        }
    }
}

/// Selects the consumers to terminate so that members find a free WAL sender; `CONNECTION LIMIT` does not count WAL senders. Senders that
/// do not stream come first, because a consumer that keeps reconnecting leaves those behind. The newest come next.
fn surplus(senders: &[SenderRow], room: usize) -> Vec<i32> {
    let others = senders.iter().filter(|sender| certified(sender.dn.as_deref()).is_none());
    let (streaming, idle): (Vec<_>, Vec<_>) = others.partition(|sender| sender.streaming == Some(true));
    let too_many = (streaming.len() + idle.len()).saturating_sub(room);
    idle.into_iter().chain(streaming.into_iter().rev()).take(too_many).map(|sender| sender.pid).collect()
}

impl Instance {
    /// When a probe of this primary first saw the last reply of each standby.
    pub fn standby_replies(&self) -> std::collections::BTreeMap<Incarnation, Tick> {
        self.replies.lock().unwrap_or_else(std::sync::PoisonError::into_inner).of_standbys().clone()
    }

    /// The sender of a far standby outlasts a break, but must not count as streaming for longer than any other.
    fn mark_silent_senders(&self, senders: &mut [SenderRow]) {
        let replies = senders.iter().map(|sender| (sender.pid, sender.replied.clone()));
        let (mut known, now) = (self.replies.lock().unwrap_or_else(std::sync::PoisonError::into_inner), Tick::now());
        let silent = known.note(replies, now);
        known.note_standbys(senders.iter().filter_map(|sender| Some((sender.pid, sender.name.parse().ok()?))), now);
        for sender in senders.iter_mut().filter(|it| silent.contains(&it.pid) && it.name.parse::<Incarnation>().is_ok())
        {
            sender.streaming = Some(false);
        }
    }

    async fn end_surplus_senders(&self, sql: &Sql, row: &PrimaryRow) {
        let admitted = self.applied().wanted.admitted.map_or(0, |admitted| admitted.incarnations.len());
        let surplus = surplus(&row.senders, row.senders_max.saturating_sub(SENDERS_OF_MEMBER * (admitted + 1)));
        if surplus.is_empty() {
            return;
        }
        tracing::warn!(
            count = surplus.len(),
            "consumers are using WAL senders that are reserved for members; terminating some of them"
        );
        let pids: Vec<String> = surplus.iter().map(i32::to_string).collect();
        let end = format!("SELECT pg_terminate_backend(pid) FROM unnest(ARRAY[{}]) AS pid", pids.join(", "));
        if let Err(error) = sql.value("end surplus WAL senders", &end).await {
            tracing::error!(%error, "cannot end them");
        }
    }
}

fn standby_seen(
    config: &InstanceConfig,
    applied: &Applied,
    wal: &WalSeen,
    receiver: ReceiverRow,
) -> Result<StandbySeen, InstanceError> {
    let pg_wal = config.pg_wal();
    let reading = InstanceError::file("read", &pg_wal);
    let read_position = || -> std::io::Result<_> {
        let position = end_of_wal::position_of(wal, &pg_wal)?;
        let expects = position.map(|position| timelines::expected_after(&pg_wal, position.timeline)).transpose()?;
        Ok((position, expects.flatten()))
    };
    let (position, expects) = read_position().map_err(reading)?;
    // A far receiver outlives its usual timeout. It is reported as if it had not.
    let silent_ms = receiver.silent_ms.unwrap_or(0);
    let far = applied.wanted.upstream.as_ref().filter(|follow| follow.far_round_trip_ms.is_some());
    let is_broken = receiver.has_heard == Some(true) && far.is_some_and(|far| silent_ms >= far.usual_timeout_ms());
    Ok(StandbySeen {
        upstream: applied.upstream(),
        unfinished: applied.unfinished(),
        receiver: receiver.streaming.map(|streaming| ReceiverSeen { streaming: streaming && !is_broken, silent_ms }),
        replayed: wal.replayed.unwrap_or_default(),
        position,
        replay: None,
        may_have_had_more: wal.may_be_recovered(),
        expects,
        relays_to: applied.relays_to(),
        slots: members_of(&receiver.slots),
        access: applied.access(),
    })
}

fn primary_seen(
    config: &InstanceConfig,
    applied: &Applied,
    row: PrimaryRow,
    timeline: Timeline,
    promotion: Option<Promotion>,
) -> Result<PostgresSeen, InstanceError> {
    let pg_wal = config.pg_wal();
    let done = promotion.and_then(|promotion| promotion.outcome.map(|outcome| (promotion.epoch, outcome)));
    let (parent, fork_lsn) = match done {
        Some((_, outcome)) => (Some(outcome.parent), outcome.fork_lsn),
        None => timelines::read_fork(&pg_wal, timeline)
            .map_err(InstanceError::file("read", &pg_wal))?
            .map_or((None, Lsn(0)), |fork| (Some(fork.parent), fork.at)),
    };
    let epoch = done.map(|(epoch, _)| epoch);
    let sync_set = sync_standby_names::parse(&row.sync_names).filter(|set| applied.sync_set() == Some(set));
    Ok(PostgresSeen::Primary(PrimarySeen {
        epoch,
        timeline,
        flushed: row.flushed,
        fork_lsn,
        parent,
        end_of_recovery: done.map_or(row.flushed, |(_, outcome)| outcome.end_of_recovery),
        access: applied.access(),
        read_only: applied.read_only(),
        sync_set,
        admitted: applied.admitted(epoch),
        slots: members_of(&row.slots),
        senders: row.senders.into_iter().map(sender_seen).collect(),
    }))
}

/// The incarnations that have a slot in `slots`. Slots with other names are ignored.
fn members_of(slots: &[String]) -> BTreeSet<Incarnation> {
    slots.iter().filter_map(|name| name.parse().ok()).collect()
}

fn sender_seen(row: SenderRow) -> SenderSeen {
    let named = row.name.parse::<Incarnation>().ok();
    SenderSeen {
        incarnation: named.filter(|incarnation| certified(row.dn.as_deref()) == Some(*incarnation)),
        name: row.name,
        streaming: row.streaming.unwrap_or(false),
        flushed: row.flushed,
        replayed: row.replayed,
    }
}

/// The incarnation in a client certificate's distinguished name, as `pg_stat_ssl` shows it: `/CN=<incarnation>.e<epoch>`.
pub fn certified(dn: Option<&str>) -> Option<Incarnation> {
    let (incarnation, epoch) = dn?.strip_prefix("/CN=")?.split_once(".e")?;
    let incarnation: Incarnation = incarnation.parse().ok()?;
    let epoch = pgstead_types::Epoch(epoch.parse().ok()?);
    (dn == Some(&format!("/CN={}", role_names::common_name(incarnation, epoch)))).then_some(incarnation)
}

impl Instance {
    /// Returns and clears the name of the last WAL sender that posed as a member without that member's certificate. The probe has
    /// terminated it.
    pub fn take_false_sender(&self) -> Option<String> {
        self.false_sender.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    #[test]
    fn consumers_leave_wal_senders_to_members_and_the_idle_ones_go_first() {
        let incarnation = Incarnation { member: MemberId::from_u128(1), number: 1 };
        let row = |pid: i32, streaming: bool, dn: Option<String>| SenderRow {
            pid,
            counts: false,
            name: "consumer".to_string(),
            streaming: Some(streaming),
            flushed: None,
            replayed: None,
            replied: None,
            dn,
        };
        let members = || (0..10).map(|pid| row(pid, true, Some(format!("/CN={incarnation}.e3"))));
        let mut senders: Vec<SenderRow> = members().chain((10..58).map(|pid| row(pid, pid != 30, None))).collect();
        assert_eq!(surplus(&senders, 48), Vec::<i32>::new());
        senders.extend([row(58, true, None), row(59, true, None)]);
        assert_eq!(surplus(&senders, 48), [30, 59]);
    }

    #[test]
    fn a_sender_is_identified_by_its_certificate() {
        let one = Incarnation { member: MemberId::from_u128(1), number: 1 };
        let other = Incarnation { member: MemberId::from_u128(2), number: 1 };
        let row = |name: Incarnation, dn: Option<String>| SenderRow {
            pid: 1,
            counts: false,
            name: name.to_string(),
            streaming: Some(true),
            flushed: None,
            replayed: None,
            replied: None,
            dn,
        };
        let dn = |who: Incarnation| Some(format!("/CN={who}.e3"));
        assert_eq!(sender_seen(row(one, dn(one))).incarnation, Some(one));
        assert_eq!(sender_seen(row(one, dn(other))).incarnation, None);
        assert_eq!(sender_seen(row(one, None)).incarnation, None);
        assert_eq!(sender_seen(row(one, Some(format!("/CN={one}")))).incarnation, None);

        assert!(!row(one, dn(one)).is_false());
        assert!(row(one, dn(other)).is_false() && row(one, None).is_false());
        let called = |name: &str, counts: bool| SenderRow { name: name.to_string(), counts, ..row(one, None) };
        assert!(called(&one.to_string().to_ascii_uppercase(), false).is_false(), "Postgres counts it all the same");
        assert!(called("anything", true).is_false() && !called("anything", false).is_false());
    }
}
