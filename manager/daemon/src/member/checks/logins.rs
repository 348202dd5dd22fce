//! Checks on the leader that an application can log in. pgstead's own sessions use another database and ignore the settings
//! that can break a login, so the probe would not notice.

use crate::member::periodic::{Periodic, Turn};
use pgstead_replication::instance::LoginResult;
use pgstead_types::report::ClientAccess;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::clients::{Client, Verdict};
use pgstead_types::{Finding, FindingCode, Tick};
use std::time::Duration;

/// How often a test login is made. Each costs the leader a process, a TLS handshake and a SCRAM exchange.
const LOGIN_EVERY: Duration = Duration::from_secs(15);
/// The shorter interval while logins fail, so that the finding clears soon after the repair.
const FAILED_LOGIN_EVERY: Duration = Duration::from_secs(3);
/// How long to wait after the owner's password was refused. Each refusal is a line in the server log, and may look like an attack.
const REFUSED_OWNER_EVERY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct LoginWatch {
    /// The flag says whether Postgres refused the role of the database's owner.
    attempt: Periodic<(LoginResult, bool)>,
    /// The generation of Postgres' configuration at the last test login.
    generation: u64,
    owner_refused_at: Option<Tick>,
    failure: Option<String>,
}

impl LoginWatch {
    /// Returns a finding if the last test login failed.
    pub fn look(&mut self, turn: &Turn) -> Option<Finding> {
        let Turn { cluster, seen, .. } = *turn;
        let primary = seen.as_primary().filter(|primary| primary.epoch == Some(cluster.epoch));
        if !primary.is_some_and(|primary| primary.access == ClientAccess::Open) {
            *self = Self::default();
            return None;
        }
        if let Some((tried, owner_refused)) = self.attempt.take() {
            self.owner_refused_at = owner_refused.then(Tick::now).or(self.owner_refused_at);
            match tried {
                LoginResult::Works => self.failure = None,
                LoginResult::Fails(why) => self.failure = Some(why),
                LoginResult::RoleRefused | LoginResult::Unknown => {}
            }
        }
        let every = if self.failure.is_some() { FAILED_LOGIN_EVERY } else { LOGIN_EVERY };
        if turn.may_start
            && self.attempt.is_due(if self.generation == turn.generation { every } else { Duration::ZERO })
        {
            self.generation = turn.generation;
            self.begin(turn);
        }
        let text = format!(
            "clients cannot log in to database {}: {}. Correct the setting, or restore the database's name or access",
            cluster.spec.database,
            self.failure.as_ref()?
        );
        Some(Finding::error(FindingCode::LoginFails, text).on_cluster(cluster.id).on_member(seen.member))
    }

    /// Starts a test login as the owner. If the owner is refused, the superuser tests the database, because applications may use other
    /// roles.
    fn begin(&mut self, turn: &Turn) {
        let (cluster, host) = (turn.cluster, turn.context.config.host.clone());
        let (instance, database) = (turn.instance.clone(), cluster.spec.database.clone());
        let (owner, password) = (cluster.spec.owner.clone(), cluster.secrets.owner_password.clone());
        let tries_owner = admits_owner(&cluster.spec, &host)
            && !password.expose().is_empty()
            && self.owner_refused_at.is_none_or(|at| Tick::now().since(at) >= REFUSED_OWNER_EVERY);
        self.attempt.start(None, async move {
            let as_owner =
                if tries_owner { Some(instance.try_login(&host, &database, &owner, &password).await) } else { None };
            match as_owner {
                Some(tried @ (LoginResult::Works | LoginResult::Fails(_))) => (tried, false),
                other => (instance.try_local_login(&database).await, other == Some(LoginResult::RoleRefused)),
            }
        });
    }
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
