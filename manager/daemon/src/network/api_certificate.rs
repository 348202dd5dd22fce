//! The user's own certificate for the API, from `[api]` in `node.toml`. A client gets it if it asks for one of its names.
//! The files are read again when they change. Unusable files raise a finding, and the last good certificate stays.

use crate::host::config::NodeConfig;
use crate::pki::supplied::{self, Supplied};
use crate::pki::validity::SigningClock;
use crate::tasks;
use pgstead_types::trust::cluster::Remaining;
use pgstead_types::trust::server_name::is_covered;
use pgstead_types::{Finding, FindingCode, NodeId, Secret, WallTime};
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Renewal tools replace files and links in many ways, so the daemon compares contents instead of watching paths.
const READ_EVERY: Duration = Duration::from_secs(2);
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// Clones share the certificate. Without `[api]` it does nothing.
#[derive(Clone)]
pub struct ApiCertificate(Option<Arc<Watched>>);

struct Watched {
    cert_file: PathBuf,
    key_file: PathBuf,
    /// The node's `host`. Profiles and other nodes ask for this name, and must get the node's own certificate.
    host: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    good: Option<Supplied>,
    /// The contents of the two files from which `good` was read.
    source: Option<(String, Secret)>,
    /// Why the files cannot be used now.
    fault: Option<String>,
}

impl ApiCertificate {
    pub fn new(config: &NodeConfig) -> Self {
        let files = config.api.cert_file.clone().zip(config.api.key_file.clone());
        let host = config.host.clone();
        Self(
            files.map(|(cert_file, key_file)| Arc::new(Watched { cert_file, key_file, host, state: Mutex::default() })),
        )
    }

    /// Makes the server choose between this certificate and the node's, and starts the task that reads the files.
    pub fn serve(&self, tls: Arc<ServerConfig>, clock: SigningClock, stop: watch::Receiver<bool>) -> Arc<ServerConfig> {
        let Some(watched) = &self.0 else { return tls };
        tasks::spawn(watched.clone().run(clock, stop));
        let mut config = ServerConfig::clone(&tls);
        config.cert_resolver = Arc::new(ByName { watched: watched.clone(), node: tls.cert_resolver.clone() });
        Arc::new(config)
    }

    pub fn findings(&self, node: NodeId, clock: &SigningClock) -> Vec<Finding> {
        let all = self.0.iter().flat_map(|watched| watched.findings(clock.now()));
        all.map(|finding| finding.on_node(node)).collect()
    }
}

impl Watched {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, clock: SigningClock, mut stop: watch::Receiver<bool>) {
        loop {
            let (watched, now) = (self.clone(), clock.now());
            let reload = async {
                let _ = tasks::spawn_blocking(move || watched.reload(now)).await;
                crate::host::pace::next_beat(READ_EVERY).await;
            };
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = reload => {}
            }
        }
    }

    fn reload(&self, now: WallTime) {
        let fault = self.try_reload(now).err();
        let mut state = self.state();
        if let Some(why) = fault.as_ref().filter(|_| fault != state.fault) {
            tracing::warn!(why, "the API's certificate cannot be loaded");
        }
        state.fault = fault;
    }

    fn try_reload(&self, now: WallTime) -> Result<(), String> {
        let source = (read(&self.cert_file)?, Secret::new(read(&self.key_file)?));
        if self.state().source.as_ref() == Some(&source) {
            return Ok(());
        }
        let good = supplied::check(&source.0, &source.1, now).map_err(|why| why.to_string())?;
        let is_usable = |name: &String| name.parse::<std::net::IpAddr>().is_err() && !self.is_host(name);
        if !good.certificate.names.iter().any(is_usable) {
            return Err(format!(
                "the certificate has no DNS name other than this node's host, {}, for which the node presents its own \
                 certificate; expected a name such as api.example.com",
                self.host
            ));
        }
        tracing::info!(names = ?good.certificate.names, until = %good.certificate.not_after, "the API's certificate is loaded");
        let mut state = self.state();
        (state.good, state.source) = (Some(good), Some(source));
        Ok(())
    }

    fn is_host(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(&self.host)
    }

    fn for_name(&self, name: &str) -> Option<Arc<CertifiedKey>> {
        let state = self.state();
        let good = state.good.as_ref().filter(|good| !self.is_host(name) && is_covered(&good.certificate.names, name));
        good.map(|good| good.certified.clone())
    }

    fn findings(&self, now: WallTime) -> Vec<Finding> {
        let (state, file) = (self.state(), self.cert_file.display());
        let unusable = state.fault.as_ref().map(|why| {
            let meanwhile = match state.good {
                Some(_) => "The node keeps presenting the previous certificate",
                None => "The node presents only its own certificate",
            };
            let text = format!("the API's certificate in {file} cannot be loaded: {why}. {meanwhile}");
            Finding::warning(FindingCode::ApiCertificateUnusable, text)
        });
        let ends = state.good.as_ref().and_then(|good| {
            let until = good.certificate.not_after;
            match good.certificate.remaining(now) {
                Remaining::Enough => None,
                Remaining::Little => Some(Finding::warning(
                    FindingCode::ApiCertificateExpiring,
                    format!("the API's certificate expires at {until}; write a renewed one to {file}"),
                )),
                Remaining::Expired => Some(Finding::error(
                    FindingCode::ApiCertificateExpired,
                    format!(
                        "the API's certificate expired at {until}, so clients refuse it; write a renewed one to {file}"
                    ),
                )),
            }
        });
        unusable.into_iter().chain(ends).collect()
    }
}

fn read(path: &Path) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("{} cannot be read ({error})", path.display());
    // Opening a named pipe would wait for a writer.
    if !std::fs::metadata(path).map_err(failed)?.is_file() {
        return Err(format!("{} is not a regular file", path.display()));
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(failed)?;
    let text = pgstead_cli::decode(&bytes).filter(|_| bytes.len() as u64 <= FILE_BYTES_MAX);
    text.ok_or_else(|| {
        format!(
            "{} is not a text of at most {FILE_BYTES_MAX} bytes; expected PEM. Convert DER or PKCS #12 with openssl first",
            path.display()
        )
    })
}

struct ByName {
    watched: Arc<Watched>,
    node: Arc<dyn ResolvesServerCert>,
}

impl std::fmt::Debug for ByName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ByName")
    }
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        // Another node may still know this one under an earlier host name, which the certificate may cover.
        let is_node =
            hello.alpn().is_some_and(|mut offered| offered.any(|protocol| protocol == super::tls::FROM_A_NODE));
        let own = hello.server_name().filter(|_| !is_node).and_then(|name| self.watched.for_name(name));
        own.or_else(|| self.node.resolve(hello))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::supplied::tests::{Made, NOW};

    fn watched(directory: &Path) -> Watched {
        let (cert_file, key_file) = (directory.join("cert.pem"), directory.join("key.pem"));
        Watched { cert_file, key_file, host: "db1.example.com".into(), state: Mutex::default() }
    }

    fn install(watched: &Watched, chain: &Made, key: &Made) {
        std::fs::write(&watched.cert_file, &chain.pem).unwrap();
        std::fs::write(&watched.key_file, key.key.expose()).unwrap();
        watched.reload(NOW);
    }

    fn codes(watched: &Watched, now: WallTime) -> Vec<String> {
        watched.findings(now).into_iter().map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn a_half_replaced_pair_keeps_the_old_certificate_until_it_is_whole() {
        let directory = tempfile::tempdir().unwrap();
        let (watched, root) = (watched(directory.path()), Made::ca("root", None));
        let presented = || watched.for_name("api.example.com").map(|key| key.cert.clone());
        watched.reload(NOW);
        assert_eq!((presented(), codes(&watched, NOW)), (None, vec!["api_certificate_unusable".to_string()]));

        let (old, new) = (Made::server("api.example.com", &root), Made::server("api.example.com", &root));
        install(&watched, &old, &old);
        let first = presented();
        assert!(first.is_some() && codes(&watched, NOW).is_empty());
        install(&watched, &new, &old);
        assert_eq!(presented(), first);
        assert!(watched.findings(NOW)[0].message.contains("the key does not belong"));
        install(&watched, &new, &new);
        assert!(presented().is_some() && presented() != first && codes(&watched, NOW).is_empty());

        assert_eq!(codes(&watched, WallTime::parse("2027-03-20T00:00:00Z").unwrap()), ["api_certificate_expiring"]);
        assert_eq!(codes(&watched, WallTime::parse("2027-04-02T00:00:00Z").unwrap()), ["api_certificate_expired"]);
    }

    #[test]
    fn the_name_of_the_node_always_gets_the_certificate_of_the_node() {
        let directory = tempfile::tempdir().unwrap();
        let (watched, root) = (watched(directory.path()), Made::ca("root", None));
        let only_host = Made::server("db1.example.com", &root);
        install(&watched, &only_host, &only_host);
        assert!(watched.findings(NOW)[0].message.contains("no DNS name other than"));
        let wildcard = Made::server("*.example.com", &root);
        install(&watched, &wildcard, &wildcard);
        assert!(watched.for_name("api.example.com").is_some());
        assert!(watched.for_name("db1.example.com").is_none() && watched.for_name("example.org").is_none());
    }
}
