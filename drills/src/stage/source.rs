//! The plain Postgres from which a throwaway cluster is imported. It listens on the gateways' port, so it is only one more host in the
//! clients' connection strings.

use super::deployment::{Deployment, STEP_TIME, wait_for};
use super::helper::Helper;
use super::network::CLUSTER_PORTS;
use super::scratch::Scratch;
use crate::command;
use crate::load::DATABASE;
use anyhow::Context;
use pgstead_api::imports::{ImportBody, PromoteBody};
use pgstead_api::view::{AcceptedView, ConnectionView, ImportedView};
use pgstead_types::Secret;
use pgstead_types::server_address::{HostPort, ServerAddress, SslMode};
use pgstead_types::spec::ClusterSpec;
use rustix::process::{Pid, Signal, geteuid, kill_process};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

pub struct Source {
    keeper: Helper,
    data: PathBuf,
    address: ServerAddress,
    /// Of the superuser, and of the cluster's owner.
    password: String,
}

impl Source {
    pub async fn start(scratch: &Scratch, host: String, bin: &Path, spec: &ClusterSpec) -> anyhow::Result<Self> {
        let (home, port, password) = (scratch.path.join("source"), *CLUSTER_PORTS.start(), random_password()?);
        let tls = rcgen::generate_simple_self_signed([host.clone()])?;
        let files = [
            ("server.crt", tls.cert.pem()),
            ("server.key", tls.signing_key.serialize_pem()),
            ("password", password.clone()),
            ("setup.sql", setup_statements(spec, &password)),
            ("source.sh", include_str!("source.sh").to_string()),
        ];
        fs::create_dir(&home).and_then(|()| fs::set_permissions(&home, Permissions::from_mode(0o700)))?;
        for (name, text) in files {
            fs::write(home.join(name), text)
                .and_then(|()| fs::set_permissions(home.join(name), Permissions::from_mode(0o600)))?;
        }
        let mut script = "exec bash source.sh";
        if geteuid().is_root() {
            command::output(&["chown", "-R", "postgres:", &home.to_string_lossy()])?;
            script = "exec setpriv --reuid=postgres --regid=postgres --init-groups bash source.sh";
        }
        let mut keeper = command::of(&[scratch.binary.as_str(), "drill", "keep", "command", "--", script]);
        keeper
            .current_dir(&home)
            .env("BIN", std::path::absolute(bin)?)
            .env("HOST", &host)
            .env("PORT", port.to_string());
        let address = ServerAddress {
            hosts: vec![HostPort { host, port }],
            user: "postgres".to_string(),
            database: spec.database.clone(),
            password: Some(Secret::new(&password)),
            sslmode: SslMode::VerifyFull,
            root_cert_pem: Some(tls.cert.pem()),
            ..ServerAddress::default()
        };
        let log = scratch.path.join("source.log");
        let mut source =
            Self { keeper: Helper::start(keeper, File::create(&log)?)?, data: home.join("data"), address, password };
        let started = wait_for("the source runs", STEP_TIME, async || match source.keeper.has_ended() {
            true => Ok(false),
            false => source.lock_file_line(7).filter(|status| status == "ready").map(|_| true).ok_or(String::new()),
        });
        anyhow::ensure!(started.await?, "the source does not start: {}", fs::read_to_string(log)?);
        Ok(source)
    }

    fn lock_file_line(&self, index: usize) -> Option<String> {
        Some(fs::read_to_string(self.data.join("postmaster.pid")).ok()?.lines().nth(index)?.trim().to_string())
    }

    pub async fn import(&self, deployment: &Deployment, spec: ClusterSpec) -> anyhow::Result<AcceptedView> {
        let body = ImportBody { spec, source: self.address.clone(), allow_superusers: Default::default() };
        let operation = deployment.api.import_cluster(&body).await?.operation.context("the import did not begin")?;
        Ok(AcceptedView {
            operation,
            cluster: deployment.api.cluster(&deployment.cluster).await?.id,
            warnings: Vec::new(),
        })
    }

    /// Requests the promotion, and stops the source with a fast shutdown.
    pub async fn cut_over(&self, deployment: &Deployment) -> anyhow::Result<()> {
        let accepted = deployment.api.promote_cluster(&deployment.cluster, PromoteBody::default()).await?;
        let postmaster =
            self.lock_file_line(0).and_then(|line| Pid::from_raw(line.parse().ok().filter(|pid| *pid > 1)?));
        kill_process(postmaster.context("the source does not run")?, Signal::INT)?;
        deployment.finish(accepted, STEP_TIME).await
    }

    /// Makes the cluster's strings reach the source too.
    pub fn join(&self, mut view: ConnectionView) -> ConnectionView {
        let (hosts, ca_pem) = (self.address.to_string(), self.address.root_cert_pem.clone());
        view.password.clone_from(&self.password);
        view.ca_pem = format!("{}\n{}", view.ca_pem.trim_end(), ca_pem.as_deref().unwrap_or_default());
        view.read_write.url =
            view.url_with_source(&ImportedView { hosts, sslmode: "verify-full".into(), ca_pem }, "ca.pem");
        view.read_write.hosts.splice(..0, self.address.hosts.iter().map(|at| at.host.clone()));
        view.read_only.url = view.read_only.url.replacen('@', &format!(":{}@", self.password), 1);
        view
    }

    pub async fn end(mut self) {
        // The keeper reports a failure if it had to stop the server.
        let _ = self.keeper.end().await;
    }
}

/// One statement on each line, for single-user mode.
fn setup_statements(spec: &ClusterSpec, password: &str) -> String {
    let [owner, database] = [&spec.owner, &spec.database].map(|name| format!("\"{}\"", name.replace('"', "\"\"")));
    format!(
        "CREATE ROLE {owner} LOGIN PASSWORD '{password}'\nCREATE DATABASE {database} OWNER {owner}\n\
         CREATE DATABASE {DATABASE} OWNER {owner}\n"
    )
}

fn random_password() -> std::io::Result<String> {
    let mut bytes = [0u8; 16];
    rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())?;
    Ok(format!("{:032x}", u128::from_ne_bytes(bytes)))
}
