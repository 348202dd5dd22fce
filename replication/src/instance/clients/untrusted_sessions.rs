//! Terminates the sessions and WAL senders whose client certificate is no longer trusted. Postgres checks a certificate only in the
//! handshake, so such a session would outlive the reload of `ssl_ca_file`.

use crate::instance::connection::process_titles::{end_stalled, running_logins};
use crate::instance::{Instance, InstanceError};
use crate::proc::ProcessId;
use pgstead_types::Tick;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a login that began under the old roots may take. It is terminated after that.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(5);

/// The issuers whose sessions may stay, written as in `pg_stat_ssl.issuer_dn`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrustedIssuers {
    pub names: BTreeSet<String>,
    /// Issuers that begin with this text are trusted too. That column cuts names at 63 bytes, and a cluster's CA may have a longer one.
    pub prefix: Option<String>,
}

/// The logins that were in progress when new roots or rules were loaded. They may have passed the old ones, and are not in `pg_stat_ssl` yet.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct EarlierLogins(Option<(u64, Vec<ProcessId>)>);

impl EarlierLogins {
    /// The first call notes the time, in nanoseconds, and the `running` logins.
    pub(super) fn age_and_logins(&mut self, running: &[ProcessId]) -> (Duration, &mut Vec<ProcessId>) {
        let (since_ns, logins) = self.0.get_or_insert_with(|| (Tick::now().as_nanos(), running.to_vec()));
        (Tick::now().since(Tick::from_nanos(*since_ns)), logins)
    }
}

impl Instance {
    /// Terminates the sessions of all other issuers, and returns true once none is left. It never waits, so the caller repeats it with the
    /// same `earlier`. Postgres must have loaded the new roots before the first call.
    pub async fn end_untrusted_sessions(
        &self,
        trusted: &TrustedIssuers,
        earlier: &mut EarlierLogins,
    ) -> Result<bool, InstanceError> {
        let config = self.config();
        let failed = |error| InstanceError::file("look for logins in", &config.data_dir)(error);
        // List the logins before the sessions, so that a login that ends in between is in one of the lists.
        let running = running_logins(&config).map_err(failed)?;
        let (age, logins) = earlier.age_and_logins(&running);
        logins.retain(|login| running.contains(login));
        if age > LOGIN_TIME_MAX {
            end_stalled(&config, logins).map_err(failed)?;
        }
        let ended = self.query_briefly("end the sessions of untrusted certificates", &statement(trusted)).await?;
        for issuer in ended.iter().flatten() {
            tracing::info!(member = %config.incarnation, %issuer, "ended a session whose certificate is no longer trusted");
        }
        Ok(ended.is_empty() && logins.is_empty())
    }
}

/// Returns the issuer of each session that it terminates.
fn statement(trusted: &TrustedIssuers) -> String {
    let quoted = |text: &String| format!("'{}'", text.replace('\'', "''"));
    let names = trusted.names.iter().map(quoted).collect::<Vec<_>>().join(", ");
    let by_prefix = trusted.prefix.as_ref().map(|prefix| format!("AND NOT starts_with(issuer_dn, {})", quoted(prefix)));
    format!(
        "SELECT issuer_dn, pg_terminate_backend(pid) FROM pg_stat_ssl \
         WHERE issuer_dn IS NOT NULL AND issuer_dn <> ALL (ARRAY[{names}]::text[]) {}",
        by_prefix.unwrap_or_default()
    )
}
