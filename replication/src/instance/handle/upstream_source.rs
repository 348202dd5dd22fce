//! Connects a member to its upstream, which is the leader or a relay: the connection strings for streaming, `pg_basebackup` and
//! `pg_rewind`, and the client certificate of each epoch.

use super::applied_config::Follow;
use super::silent_streams::FAR_PATIENCE;
use crate::atomic_files::{self, Survives};
use crate::instance::connection::session_options::{self, LoginRole};
use crate::instance::connection::{local_sql, role_names};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::slowness::stretch;
use pgstead_nofollow as fs;
use pgstead_types::lease::SILENCE_MS_DEFAULT;
use pgstead_types::report::Upstream;
use pgstead_types::{Epoch, Secret, Tick};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// How long to retry while the leader rejects a new incarnation. The leader's node admits it as soon as it receives the updated record.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(5);

/// `wal_sender_timeout` for members' streams. It only cleans up after vanished standbys and decides no failover, so it can be far above the
/// receivers' status interval. It does not apply to consumers of logical slots, which may pause for longer.
pub(crate) const SENDER_TIMEOUT: &str = "10s";

/// How long a stream within a region waits for its line. A new one costs little there.
const NEAR_PATIENCE: Duration = Duration::from_secs(4);

/// How long a copy or a rewind from the leader waits for its line. No failover depends on it, and a change of leader cancels the work.
pub(crate) const COPY_PATIENCE: Duration = Duration::from_secs(300);

/// The time limit for `pg_basebackup` and `pg_rewind`. It is practically unlimited, because the duration depends on the data and the line.
/// The caller cancels the work by dropping the future.
pub(crate) const COPY_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The directory, in the run directory, with a head's password and certificates for its source.
pub(crate) const SOURCE_CREDENTIALS: &str = "source";

/// The upper limit of `wal_receiver_timeout`. With more, an idle standby would be silent for so long that the controller considers it
/// disconnected (`witness_silence`).
const RECEIVER_TIMEOUT_MS_MAX: u64 = 2200;

/// A longer `wal_receiver_timeout` for a far upstream; `None` if the usual one is enough. An idle receiver asks for a keepalive after half
/// of the timeout. The other half must hold the answer and one lost packet: two round trips, TCP's 200 ms, and two naps of the receiver.
fn far_receiver_timeout_ms(round_trip: Duration) -> Option<u64> {
    let needed = u64::try_from(2 * (2 * round_trip.as_millis() + 400)).unwrap_or(u64::MAX);
    (needed > SILENCE_MS_DEFAULT).then_some(needed.min(RECEIVER_TIMEOUT_MS_MAX))
}

/// The address of an upstream, and this member's client certificate for it. The certificate's common name is `<incarnation>.e<epoch>`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpstreamSource {
    /// The leader and its epoch, and the relay if this member is a cascaded standby.
    pub of: Upstream,
    /// The upstream's host name or address, as its server certificate names it.
    pub host: String,
    pub port: u16,
    pub round_trip: Duration,
    /// Whether the upstream is in another region.
    #[serde(default)]
    pub is_far: bool,
    /// The most bytes per second at which `pg_basebackup` reads the data files. WAL is not slowed.
    #[serde(default)]
    pub copy_rate_max: Option<pgstead_types::Bytes>,
    pub cert_pem: String,
    pub key_pem: Secret,
}

impl UpstreamSource {
    pub(crate) fn follow(&self) -> Follow {
        let receiver_timeout_ms = far_receiver_timeout_ms(self.round_trip);
        let far_round_trip_ms = self.is_far.then(|| u64::try_from(self.round_trip.as_millis()).unwrap_or(u64::MAX));
        Follow { receiver_timeout_ms, far_round_trip_ms, ..Follow::new(self.of, self.host.clone(), self.port) }
    }
}

/// The file names of an epoch's client certificate and key. They include the epoch, so that a WAL receiver with an old `primary_conninfo`
/// finds no file instead of the new epoch's certificate.
fn certificate_names(epoch: Epoch) -> [String; 2] {
    [format!("tls/epoch{epoch}.crt"), format!("tls/epoch{epoch}.key")]
}

/// One `key=value` of a connection string, quoted.
fn word(key: &str, value: &str) -> String {
    format!("{key}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// The connection parameters that end a connection after `patience` without an answer, regardless of the kernel's defaults. Linux goes
/// by `tcp_user_timeout` for keepalives too.
pub(crate) fn line_words(patience: Duration) -> String {
    format!("keepalives_idle=1 keepalives_interval=1 keepalives_count=3 tcp_user_timeout={}", patience.as_millis())
}

fn sender_timeout_option(patience: Duration) -> String {
    session_options::option("wal_sender_timeout", &format!("{}s", patience.as_secs()))
}

impl Follow {
    /// The connection parameters for the upstream's address and TLS, without the role. They contain only paths, no secret.
    fn address(&self, config: &InstanceConfig, patience: Duration) -> Vec<String> {
        let [cert, key] =
            certificate_names(self.of.epoch).map(|name| config.run_file(&name).to_string_lossy().into_owned());
        vec![
            word("host", &self.host),
            word("port", &self.port.to_string()),
            word("sslmode", "verify-full"),
            word("sslrootcert", &config.run_file("tls/ca.crt").to_string_lossy()),
            word("sslcert", &cert),
            word("sslkey", &key),
            word("gssencmode", "disable"),
            // `connect_timeout` must allow for the five round trips of a login, and for libpq giving up as much as a second early.
            word("connect_timeout", "6"),
            line_words(patience),
        ]
    }
    fn stream_patience(&self) -> Duration {
        if self.far_round_trip_ms.is_some() { FAR_PATIENCE } else { NEAR_PATIENCE }
    }
    /// A copy from a standby gives up as soon as a stream does, because the next attempt has another source.
    fn for_copying(&self, config: &InstanceConfig, role: &str, application_name: &str) -> String {
        let patience = if self.of.relay.is_some() { self.stream_patience() } else { COPY_PATIENCE };
        let options = [
            session_options::options(config.major, LoginRole::Member),
            sender_timeout_option(patience.max(FAR_PATIENCE)),
            // The source's own keepalives come every 10 s.
            session_options::option("tcp_keepalives_count", &(COPY_PATIENCE.as_secs() / 10).to_string()),
        ];
        self.with_options(config, (role, application_name), &options.join(" "), patience)
    }
    fn with_options(
        &self,
        config: &InstanceConfig,
        (role, application_name): (&str, &str),
        options: &str,
        patience: Duration,
    ) -> String {
        let mut words = self.address(config, patience);
        words.extend([word("user", role), word("application_name", application_name), word("options", options)]);
        words.join(" ")
    }
    /// The value of `primary_conninfo`. Its `application_name` is the incarnation, which the leader's `synchronous_standby_names` refers
    /// to.
    pub fn conninfo(&self, config: &InstanceConfig) -> String {
        let time_out = match self.far_round_trip_ms {
            Some(_) => sender_timeout_option(FAR_PATIENCE),
            None => session_options::option("wal_sender_timeout", SENDER_TIMEOUT),
        };
        let options = format!("{} {time_out}", session_options::streaming_options(config.major));
        let login = (role_names::REPLICATION_ROLE, &*config.incarnation.to_string());
        self.with_options(config, login, &options, self.stream_patience())
    }
    /// The connection string for `pg_basebackup`. Its `application_name` is in no sync set, so the copy acknowledges no commit.
    pub fn copy_conninfo(&self, config: &InstanceConfig) -> String {
        self.for_copying(config, role_names::REPLICATION_ROLE, "pgstead_copy")
    }
    /// The connection string for `pg_rewind`.
    pub fn rewind_conninfo(&self, config: &InstanceConfig) -> String {
        format!("{} dbname='postgres'", self.for_copying(config, role_names::REWIND_ROLE, "pgstead_rewind"))
    }
}

/// The client certificate and key on disk with which a standby streams.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpstreamCertificate {
    pub epoch: Epoch,
    pub cert_pem: String,
    pub key_pem: Secret,
}

impl Instance {
    /// Reads the certificate for the configured upstream. `None` if the member has no upstream, or a promise has removed the files.
    pub fn upstream_certificate(&self) -> Result<Option<UpstreamCertificate>, InstanceError> {
        let Some(epoch) = self.wanted().upstream.map(|follow| follow.of.epoch) else { return Ok(None) };
        let config = self.config();
        let [cert, key] = certificate_names(epoch).map(|name| {
            let path = config.run_file(&name);
            match atomic_files::read_plain(&path) {
                Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
                Err(error) => Err(InstanceError::file("read", &path)(error)),
            }
        });
        Ok(cert?.zip(key?).map(|(cert_pem, key)| UpstreamCertificate { epoch, cert_pem, key_pem: Secret::new(key) }))
    }

    /// Replaces the certificate of `held` with another one for the same key, so one atomic write suffices. The running stream continues.
    /// Returns false and writes nothing if the files have changed since: a certificate that a promise has removed must never return.
    pub async fn replace_upstream_certificate(
        &self,
        held: &UpstreamCertificate,
        cert_pem: &str,
    ) -> Result<bool, InstanceError> {
        let _changing = self.changing.lock().await;
        if !self.upstream_certificate()?.is_some_and(|now| now.epoch == held.epoch && now.key_pem == held.key_pem) {
            return Ok(false);
        }
        let config = self.config();
        let [cert, _] = certificate_names(held.epoch).map(|name| config.run_file(&name));
        atomic_files::replace(&cert, cert_pem.as_bytes(), config.owner(), Survives::Processes)
            .map_err(InstanceError::file("write", &cert))?;
        Ok(true)
    }

    /// Checks that the leader accepts this member's login for a base backup or a rewind.
    pub async fn check_admission(&self, source: &UpstreamSource) -> Result<(), InstanceError> {
        connect_to_source(&self.config(), source).await.map(drop)
    }
}

/// Writes the CA and this member's client certificate and key for an upstream. Only Postgres' OS user can read them.
pub(crate) fn write_upstream_certificates(
    config: &InstanceConfig,
    source: &UpstreamSource,
) -> Result<(), InstanceError> {
    let [cert, key] = certificate_names(source.of.epoch).map(|name| config.run_file(&name));
    let write = |path: &PathBuf, text: &str| {
        atomic_files::replace(path, text.as_bytes(), config.owner(), Survives::Processes)
            .map_err(InstanceError::file("write", path))
    };
    let ca = config.run_file("tls/ca.crt");
    write(&ca, &config.tls.ca_pem)?;
    write(&cert, &source.cert_pem)?;
    write(&key, source.key_pem.expose())
}

/// Removes the client certificates of every epoch except `keep`. No process of this member can then connect to an upstream in another
/// epoch. A head's credentials for its source are removed too.
pub(crate) fn remove_upstream_certificates(config: &InstanceConfig, keep: Option<Epoch>) -> Result<(), InstanceError> {
    let source = config.run_file(SOURCE_CREDENTIALS);
    if fs::exists(&source) {
        fs::remove_dir_all(&source).map_err(InstanceError::file("remove", &source))?;
    }
    let directory = config.run_file("tls");
    let kept: Vec<PathBuf> =
        keep.iter().flat_map(|epoch| certificate_names(*epoch).map(|name| config.run_file(&name))).collect();
    config.ensure_tls_directory().map_err(InstanceError::file("make", &directory))?;
    let entries = fs::read_dir(&directory).map_err(InstanceError::file("read", &directory))?;
    for entry in entries {
        let path = entry.map_err(InstanceError::file("read", &directory))?.path();
        let ours = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("epoch"));
        if ours && !kept.contains(&path) {
            atomic_files::remove(&path).map_err(InstanceError::file("remove", &path))?;
        }
    }
    Ok(())
}

/// Connects to the upstream as the rewind role. It retries for a while if the upstream has not admitted this incarnation yet, or has no
/// free connection.
pub(crate) async fn connect_to_source(
    config: &InstanceConfig,
    source: &UpstreamSource,
) -> Result<tokio_postgres::Client, InstanceError> {
    let begun = Tick::now();
    loop {
        let refused = |error: &InstanceError| match error {
            InstanceError::Sql { error, .. } => error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION),
            _ => false,
        };
        match try_connect_to_source(config, source).await {
            Err(error) if (refused(&error) || error.is_full()) && Tick::now().since(begun) < ADMISSION_TIME_MAX => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            done => return done,
        }
    }
}

pub(crate) async fn try_connect_to_source(
    config: &InstanceConfig,
    source: &UpstreamSource,
) -> Result<tokio_postgres::Client, InstanceError> {
    let bad = |why: String| InstanceError::BadCertificate { why };
    let mut roots = rustls::RootCertStore::empty();
    for ca in CertificateDer::pem_slice_iter(config.tls.ca_pem.as_bytes()) {
        let ca = ca.map_err(|error| bad(error.to_string()))?;
        roots.add(ca).map_err(|error| bad(error.to_string()))?;
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(source.cert_pem.as_bytes()).collect();
    let chain = chain.map_err(|error| bad(error.to_string()))?;
    let key =
        PrivateKeyDer::from_pem_slice(source.key_pem.expose().as_bytes()).map_err(|error| bad(error.to_string()))?;
    let provider = pgstead_tls::PROVIDER.clone();
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_root_certificates(roots).with_client_auth_cert(chain, key))
        .map_err(|error| bad(error.to_string()))?;
    let mut options = tokio_postgres::Config::new();
    options.host(&source.host).port(source.port).user(role_names::REWIND_ROLE).dbname("postgres");
    options.application_name("pgstead_rewind").ssl_mode(tokio_postgres::config::SslMode::Require);
    options
        .options(session_options::options(config.major, LoginRole::Member))
        .connect_timeout(stretch(local_sql::STATEMENT_TIME_MAX));
    let (host, port) = (&source.host, source.port);
    let connecting = options.connect(tokio_postgres_rustls::MakeRustlsConnect::new(tls));
    let (client, connection) = tokio::time::timeout(stretch(local_sql::STATEMENT_TIME_MAX), connecting)
        .await
        .map_err(|_| InstanceError::UpstreamUnreachable { host: host.clone(), port, why: ErrorKind::TimedOut })?
        .map_err(|error| InstanceError::of_upstream_login(host, port, error))?;
    tokio::spawn(connection);
    Ok(client)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::RUN_DIR_BYTES_MAX;
    use crate::instance::config::reserved_connections::tests::config;
    use pgstead_types::MemberId;

    /// A WAL receiver copies `primary_conninfo` into a buffer of this size (`MAXCONNINFO`), and silently truncates the rest.
    const CONNINFO_BYTES_MAX: usize = 1023;

    #[test]
    fn only_the_receiver_of_a_far_upstream_waits_longer() {
        let timeouts = [0, 200, 300, 900].map(|ms| far_receiver_timeout_ms(Duration::from_millis(ms)));
        assert_eq!(timeouts, [None, None, Some(2000), Some(RECEIVER_TIMEOUT_MS_MAX)]);
    }

    #[test]
    fn a_receiver_reads_all_of_its_connection_string() {
        for major in [15, 16, 17, 18] {
            let run_dir = PathBuf::from(format!("/{}", "r".repeat(RUN_DIR_BYTES_MAX - 1)));
            let config = InstanceConfig { major, run_dir, port: 65535, ..config(major) };
            let of = Upstream::of(MemberId::from_u128(u128::MAX), Epoch(99_999));
            let follow =
                Follow { far_round_trip_ms: Some(80), ..Follow::new(of, format!("{}.example", "h".repeat(60)), 65535) };
            let text = format!("{} dbname='postgres'", follow.conninfo(&config));
            assert!(text.len() <= CONNINFO_BYTES_MAX, "{major}: {} bytes", text.len());
        }
    }
}
