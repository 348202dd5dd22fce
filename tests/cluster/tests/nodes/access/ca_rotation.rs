//! Rotates the CAs of a cluster and of the deployment while clients log in, controllers die and the leader fails.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::client::Profile;
use pgstead_api::view::{CaPhase, CaView};
use pgstead_cluster_tests::{Setup, Target, postgres_bin, run};
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_postgres::Client;

const APP: Option<&str> = Some("app");

async fn ca(bed: &Bed, step: &str, cluster: Option<&str>) -> anyhow::Result<CaView> {
    let mut args = vec!["ca", step, "--output", "json"];
    args.extend(cluster.into_iter().flat_map(|name| ["--cluster", name]));
    Ok(serde_json::from_str(&bed.pgstead(&args).await?.output().with_context(|| args.join(" "))?)?)
}

async fn refusal(bed: &Bed, args: &[&str]) -> anyhow::Result<String> {
    let said = bed.pgstead(args).await?;
    ensure!(!said.succeeded(), "{args:?} was not refused: {said:?}");
    Ok(said.stderr)
}

/// Kills the controller's daemon, and returns its node when another node controls.
async fn kill_controller(bed: &mut Bed) -> anyhow::Result<usize> {
    let controller_but = async |bed: &Bed, old: usize| {
        let find = async || {
            let nodes =
                bed.client().map_err(|error| error.to_string())?.nodes().await.map_err(|error| error.to_string())?;
            let controls =
                |name: &str| nodes.iter().any(|node| node.name == name && node.controller && node.observed.is_some());
            let found = bed.nodes().iter().find(|node| node.number != old && controls(&node.name));
            found.map(|node| node.number).ok_or_else(|| "no such controller".to_string())
        };
        bed.wait_for("a node controls", SOON, find).await
    };
    let old = controller_but(bed, 0).await?;
    bed.kill_daemon(old)?;
    controller_but(bed, old).await?;
    Ok(old)
}

async fn restart_daemon(bed: &mut Bed, node: usize) -> anyhow::Result<()> {
    bed.start_daemon(node)?;
    bed.wait_reachable(3).await
}

/// One session that stays open, and a client that logs in again and again, with channel binding.
struct Clients {
    open: Client,
    stop: oneshot::Sender<()>,
    logins: JoinHandle<(usize, Vec<String>)>,
}

impl Clients {
    async fn start(target: &Target) -> anyhow::Result<Self> {
        let (open, target) = (session(target).await?, target.clone().with_channel_binding());
        let (stop, mut stopped) = oneshot::channel();
        let logins = tokio::spawn(async move {
            let (mut count, mut errors) = (0, Vec::new());
            let mut pace = tokio::time::interval(Duration::from_millis(50));
            loop {
                errors.extend(target.connect().await.err().map(|error| error.to_string()));
                count += 1;
                tokio::select! {
                    biased;
                    _ = &mut stopped => return (count, errors),
                    _ = pace.tick() => {}
                }
            }
        });
        Ok(Self { open, stop, logins })
    }

    async fn saw_no_error(self) -> anyhow::Result<()> {
        drop(self.stop);
        let (count, errors) = self.logins.await?;
        ensure!(errors.is_empty(), "{} of {count} logins failed: {errors:?}", errors.len());
        self.open.simple_query("select 1").await.context("the open session")?;
        Ok(())
    }
}

/// Each gateway as a target of its own, so that no failure is hidden by the next host.
async fn gateways(bed: &Bed) -> anyhow::Result<Vec<Target>> {
    let view = bed.connection("app").await?;
    let one = |host: &String| {
        let endpoints = pgstead_api::view::Endpoints { hosts: vec![host.clone()], ..view.read_write.clone() };
        Ok(Target::of(&view, &endpoints)?)
    };
    view.read_write.hosts.iter().map(one).collect()
}

async fn clients_of(bed: &Bed) -> anyhow::Result<Vec<Clients>> {
    let mut all = Vec::new();
    for gateway in gateways(bed).await? {
        all.push(Clients::start(&gateway).await?);
    }
    Ok(all)
}

async fn saw_no_error(all: Vec<Clients>) -> anyhow::Result<()> {
    for clients in all {
        clients.saw_no_error().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_cas_rotate_through_a_dead_controller_and_a_failover() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 4, ..Setup::default() }, 3).await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let (stale, stale_profile) = (bed.read_write("app").await?, Profile::load(&bed.profile())?);
    let first_session = session(&stale).await?;
    // psql sends a TLS alert when it refuses a certificate. tokio-postgres only closes the connection.
    let (saved, psql) = (bed.folder().join("saved").display().to_string(), postgres_bin()?.join("psql"));
    let string = bed.pgstead(&["cluster", "connection", "app", "--format", "uri", "--save", &saved]).await?.output()?;
    let with_stale_file = async || run(&psql, &["-Xc", "select 1", string.trim()], &[]).await;
    ensure!(refusal(&bed, &["ca", "switch"]).await?.contains("pgstead ca rotate"));

    ensure!(ca(&bed, "rotate", APP).await?.authorities.len() == 2);
    let announced = ca(&bed, "rotate", None).await?;
    ensure!(Profile::load(&bed.profile())?.ca_pem == announced.ca_pem, "the profile has not learnt the bundle");
    ensure!(refusal(&bed, &["ca", "retire"]).await?.contains("pgstead ca switch"));
    let (clients, token) = (clients_of(&bed).await?, bed.client()?.create_token(None).await?.token);

    let dead = kill_controller(&mut bed).await?;
    let why = refusal(&bed, &["ca", "switch", "--cluster", "app"]).await?;
    ensure!(why.contains(&format!("n{dead} (")) && why.contains("--without"), "{why}");
    // The API of that node does not run, so the deployment's CA can go on without it.
    bed.pgstead(&["ca", "switch", "--without", &format!("n{dead}")]).await?.output()?;
    restart_daemon(&mut bed, dead).await?;

    ensure!(ca(&bed, "switch", APP).await?.waiting_for == Some(Vec::new()));
    ensure!(with_stale_file().await?.stderr.contains("certificate verify failed"));
    let listed = async || match ca(&bed, "status", APP).await {
        Ok(view) if view.distrusting.iter().any(|one| one.address.starts_with("127.")) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the client with the stale file is listed", SOON, listed).await?;
    ca(&bed, "back", APP).await?;
    with_stale_file().await?.output().context("after `ca back`")?;
    ca(&bed, "switch", APP).await?;
    saw_no_error(clients).await?;
    first_session.simple_query("select 1").await.context("the session from before the rotation")?;

    ca(&bed, "retire", None).await?;
    let stale_path = bed.folder().join("stale.json");
    stale_profile.save(&stale_path)?;
    let stale_path = stale_path.display().to_string();
    ensure!(refusal(&bed, &["node", "list", "--profile", &stale_path]).await?.contains("pgstead ca trust"));
    let new_ca = bed.pgstead(&["ca", "status", "--pem"]).await?.output()?;
    ensure!(Profile::load(&bed.profile())?.ca_pem == new_ca, "the profile still trusts the retired CA");
    bed.pgstead_with(&["ca", "trust", "-", "--profile", &stale_path], &new_ca).await?.output()?;
    bed.pgstead(&["node", "list", "--profile", &stale_path]).await?.output()?;
    ensure!(Profile::load(stale_path.as_ref())?.ca_pem == new_ca);
    ensure!(bed.join_with(4, &token).await.is_err(), "a join token outlived the switch");

    let writers = bed.writers().await?;
    bed.crash_leader("app").await?;
    bed.nothing_is_lost(writers).await?;
    let clients = clients_of(&bed).await?;
    let retired = ca(&bed, "retire", APP).await?;
    ensure!(retired.phase == CaPhase::Steady && bed.connection("app").await?.ca_pem == retired.ca_pem);
    bed.join(4).await?;
    bed.wait_reachable(4).await?;
    saw_no_error(clients).await?;
    for target in gateways(&bed).await?.into_iter().chain([bed.direct("app").await?]) {
        session(&target).await?;
    }
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "the quick test has each fault in one phase only"]
    async fn each_phase_outlives_a_controller_and_a_leader() -> anyhow::Result<()> {
        let mut bed = Bed::with_cluster(3).await?;
        for step in ["rotate", "switch", "back", "switch", "retire"] {
            // Before the announcement, clients have only the old CA. It signs until the switch.
            let clients = clients_of(&bed).await?;
            ca(&bed, step, APP).await?;
            ca(&bed, step, None).await?;
            let dead = kill_controller(&mut bed).await?;
            restart_daemon(&mut bed, dead).await?;
            saw_no_error(clients).await.context(step)?;
            let writers = bed.writers().await?;
            bed.crash_leader("app").await?;
            bed.nothing_is_lost(writers).await.context(step)?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "unit tests cover the dates; this one shows that the daemon acts on them"]
    async fn a_ca_is_announced_switched_and_retired_without_a_request() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let clock = directory.path().join("clock");
        let env = vec![("PGSTEAD_TEST_CLOCK".to_string(), clock.display().to_string())];
        let bed = Bed::start_with(Setup { nodes: 1, env, ..Setup::default() }).await?;
        // The daemon dates its API certificate by the moved clock, so clients refuse it. The test reads the daemon's log instead.
        for (days, step) in [(2930, "Rotate"), (3630, "Switch"), (3660, "Retire")] {
            std::fs::write(&clock, (days * 24 * 3600).to_string())?;
            let taken = async || {
                let log = std::fs::read_to_string(bed.node(1).log()).map_err(|error| error.to_string())?;
                let is_taken = log.lines().any(|line| line.contains("without a request") && line.contains(step));
                if is_taken { Ok(()) } else { Err("not in the log".to_string()) }
            };
            bed.wait_for(&format!("the step {step} is taken"), SOON, taken).await?;
        }
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "a unit test covers the record; this one shows that members follow it"]
    async fn the_new_ca_stays_with_the_name_when_a_rollback_is_undone() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(1).await?;
        let snapshot = bed.pgstead(&["snapshot", "create", "app", "--output", "json"]).await?.output()?;
        let snapshot: serde_json::Value = serde_json::from_str(&snapshot)?;
        let id = snapshot["id"].as_str().context("the snapshot's id")?;
        bed.pgstead(&["cluster", "rollback", "app", "--to", id, "--yes"]).await?.output()?;
        for step in ["rotate", "switch", "retire"] {
            ca(&bed, step, APP).await?;
        }
        let (target, rotated) = (bed.read_write("app").await?, bed.connection("app").await?.ca_pem);
        bed.pgstead(&["cluster", "rollback", "app", "--undo", "--yes"]).await?.output()?;
        ensure!(bed.connection("app").await?.ca_pem == rotated);
        session(&target).await?;
        session(&bed.direct("app").await?).await.map(drop)
    }
}
