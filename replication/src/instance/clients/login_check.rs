//! Tests logins without the options that protect pgstead's own sessions: as an application logs in, and with settings that are about to be
//! recorded. `postgres -C` checks neither a session's libraries nor names in the catalog.

use crate::instance::connection::local_sql::{STATEMENT_TIME_MAX, Sql, dial};
use crate::instance::connection::own_logins::counted;
use crate::instance::connection::role_names;
use crate::instance::connection::session_options::{self, LoginRole};
use crate::instance::{Instance, InstanceError};
use crate::remote::quote_literal;
use crate::slowness::stretch;
use pgstead_types::Secret;
use pgstead_types::settings::Settings;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Connection, NoTls};

/// The `application_name` of test logins, as shown in `pg_stat_activity` and in the server log.
pub(crate) const APPLICATION_NAME: &str = "pgstead_login_check";

/// The values of `pg_settings.context` for the settings that a superuser may set in the startup packet of a login.
const SESSION_CONTEXTS: [&str; 4] = ["user", "superuser", "backend", "superuser-backend"];

/// The result of a test login to Postgres.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LoginResult {
    Works,
    /// Postgres refused the test login because of the role or its password. Other roles may still log in.
    RoleRefused,
    /// The login failed for another reason. The text is Postgres' error message.
    Fails(String),
    /// The server, the database or the role has no free connection. The text is Postgres' error message.
    Full(String),
    /// The test login proves nothing: Postgres did not answer, or was shutting down. Other checks report these states.
    Unknown,
}

async fn log_in<S, T>(
    connect: impl Future<Output = Result<(Client, Connection<S, T>), tokio_postgres::Error>>,
) -> LoginResult
where
    S: AsyncRead + AsyncWrite + Unpin,
    T: AsyncRead + AsyncWrite + Unpin,
{
    let error = match tokio::time::timeout(stretch(STATEMENT_TIME_MAX), connect).await {
        Ok(Ok((client, connection))) => {
            // Once the client handle is dropped, the connection sends Terminate and ends, so Postgres logs no broken connection.
            drop(client);
            let _ = tokio::time::timeout(stretch(STATEMENT_TIME_MAX), connection).await;
            return LoginResult::Works;
        }
        Ok(Err(error)) => error,
        Err(_) => return LoginResult::Unknown,
    };
    let Some(error) = error.as_db_error() else { return LoginResult::Unknown };
    match error.code().code().get(..2) {
        // SQLSTATE class 28: invalid authorization.
        Some("28") => LoginResult::RoleRefused,
        _ if *error.code() == SqlState::TOO_MANY_CONNECTIONS => LoginResult::Full(error.message().into()),
        // The SQLSTATE classes for connection exceptions, insufficient resources and operator intervention.
        Some("08" | "53" | "57") => LoginResult::Unknown,
        _ => LoginResult::Fails(
            error.detail().map_or_else(|| error.message().into(), |detail| format!("{}; {detail}", error.message())),
        ),
    }
}

impl Instance {
    /// Logs in on the members' port, with TLS and a password. `host` is the node's name in the certificate.
    pub async fn try_login(&self, host: &str, database: &str, role: &str, password: &Secret) -> LoginResult {
        let config = self.config();
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(config.tls.ca_pem.as_bytes()).flatten());
        let provider = pgstead_tls::PROVIDER.clone();
        let Ok(builder) = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()
        else {
            return LoginResult::Unknown;
        };
        let tls = builder.with_root_certificates(roots).with_no_client_auth();
        let mut options = Config::new();
        options.host(host).port(config.port).ssl_mode(SslMode::Require);
        // Connect to the listen address, because behind NAT it differs from the host name in the node's certificate.
        if let Ok(address) = config.listen_host.parse() {
            options.hostaddr(address);
        }
        options.dbname(database).user(role).password(password.expose()).application_name(APPLICATION_NAME);
        log_in(counted(&config, options.connect(tokio_postgres_rustls::MakeRustlsConnect::new(tls)))).await
    }

    /// Logs in as the superuser through the socket. The settings of the cluster and of the database apply.
    pub async fn try_local_login(&self, database: &str) -> LoginResult {
        self.log_in_locally(database, "").await
    }

    async fn log_in_locally(&self, database: &str, startup_options: &str) -> LoginResult {
        let config = self.config();
        let mut options = Config::new();
        options.ssl_mode(SslMode::Disable).application_name(APPLICATION_NAME);
        options.dbname(database).options(startup_options);
        for role in [role_names::OWN_SUPERUSER, role_names::SUPERUSER] {
            let Ok(stream) = dial(&config.socket()).await else { return LoginResult::Unknown };
            options.user(role);
            match log_in(counted(&config, options.connect_raw(stream, NoTls))).await {
                LoginResult::RoleRefused => {}
                tried => return tried,
            }
        }
        LoginResult::RoleRefused
    }

    /// The context of each setting that the running Postgres knows, including those of its libraries. Names are in lower case.
    pub async fn setting_contexts(&self) -> Result<BTreeMap<String, String>, InstanceError> {
        let sql = Sql::connect(&self.config()).await?;
        let rows = sql.values("list the settings", "SELECT lower(name) || ' ' || context FROM pg_settings").await?;
        let pair = |row: String| row.split_once(' ').map(|(name, context)| (name.to_string(), context.to_string()));
        Ok(rows.into_iter().flatten().filter_map(pair).collect())
    }

    /// Tries the changed session-level settings in a login to `database`, and returns Postgres' error message if it refuses one.
    pub async fn refusal_in_session(
        &self,
        database: &str,
        settings: &Settings,
        contexts: &BTreeMap<String, String>,
    ) -> Option<String> {
        let config = self.config();
        let is_for_sessions = |name: &str| {
            contexts.get(&name.to_ascii_lowercase()).is_some_and(|context| SESSION_CONTEXTS.contains(&context.as_str()))
        };
        let tried: Vec<String> = settings
            .iter()
            .filter(|(name, value)| config.settings.get(*name) != Some(*value) && is_for_sessions(name))
            .map(|(name, value)| session_options::option(name, &value.replace('\t', " ")))
            .collect();
        if tried.is_empty() {
            return None;
        }
        // pgstead's driver always names its own encoding. libpq does not, and its login fails without a conversion.
        if let Some((_, encoding)) = settings.iter().find(|(name, _)| name.eq_ignore_ascii_case("client_encoding"))
            && let Ok(sql) = Sql::try_connect_to(&config, database).await
        {
            let encoding = quote_literal(encoding);
            let lacking = format!(
                "SELECT format('client_encoding %s has no conversion from %s', {encoding}, own) FROM getdatabaseencoding() own \
                 WHERE pg_char_to_encoding({encoding}) NOT IN (0, pg_char_to_encoding(own)) AND own <> 'SQL_ASCII' AND NOT EXISTS \
                 (SELECT FROM pg_conversion WHERE (conforencoding, contoencoding) = (pg_char_to_encoding(own), pg_char_to_encoding({encoding})))"
            );
            if let Ok(Some(why)) = sql.value("test the clients' encoding", &lacking).await {
                return Some(why);
            }
        }
        // Pass pgstead's own session options before the settings under test, so that a current value which breaks logins cannot make the
        // test of its correction fail.
        let own = session_options::options(config.major, LoginRole::Superuser);
        let LoginResult::Fails(why) = self.log_in_locally(database, &format!("{own} {}", tried.join(" "))).await else {
            return None;
        };
        (self.log_in_locally(database, &own).await == LoginResult::Works).then_some(why)
    }
}
