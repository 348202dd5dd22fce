//! A cluster in the last stage of trust: the gateway and the member have different certificates, and the member trusts a node's root.

use crate::postgres::{PASSWORD, Postgres, REFUSED};
use crate::world::{Certificates, World};
use pgstead_gateway::GatewayOptions;
use pgstead_types::Secret;
use pgstead_types::routes::GatewaySigner;
use pgstead_types::spec::clients::ClientRules;
use pgstead_types::trust::cluster::TrustStage;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use std::net::Ipv4Addr;
use std::os::unix::fs::PermissionsExt;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinHandle;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres_rustls::MakeRustlsConnect;

pub const OWN_DN: &str = "select client_dn from pg_stat_ssl where pid = pg_backend_pid()";

/// A certificate for this host with this common name.
pub fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_string(), "localhost".to_string()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn ca_named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

pub struct Authority {
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// It signs with SHA-384, so a channel binding that assumes SHA-256 fails.
    pub fn new(name: &str) -> Self {
        let (params, key) = (ca_named(name), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap());
        Self { pem: params.self_signed(&key).unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    pub fn sign(&self, params: &CertificateParams) -> Certificates {
        let key = pgstead_tls::generate_key().unwrap();
        let certificate_pem = params.signed_by(&key, &self.issuer).unwrap().pem();
        Certificates { ca_pem: self.pem.clone(), certificate_pem, key_pem: key.serialize_pem() }
    }

    fn gateway_signer(&self) -> GatewaySigner {
        let mut below = DistinguishedName::new();
        below.push(DnType::OrganizationName, "gateway");
        let mut params = ca_named("gateway of n1");
        params.name_constraints = Some(rcgen::NameConstraints {
            permitted_subtrees: vec![rcgen::GeneralSubtree::DirectoryName(below)],
            excluded_subtrees: Vec::new(),
        });
        let signed = self.sign(&params);
        GatewaySigner { certificate_pem: signed.certificate_pem, key_pem: Secret::new(signed.key_pem) }
    }
}

pub type Connected = (tokio_postgres::Client, JoinHandle<Result<(), tokio_postgres::Error>>);

pub struct OwnLeaves {
    pub world: World,
    pub postgres: Postgres,
    pub ca: Authority,
    pub member_leaf: Certificates,
    pub root_pem: String,
}

impl OwnLeaves {
    pub async fn start() -> Self {
        Self::start_with(&[], |_| {}).await
    }

    /// The member checks `app` and new roles by SCRAM, `erp` by md5 and `etl` by certificate. It asks `ann` for her password in clear
    /// text, with the same messages as for LDAP.
    pub async fn start_with(settings: &[&str], adjust: impl FnOnce(&mut GatewayOptions)) -> Self {
        let (ca, node) = (Authority::new("cluster CA"), Authority::new("node n1"));
        let member_leaf = ca.sign(&named("member"));
        let hba = format!(
            "local all postgres trust\nlocal replication postgres trust\n\
             hostssl postgres pgstead_gateway all cert\nhostssl all etl all cert\n\
             hostssl all erp all md5\nhostssl all ann all password\nhostssl all {REFUSED} all reject\n\
             hostssl all all all scram-sha-256\n"
        );
        let files = [("pg_hba.conf", hba.as_str()), ("roots.crt", node.pem.as_str())];
        let settings = [&["ssl_ca_file=roots.crt", "log_connections=on"][..], settings].concat();
        let postgres = Postgres::start_with_files(&member_leaf, &settings, &files).await;
        let roles = format!(
            "create role pgstead_gateway login; grant select (rolname, rolpassword) on pg_authid to pgstead_gateway; \
             grant pg_read_all_stats to pgstead_gateway; \
             create role app login password '{PASSWORD}'; create role ann login password '{PASSWORD}'; create role etl login; \
             set password_encryption = md5; create role erp login password '{PASSWORD}'"
        );
        postgres.sql(&roles).await;
        let mut world = World::with(ca.sign(&named("gateway")), adjust).await;
        world.routes.signer = Some(node.gateway_signer());
        world.routes.clusters[0].access.stage = TrustStage::NodeKeys;
        world.lead(Some(postgres.endpoint())).await;
        Self { world, postgres, ca, member_leaf, root_pem: node.pem }
    }

    /// Puts the table `[clients]` in force at the gateway. The member's lines do not change.
    pub async fn set_rules(&mut self, rules: serde_json::Value) {
        let rules: ClientRules = serde_json::from_value(rules).unwrap();
        self.world.push(|route| route.access.clients = rules).await;
    }

    /// The default is `channel_binding=require`. Later `options` win.
    pub fn conninfo(&self, options: &str) -> String {
        format!("{} user=app {options}", self.world.conninfo(&self.world.read_write()))
    }

    /// Logs in with psql. Returns the subject of the gateway's certificate as the member sees it, or psql's complaint.
    pub async fn log_in(&self, options: &str) -> Result<String, String> {
        self.world.psql(&self.conninfo(options), OWN_DN).await
    }

    pub async fn assert_admits(&self, options: &str) {
        assert_eq!(self.log_in(options).await.map(drop), Ok(()), "{options}");
    }

    pub async fn assert_refuses(&self, options: &str, reason: &str) {
        let outcome = self.log_in(options).await;
        assert!(outcome.as_ref().is_err_and(|complaint| complaint.contains(reason)), "{options}: {outcome:?}");
    }

    /// How often the gateway has logged in to read a verifier.
    pub fn lookups(&self) -> usize {
        self.postgres.logged().matches("connection authorized: user=pgstead_gateway").count()
    }

    /// Writes a file that only its owner can read, as libpq requires of keys. Returns its path.
    pub fn file(&self, name: &str, text: &str) -> String {
        let path = self.world.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
        path.display().to_string()
    }

    /// Connects from the address 127.0.0.`host`.
    pub async fn dial(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
        socket.connect(self.world.read_write().parse().unwrap()).await.unwrap()
    }

    pub async fn connect_from(&self, host: u8, user: &str) -> Result<Connected, tokio_postgres::Error> {
        self.connect_with(host, user, self.world.rustls_client()).await
    }

    pub async fn connect_with(
        &self,
        host: u8,
        user: &str,
        tls: rustls::ClientConfig,
    ) -> Result<Connected, tokio_postgres::Error> {
        let mut config = tokio_postgres::Config::new();
        config.user(user).dbname("postgres").password(PASSWORD).ssl_mode(tokio_postgres::config::SslMode::Require);
        let (client, connection) = config.connect_raw(self.dial(host).await, connector(tls)).await?;
        Ok((client, tokio::spawn(connection)))
    }
}

pub fn connector(tls: rustls::ClientConfig) -> <MakeRustlsConnect as MakeTlsConnect<TcpStream>>::TlsConnect {
    MakeTlsConnect::<TcpStream>::make_tls_connect(&mut MakeRustlsConnect::new(tls), "127.0.0.1").unwrap()
}

/// Uses a simple query. A prepared one is closed in the background, and that request would get the session's last error.
pub async fn own_dn(client: &tokio_postgres::Client) -> String {
    let subject = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_string),
        _ => None,
    };
    client.simple_query(OWN_DN).await.unwrap().iter().find_map(subject).expect("the session has a client certificate")
}
