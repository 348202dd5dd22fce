//! One node with a cluster of one member, and the ways by which a client can reach that member.

use crate::outage::CLUSTER;
use anyhow::Context;
use pgstead_api::view::ConnectionView;
use pgstead_cluster_tests::{Setup, Target, Testbed, postgres_bin, run};
use pgstead_types::spec::ClusterSpec;
use std::path::Path;

/// Room for the sessions that have a backend each, beside the pools.
const MAX_CONNECTIONS: &str = "700";
/// Room for the idle clients of the memory measurement.
pub const CLIENTS_MAX: u32 = 12_000;
const POOLED: &str = "-c pgstead.pool=transaction";

/// Starts nodes of this binary, and a cluster with a member on each.
pub async fn start_nodes(binary: &Path, nodes: u8) -> anyhow::Result<Testbed> {
    let config = format!("[gateway]\nconnections_max = {CLIENTS_MAX}\n");
    let setup = Setup { nodes: nodes.into(), config, ..Setup::default() };
    let bed = Testbed::start_of(binary, setup).await?;
    let mut spec = ClusterSpec { members: nodes, ..ClusterSpec::named(CLUSTER) };
    spec.settings.insert("max_connections".into(), MAX_CONNECTIONS.into());
    bed.create_cluster(&spec).await?;
    Ok(bed)
}

pub struct Deployment {
    pub bed: Testbed,
    pub connection: ConnectionView,
}

/// A port that leads to the member.
#[derive(Clone)]
pub struct Way {
    pub name: &'static str,
    /// The login, with the port in `read_write`.
    connection: ConnectionView,
    options: &'static str,
    /// The process that relays. A direct connection has none.
    pub pid: Option<i32>,
}

impl Deployment {
    pub async fn start(binary: &Path) -> anyhow::Result<Self> {
        let bed = start_nodes(binary, 1).await.with_context(|| binary.display().to_string())?;
        let connection = bed.connection(CLUSTER).await?;
        Ok(Self { bed, connection })
    }

    pub fn host(&self) -> &str {
        &self.bed.node(1).host
    }

    pub fn way(&self, name: &'static str, port: u16, pid: Option<i32>) -> Way {
        let mut connection = self.connection.clone();
        connection.read_write.port = port;
        // Without this, the driver would ask each new session whether it may write.
        connection.read_write.url.clear();
        Way { name, connection, options: "", pid }
    }

    pub fn direct(&self) -> Way {
        self.way("direct", self.connection.direct.port, None)
    }

    pub fn gateway(&self, name: &'static str) -> anyhow::Result<Way> {
        let gateway = self.bed.processes(1).into_iter().find(|process| process.role() == "gateway");
        Ok(self.way(name, self.connection.read_write.port, Some(gateway.context("the node has no gateway")?.pid)))
    }

    pub fn pooled(&self, name: &'static str) -> anyhow::Result<Way> {
        Ok(Way { options: POOLED, ..self.gateway(name)? })
    }

    /// Runs a query as the superuser, and returns its one value.
    pub async fn ask_as_superuser(&self, sql: &str) -> anyhow::Result<String> {
        let said = self.bed.pgstead(&["psql", CLUSTER, "--superuser", "--", "-XAtc", sql]).await?;
        Ok(said.output().with_context(|| sql.to_string())?.trim().to_string())
    }
}

impl Way {
    pub fn target(&self) -> anyhow::Result<Target> {
        let target = Target::of(&self.connection, &self.connection.read_write)?;
        Ok(if self.options.is_empty() { target } else { target.with_options(self.options) })
    }

    /// Runs pgbench over TLS, and returns its report.
    pub async fn pgbench(&self, args: &[&str]) -> anyhow::Result<String> {
        let ConnectionView { user, password, database, read_write, .. } = &self.connection;
        let (hosts, port) = (read_write.hosts.join(","), read_write.port.to_string());
        let mut env = vec![
            ("PGHOST", hosts.as_str()),
            ("PGPORT", &port),
            ("PGUSER", user),
            ("PGPASSWORD", password),
            ("PGDATABASE", database),
            ("PGSSLMODE", "require"),
        ];
        env.extend((!self.options.is_empty()).then_some(("PGOPTIONS", self.options)));
        let said = run(&postgres_bin()?.join("pgbench"), args, &env).await?;
        said.output().with_context(|| format!("pgbench through {}", self.name))
    }
}
