//! `applied.json` in the run directory records the state of Postgres' configuration, so that a restarted daemon knows it.
//!
//! It holds the wanted configuration, saved before the configuration files are written, and the one last verified to be in effect. If they
//! differ, a change was interrupted, and the less safe of the two is reported.

use super::client_rules_state::ClientRulesState;
use crate::atomic_files::{self, Survives};
use crate::instance::InstanceConfig;
use pgstead_types::majors;
use pgstead_types::record::SyncSet;
use pgstead_types::report::{ClientAccess, Unfinished, Upstream};
use pgstead_types::settings::Overrides;
use pgstead_types::spec::clients::ClientRules;
use pgstead_types::{Epoch, Incarnation, Lsn, Tick};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The value of `synchronous_standby_names`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SyncNames {
    /// Names a standby that does not exist, so that no commit is ever acknowledged.
    #[default]
    Nobody,
    /// The sync set from the record. With an empty set, commits wait for no standby.
    Set(SyncSet),
}

/// The part of Postgres' configuration that changes with the member's role: client access, sync set, replication access and upstream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DynamicConfig {
    pub access: ClientAccess,
    pub sync_names: SyncNames,
    /// The incarnations that may replicate from this member, and the epoch of their certificates. `None` on a standby, unless it
    /// is a relay or is prepared for promotion.
    pub admitted: Option<Admitted>,
    pub upstream: Option<Follow>,
    /// The value of `default_transaction_read_only`.
    #[serde(default)]
    pub read_only: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Admitted {
    pub epoch: Epoch,
    pub incarnations: BTreeSet<Incarnation>,
}

/// The upstream that a standby streams from, with its address.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Follow {
    pub of: Upstream,
    pub host: String,
    pub port: u16,
    /// A longer `wal_receiver_timeout`, if the round trip to the upstream is too long for the usual one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver_timeout_ms: Option<u64>,
    /// Set if the upstream is in another region. See `silent_streams`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub far_round_trip_ms: Option<u64>,
    /// The `wal_receiver_timeout` while a far stream is silent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raised_timeout_ms: Option<u64>,
    /// The upstream is a head. It is a standby, so logical slots cannot be synchronized from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_head: bool,
    /// Set on a head. It replaces `host` and `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceStream>,
}

impl Follow {
    /// An upstream in the same region.
    pub(crate) fn new(of: Upstream, host: String, port: u16) -> Self {
        let (receiver_timeout_ms, far_round_trip_ms, raised_timeout_ms) = (None, None, None);
        Self {
            of,
            host,
            port,
            receiver_timeout_ms,
            far_round_trip_ms,
            raised_timeout_ms,
            from_head: false,
            source: None,
        }
    }

    /// The silence after which the stream counts as broken.
    pub(crate) fn usual_timeout_ms(&self) -> u64 {
        self.receiver_timeout_ms.unwrap_or(pgstead_types::lease::SILENCE_MS_DEFAULT)
    }
}

/// A head's `primary_conninfo` and `primary_slot_name`. They hold no secret, and are empty if the head has no server to stream from.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SourceStream {
    pub conninfo: String,
    pub slot: String,
}

impl DynamicConfig {
    /// The configuration of every start: no upstream, no replication access, and no commit can be acknowledged.
    pub fn at_start(access: ClientAccess) -> Self {
        Self { access, sync_names: SyncNames::Nobody, admitted: None, upstream: None, read_only: false }
    }
    /// This configuration as that of a standby without an upstream, undoing any preparation for a promotion. No member may replicate. No
    /// commit can be acknowledged, unless the sync set is empty because this is the only member.
    pub fn as_standby(&self) -> Self {
        let alone = matches!(&self.sync_names, SyncNames::Set(set) if set.members.is_empty());
        let sync_names = if alone { self.sync_names.clone() } else { SyncNames::Nobody };
        Self { sync_names, ..Self::at_start(self.access) }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Applied {
    /// Counts the writes of the configuration files. It is also the setting `pgstead.generation`, so a backend can show which files it has
    /// loaded.
    pub generation: u64,
    pub wanted: DynamicConfig,
    /// The configuration that was last verified to be in effect. `None` if that is unknown.
    pub seen: Option<DynamicConfig>,
    /// True if the sync set or the incarnations that may replicate have changed, and not every WAL sender is verified to use the change. It
    /// stays true through other changes, even one back to the last verified configuration.
    #[serde(default)]
    pub senders_pending: bool,
    /// The minimum values of settings such as `max_connections`, from the control file at the last start. A standby cannot run with less.
    #[serde(default)]
    pub floors: BTreeMap<String, u64>,
    /// True if the last start used `wal_level = logical`, even if the spec has changed since. Settings that need it crash early Postgres 17
    /// releases that were started without it. It never becomes false again: Postgres does not start without it while a logical slot exists.
    #[serde(default)]
    pub logical: bool,
    /// The settings and certificates that Postgres is known to have loaded. `None` while that is unknown.
    #[serde(default)]
    pub presented: Option<SettingsAndTls>,
    /// True while `pg_hba.conf` rejects consumers of logical slots, because possibly incomplete copies of slots are not dropped yet.
    #[serde(default)]
    pub consumers_wait: bool,
    /// The last written value of `pgstead.slots_settled`. It tells standbys that this leader has no possibly incomplete copy of a slot.
    #[serde(default)]
    pub slots_settled: bool,
    /// True if this Postgres had been promoted when the configuration files were last written.
    #[serde(default)]
    pub leads: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lz4_test: Option<Lz4Test>,
    /// True while a standby creates WAL segments without zeroing them. See `wal::sparse_segments`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sparse_segments: bool,
    /// True while a standby that gets no WAL looks for it less often. See `retry_pace`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retries_slowly: bool,
    /// Since when a standby without a stream has been seen at this position of replay.
    #[serde(skip)]
    pub starved: Option<(Tick, Lsn)>,
    /// True while a leader that is about to stop for an upgrade restarts no subscription's worker.
    #[serde(skip)]
    pub workers_held: bool,
    /// True if an override such as `ALTER SYSTEM` may have replaced the last verified sync set. The member reports a sync set again only
    /// after the whole set has been reloaded.
    #[serde(default)]
    pub set_overridden: bool,
    /// The `ALTER SYSTEM` overrides that were removed. They stay here until the daemon has saved them in its own state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<Overrides>,
    #[serde(default, skip_serializing_if = "ClientRulesState::is_default")]
    pub clients: ClientRulesState,
}

/// The result of the last test whether Postgres can compress WAL with LZ4.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lz4Test {
    pub program: std::path::PathBuf,
    pub is_missing: bool,
}

/// The spec's settings and the server certificates, which reach Postgres with the same reload as [`DynamicConfig`]. The private key is
/// omitted because it only changes with its certificate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SettingsAndTls {
    ca_pem: String,
    cert_pem: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    client_roots_pem: Option<String>,
    settings: BTreeMap<String, String>,
    #[serde(default)]
    logical_replication: bool,
}

impl SettingsAndTls {
    pub fn of(config: &InstanceConfig) -> Self {
        Self {
            ca_pem: config.tls.ca_pem.clone(),
            cert_pem: config.tls.cert_pem.clone(),
            client_roots_pem: config.tls.client_roots_pem.clone(),
            settings: config.settings.clone(),
            logical_replication: config.logical_replication,
        }
    }

    /// Compares without a copy, because the daemon asks on every turn.
    pub fn is_of(&self, config: &InstanceConfig) -> bool {
        let Self { ca_pem, cert_pem, client_roots_pem, settings, logical_replication } = self;
        (ca_pem, cert_pem, client_roots_pem) == (&config.tls.ca_pem, &config.tls.cert_pem, &config.tls.client_roots_pem)
            && (settings, *logical_replication) == (&config.settings, config.logical_replication)
    }
}

impl Applied {
    pub fn load(config: &InstanceConfig) -> Self {
        // If `applied.json` is unreadable, assume the least safe configuration for a running Postgres, until a later change is verified.
        let loaded = atomic_files::read_json(&config.run_file("applied.json")).ok().flatten();
        loaded.unwrap_or(Self {
            generation: 0,
            wanted: DynamicConfig::at_start(ClientAccess::Open),
            seen: None,
            senders_pending: true,
            floors: BTreeMap::new(),
            logical: false,
            presented: None,
            consumers_wait: false,
            slots_settled: false,
            leads: false,
            lz4_test: None,
            sparse_segments: false,
            retries_slowly: false,
            starved: None,
            workers_held: false,
            set_overridden: false,
            overrides: None,
            clients: ClientRulesState::default(),
        })
    }
    /// Builds an `Applied` for tests from the wanted and the verified configuration, with defaults for all other fields.
    #[cfg(test)]
    pub(crate) fn fresh(wanted: &DynamicConfig, seen: Option<&DynamicConfig>) -> Self {
        let (wanted, seen) = (wanted.clone(), seen.cloned());
        let floors = BTreeMap::new();
        Self {
            generation: 1,
            wanted,
            seen,
            senders_pending: false,
            floors,
            logical: false,
            presented: None,
            consumers_wait: false,
            slots_settled: false,
            leads: false,
            lz4_test: None,
            sparse_segments: false,
            retries_slowly: false,
            starved: None,
            workers_held: false,
            set_overridden: false,
            overrides: None,
            clients: ClientRulesState::default(),
        }
    }
    pub fn save(&self, config: &InstanceConfig) -> io::Result<()> {
        atomic_files::replace_json(&config.run_file("applied.json"), self, config.owner(), Survives::Processes)
    }

    /// True if Postgres itself synchronizes logical failover slots to standbys, which it does from version 17.
    pub fn keeps_logical_slots(&self, major: u16) -> bool {
        self.logical && majors::SLOT_SYNC.is_in(major)
    }
    /// True if pgstead must copy logical slots to standbys, as Postgres 15 and 16 cannot. See `slots::logical`.
    pub fn copies_logical_slots(&self, major: u16) -> bool {
        self.logical && !majors::SLOT_SYNC.is_in(major)
    }

    /// Updates `consumers_wait` and `slots_settled` before the configuration files are written. Only a member without an upstream blocks
    /// consumers of logical slots or declares its slots safe to copy, because standbys copy slots only from the leader.
    pub fn note_slots(&mut self, major: u16, may_have_copies: bool) {
        let follows = self.wanted.upstream.is_some();
        self.consumers_wait &= !follows;
        self.slots_settled = self.copies_logical_slots(major) && !follows && !self.consumers_wait && !may_have_copies;
    }

    /// True if `pg_hba.conf` has lines for clients that Postgres has not parsed yet. It has none while clients are held back.
    pub fn has_unchecked_client_lines(&self) -> bool {
        self.wanted.access == ClientAccess::Open && self.clients.needs_check()
    }

    /// True if these rules for clients are fully in force. Unchecked lines count, except those for LDAP, which still reject.
    pub fn enforces(&self, rules: &ClientRules) -> bool {
        let ldap_waits = rules.ldap.is_some() && self.has_unchecked_client_lines();
        self.clients.written == *rules && !self.clients.sessions_pending && !ldap_waits
    }

    fn settled(&self) -> bool {
        self.seen.as_ref() == Some(&self.wanted)
    }
    /// Records the configuration that is about to be written.
    pub fn want(&mut self, wanted: DynamicConfig) {
        let for_senders = |dynamic: &DynamicConfig| (dynamic.sync_names.clone(), dynamic.admitted.clone());
        let before = for_senders(&self.wanted);
        self.senders_pending |= for_senders(&wanted) != before || self.seen.as_ref().map(for_senders) != Some(before);
        self.sparse_segments &= wanted.upstream.is_some();
        self.workers_held &= wanted.access == ClientAccess::Holding && wanted.admitted == self.wanted.admitted;
        if wanted != self.wanted {
            self.end_slow_retries();
        }
        self.wanted = wanted;
    }
    /// Returns whether the retries were slow.
    pub fn end_slow_retries(&mut self) -> bool {
        self.starved = None;
        std::mem::take(&mut self.retries_slowly)
    }
    /// Records that Postgres was verified to use the whole configuration that pgstead wrote last.
    pub fn note_seen(&mut self) {
        self.seen = Some(self.wanted.clone());
        self.senders_pending = false;
    }
    /// Records that Postgres was verified to use the last written sync set and replication access. A change of client access or of
    /// read-only mode still counts as unverified.
    pub fn note_set_seen(&mut self) {
        let before = self.seen.as_ref();
        let access = before.map_or(ClientAccess::Open, |seen| seen.access);
        let read_only = before.map_or(!self.wanted.read_only, |seen| seen.read_only);
        self.note_seen();
        self.seen = Some(DynamicConfig { access, read_only, ..self.wanted.clone() });
    }
    /// Records that Postgres was verified to use the last written client access and read-only mode. A change that concerns WAL senders
    /// still counts as unverified.
    pub fn note_access_seen(&mut self) {
        let (access, read_only) = (self.wanted.access, self.wanted.read_only);
        self.seen = Some(match (&self.seen, self.senders_pending) {
            // Keep reporting the previous upstream, because the WAL receiver that streams from it may not have exited yet.
            (Some(seen), false) if self.wanted.upstream.is_none() => {
                DynamicConfig { upstream: seen.upstream.clone(), ..self.wanted.clone() }
            }
            (_, false) => self.wanted.clone(),
            (Some(seen), true) => DynamicConfig { access, read_only, ..seen.clone() },
            (None, true) => {
                DynamicConfig { read_only, upstream: self.wanted.upstream.clone(), ..DynamicConfig::at_start(access) }
            }
        });
    }
    /// Whether the member reports that it admits clients. It reports holding them back only once that is verified to be in effect.
    pub fn access(&self) -> ClientAccess {
        if self.settled() && self.wanted.access == ClientAccess::Holding {
            ClientAccess::Holding
        } else {
            match &self.seen {
                Some(seen) if seen.access == self.wanted.access => seen.access,
                _ => ClientAccess::Open,
            }
        }
    }
    /// The read-only mode that the member reports. A change shows only after Postgres was verified to use it; until then this is the
    /// opposite of the wanted value.
    pub fn read_only(&self) -> bool {
        let wanted = self.wanted.read_only;
        let is_seen = self.seen.as_ref().is_some_and(|seen| seen.read_only == wanted);
        if is_seen { wanted } else { !wanted }
    }
    /// The sync set to report. `None` until every WAL sender is verified to use it.
    pub fn sync_set(&self) -> Option<&SyncSet> {
        if self.senders_pending || self.set_overridden {
            return None;
        }
        match (&self.wanted.sync_names, &self.seen.as_ref()?.sync_names) {
            (SyncNames::Set(wanted), SyncNames::Set(seen)) if wanted == seen => Some(wanted),
            _ => None,
        }
    }
    /// The incarnations that are verified to have replication access in `epoch`.
    pub fn admitted(&self, epoch: Option<Epoch>) -> BTreeSet<Incarnation> {
        match (&self.wanted.admitted, self.seen.as_ref().and_then(|seen| seen.admitted.as_ref())) {
            (Some(wanted), Some(seen)) if wanted.epoch == seen.epoch && Some(wanted.epoch) == epoch => {
                wanted.incarnations.intersection(&seen.incarnations).copied().collect()
            }
            _ => BTreeSet::new(),
        }
    }
    /// The cascaded standbys that may be streaming from this standby. They stay in the result until their removal is verified.
    pub fn relays_to(&self) -> BTreeSet<Incarnation> {
        let configs = [Some(&self.wanted), self.seen.as_ref()];
        // A standby that is prepared for promotion also admits members, but has no upstream and is not a relay.
        let relaying = configs.into_iter().flatten().filter(|dynamic| dynamic.upstream.is_some());
        relaying
            .filter_map(|dynamic| dynamic.admitted.as_ref())
            .flat_map(|held| held.incarnations.iter().copied())
            .collect()
    }
    /// True if other members may be allowed to replicate from this member. False only once their exclusion is verified to be in effect.
    pub fn may_admit(&self) -> bool {
        self.wanted.admitted.is_some() || self.seen.as_ref().is_none_or(|seen| seen.admitted.is_some())
    }
    /// The change of this standby's upstream or of its cascaded standbys that pgstead has begun but not yet verified, if any.
    pub fn unfinished(&self) -> Option<Unfinished> {
        let seen = self.seen.as_ref();
        let upstream = |dynamic: &DynamicConfig| dynamic.upstream.as_ref().map(|follow| follow.of);
        match (upstream(&self.wanted), seen.and_then(upstream)) {
            (wanted, Some(seen)) if wanted != Some(seen) => Some(Unfinished::Cut),
            (Some(_), None) => Some(Unfinished::Follow),
            (Some(_), Some(_)) => {
                let same = seen.is_some_and(|seen| seen.admitted == self.wanted.admitted);
                (!same || self.senders_pending).then_some(Unfinished::Relay)
            }
            (None, _) => None,
        }
    }
    /// The upstream that this standby may be streaming from. `None` only after the end of streaming was verified.
    pub fn upstream(&self) -> Option<Upstream> {
        let seen = self.seen.as_ref().and_then(|seen| seen.upstream.as_ref());
        self.wanted.upstream.as_ref().or(seen).map(|follow| follow.of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    fn following() -> DynamicConfig {
        let of = Upstream::of(MemberId::from_u128(1), Epoch(1));
        let upstream = Some(Follow::new(of, "a".to_string(), 1));
        DynamicConfig { upstream, ..DynamicConfig::at_start(ClientAccess::Holding) }
    }

    #[test]
    fn an_interrupted_change_is_reported_as_the_less_safe_state() {
        let open = DynamicConfig::at_start(ClientAccess::Open);
        let holding = DynamicConfig::at_start(ClientAccess::Holding);
        for (wanted, seen) in [(&open, Some(&holding)), (&holding, Some(&open)), (&holding, None)] {
            let applied = Applied::fresh(wanted, seen);
            assert_eq!(applied.access(), ClientAccess::Open, "{wanted:?} {seen:?}");
        }
        let settled = Applied::fresh(&holding, Some(&holding));
        assert_eq!(settled.access(), ClientAccess::Holding);
        let mut cutting = Applied::fresh(&holding, Some(&following()));
        assert!(cutting.upstream().is_some(), "an upstream is gone only when that was seen");
        cutting.note_access_seen();
        assert!(cutting.upstream().is_some(), "who may connect says nothing of a receiver");
    }

    #[test]
    fn an_unverified_change_is_reported_as_unfinished() {
        let nobody = DynamicConfig::at_start(ClientAccess::Holding);
        let cut = Applied::fresh(&nobody, Some(&following()));
        assert_eq!((cut.unfinished(), cut.upstream().is_some()), (Some(Unfinished::Cut), true));
        for before in [None, Some(&nobody)] {
            let begun = Applied::fresh(&following(), before);
            assert_eq!((begun.unfinished(), begun.upstream().is_some()), (Some(Unfinished::Follow), true));
        }
        let admitted = |n| {
            let incarnation = Incarnation { member: MemberId::from_u128(n), number: 1 };
            DynamicConfig {
                admitted: Some(Admitted { epoch: Epoch(1), incarnations: [incarnation].into() }),
                ..following()
            }
        };
        for (wanted, seen) in [(&admitted(3), &following()), (&following(), &admitted(3)), (&admitted(3), &admitted(4))]
        {
            assert_eq!(Applied::fresh(wanted, Some(seen)).unfinished(), Some(Unfinished::Relay));
        }
        // After a change and its reversal, it is unknown which of the two configurations Postgres has loaded.
        let mut back = Applied::fresh(&admitted(3), Some(&admitted(3)));
        back.want(following());
        back.want(admitted(3));
        assert_eq!((back.unfinished(), back.relays_to().len()), (Some(Unfinished::Relay), 1));
        back.note_seen();
        assert_eq!(back.unfinished(), None);
        for settled in [&nobody, &following()] {
            assert_eq!(Applied::fresh(settled, Some(settled)).unfinished(), None);
        }
        assert_eq!(Applied::fresh(&nobody, None).unfinished(), None);
    }

    #[test]
    fn a_relay_reports_its_standbys_until_their_removal_is_verified() {
        let incarnation = Incarnation { member: MemberId::from_u128(3), number: 1 };
        let admitted = Some(Admitted { epoch: Epoch(1), incarnations: [incarnation].into() });
        let relaying = DynamicConfig { admitted: admitted.clone(), ..following() };
        let mut applied = Applied::fresh(&relaying, Some(&relaying));
        assert_eq!(applied.relays_to(), [incarnation].into());
        applied.want(applied.wanted.as_standby());
        assert_eq!(applied.relays_to(), [incarnation].into(), "its senders may be left");
        applied.note_seen();
        assert!(applied.relays_to().is_empty() && applied.upstream().is_none());
        let prepared = DynamicConfig { admitted, ..DynamicConfig::at_start(ClientAccess::Holding) };
        assert!(Applied::fresh(&prepared, Some(&prepared)).relays_to().is_empty());
    }

    #[test]
    fn slots_are_settled_only_without_copies_and_waiting_consumers() {
        let leads = DynamicConfig::at_start(ClientAccess::Open);
        let settled = |wanted: &DynamicConfig, consumers_wait, may_have_copies| {
            let mut applied = Applied { logical: true, consumers_wait, ..Applied::fresh(wanted, None) };
            applied.note_slots(15, may_have_copies);
            (applied.slots_settled, applied.consumers_wait)
        };
        assert_eq!(settled(&leads, false, false), (true, false));
        assert_eq!(settled(&leads, false, true), (false, false));
        assert_eq!(settled(&leads, true, false), (false, true));
        assert_eq!(settled(&following(), true, false), (false, false), "a standby keeps no consumers out");
        let mut newer = Applied { logical: true, ..Applied::fresh(&leads, None) };
        newer.note_slots(17, false);
        assert!(!newer.slots_settled);
    }

    #[test]
    fn a_sync_set_counts_only_once_it_was_seen() {
        let set = SyncSet { members: [Incarnation { member: MemberId::from_u128(2), number: 1 }].into(), needed: 1 };
        let wanted =
            DynamicConfig { sync_names: SyncNames::Set(set.clone()), ..DynamicConfig::at_start(ClientAccess::Holding) };
        let mut applied = Applied::fresh(&wanted, Some(&DynamicConfig::at_start(ClientAccess::Holding)));
        assert_eq!(applied.sync_set(), None);
        applied.seen = Some(wanted);
        assert_eq!(applied.sync_set(), Some(&set));
    }

    #[test]
    fn a_sync_set_that_was_seen_before_a_change_was_cut_short_must_be_seen_again() {
        let incarnation = |n| Incarnation { member: MemberId::from_u128(n), number: 1 };
        let dynamic = |members: &[u128]| {
            let set = SyncSet { members: members.iter().map(|n| incarnation(*n)).collect(), needed: 1 };
            DynamicConfig { sync_names: SyncNames::Set(set), ..DynamicConfig::at_start(ClientAccess::Open) }
        };
        let (both, one) = (dynamic(&[2, 3]), dynamic(&[2]));
        let mut applied = Applied::fresh(&one, Some(&one));
        assert!(applied.sync_set().is_some());
        applied.want(both);
        applied.want(one.clone());
        assert_eq!(applied.sync_set(), None, "some senders may go by both");
        // A verified change of client access does not show which sync set the WAL senders use, so the set must stay unknown.
        applied.want(DynamicConfig { access: ClientAccess::Holding, ..one.clone() });
        applied.note_access_seen();
        assert_eq!((applied.sync_set(), applied.access()), (None, ClientAccess::Holding));
        applied.want(one);
        applied.note_seen();
        assert!(applied.sync_set().is_some());
    }
}
