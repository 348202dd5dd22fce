//! Watches the ages of transaction IDs and multixacts, and names what holds vacuum back.

use super::names::plain;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::InstanceError;
use pgstead_replication::instance::{Ages, Counter, Holder, HolderKind};
use pgstead_types::followers::FOLLOWER_SLOT_PREFIX;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::limits::{AGE_MAX, AgeSeen, LimitsSeen, time_in_words};
use pgstead_types::{Finding, FindingCode, Incarnation, Severity, Tick};
use std::collections::VecDeque;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(60);
/// An operator who works on a finding wants to see the effect.
const READ_AGAIN: Duration = Duration::from_secs(15);
const RATE_WINDOW: Duration = Duration::from_secs(3600);
/// A forced autovacuum of a large table takes hours. An age this far beyond its start means that vacuum does not keep up.
const OVERDUE: u32 = 300_000_000;
/// A warning comes at this age at the latest, whatever the settings.
const WARNING_AGE: u32 = 1_500_000_000;
/// The default of `vacuum_failsafe_age`, at which Postgres itself sees an emergency.
const ERROR_AGE: u32 = 1_600_000_000;
/// A warning becomes an error if it would not last over a weekend.
const ERROR_SECONDS: u64 = 3 * 86_400;
/// The default of `vacuum_freeze_min_age`. An older holder keeps rows from being frozen.
const HELD_BACK_AGE: u32 = 50_000_000;
/// Ending a younger holder would not help, and could cost a consumer its slot.
const CAUSE_AGE: u32 = 1_000_000;

#[derive(Default)]
pub struct AgeWatch {
    reading: Periodic<Result<Ages, InstanceError>>,
    /// The next transaction ID and the next multixact at each reading of the last hour.
    samples: VecDeque<(Tick, [u32; 2])>,
    pub seen: Option<LimitsSeen>,
    pub findings: Vec<Finding>,
}

impl AgeWatch {
    pub fn look(&mut self, turn: &Turn) {
        match self.reading.take() {
            Some(Ok(ages)) => {
                let seen = self.note(&ages, Tick::now());
                let member = |slot: &str| member_of_slot(turn.cluster, slot);
                (self.seen, self.findings) = (Some(seen), judge(&ages, seen, &turn.cluster.spec.name, &member));
            }
            Some(Err(error)) => tracing::debug!(%error, member = %turn.seen.member, "cannot read the ages now"),
            None => {}
        }
        let is_calm = self.seen.is_some() && self.findings.is_empty();
        if turn.may_start && self.reading.is_due(if is_calm { READ_EVERY } else { READ_AGAIN }) {
            let instance = turn.instance.clone();
            self.reading.start(None, async move { instance.ages().await });
        }
    }

    pub fn next_xid(&self) -> Option<u32> {
        self.samples.back().map(|(_, next)| next[0])
    }

    /// The rate comes from the next numbers, because the ages fall with each vacuum.
    fn note(&mut self, ages: &Ages, now: Tick) -> LimitsSeen {
        let next = [ages.xids.next, ages.multixacts.next];
        self.samples.retain(|(at, _)| now.since(*at) <= RATE_WINDOW);
        let (since, first) = self.samples.front().copied().unwrap_or((now, next));
        self.samples.push_back((now, next));
        let seen = |at: usize, counter: &Counter| {
            let used = u64::from(next[at].wrapping_sub(first[at]));
            AgeSeen { age: counter.age, per_day: (used * 86_400).checked_div(now.since(since).as_secs()).unwrap_or(0) }
        };
        LimitsSeen {
            xids: seen(0, &ages.xids),
            multixacts: seen(1, &ages.multixacts),
            held_back_xids: ages.holders.first().map_or(0, |holder| holder.age),
            ..LimitsSeen::default()
        }
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.reading.run_now(ended);
    }
}

fn member_of_slot(cluster: &ClusterRecord, slot: &str) -> Option<String> {
    Some(cluster.members.get(&slot.parse::<Incarnation>().ok()?.member)?.name.clone())
}

/// `member` names the member that a slot belongs to.
fn judge(ages: &Ages, seen: LimitsSeen, cluster: &str, member: &dyn Fn(&str) -> Option<String>) -> Vec<Finding> {
    let holders = |counts: &dyn Fn(&Holder) -> bool| {
        let named = ages.holders.iter().filter(|holder| counts(holder));
        Vec::from_iter(named.map(|holder| describe(holder, cluster, member))).join(". ")
    };
    // Slots and standbys keep rows, but no multixacts.
    let remedy = |counter: &Counter, with_slots: bool| {
        let applies = |holder: &Holder| with_slots || matches!(holder.kind, HolderKind::Session | HolderKind::Prepared);
        let vacuum = match counter.database.as_str() {
            "template0" => {
                "`VACUUM` as the superuser in each database. Only autovacuum reaches the oldest, template0".to_string()
            }
            name => format!("`VACUUM` as the superuser in database {}", plain(name)),
        };
        let text = match holders(&|holder| holder.age >= CAUSE_AGE && applies(holder)) {
            causes if causes.is_empty() => format!("No old transaction, slot or standby is the cause. Run {vacuum}"),
            causes => format!("{causes}. Then run {vacuum}"),
        };
        // Unlike the others, a prepared transaction never ends by itself.
        match holders(&|holder| holder.age < CAUSE_AGE && holder.kind == HolderKind::Prepared) {
            young if young.is_empty() => text,
            young => format!("{text}. One more holder is not old yet. {young}"),
        }
    };
    let text = |what: &str, counter: &Counter, seen: AgeSeen, with_slots: bool| {
        let left = match seen.seconds_left() {
            _ if seen.is_exhausted() => "which is reached".to_string(),
            Some(seconds) => format!("in {} at the present rate", time_in_words(seconds)),
            None => "and the age does not rise at present".to_string(),
        };
        let (age, end) = (amount(counter.age), amount(AGE_MAX));
        format!(
            "the oldest {what} has an age of {age}. Postgres refuses new ones at {end}, {left}. {}",
            remedy(counter, with_slots)
        )
    };
    let mut found = Vec::new();
    found.extend(severity(&ages.xids, seen.xids).map(|severity| {
        let text = text("transaction ID", &ages.xids, seen.xids, true);
        match severity {
            Severity::Error => Finding::error(FindingCode::XidAgeHigh, text),
            _ => Finding::warning(FindingCode::XidAgeHigh, text),
        }
    }));
    let by_age = severity(&ages.multixacts, seen.multixacts);
    // Postgres forces an autovacuum at 50 %.
    let by_members = match ages.members_percent {
        0..75 => None,
        75..90 => Some(Severity::Warning),
        _ => Some(Severity::Error),
    };
    found.extend(by_age.max(by_members).map(|severity| {
        let text = match by_age >= by_members {
            true => text("multixact", &ages.multixacts, seen.multixacts, false),
            false => format!(
                "multixacts fill {} % of the space for their members. Postgres refuses new ones when it is full. {}",
                ages.members_percent,
                remedy(&ages.multixacts, false)
            ),
        };
        match severity {
            Severity::Error => Finding::error(FindingCode::MultixactAgeHigh, text),
            _ => Finding::warning(FindingCode::MultixactAgeHigh, text),
        }
    }));
    // A slot has the finding `slot_keeps_rows` already.
    let is_old = |holder: &Holder| holder.age >= HELD_BACK_AGE && holder.kind != HolderKind::Slot;
    if found.is_empty() && ages.holders.iter().any(is_old) {
        let text = format!(
            "vacuum is held back, so tables bloat and their rows cannot be frozen. {}",
            holders(&|holder| holder.age >= HELD_BACK_AGE)
        );
        found.push(Finding::warning(FindingCode::VacuumHeldBack, text));
    }
    found
}

fn severity(counter: &Counter, seen: AgeSeen) -> Option<Severity> {
    let is_urgent = seen.age >= ERROR_AGE || seen.seconds_left().is_some_and(|left| left < ERROR_SECONDS);
    let is_overdue = seen.age >= counter.freeze_max_age.saturating_add(OVERDUE).min(WARNING_AGE);
    is_overdue.then_some(if is_urgent { Severity::Error } else { Severity::Warning })
}

/// Names a holder, and the command that ends it.
fn describe(holder: &Holder, cluster: &str, member: &dyn Fn(&str) -> Option<String>) -> String {
    let (name, database, pid) = (plain(&String::from_utf8_lossy(&holder.name)), plain(&holder.database), holder.pid);
    let elsewhere = "end the oldest transaction on that standby, or turn its `hot_standby_feedback` off";
    let (who, remedy) = match (holder.kind, member(&name)) {
        (HolderKind::Session, _) => (
            format!("Session {pid} of role {name} in database {database}"),
            format!("end it with `pgstead queries cancel {cluster} {pid} --end`"),
        ),
        (HolderKind::Prepared, _) => (
            format!("A prepared transaction in database {database}"),
            format!(
                "ask its transaction manager, then run `ROLLBACK PREPARED {}` there, or commit it",
                literal(&holder.name)
            ),
        ),
        (HolderKind::Feedback, Some(standby)) => (
            format!("The feedback of standby {standby}"),
            format!(
                "find its oldest session with `pgstead queries {cluster} --member {standby}`, and end it with \
                 `pgstead queries cancel {cluster} PID --member {standby} --end`"
            ),
        ),
        (HolderKind::Slot, Some(standby)) => {
            (format!("The slot of standby {standby}"), "bring that member back, or replace it".to_string())
        }
        (HolderKind::Feedback, None) => (format!("The feedback of the standby on slot {name}"), elsewhere.to_string()),
        (HolderKind::Sender, _) => (
            format!("The standby or subscriber on WAL sender {pid}"),
            format!("end its oldest transaction, or run `SELECT pg_terminate_backend({pid})`"),
        ),
        (HolderKind::Slot, None) => {
            let remove = match name.starts_with(FOLLOWER_SLOT_PREFIX) {
                true => format!("pgstead follower remove {cluster} NAME"),
                false => format!("SELECT pg_drop_replication_slot('{name}')"),
            };
            (format!("Slot {name}"), format!("let its consumer catch up, or stop it for good and run `{remove}`"))
        }
    };
    format!("{who} holds vacuum back by {} transactions: {remedy}", amount(holder.age))
}

/// An SQL literal that means the same bytes in every encoding.
fn literal(bytes: &[u8]) -> String {
    let letter = |byte: &u8| match byte.is_ascii_alphanumeric() || b" _-.,:=+/@".contains(byte) {
        true => char::from(*byte).to_string(),
        false => format!("\\x{byte:02x}"),
    };
    let text: String = bytes.iter().map(letter).collect();
    format!("{}'{text}'", if text.contains('\\') { "E" } else { "" })
}

fn amount(count: u32) -> String {
    if count < 2_000_000 { count.to_string() } else { format!("{} million", count / 1_000_000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLION: u32 = 1_000_000;

    fn aged(millions: u32, next: u32) -> Ages {
        let counter = |age| Counter { age, database: "shop".into(), next, freeze_max_age: 200 * MILLION };
        Ages { xids: counter(millions * MILLION), multixacts: counter(5), ..Ages::default() }
    }

    /// The findings after an hour in which `used` numbers were taken, across the wrap of the counter.
    fn judged(ages: &Ages, used: u32) -> Vec<Finding> {
        let mut watch = AgeWatch::default();
        watch.note(&aged(0, ages.xids.next.wrapping_sub(used)), Tick::from_millis(0));
        let seen = watch.note(ages, Tick::from_millis(3_600_000));
        judge(ages, seen, "app", &|slot| (slot == "m2").then(|| "app-2".to_string()))
    }

    #[test]
    fn the_severity_follows_the_age_and_the_days_that_are_left() {
        for (millions, per_hour, severity, said) in [
            (500, 0, Severity::Warning, "does not rise"),
            (500, MILLION, Severity::Warning, "in 68 days at the present rate"),
            (500, 50 * MILLION, Severity::Error, "in 32 hours"),
            (1600, 0, Severity::Error, "age of 1600 million"),
            (2145, 0, Severity::Error, "which is reached"),
        ] {
            let found = judged(&aged(millions, 7), per_hour);
            assert_eq!((found.len(), &found[0].code, found[0].severity), (1, &FindingCode::XidAgeHigh, severity));
            assert!(found[0].message.contains(said) && found[0].message.contains("database shop"), "{found:?}");
        }
        // A busy cluster whose autovacuum keeps up always has few days left.
        assert!(judged(&aged(250, 7), 90 * MILLION).is_empty());
        let mut patient = aged(1200, 7);
        patient.xids.freeze_max_age = 1000 * MILLION;
        assert!(judged(&patient, 0).is_empty());
    }

    #[test]
    fn multixacts_count_by_their_age_and_by_their_members() {
        let mut ages = Ages { members_percent: 80, ..aged(0, 7) };
        let found = judged(&ages, 0).remove(0);
        assert!(found.severity == Severity::Warning && found.message.contains("80 % of the space"), "{found:?}");
        ages.multixacts.age = 1700 * MILLION;
        let found = judged(&ages, 0).remove(0);
        assert_eq!((found.code, found.severity), (FindingCode::MultixactAgeHigh, Severity::Error));
    }

    #[test]
    fn no_finding_advises_to_drop_a_slot_that_is_not_the_cause() {
        let slot = |age| Holder { kind: HolderKind::Slot, age, pid: 0, name: b"cdc".to_vec(), database: "shop".into() };
        let young = Ages { holders: vec![slot(3)], ..aged(600, 7) };
        let of_multixacts = Ages { holders: vec![slot(60 * MILLION)], members_percent: 80, ..aged(60, 7) };
        for ages in [young, of_multixacts] {
            let found = judged(&ages, 0);
            assert!(found.len() == 1 && !found[0].message.contains("cdc"), "{found:?}");
        }
    }

    #[test]
    fn each_holder_is_named_with_the_command_that_ends_it() {
        for (kind, name, said) in [
            (HolderKind::Session, &b"etl"[..], "`pgstead queries cancel app 4711 --end`"),
            (HolderKind::Prepared, &b"order-1"[..], "`ROLLBACK PREPARED 'order-1'`"),
            (HolderKind::Prepared, &b"it's`\xf6"[..], r"`ROLLBACK PREPARED E'it\x27s\x60\xf6'`"),
            (HolderKind::Slot, &b"cdc"[..], "`SELECT pg_drop_replication_slot('cdc')`"),
            (HolderKind::Slot, &b"m2"[..], "The slot of standby app-2"),
            (HolderKind::Feedback, &b"m2"[..], "`pgstead queries app --member app-2`"),
            (HolderKind::Sender, &b"x"[..], "WAL sender 4711"),
        ] {
            let holders =
                vec![Holder { kind, age: 60 * MILLION, pid: 4711, name: name.into(), database: "shop".into() }];
            let found = judged(&Ages { holders: holders.clone(), ..aged(600, 7) }, 0);
            assert!(found.len() == 1 && found[0].message.contains(said), "{found:?}");
            let early = judged(&Ages { holders, ..aged(60, 7) }, 0);
            let is_told = early.iter().any(|one| one.code == FindingCode::VacuumHeldBack && one.message.contains(said));
            assert_eq!(is_told, kind != HolderKind::Slot, "{early:?}");
        }
    }
}
