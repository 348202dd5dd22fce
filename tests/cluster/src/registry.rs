//! The OCI archives that `scripts/test-images.py` makes, and a real registry on loopback that serves them with TLS and a login.

use crate::command;
use anyhow::{Context, anyhow};
use pgstead_drills::until;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;
use tempfile::TempDir;

/// The registry starts in well under a second. The rest is for a machine that runs many tests at once.
const PATIENCE: Duration = Duration::from_secs(60);
const HOST: &str = "127.0.0.1";
const USER: &str = "tester";
const PASSWORD: &str = "registry-secret";
/// The bcrypt hash of [`PASSWORD`]. It has the lowest cost, because the registry checks it for every request.
const PASSWORD_HASH: &str = "$2b$04$4IzHp/Qa/7uarNc0F2lLWOS4DmIKiNDeAuyWAELvxXqCkpP3I1Wia";

/// Returns the path of a test image's archive, such as `official`. `scripts/test-images.py` lists the names.
///
/// # Panics
/// If the archive has not been made.
pub fn test_image(name: &str) -> PathBuf {
    made_by_setup(&format!("test-images/{name}.tar"))
}

fn made_by_setup(below_target: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target").join(below_target);
    path.canonicalize().unwrap_or_else(|_| {
        panic!("target/{below_target} is missing; run `make test-images`, with LONG=1 for the long tests' images")
    })
}

/// Debian's `docker-registry` with basic authentication. It is killed and its files are removed when this is dropped.
pub struct Registry {
    server: Child,
    port: u16,
    directory: TempDir,
}

impl Registry {
    /// Starts an empty registry, and waits until it listens.
    pub async fn start() -> anyhow::Result<Self> {
        let program = made_by_setup("docker-registry/docker-registry").display().to_string();
        let directory = tempfile::Builder::new().prefix("pgstead-registry-").tempdir()?;
        write_certificates(directory.path())?;
        fs::write(directory.path().join("htpasswd"), format!("{USER}:{PASSWORD_HASH}\n"))?;
        // With port 0 the kernel chooses a free port, and the registry logs it.
        let config = format!(
            "version: 0.1\n\
             storage: {{filesystem: {{rootdirectory: storage}}}}\n\
             auth: {{htpasswd: {{realm: test, path: htpasswd}}}}\n\
             http: {{addr: '{HOST}:0', secret: test, tls: {{certificate: server.crt, key: server.key}}}}\n"
        );
        fs::write(directory.path().join("config.yml"), config)?;
        // The logs go to files, because a full pipe would block the registry.
        let script = r#"cd "$1" && exec "$0" serve config.yml >access.log 2>server.log"#;
        let home = directory.path().display().to_string();
        let server = command::spawn_piped(Path::new("sh"), &["-c", script, &program, &home])?;

        let mut registry = Self { server, port: 0, directory };
        let log = registry.directory.path().join("server.log");
        let listening = until(PATIENCE, async || {
            let text = fs::read_to_string(&log).unwrap_or_default();
            listening_port(&text).ok_or(text)
        });
        registry.port =
            listening.await.map_err(|(after, log)| anyhow!("the registry does not listen after {after:?}: {log}"))?;
        Ok(registry)
    }

    /// Returns `127.0.0.1:PORT`, the first part of every reference.
    pub fn address(&self) -> String {
        format!("{HOST}:{}", self.port)
    }
    /// Returns the PEM file of the CA that signed the registry's certificate.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.path().join("ca.crt")
    }
    pub fn user(&self) -> &'static str {
        USER
    }
    pub fn password(&self) -> &'static str {
        PASSWORD
    }

    /// Stores an archive's image as `name`, which is `repository:tag`, and returns the full reference. An existing tag
    /// moves, and its earlier image stays available by digest.
    ///
    /// This writes the registry's storage directly, so it adds nothing to the access log.
    pub fn push(&self, archive: &Path, name: &str) -> anyhow::Result<String> {
        let (repository, tag) = name.split_once(':').with_context(|| format!("{name} is not repository:tag"))?;
        let unpacked = tempfile::tempdir_in(self.directory.path())?;
        let (from, into) = (archive.display().to_string(), unpacked.path().display().to_string());
        command::run_blocking(Path::new("tar"), &["-xf", &from, "-C", &into])?.output()?;

        let storage = self.directory.path().join("storage/docker/registry/v2");
        let repository = storage.join("repositories").join(repository);
        for blob in fs::read_dir(unpacked.path().join("blobs/sha256"))? {
            let blob = blob?;
            let hash = blob.file_name().to_string_lossy().into_owned();
            let home = storage.join("blobs/sha256").join(&hash[..2]).join(&hash);
            fs::create_dir_all(&home)?;
            fs::rename(blob.path(), home.join("data"))?;
            write_link(&repository.join("_layers/sha256").join(&hash), &hash)?;
        }

        let index: serde_json::Value = serde_json::from_slice(&fs::read(unpacked.path().join("index.json"))?)?;
        let digest = index["manifests"][0]["digest"].as_str().context("the archive's index names no manifest")?;
        let hash = digest.trim_start_matches("sha256:");
        write_link(&repository.join("_manifests/revisions/sha256").join(hash), hash)?;
        // The tag comes last, so that a client never finds half an image.
        write_link(&repository.join("_manifests/tags").join(tag).join("current"), hash)?;
        Ok(format!("{}/{name}", self.address()))
    }

    /// Kills the registry, and waits until it has exited. [`Self::blob_requests`] still works afterwards.
    pub fn stop(&mut self) {
        // An error means that the registry has already exited.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }

    /// Counts the GETs of layers and image configurations, except requests that were refused for lack of a login.
    /// The registry logs a request just after it has sent the answer.
    pub fn blob_requests(&self) -> usize {
        let log = fs::read_to_string(self.directory.path().join("access.log")).expect("the registry has an access log");
        let is_blob_request = |line: &&str| line.contains("\"GET /v2/") && line.contains("/blobs/sha256");
        log.lines().filter(is_blob_request).filter(|line| !line.contains("\" 401 ")).count()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        self.stop();
    }
}

fn write_certificates(directory: &Path) -> anyhow::Result<()> {
    let (ca_key, server_key) = (pgstead_tls::generate_key()?, pgstead_tls::generate_key()?);
    let mut ca = CertificateParams::new(Vec::<String>::new())?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "CA of the test registry");
    fs::write(directory.join("ca.crt"), ca.self_signed(&ca_key)?.pem())?;
    let server = CertificateParams::new([HOST.to_string()])?.signed_by(&server_key, &Issuer::new(ca, ca_key))?;
    fs::write(directory.join("server.crt"), server.pem())?;
    fs::write(directory.join("server.key"), server_key.serialize_pem())?;
    Ok(())
}

/// Reads the port that docker-registry has chosen from its log line `listening on 127.0.0.1:PORT, tls`.
fn listening_port(log: &str) -> Option<u16> {
    let (_, rest) = log.split_once(&format!("listening on {HOST}:"))?;
    rest.split_once(',')?.0.parse().ok()
}

/// Writes the file by which the registry's storage refers to a blob. It is renamed into place, because the registry
/// may be reading it.
fn write_link(directory: &Path, hash: &str) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::write(directory.join("link.new"), format!("sha256:{hash}"))?;
    fs::rename(directory.join("link.new"), directory.join("link"))
}
