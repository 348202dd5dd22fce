//! Tests that a client can log in to a member. pgstead's kept session would not notice: it has logged in already, uses another database,
//! and ignores the settings that can break a login.
//!
//! The superuser's test runs on every member, so that the controller can compare them. The owner's test, with TLS and a password, runs
//! only on the leader. Its failure has the same cause on every member, and is only reported.

use crate::member::context::NodeContext;
use crate::member::periodic::Periodic;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::LoginResult;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::service::{LOGIN_TEST_EVERY, Logins, login_test_interval};
use pgstead_types::report::{ClientAccess, MemberReport, PostgresSeen};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::clients::{Client, Verdict};
use pgstead_types::spec::gateway::PoolMode;
use pgstead_types::{Finding, FindingCode, Lsn, Tick};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Each interval is shortened by this much, so that a test is due at the probe's beat and not one beat later.
const EARLY: Duration = Duration::from_millis(100);
/// The interval while logins fail, so that the finding clears soon after the repair.
const FAILED_EVERY: Duration = Duration::from_secs(1);
/// The interval on a leader. With the controller's patience, it lets a failover end within 10 s of the first refused login.
const LEADER_EVERY: Duration = Duration::from_secs(4);
/// The interval on a standby whose WAL and settings have not changed.
const UNCHANGED_EVERY: Duration = Duration::from_secs(30);
/// How often the owner is tested. That also costs a TLS handshake and a SCRAM exchange.
const OWNER_EVERY: Duration = Duration::from_secs(15);
/// A peak of connections counts as a failure once it has lasted for this many tests.
const FULL_TESTS_MIN: u32 = 3;
/// How long to wait after the owner's password was refused. Each refusal is a line in the server log, and may look like an attack.
const REFUSED_OWNER_EVERY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct LoginWatch {
    test: Periodic<Option<Logins>>,
    result: Option<Logins>,
    /// The generation of Postgres' configuration, and a standby's replay position, at the last test.
    tested: (u64, Option<Lsn>),
    owner_test: Periodic<LoginResult>,
    owner_refused_at: Option<Tick>,
    owner_failure: Option<String>,
    /// Postgres' last message, and the number of the owner's tests in a row that have found no free connection.
    owner_finds_full: Option<(String, u32)>,
}

impl LoginWatch {
    /// Returns the superuser's last result, and a finding if clients cannot use the leader.
    pub async fn look(
        &mut self,
        context: &NodeContext,
        instance: &Arc<AnyInstance>,
        cluster: &ClusterRecord,
        seen: &MemberReport,
        wake: &Arc<Notify>,
    ) -> (Option<Logins>, Option<Finding>) {
        let leads = cluster.leadership.leader() == Some(seen.member);
        let is_closed = seen.as_primary().is_some_and(|primary| primary.access != ClientAccess::Open);
        if cluster.head().is_some()
            || cluster.sleeps()
            || cluster.deleted().is_some()
            || (is_closed && cluster.is_confirmed())
        {
            *self = Self::default();
            return (None, None);
        }
        if let Some(result) = self.test.take() {
            self.result = result;
        }
        if let Some(result) = self.owner_test.take() {
            self.note_owner(result, &cluster.spec);
        }
        let has_failed = !matches!(self.result, None | Some(Logins::Work | Logins::ReadOnly));
        // During a change of leader, the steps and the clients need the processor.
        let is_calm = cluster.is_confirmed() && !cluster.switchover.as_ref().is_some_and(|it| it.draining);
        if is_calm || has_failed || matches!(seen.postgres, PostgresSeen::Unresponsive { .. }) {
            let now = (instance.generation().await, seen.as_standby().map(|standby| standby.replayed));
            if now.0 != self.tested.0 {
                self.owner_test.hurry();
            }
            let every = match () {
                () if has_failed => FAILED_EVERY,
                () if now != self.tested => login_test_interval(&cluster.spec),
                () if leads => login_test_interval(&cluster.spec).max(LEADER_EVERY),
                () => UNCHANGED_EVERY,
            };
            if self.test.is_due(every.saturating_sub(EARLY)) {
                self.tested = now;
                let (instance, database, last) = (instance.clone(), cluster.spec.database.clone(), self.result.clone());
                self.test.start(Some(wake), async move { instance.test_login(&database, last.as_ref()).await });
            }
        }
        if !leads || !cluster.is_confirmed() {
            (self.owner_failure, self.owner_finds_full) = (None, None);
            return (self.result.clone(), None);
        }
        if is_calm && self.result.is_some() && !has_failed {
            self.test_owner(&context.config.host, instance, cluster);
        }
        (self.result.clone(), self.finding(cluster).map(|it| it.on_cluster(cluster.id).on_member(seen.member)))
    }

    fn note_owner(&mut self, result: LoginResult, spec: &ClusterSpec) {
        let fulls = self.owner_finds_full.take().map_or(0, |(_, tests)| tests);
        match result {
            LoginResult::Full(why) if !has_pools(spec) => {
                (self.owner_failure, self.owner_finds_full) = (None, Some((why, fulls.saturating_add(1))));
            }
            LoginResult::Works | LoginResult::Full(_) => self.owner_failure = None,
            LoginResult::Fails(why) => self.owner_failure = Some(why),
            LoginResult::RoleRefused => (self.owner_failure, self.owner_refused_at) = (None, Some(Tick::now())),
            LoginResult::Unknown => {}
        }
    }

    fn test_owner(&mut self, host: &str, instance: &Arc<AnyInstance>, cluster: &ClusterRecord) {
        let (spec, password) = (&cluster.spec, &cluster.secrets.owner_password);
        let may_try = admits_owner(spec, host)
            && !password.expose().is_empty()
            && self.owner_refused_at.is_none_or(|at| Tick::now().since(at) >= REFUSED_OWNER_EVERY);
        self.owner_failure = self.owner_failure.take().filter(|_| may_try);
        self.owner_finds_full = self.owner_finds_full.take().filter(|_| may_try);
        let has_failed = self.owner_failure.is_some() || self.owner_finds_full.is_some();
        let every = if has_failed { LOGIN_TEST_EVERY } else { OWNER_EVERY };
        if may_try && self.owner_test.is_due(every.saturating_sub(EARLY)) {
            let (instance, host, password) = (instance.clone(), host.to_string(), password.clone());
            let (database, owner) = (spec.database.clone(), spec.owner.clone());
            self.owner_test.start(None, async move { instance.try_login(&host, &database, &owner, &password).await });
        }
    }

    fn finding(&self, cluster: &ClusterRecord) -> Option<Finding> {
        let (name, database) = (&cluster.spec.name, &cluster.spec.database);
        let correct = "Correct the setting, or restore the database's name or access";
        let leave = match cluster.members.len() {
            1 => format!("Remove the cause. `pgstead cluster restart {name}` may help, but ends open sessions"),
            _ => format!("If a standby takes logins and no failover follows, run `pgstead cluster switchover {name}`"),
        };
        let text = match (&self.result, &self.owner_failure) {
            (Some(Logins::Refused { why, is_general: true }), _) => format!("{why}. {leave}"),
            (Some(Logins::Hang), _) => format!("the logins get no answer. {leave}"),
            (Some(Logins::Refused { why, .. }), _) | (_, Some(why)) => format!("{why}. {correct}"),
            _ => {
                let (why, _) = self.owner_finds_full.as_ref().filter(|(_, tests)| *tests >= FULL_TESTS_MIN)?;
                format!("{why}. Close idle sessions, use a connection pool, or raise that limit")
            }
        };
        Some(Finding::error(FindingCode::LoginFails, format!("clients cannot log in to database {database}: {text}")))
    }
}

/// A gateway's pools may hold every connection, and still serve new clients.
fn has_pools(spec: &ClusterSpec) -> bool {
    let of_roles = spec.roles.values().filter_map(|role| role.limits().pool);
    of_roles.chain([spec.gateway.pool]).any(|mode| mode == PoolMode::Transaction)
}

/// Whether the rules for clients let the owner log in from this host with its recorded password. A refused test would fill the server log,
/// and could lock the owner's account in a directory.
fn admits_owner(spec: &ClusterSpec, host: &str) -> bool {
    let rules = &spec.clients;
    let from = |address| Client { address, role: &spec.owner, database: &spec.database, uses_tls: true };
    let matches = |address| matches!(rules.judge_direct(&from(address)), Verdict::Admitted { .. });
    rules.method_of(&spec.owner).uses_stored_password() && (rules.allow.is_none() || host.parse().is_ok_and(matches))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_in_a_row_count_as_a_lasting_lack_of_connections_and_none_counts_with_pools() {
        let count = |pool, results: &[bool]| {
            let (mut watch, mut spec) = (LoginWatch::default(), ClusterSpec::named("app"));
            spec.gateway.pool = pool;
            for is_full in results {
                watch.note_owner(
                    if *is_full { LoginResult::Full("too many".into()) } else { LoginResult::Works },
                    &spec,
                );
            }
            watch.owner_finds_full.map(|(_, tests)| tests)
        };
        assert_eq!(count(PoolMode::Session, &[true, true, false, true, true]), Some(2));
        assert_eq!(count(PoolMode::Transaction, &[true, true, true]), None);
    }

    #[test]
    fn the_owner_is_tried_only_if_the_rules_admit_its_password_from_this_host() {
        let tries = |clients: &str, host: &str| {
            admits_owner(
                &ClusterSpec { clients: serde_json::from_str(clients).unwrap(), ..ClusterSpec::named("app") },
                host,
            )
        };
        let network = r#"{"allow":[{"from":["10.0.0.0/8"]}]}"#;
        assert!(tries("{}", "db1") && tries(network, "10.0.0.1"));
        assert!(
            !tries(network, "192.168.0.1") && !tries(network, "db1") && !tries(r#"{"methods":{"app":"ldap"}}"#, "db1")
        );
    }
}
