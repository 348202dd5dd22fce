//! One function per form of a connection string. `docs/connect/connections.md` says which driver takes which.
//! `tests/drivers` tries each on its driver.

use super::Login;
use clap::ValueEnum;
use pgstead_api::percent::encode;
use pgstead_api::servers::authority;
use pgstead_types::text::shell_word;
use serde_json::json;

/// A host that is gone without a word is noticed after half a minute: by probes while nothing is sent, by `USER_TIMEOUT_MS` while something
/// is. Without them a session hangs for a quarter of an hour.
const IDLE_SECS: u32 = 10;
const INTERVAL_SECS: u32 = 5;
const PROBES: u32 = 4;
const USER_TIMEOUT_MS: u32 = 30_000;

const LIBPQ_CERTIFICATE: [&str; 2] = ["sslcert", "sslkey"];

/// What takes the string.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A URI for libpq and compatible drivers: psql, psycopg, pgx, postgres.js
    Uri,
    /// A keyword/value string for libpq
    Keyword,
    /// Variables for a .env file: libpq's, and DATABASE_URL with one host
    Env,
    /// Properties for HikariCP: a JDBC URL, with the user and password as separate properties
    Jdbc,
    /// A URL for SQLAlchemy with psycopg
    Sqlalchemy,
    /// DATABASES for Django's settings
    Django,
    /// A URI for asyncpg
    Asyncpg,
    /// Options for node-postgres, with one host
    Node,
    /// Lines for pgbouncer.ini, with one host
    Pgbouncer,
}

impl Format {
    pub fn write(self, login: Login<'_>) -> String {
        match self {
            Self::Uri => uri(&login),
            Self::Keyword => keyword(&login),
            Self::Env => env(&login),
            Self::Jdbc => jdbc(&login),
            Self::Sqlalchemy => sqlalchemy(&login),
            Self::Django => django(&login),
            Self::Asyncpg => asyncpg(&login),
            Self::Node => node(&login.on_one_host()),
            Self::Pgbouncer => pgbouncer(&login.on_one_host()),
        }
    }

    /// Whether this format's driver reaches the right member. Some drivers do not search several hosts for the leader.
    pub fn reaches(self, login: &Login<'_>) -> bool {
        !login.finds_leader || !matches!(self, Self::Node | Self::Pgbouncer)
    }

    /// Ends the name of a file, so that the program or an editor knows it.
    pub const fn file_ending(self) -> &'static str {
        match self {
            Self::Uri | Self::Asyncpg | Self::Sqlalchemy => "uri",
            Self::Keyword => "conninfo",
            Self::Env => "env",
            Self::Jdbc => "properties",
            Self::Django => "py",
            Self::Node => "json",
            Self::Pgbouncer => "ini",
        }
    }
}

/// `host:port` of each.
fn authorities(login: &Login<'_>) -> Vec<String> {
    login.hosts.iter().map(|host| authority(host, login.port)).collect()
}

/// A path in a query reads best with its slashes, which need no escape there.
fn encode_path(path: &str) -> String {
    path.split('/').map(encode).collect::<Vec<_>>().join("/")
}

fn query(parameters: &[(&str, String)]) -> String {
    parameters.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

fn verified(login: &Login<'_>) -> Vec<(&'static str, String)> {
    let mut parameters = vec![("sslmode", "verify-full".into()), ("sslrootcert", encode_path(login.ca))];
    parameters.extend(login.certificate(LIBPQ_CERTIFICATE).into_iter().map(|(name, path)| (name, encode_path(&path))));
    parameters
}

/// The part of a URI before the `@`.
fn user_info(login: &Login<'_>) -> String {
    let password = login.password.map(|password| format!(":{}", encode(password)));
    format!("{}{}", encode(login.user), password.unwrap_or_default())
}

fn postgresql(login: &Login<'_>, parameters: &[(&str, String)]) -> String {
    let hosts = authorities(login).join(",");
    format!("postgresql://{}@{hosts}/{}?{}", user_info(login), encode(login.database), query(parameters))
}

/// A URI with only widely known parameters. Some drivers pass unknown ones on to the server, which refuses them.
fn uri(login: &Login<'_>) -> String {
    let mut parameters = verified(login);
    parameters.push(("connect_timeout", login.connect_timeout_secs().to_string()));
    if login.finds_leader {
        parameters.push(("target_session_attrs", "read-write".into()));
    }
    postgresql(login, &parameters)
}

/// asyncpg has its own timeout, and would pass `connect_timeout` on to the server.
fn asyncpg(login: &Login<'_>) -> String {
    let mut parameters = verified(login);
    if login.finds_leader {
        parameters.push(("target_session_attrs", "read-write".into()));
    }
    postgresql(login, &parameters)
}

fn keyword(login: &Login<'_>) -> String {
    let mut words =
        vec![("host", login.hosts.join(",")), ("port", login.port.to_string()), ("user", login.user.to_string())];
    words.extend(login.password.map(|password| ("password", password.to_string())));
    words.extend(login.certificate(LIBPQ_CERTIFICATE));
    words.extend([
        ("dbname", login.database.to_string()),
        ("sslmode", "verify-full".to_string()),
        ("sslrootcert", login.ca.to_string()),
        ("connect_timeout", login.connect_timeout_secs().to_string()),
    ]);
    if login.finds_leader {
        words.push(("target_session_attrs", "read-write".to_string()));
    }
    let word = |(name, value): &(&str, String)| {
        let plain =
            !value.is_empty() && !value.contains(|letter: char| letter.is_whitespace() || "'\\".contains(letter));
        let quoted = || format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"));
        format!("{name}={}", if plain { value.clone() } else { quoted() })
    };
    words.iter().map(word).collect::<Vec<_>>().join(" ")
}

fn env(login: &Login<'_>) -> String {
    let mut lines =
        vec![("PGHOST", login.hosts.join(",")), ("PGPORT", login.port.to_string()), ("PGUSER", login.user.to_string())];
    lines.extend(login.password.map(|password| ("PGPASSWORD", password.to_string())));
    lines.extend(login.certificate(["PGSSLCERT", "PGSSLKEY"]));
    lines.extend([
        ("PGDATABASE", login.database.to_string()),
        ("PGSSLMODE", "verify-full".to_string()),
        ("PGSSLROOTCERT", login.ca.to_string()),
        ("PGCONNECT_TIMEOUT", login.connect_timeout_secs().to_string()),
    ]);
    // Programs that read `DATABASE_URL` take one host. Among the members' hosts, that one need not be the leader.
    lines.push(match login.finds_leader {
        true => ("PGTARGETSESSIONATTRS", "read-write".to_string()),
        false => ("DATABASE_URL", postgresql(&login.on_one_host(), &verified(login))),
    });
    let line = |(name, value): &(&str, String)| format!("{name}={}", shell_word(value));
    lines.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// The driver takes `user:password@host` for the name of a host, which it then asks the resolver for.
fn jdbc(login: &Login<'_>) -> String {
    let mut parameters = verified(login);
    parameters.push(("connectTimeout", login.connect_timeout_secs().to_string()));
    parameters.push(("tcpKeepAlive", "true".into()));
    if login.finds_leader {
        parameters.push(("targetServerType", "primary".into()));
    }
    let url =
        format!("jdbc:postgresql://{}/{}?{}", authorities(login).join(","), encode(login.database), query(&parameters));
    let line = |(name, value): (&str, &str)| format!("{name}={}", value.replace('\\', "\\\\"));
    [("jdbcUrl", url.as_str()), ("username", login.user)]
        .into_iter()
        .chain(login.password.map(|password| ("password", password)))
        .map(line)
        .collect::<Vec<_>>()
        .join("\n")
}

/// libpq's keepalive parameters, for drivers that pass all parameters on to libpq.
pub fn keepalives() -> [(&'static str, u32); 4] {
    [
        ("keepalives_idle", IDLE_SECS),
        ("keepalives_interval", INTERVAL_SECS),
        ("keepalives_count", PROBES),
        ("tcp_user_timeout", USER_TIMEOUT_MS),
    ]
}

/// SQLAlchemy parses the URL before libpq does, and accepts several hosts only as parameters.
fn sqlalchemy(login: &Login<'_>) -> String {
    let hosts = login.hosts.iter().map(|host| encode(host)).collect::<Vec<_>>().join(",");
    let ports = vec![login.port.to_string(); login.hosts.len()].join(",");
    let mut parameters = vec![("host", hosts), ("port", ports)];
    parameters.extend(verified(login));
    parameters.push(("connect_timeout", login.connect_timeout_secs().to_string()));
    parameters.extend(keepalives().map(|(name, value)| (name, value.to_string())));
    if login.finds_leader {
        parameters.push(("target_session_attrs", "read-write".into()));
    }
    let parameters = query(&parameters);
    format!("postgresql+psycopg://{}@/{}?{parameters}", user_info(login), encode(login.database))
}

fn django(login: &Login<'_>) -> String {
    // JSON's strings and numbers are valid Python too.
    let text = |text: &str| json!(text).to_string();
    let mut options = vec![
        ("sslmode", text("verify-full")),
        ("sslrootcert", text(login.ca)),
        ("connect_timeout", login.connect_timeout_secs().to_string()),
    ];
    options.extend(login.certificate(LIBPQ_CERTIFICATE).into_iter().map(|(name, path)| (name, text(&path))));
    options.extend(keepalives().map(|(name, value)| (name, value.to_string())));
    if login.finds_leader {
        options.push(("target_session_attrs", text("read-write")));
    }
    let entries = |indent: &str, entries: &[(&str, String)]| -> String {
        entries.iter().map(|(name, value)| format!("{indent}\"{name}\": {value},\n")).collect()
    };
    let mut settings = vec![
        ("ENGINE", text("django.db.backends.postgresql")),
        ("NAME", text(login.database)),
        ("USER", text(login.user)),
    ];
    settings.extend(login.password.map(|password| ("PASSWORD", text(password))));
    settings.extend([
        ("HOST", text(&login.hosts.join(","))),
        ("PORT", text(&login.port.to_string())),
        ("OPTIONS", format!("{{\n{}        }}", entries("            ", &options))),
    ]);
    format!("DATABASES = {{\n    \"default\": {{\n{}    }},\n}}", entries("        ", &settings))
}

/// node-postgres takes its timeouts as options beside the connection string.
fn node(login: &Login<'_>) -> String {
    let options = json!({
        "connectionString": postgresql(login, &verified(login)),
        "connectionTimeoutMillis": login.connect_timeout_secs() * 1000,
        "keepAlive": true,
        "keepAliveInitialDelayMillis": IDLE_SECS * 1000,
    });
    serde_json::to_string_pretty(&options).expect("texts and numbers are plain JSON")
}

/// PgBouncer accepts several hosts, but then looks for the whole list in each certificate. All its databases share one CA.
fn pgbouncer(login: &Login<'_>) -> String {
    let word = |(name, value): (&str, &str)| format!("{name}='{}'", value.replace('\'', "''"));
    let (host, port) = (login.hosts.concat(), login.port.to_string());
    let words = [("host", host.as_str()), ("port", port.as_str()), ("dbname", login.database), ("user", login.user)];
    let words = words.into_iter().chain(login.password.map(|password| ("password", password)));
    let words = words.map(word).collect::<Vec<_>>().join(" ");
    let files = login.certificate(["server_tls_cert_file", "server_tls_key_file"]);
    let files: String = files.iter().map(|(name, path)| format!("\n{name} = {path}")).collect();
    let timeout = login.connect_timeout_secs();
    format!(
        "[databases]\n{} = {words}\n\n[pgbouncer]\nserver_tls_sslmode = verify-full\nserver_tls_ca_file = {}{files}\nserver_connect_timeout = \
         {timeout}\nserver_login_retry = 1\ntcp_keepidle = {IDLE_SECS}\ntcp_keepintvl = {INTERVAL_SECS}\ntcp_keepcnt = {PROBES}\n\
         tcp_user_timeout = {USER_TIMEOUT_MS}",
        login.database, login.ca
    )
}
