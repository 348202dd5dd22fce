//! Runs Debian's `slapd` on loopback, with one user, and makes the certificates that the tests of client rules need.

use crate::support::SOON;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, spawn_piped, until};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustix::process::Signal;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Child;

pub const USER: &str = "ann";
pub const PASSWORD: &str = "from the directory";

pub struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ok(Self(CertifiedIssuer::self_signed(params, pgstead_tls::generate_key()?)?))
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Writes `NAME.crt` and `NAME.key`. The certificate has the common name `name`, and is valid for 127.0.0.1.
    pub fn issue(&self, folder: &Path, name: &str) -> anyhow::Result<()> {
        let mut params = CertificateParams::new(["127.0.0.1".to_string()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        let (key, key_file) = (pgstead_tls::generate_key()?, folder.join(format!("{name}.key")));
        std::fs::write(folder.join(format!("{name}.crt")), params.signed_by(&key, &self.0)?.pem())?;
        std::fs::write(&key_file, key.serialize_pem())?;
        Ok(std::fs::set_permissions(key_file, std::fs::Permissions::from_mode(0o600))?)
    }
}

/// A directory server that refuses every bind without TLS. Dropping it kills the server.
pub struct Directory {
    server: Child,
    pub start_tls_url: String,
    pub ldaps_url: String,
}

impl Directory {
    pub async fn start(folder: &Path, authority: &Authority) -> anyhow::Result<Self> {
        let program = Path::new("/usr/sbin/slapd");
        ensure!(program.exists(), "{} is missing; run scripts/setup.sh test", program.display());
        authority.issue(folder, "slapd")?;
        std::fs::create_dir(folder.join("entries"))?;
        let config = format!(
            "include /etc/ldap/schema/core.schema\nTLSCertificateFile {0}/slapd.crt\nTLSCertificateKeyFile {0}/slapd.key\n\
             security tls=1\ndatabase ldif\ndirectory {0}/entries\nsuffix dc=corp\nrootdn uid={USER},dc=corp\nrootpw \"{PASSWORD}\"\n",
            folder.display()
        );
        let file = folder.join("slapd.conf").display().to_string();
        std::fs::write(&file, config)?;
        let free = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
        let (plain, secure) = (free[0].local_addr()?, free[1].local_addr()?);
        drop(free);
        let (start_tls_url, ldaps_url) = (format!("ldap://{plain}"), format!("ldaps://{secure}"));
        // With `-d`, slapd stays in the foreground.
        let server = spawn_piped(program, &["-d", "0", "-f", &file, "-h", &format!("{start_tls_url} {ldaps_url}")])?;
        let directory = Self { server, start_tls_url, ldaps_url };
        let listens = async || TcpStream::connect(secure).map(drop).map_err(|error| error.to_string());
        until(SOON, listens).await.map_err(|(_, seen)| anyhow::anyhow!("slapd does not listen: {seen}"))?;
        Ok(directory)
    }

    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        let process = Process::read(i32::try_from(self.server.id())?).context("slapd has exited")?;
        ensure!(process.signal(signal), "slapd has exited");
        Ok(())
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
