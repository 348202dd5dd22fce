//! Tests new Postgres settings, and the sources of imports, before they are recorded. The test runs on a member's node, with the Postgres installed there.

use crate::member_state::instances::Instances;
use crate::network::calls::{Call, Declined, FOR_OPERATOR};
use crate::pki;
use crate::runtimes::Runtimes;
use pgstead_replication::import::NodeTrial;
use pgstead_replication::instance::{ServerTls, SettingsRefused, SettingsTrial};
use pgstead_types::images::Image;
use pgstead_types::server_address::ServerAddress;
use pgstead_types::settings::Settings;
use pgstead_types::source_facts::CollationVersion;
use pgstead_types::{Bytes, MemberId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Mutex;

/// The controller's request that a node test these Postgres settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettingsQuestion {
    pub major: u16,
    /// The cluster's member on that node, if the cluster already exists.
    pub member: Option<MemberId>,
    pub settings: Settings,
    /// The database in which the running member tests the new Postgres settings, in a session of its own. Controllers of earlier builds do
    /// not send it.
    #[serde(default)]
    pub database: Option<String>,
    /// The image whose Postgres tests them, instead of the host's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
}

/// A node's answer when a test has shown that its Postgres would start with the proposed settings.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SettingsAnswer {
    /// The names of all settings that need a restart of Postgres, except those defined by libraries.
    pub at_start: BTreeSet<String>,
    /// The shared memory that Postgres would allocate with these settings. Nodes of an earlier version do not send it.
    #[serde(default)]
    pub shared_memory: Option<Bytes>,
    /// The settings that the running member's loaded libraries define, each with whether changing it needs a restart. `None` if no member
    /// was asked.
    #[serde(default)]
    pub of_libraries: Option<BTreeMap<String, bool>>,
}

pub const CHECK_SETTINGS: Call<SettingsQuestion, SettingsAnswer> = Call::new("/internal/settings", FOR_OPERATOR);
pub const CHECK_SOURCE: Call<SourceQuestion, SourceVerdict> = Call::new("/internal/import-check", FOR_OPERATOR);

/// The controller's request that a node test whether it can be a member of an import.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceQuestion {
    pub major: u16,
    pub address: ServerAddress,
    pub collations: BTreeSet<CollationVersion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Image>,
}

/// The results of a [`NodeTrial`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceVerdict {
    pub replication_failure: Option<String>,
    pub other_collations: Vec<String>,
    /// The node's processor. `None` from an earlier pgstead, which does not test the order of collations either.
    #[serde(default)]
    pub architecture: Option<String>,
}

/// Tests settings with the Postgres installations of this node.
#[derive(Clone)]
pub struct SettingsCheck {
    runtimes: Runtimes,
    scratch: Arc<Path>,
    instances: Instances,
    /// Allows one check at a time, because all checks use the same scratch directory.
    turn: Arc<Mutex<()>>,
}

impl SettingsCheck {
    pub fn new(runtimes: Runtimes, scratch: &Path, instances: Instances) -> Self {
        Self { runtimes, scratch: Arc::from(scratch), instances, turn: Arc::default() }
    }

    /// Whether this node has the programs for the question.
    pub fn has(&self, asked: &SettingsQuestion) -> bool {
        self.runtimes.programs_for_checks(asked.image.as_ref(), asked.major).is_ok()
    }

    /// Tests whether Postgres would start with the settings. The error is a message for the operator who wrote them. It has
    /// the status 503 if the check could not run.
    pub async fn check(&self, asked: &SettingsQuestion) -> Result<SettingsAnswer, Declined> {
        let major = asked.major;
        let programs = self.runtimes.programs_for_checks(asked.image.as_ref(), major)?;
        let _turn = self.turn.lock().await;
        let control = match asked.member {
            Some(member) => self.instances.control_file(member).await,
            None => None,
        };
        let postgres = SettingsTrial { programs, major };
        let tls = throwaway_certificate().map_err(|error| not_checked(&error.to_string()))?;
        let checked = postgres.check_settings(&asked.settings, &self.scratch, control, tls).await;
        let checked = checked.map_err(|why| match why {
            SettingsRefused::Refused(said) => Declined::from(format!("Postgres {major} refuses the settings: {said}")),
            SettingsRefused::Failed(error) => not_checked(&crate::error_chain::chain(&error)),
        })?;
        match memory_of_host() {
            Some(memory) if checked.shared_memory > memory => Err(Declined::from(format!(
                "Postgres would need {} of shared memory, but the host has {memory}; lower shared_buffers",
                checked.shared_memory
            ))),
            _ => Ok(SettingsAnswer {
                at_start: checked.at_start,
                shared_memory: Some(checked.shared_memory),
                of_libraries: self.check_in_session(asked).await?,
            }),
        }
    }

    pub async fn check_source(&self, asked: &SourceQuestion) -> Result<SourceVerdict, String> {
        let programs = self.runtimes.programs_for_checks(asked.image.as_ref(), asked.major)?;
        let failed = |error: pgstead_replication::InstanceError| {
            format!("the source could not be checked: {}", crate::error_chain::chain(&error))
        };
        let _turn = self.turn.lock().await;
        let trial = NodeTrial::new(programs, &self.scratch).map_err(failed)?;
        let (replication, collations) =
            tokio::join!(trial.replication_failure(&asked.address), trial.other_collations(&asked.collations));
        Ok(SourceVerdict {
            replication_failure: replication.map_err(failed)?,
            architecture: Some(std::env::consts::ARCH.to_string()),
            other_collations: collations.map_err(failed)?,
        })
    }

    /// Tests new Postgres settings in a session on the running member, and returns [`SettingsAnswer::of_libraries`]. If the member is down,
    /// the test is skipped, because the new settings may be what lets it start again.
    async fn check_in_session(&self, asked: &SettingsQuestion) -> Result<Option<BTreeMap<String, bool>>, String> {
        let Some(instance) = asked.member.and_then(|member| self.instances.get(member).ok()) else { return Ok(None) };
        let Ok(contexts) = instance.setting_contexts().await else { return Ok(None) };
        if let Some(database) = &asked.database
            && let Some(why) = instance.refusal_in_session(database, &asked.settings, &contexts).await
        {
            return Err(format!("Postgres {} refuses the settings in a session of {database}: {why}", asked.major));
        }
        let of_libraries = contexts.into_iter().filter(|(name, _)| name.contains('.'));
        Ok(Some(of_libraries.map(|(name, context)| (name, context == "postmaster")).collect()))
    }
}

/// A fault of the host, such as a full disk. Leaves out the SQL statement that `initdb` quotes after its error.
fn not_checked(cause: &str) -> Declined {
    let cause = cause.split("STATEMENT:").next().unwrap_or(cause).trim_end();
    Declined::unavailable(format!("the settings could not be checked: {cause}"))
}

fn throwaway_certificate() -> Result<ServerTls, pki::PkiError> {
    let ca = pki::make_ca("pgstead settings check")?;
    let server = pki::make_server(&ca, "settings-check", &["localhost".to_string()].into())?;
    Ok(ServerTls { ca_pem: ca.cert_pem, cert_pem: server.cert_pem, key_pem: server.key_pem, client_roots_pem: None })
}

pub fn memory_of_host() -> Option<Bytes> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(Bytes(kibibytes << 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_a_fault_of_the_host_and_quotes_no_sql() {
        let declined = not_checked("FATAL: No space left on device\nSTATEMENT: CREATE VIEW pg_roles");
        assert_eq!(declined.why, "the settings could not be checked: FATAL: No space left on device");
        assert_eq!(declined.status, http::StatusCode::SERVICE_UNAVAILABLE);
    }
}
