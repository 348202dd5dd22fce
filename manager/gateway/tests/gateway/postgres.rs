//! A Postgres 15 of its own per test, copied from one that was initialised once.

use crate::programs;
use crate::world::{Certificates, eventually, free_port};
use pgstead_types::MemberId;
use pgstead_types::routes::Endpoint;
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Child;

pub const PASSWORD: &str = "correct horse";
/// The database that the superuser needs no password for.
pub const TRUSTING: &str = "template1";
/// A role that is refused by the access rules, as members refuse everybody before they let clients in.
pub const REFUSED: &str = "refused";

/// A temporary directory that the server's user owns.
fn server_dir() -> tempfile::TempDir {
    let dir = tempfile::Builder::new().prefix("gw").tempdir().unwrap();
    give(dir.path(), 0o700);
    dir
}

fn give(path: &Path, mode: u32) {
    let (uid, gid) = programs::server_user();
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    chown(path, Some(uid), Some(gid)).unwrap();
}

fn write_files(data: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        fs::write(data.join(name), text).unwrap();
        give(&data.join(name), 0o600);
    }
}

/// An initialised data directory. Each test is a process, so the first one saves it in Cargo's directory for test files.
fn template() -> PathBuf {
    let program = fs::metadata(std::env::current_exe().unwrap()).unwrap();
    let server = fs::metadata(programs::server_program()).unwrap();
    let stamp = format!("{:?} {:?}", program.modified().unwrap(), server.modified().unwrap());
    let name = format!("gateway-initdb-{}", rustix::process::getuid().as_raw());
    let saved = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::create_dir_all(saved.parent().unwrap()).unwrap();
    let lock = fs::File::create(saved.with_extension("lock")).unwrap();
    lock.lock().unwrap();
    // The stamp is written last, so that a half-saved template is never used.
    if fs::read_to_string(saved.with_extension("stamp")).is_ok_and(|found| found == stamp) {
        return saved;
    }
    let _ = fs::remove_file(saved.with_extension("stamp"));
    let _ = fs::remove_dir_all(&saved);
    let dir = server_dir();
    write_files(dir.path(), &[("password", PASSWORD)]);
    let data = dir.path().join("data");
    programs::run_as_server(
        "initdb",
        &[
            "-D",
            data.to_str().unwrap(),
            "--username=postgres",
            "--auth=scram-sha-256",
            &format!("--pwfile={}", dir.path().join("password").display()),
            "--no-sync",
            "--no-instructions",
        ],
    );
    programs::copy_tree(data.to_str().unwrap(), saved.to_str().unwrap());
    fs::write(saved.with_extension("stamp"), stamp).unwrap();
    saved
}

fn write_upstream(data: &Path, upstream: &Postgres) {
    let settings = format!("primary_conninfo = '{}'\nwal_retrieve_retry_interval = 20ms\n", upstream.socket_conninfo());
    write_files(data, &[("standby.signal", ""), ("postgresql.auto.conf", &settings)]);
}

fn spawn(dir: &Path, port: u16, settings: &[String]) -> Child {
    let data = dir.join("data");
    let (socket_dir, port) = (format!("unix_socket_directories={}", dir.display()), format!("port={port}"));
    let mut args = vec!["-D", data.to_str().unwrap()];
    let common = ["listen_addresses=127.0.0.1", "ssl=on", "fsync=off", &socket_dir, &port];
    args.extend(common.into_iter().chain(settings.iter().map(String::as_str)).flat_map(|setting| ["-c", setting]));
    programs::spawn_server(&args, fs::File::options().create(true).append(true).open(dir.join("log")).unwrap())
}

#[derive(Clone, Copy)]
enum Role {
    Primary,
    Standby,
}

pub struct Postgres {
    child: Child,
    pub port: u16,
    settings: Vec<String>,
    dir: tempfile::TempDir,
}

impl Postgres {
    pub async fn start(certificates: &Certificates) -> Self {
        Self::start_with(certificates, &[]).await
    }

    /// With more settings, each `name=value`.
    pub async fn start_with(certificates: &Certificates, settings: &[&str]) -> Self {
        Self::start_with_files(certificates, settings, &[]).await
    }

    /// With more files in the data directory, each a name and its content.
    pub async fn start_with_files(certificates: &Certificates, settings: &[&str], files: &[(&str, &str)]) -> Self {
        Self::start_as(certificates, settings, files, Role::Primary).await
    }

    /// One that waits for the log of a primary that never comes.
    pub async fn start_standby(certificates: &Certificates) -> Self {
        Self::start_as(certificates, &[], &[], Role::Standby).await
    }

    async fn start_as(certificates: &Certificates, settings: &[&str], files: &[(&str, &str)], role: Role) -> Self {
        let dir = server_dir();
        let data = dir.path().join("data");
        programs::copy_tree(template().to_str().unwrap(), data.to_str().unwrap());
        write_files(&data, &[("server.crt", &certificates.certificate_pem), ("server.key", &certificates.key_pem)]);
        let rules = format!(
            "hostssl {TRUSTING} postgres 127.0.0.1/32 trust\nhostssl all {REFUSED} 127.0.0.1/32 reject\n\
             hostssl all all 127.0.0.1/32 scram-sha-256\n"
        );
        fs::write(data.join("pg_hba.conf"), rules).unwrap();
        write_files(&data, files);
        if let Role::Standby = role {
            write_files(&data, &[("standby.signal", "")]);
        }
        Self::launch(dir, settings.iter().map(ToString::to_string).collect()).await
    }

    /// A streaming standby with the same files and settings. `pg_hba.conf` needs a `local replication` line for that.
    pub async fn start_copy(&self) -> Self {
        let dir = server_dir();
        let (data, source) = (dir.path().join("data"), self.socket_conninfo());
        let options = ["--checkpoint=fast", "--no-sync", "--no-manifest", "--wal-method=fetch"];
        programs::run_as_server(
            "pg_basebackup",
            &[&["-D", data.to_str().unwrap(), "-d", &source][..], &options].concat(),
        );
        write_upstream(&data, self);
        Self::launch(dir, self.settings.clone()).await
    }

    async fn launch(dir: tempfile::TempDir, settings: Vec<String>) -> Self {
        let port = free_port();
        let child = spawn(dir.path(), port, &settings);
        let postgres = Self { child, port, settings, dir };
        postgres.until_ready().await;
        postgres
    }

    async fn until_ready(&self) {
        let is_ready = |status: &str| matches!(status.trim(), "ready" | "standby");
        let pid_file = self.dir.path().join("data/postmaster.pid");
        eventually("Postgres accepts connections", async || {
            let text = fs::read_to_string(&pid_file).unwrap_or_default();
            text.lines().next() == Some(&self.child.id().to_string()) && text.lines().nth(7).is_some_and(is_ready)
        })
        .await;
    }

    /// `INT` is a fast shutdown, `QUIT` an immediate one. Returns when the postmaster has exited.
    pub async fn stop(&mut self, signal: Signal) {
        self.signal(signal);
        eventually("Postgres has stopped", async || self.child.try_wait().unwrap().is_some()).await;
    }

    /// Signals the postmaster, if it still runs.
    pub fn signal(&mut self, signal: Signal) {
        if let Ok(None) = self.child.try_wait() {
            let _ = rustix::process::kill_process(rustix::process::Pid::from_child(&self.child), signal);
        }
    }

    /// Starts a stopped server on its old port. With `upstream`, it becomes a standby of that server.
    pub async fn start_again(&mut self, upstream: Option<&Self>) {
        if let Some(upstream) = upstream {
            write_upstream(&self.dir.path().join("data"), upstream);
        }
        self.child = spawn(self.dir.path(), self.port, &self.settings);
        self.until_ready().await;
    }

    /// The path of the Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join(format!(".s.PGSQL.{}", self.port))
    }

    fn socket_conninfo(&self) -> String {
        format!("host={} port={} user=postgres", self.socket().parent().unwrap().display(), self.port)
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    pub fn logged(&self) -> String {
        fs::read_to_string(self.log()).unwrap()
    }

    /// Runs SQL as the superuser, on the Unix socket. `pg_hba.conf` needs a line for that.
    pub async fn sql(&self, sql: &str) -> String {
        let conninfo = format!("{} dbname=postgres", self.socket_conninfo());
        let output = programs::client("psql", &["-XAtq", "-d", &conninfo, "-c", sql]).await;
        assert!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_string()
    }

    /// Replaces files in the data directory, and waits until new connections get them.
    pub async fn reload(&self, files: &[(&str, &str)]) {
        write_files(&self.dir.path().join("data"), files);
        let loaded_at = "select pg_conf_load_time()";
        let before = self.sql(loaded_at).await;
        self.sql("select pg_reload_conf()").await;
        eventually("Postgres has reloaded", async || self.sql(loaded_at).await != before).await;
    }

    pub fn endpoint(&self) -> Endpoint {
        Endpoint {
            member: MemberId::from_u128(self.port.into()),
            host: "127.0.0.1".into(),
            port: self.port,
            local_address: None,
        }
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // Immediate shutdown: the postmaster ends its children itself.
        self.signal(Signal::QUIT);
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("log of Postgres on port {}:\n{}", self.port, fs::read_to_string(self.log()).unwrap_or_default());
        }
    }
}
