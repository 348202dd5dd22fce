//! Creates the roles and databases that the record names, and sets their passwords. This runs in the background on the leader after every
//! change of the record. It also checks periodically whether a password was changed with SQL.

use super::recreated_objects::Recreated;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use pgstead_replication::InstanceError;
use pgstead_replication::instance::{ObjectsWanted, PasswordsSeen};
use pgstead_types::Epoch;
use pgstead_types::objects::ObjectsSeen;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::ClientAccess;
use std::collections::BTreeSet;
use std::time::Duration;

/// How often roles, databases and passwords are checked while the record does not change.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// How soon a check is retried after a temporary error. A statement that Postgres refused waits for the next regular check.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often a fork is asked whether it has its own passwords yet.
const ISOLATION_EVERY: Duration = Duration::from_millis(250);

struct Ensured {
    seen: Result<ObjectsSeen, InstanceError>,
    passwords: PasswordsSeen,
    /// The names of all objects in the spec.
    named: BTreeSet<String>,
    recreated: Vec<String>,
}

/// The state of the leader's checks of roles and databases.
#[derive(Default)]
pub struct ObjectsWatch {
    seen: Option<(Epoch, ObjectsSeen)>,
    passwords: PasswordsSeen,
    /// A check has no result while a fork has its source's passwords.
    check: Periodic<Option<Ensured>>,
    /// The cluster's revision at the last check.
    revision: u64,
    failed: bool,
    recreated: Recreated,
}

impl ObjectsWatch {
    /// On the leader, starts a check of roles and databases if one is due.
    pub fn look(&mut self, turn: &Turn) -> Option<ObjectsSeen> {
        let Turn { cluster, seen, .. } = *turn;
        self.recreated.forget_recorded(&turn.context.consensus.record(), cluster.id);
        match self.check.take() {
            Some(Some(ensured)) => self.note(cluster, ensured),
            Some(None) => self.check.hurry(),
            None => {}
        }
        let leads = cluster.is_confirmed()
            && cluster.leadership.leader() == Some(seen.member)
            && seen.as_primary().is_some_and(|primary| primary.epoch == Some(cluster.epoch));
        if !leads {
            self.seen = None;
            self.check.hurry();
            self.recreated.on_standby();
            return None;
        }
        let usual = if self.revision == cluster.revision { CHECK_EVERY } else { Duration::ZERO };
        if turn.may_start && self.check.is_due(if self.failed { RETRY_AFTER } else { usual }) {
            self.begin(turn);
        }
        let (_, seen) = self.seen.as_ref().filter(|(epoch, _)| *epoch == cluster.epoch)?;
        Some(ObjectsSeen { recreated: self.recreated.unrecorded(), ..seen.clone() })
    }

    fn begin(&mut self, &Turn { cluster, instance, seen, wake, .. }: &Turn) {
        let wanted = ObjectsWanted {
            roles: cluster.spec.roles.clone(),
            databases: cluster.spec.databases.clone(),
            passwords: cluster.passwords(),
            owner: cluster.spec.owner.clone(),
            cluster: Some(cluster.id),
        };
        let (instance, id, revision) = (instance.clone(), cluster.id, cluster.revision);
        let (mut passwords, named) = (std::mem::take(&mut self.passwords), wanted.names());
        let expected = self.recreated.expected(cluster, &named);
        // Until just before a fork or a restored cluster first admits clients, it has its source's passwords. They must not be reported as
        // changed with SQL.
        let may_inherit = cluster.has_source() && seen.as_primary().is_none_or(|it| it.access != ClientAccess::Open);
        self.revision = revision;
        self.check.start(Some(wake), async move {
            if may_inherit && !instance.is_isolated(id).await.unwrap_or(false) {
                tokio::time::sleep(ISOLATION_EVERY).await;
                return None;
            }
            let mut recreated = Vec::new();
            let seen = instance.ensure_objects(&wanted, &mut passwords, &mut recreated, revision).await;
            recreated.retain(|object| expected.contains(object));
            Some(Ensured { seen, passwords, named, recreated })
        });
    }

    fn note(&mut self, cluster: &ClusterRecord, Ensured { seen, passwords, named, recreated }: Ensured) {
        (self.passwords, self.failed) = (passwords, seen.is_err());
        self.recreated.note(recreated, seen.is_ok().then_some(named));
        match seen {
            Ok(seen) => self.seen = Some((cluster.epoch, seen)),
            Err(error) => {
                let error = crate::error_chain::chain(&error);
                tracing::warn!(cluster = %cluster.spec.name, %error, "cannot maintain roles and databases now");
            }
        }
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.check.run_now(ended);
    }
}
