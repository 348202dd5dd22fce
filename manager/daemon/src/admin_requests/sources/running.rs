//! The two sides of the comparison before an adoption or an import: what a server says of itself, and the settings that a member will get.

use pgstead_cli::adoption::Running;
use pgstead_replication::import::SETTINGS;
use pgstead_replication::instance::SAFE_SETTINGS;
use pgstead_replication::remote::{Remote, RemoteError};
use pgstead_types::settings::Settings;
use pgstead_types::spec::ClusterSpec;

const DOING: &str = "describe itself";

pub async fn describe(server: &Remote) -> Result<Running, RemoteError> {
    let answer = server.value(DOING, &include_str!("running.sql").replace(":settings", SETTINGS)).await?;
    // The error's text could have a setting's value.
    serde_json::from_str(&answer.unwrap_or_default()).map_err(|why| RemoteError::Sql {
        host: server.host().clone(),
        doing: DOING,
        code: None,
        why: format!(
            "its answer has an unknown form at byte {}; check that it is an unmodified Postgres",
            why.column()
        ),
    })
}

/// The names are in lower case.
pub fn future_settings(spec: &ClusterSpec) -> Settings {
    let feedback = ("hot_standby_feedback", if spec.logical_replication { "on" } else { "off" });
    let own = SAFE_SETTINGS.into_iter().chain([feedback, ("timezone", "UTC")]);
    let own = own.map(|(name, value)| (name.to_string(), value.to_string()));
    own.chain(spec.effective_settings().into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value))).collect()
}
