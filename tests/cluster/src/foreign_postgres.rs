//! A plain Postgres server that pgstead does not manage, as the source of an import or as an outside follower. Like many real servers, it
//! has no checksums, no TLS and no role `postgres`.

use crate::command;
use crate::place::{Place, address, clear};
use anyhow::{Context, anyhow, ensure};
use pgstead_drills::load::Target;
use pgstead_drills::until;
use std::fs;
use std::io::Write;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::{Client, SimpleQueryMessage};

const PATIENCE: Duration = Duration::from_secs(120);

/// The server is killed and its files are removed when this is dropped.
pub struct ForeignPostgres {
    bin: PathBuf,
    place: Place,
    host: String,
    port: u16,
    has_own_locales: bool,
}

impl ForeignPostgres {
    pub const SUPERUSER: &str = "admin";
    /// The password of the superuser, and of the role `app`, which owns the database `app`.
    pub const PASSWORD: &str = "foreign-secret";

    /// Starts a new server of the version that testbeds use.
    pub async fn start() -> anyhow::Result<Self> {
        Self::start_with(&command::postgres_bin()?, &[], "").await
    }

    /// `initdb` has further options for that program, and `settings` has lines for `postgresql.conf`.
    pub async fn start_with(bin: &Path, initdb: &[&str], settings: &str) -> anyhow::Result<Self> {
        Self::without_data(bin).await?.fill(initdb, settings).await
    }

    /// Makes the server's programs take their locales from its [folder](Self::folder).
    pub fn with_locales(mut self) -> Self {
        self.has_own_locales = true;
        self
    }

    /// Runs `initdb` for a server [without data](Self::without_data), and starts it.
    pub async fn fill(self, initdb: &[&str], settings: &str) -> anyhow::Result<Self> {
        let server = self;
        let (data, password) = (server.data(), Self::PASSWORD);
        let password_file = server.folder().join("password").display().to_string();
        fs::write(&password_file, password)?;
        let options = ["-D", &data, "-U", Self::SUPERUSER, "--pwfile", &password_file, "--locale=C.UTF-8", "--no-sync"];
        server.run("initdb", &[&options, initdb].concat()).await?;
        let hba = "local all all trust\nhost all,replication all 127.0.0.0/8 md5\n";
        fs::write(format!("{data}/pg_hba.conf"), hba)?;
        server.configure(&format!("shared_buffers = 16MB\nwal_retrieve_retry_interval = 200ms\n{settings}"))?;
        server.start_again().await?;
        server.sql("postgres", &format!("CREATE ROLE app LOGIN PASSWORD '{password}'")).await?;
        server.sql("postgres", "CREATE DATABASE app OWNER app").await?;
        Ok(server)
    }

    /// Reserves a port and a folder. The caller fills [`Self::data`], and then calls [`Self::start_again`].
    pub async fn without_data(bin: &Path) -> anyhow::Result<Self> {
        Self::on_host(bin, 1, None).await
    }

    /// The same at the address of node `number`. Servers on several hosts can have the `port` of the first, which reserves it on three.
    pub async fn on_host(bin: &Path, number: usize, port: Option<u16>) -> anyhow::Result<Self> {
        let place = Place::fresh(3)?;
        let (host, port) = (address(number), port.unwrap_or(place.node_port));
        let server = Self { bin: bin.to_path_buf(), place, host, port, has_own_locales: false };
        let (uid, gid) = command::postgres_user().await?;
        fs::create_dir(server.folder())?;
        chown(server.folder(), Some(uid), Some(gid))?;
        Ok(server)
    }

    /// Starts an asynchronous standby of this server.
    pub async fn start_standby(&self) -> anyhow::Result<Self> {
        let standby = Self::without_data(&self.bin).await?;
        standby
            .run("pg_basebackup", &["-D", &standby.data(), "-d", &self.uri("postgres"), "-RN", "-c", "fast"])
            .await?;
        standby.start_again().await?;
        Ok(standby)
    }

    pub fn host(&self) -> String {
        self.host.clone()
    }
    pub fn port(&self) -> u16 {
        self.port
    }
    /// It belongs to Postgres' OS user, and holds the data directory and the log.
    pub fn folder(&self) -> PathBuf {
        self.place.folder.join("server")
    }
    pub fn data(&self) -> String {
        self.folder().join("data").display().to_string()
    }
    pub fn log(&self) -> String {
        fs::read_to_string(self.folder().join("log")).unwrap_or_default()
    }

    /// The superuser's URI.
    pub fn uri(&self, database: &str) -> String {
        format!("postgresql://{}:{}@{}:{}/{database}", Self::SUPERUSER, Self::PASSWORD, self.host(), self.port())
    }

    /// Writes a file for `--from-file`, and returns its path.
    pub fn address_file(&self, text: &str) -> anyhow::Result<String> {
        let path = self.place.folder.join("source.uri");
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    pub fn target(&self, role: &str, database: &str) -> Target {
        let mut config = tokio_postgres::Config::new();
        config.host(self.host()).port(self.port()).user(role).password(Self::PASSWORD).dbname(database);
        Target::plain(config)
    }

    /// A session of the superuser.
    pub async fn session(&self, database: &str) -> anyhow::Result<Client> {
        self.target(Self::SUPERUSER, database).connect_within(PATIENCE).await.with_context(|| self.log())
    }

    /// Runs statements as the superuser, and returns the first column with one line for each row.
    pub async fn sql(&self, database: &str, text: &str) -> anyhow::Result<String> {
        let messages = self.session(database).await?.simple_query(text).await.with_context(|| text.to_string())?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(row.get(0).unwrap_or_default()),
            _ => None,
        });
        Ok(rows.collect::<Vec<_>>().join("\n"))
    }

    /// Appends lines to `postgresql.conf`.
    pub fn configure(&self, lines: &str) -> anyhow::Result<()> {
        let mut file = fs::OpenOptions::new().append(true).open(format!("{}/postgresql.conf", self.data()))?;
        Ok(writeln!(file, "{lines}")?)
    }

    /// Starts the stopped server, and waits until it accepts connections.
    pub async fn start_again(&self) -> anyhow::Result<()> {
        let options = format!("-h {} -p {} -k {}", self.host(), self.port(), self.folder().display());
        self.run("pg_ctl", &["start", "-D", &self.data(), "-o", &options]).await
    }

    /// `mode` is `fast` or `immediate`.
    pub async fn stop(&self, mode: &str) -> anyhow::Result<()> {
        self.run("pg_ctl", &["stop", "-D", &self.data(), "-m", mode]).await
    }

    /// A shell command that begins a fast shutdown, for `--stop-source`.
    pub fn stop_command(&self) -> String {
        format!("kill -INT $(head -1 {}/postmaster.pid)", self.data())
    }

    /// Runs one of the server's programs as its OS user. The output goes to the server's log.
    pub async fn run(&self, program: &str, args: &[&str]) -> anyhow::Result<()> {
        let locales = self.has_own_locales.then(|| format!("LOCPATH={}", self.folder().display()));
        let line = locales.into_iter().chain([self.bin.join(program).display().to_string()]);
        let args: Vec<String> = line.chain(args.iter().map(|arg| arg.to_string())).collect();
        let mut child = command::spawn_as_postgres("env".as_ref(), &args, &self.folder().join("log")).await?;
        let exited = async || child.try_wait().ok().flatten().ok_or_else(|| "it still runs".to_string());
        let status = until(PATIENCE, exited).await.map_err(|_| anyhow!("{program} does not end: {}", self.log()))?;
        ensure!(status.success(), "{program} failed: {}", self.log());
        Ok(())
    }
}

impl Drop for ForeignPostgres {
    fn drop(&mut self) {
        if let Err(error) = clear(&self.place.folder) {
            eprintln!("{error}");
        }
    }
}
