//! Lists the sessions of clients with their real addresses, and terminates those that new rules refuse.

use super::untrusted_sessions::EarlierLogins;
use crate::instance::connection::local_sql::Sql;
use crate::instance::{Instance, InstanceError};
use pgstead_types::spec::clients::{SessionSeen, address_in_subject, is_own_role, is_pool_subject};
use serde::Deserialize;
use std::net::IpAddr;
use std::time::Duration;

/// How long logins that began under the old rules may take to finish. A healthy login takes milliseconds; slower ones are terminated.
const LOGINS_TIME_MAX: Duration = Duration::from_secs(1);

/// How long a gateway gets to end a refused session itself, which tells the client why. A statement can catch the gateway's cancel.
const GATEWAY_TIME_MAX: Duration = Duration::from_secs(1);

/// `max_connections` bounds the rows. Consumers of logical slots are WAL senders with a database.
const SESSIONS: &str = "SELECT json_build_object('pid', pid, 'role', usename, 'database', datname, \
    'application', coalesce(application_name, ''), 'peer', split_part(host(client_addr), '%', 1), 'subject', client_dn) \
    FROM pg_stat_activity LEFT JOIN pg_stat_ssl USING (pid) \
    WHERE backend_type IN ('client backend', 'walsender') AND client_addr IS NOT NULL AND usename IS NOT NULL \
    AND datname IS NOT NULL ORDER BY pid";

#[derive(Deserialize)]
struct Row {
    pid: i32,
    role: String,
    database: String,
    application: String,
    peer: IpAddr,
    subject: Option<String>,
}

/// The sessions of clients, on a primary or a standby. The shared backends of pools are left out.
pub(super) async fn list(sql: &Sql) -> Result<Vec<SessionSeen>, InstanceError> {
    let doing = "list the sessions";
    let mut sessions = Vec::new();
    for text in sql.values(doing, SESSIONS).await?.into_iter().flatten() {
        let Row { pid, role, database, application, peer, subject } = serde_json::from_str(&text)
            .map_err(|error| InstanceError::SqlAnswer { doing, answer: error.to_string() })?;
        if !is_own_role(&role) && !subject.as_deref().is_some_and(is_pool_subject) {
            let behind = subject.as_deref().and_then(address_in_subject);
            let (address, gateway) = (behind.unwrap_or(peer), behind.map(|_| peer));
            sessions.push(SessionSeen { pid, role, database, application, address, gateway });
        }
    }
    Ok(sessions)
}

impl Instance {
    /// Ends the sessions that the rules refuse, once after each change of the rules. Call it after [`Instance::reload`].
    /// It never waits for a login, so the caller repeats it with the same `earlier` until it returns true.
    pub async fn end_refused_sessions(&self, earlier: &mut EarlierLogins) -> Result<bool, InstanceError> {
        let _changing = self.changing.lock().await;
        let state = self.applied().clients;
        if !state.sessions_pending {
            return Ok(true);
        }
        if !state.written.is_default() || !state.denied.is_empty() {
            let sql = Sql::connect(&self.config()).await?;
            // A backend that was forked before the reload applies the old rules, and is not listed until it has logged in.
            let running = self.backends_logging_in(&sql).await?;
            let (age, logins) = earlier.age_and_logins(&running);
            logins.retain(|login| running.contains(login));
            if age >= LOGINS_TIME_MAX {
                self.signal_backends(&std::mem::take(logins))?;
            }
            let gateways_go_first = age < GATEWAY_TIME_MAX;
            let mut awaits_gateway = false;
            for session in list(&sql).await? {
                let is_denied = state.denied.contains(&session.address.to_canonical());
                let is_refused =
                    is_denied || (state.written.refuses(&session) && !session.role.starts_with("pgstead_link_"));
                if is_refused && session.gateway.is_some() && gateways_go_first {
                    awaits_gateway = true;
                } else if is_refused {
                    let (role, address) = (&session.role, session.address);
                    tracing::info!(?role, %address, "ending a session that the rules for clients refuse");
                    sql.value("end a refused session", &format!("SELECT pg_terminate_backend({})", session.pid))
                        .await?;
                }
            }
            if awaits_gateway || !logins.is_empty() {
                return Ok(false);
            }
        }
        self.note_client_rules(|state| state.sessions_pending = false)?;
        Ok(true)
    }
}
