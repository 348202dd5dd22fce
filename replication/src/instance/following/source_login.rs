//! Makes a head stream from its source.

use crate::instance::connection::{role_names, session_options};
use crate::instance::handle::applied_config::{DynamicConfig, Follow, SourceStream};
use crate::instance::handle::upstream_source::{SENDER_TIMEOUT, SOURCE_CREDENTIALS, UpstreamSource};
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::remote::{conninfo_word, write_conninfo};
use pgstead_types::record::ServerSource;
use pgstead_types::report::Upstream;
use pgstead_types::server_address::{HostPort, ServerAddress, SslMode};
use pgstead_types::{ClusterId, Incarnation};

/// A head's `wal_receiver_timeout`. No failover depends on it, and the source may be far away.
const RECEIVER_TIMEOUT_MS: u64 = 15_000;

/// How a head logs in to the server that it streams from.
#[derive(Clone, Debug)]
pub struct SourceLogin {
    pub(super) server: ServerSource,
    application_name: String,
    options: Option<String>,
}

impl SourceLogin {
    /// The login of a head of `cluster` at a server outside the deployment.
    pub fn outside(server: &ServerSource, cluster: ClusterId) -> Self {
        Self {
            server: server.clone(),
            application_name: format!("pgstead_{}", cluster.as_uuid().simple()),
            options: None,
        }
    }

    /// The login of `head` at a member of another cluster of this deployment, which admits it like a standby of its own.
    pub fn as_guest(member: UpstreamSource, ca_pem: String, head: Incarnation) -> Self {
        let address = ServerAddress {
            hosts: vec![HostPort { host: member.host, port: member.port }],
            user: role_names::REPLICATION_ROLE.to_string(),
            database: "postgres".to_string(),
            password: None,
            sslmode: SslMode::VerifyFull,
            root_cert_pem: Some(ca_pem),
            client_cert_pem: Some(member.cert_pem),
            client_key_pem: Some(member.key_pem),
        };
        Self {
            server: ServerSource { address, slot: head.to_string(), is_pgstead: true },
            application_name: head.to_string(),
            options: Some(session_options::option("wal_sender_timeout", SENDER_TIMEOUT)),
        }
    }

    /// Writes the credentials into the run directory, and returns the connection string.
    pub(super) fn write(&self, config: &InstanceConfig) -> Result<String, InstanceError> {
        let directory = config.run_file(SOURCE_CREDENTIALS);
        let address = write_conninfo(&self.server.address, &directory, config.owner());
        let mut words = vec![address.map_err(InstanceError::file("write into", &directory))?];
        words.push(conninfo_word("application_name", &self.application_name));
        words.extend(self.options.iter().map(|options| conninfo_word("options", options)));
        // A sealed cluster has only standbys.
        words.extend(self.server.is_pgstead.then(|| conninfo_word("target_session_attrs", "any")));
        Ok(words.join(" "))
    }
}

impl Instance {
    /// Makes this standby the head in the epoch of `of`. Without a login it streams from no server, but can relay the WAL that it has.
    /// A call with new credentials or another address keeps the members that the head relays to.
    pub async fn follow_source(&self, of: Upstream, login: Option<&SourceLogin>) -> Result<(), InstanceError> {
        let applied = self.applied();
        let is_head = applied.upstream() == Some(of);
        if !is_head && (applied.upstream().is_some() || applied.may_admit()) {
            self.cut_upstream().await?;
        }
        let _changing = self.changing.lock().await;
        let source = Some(match login {
            Some(login) => SourceStream { conninfo: login.write(&self.config())?, slot: login.server.slot.clone() },
            None => SourceStream::default(),
        });
        let receiver_timeout_ms = Some(RECEIVER_TIMEOUT_MS);
        let upstream = Some(Follow { receiver_timeout_ms, source, ..Follow::new(of, String::new(), 0) });
        if applied.wanted.upstream == upstream && applied.unfinished().is_none() {
            return Ok(());
        }
        if !self.is_in_recovery().await? {
            return Err(InstanceError::NotAStandby);
        }
        let (sql, generation) = self.load_config(DynamicConfig { upstream, ..self.wanted() }).await?;
        self.keep(sql);
        self.note_seen(generation)
    }
}
