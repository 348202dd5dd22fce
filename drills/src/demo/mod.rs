//! `pgstead demo`: three throwaway nodes and a cluster under load. A session lives through a switchover, the leader's node is killed,
//! and a dropped table is restored. The last line is the result, unless the nodes keep running until Ctrl-C.

mod backups;
mod console;
mod failover;
mod narrator;
mod prerequisites;
mod scene;
mod switchover;

use crate::args::DemoArgs;
use crate::drill::parts::CLUSTER;
use crate::drill::{file, library};
use crate::load::{Load, Target, Writers, check};
use crate::run::site::Interrupt;
use crate::stage::deployment::{Deployment, STEP_TIME};
use crate::stage::throwaway::{Software, Throwaway};
use anyhow::Context;
use console::Console;
use narrator::Narrator;
use pgstead_api::view::ConnectionView;
use pgstead_cli::{Exit, Failure, GlobalArgs, Output};
use pgstead_types::Tick;
use scene::Scene;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

/// The demo has the hosts of this drill.
const DRILL: &str = "host-lost";
/// How long the clients write before the first change of leader, so that there are rows that could be lost.
const WRITE_TIME: Duration = Duration::from_secs(3);

struct Outcome {
    failover: Duration,
    acknowledged: usize,
    lost: usize,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = self.failover.as_millis();
        write!(f, "demo: failover in {ms} ms, {} rows acknowledged, {} lost", self.acknowledged, self.lost)
    }
}

/// Makes a runtime of its own, so call it outside of any.
pub fn demo(args: &DemoArgs, global: &GlobalArgs) -> ExitCode {
    let shown = || {
        if global.output == Output::Json {
            let why = format!("the demo prints only text; for JSON, run `pgstead drill run {DRILL} --output json`");
            return Err(Failure::usage(why));
        }
        prerequisites::check_postgres(&args.postgres_bin).map_err(|why| Failure::new(Exit::Refused, why))?;
        // The clients have a thread to themselves, so that nothing else looks like a write gap.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        runtime.block_on(until_stopped(args))
    };
    shown().map_or_else(|failure| failure.report(global.output), |()| ExitCode::SUCCESS)
}

/// Runs the demo until it ends or gets a signal. Then it ends the nodes, and removes their directory.
async fn until_stopped(args: &DemoArgs) -> Result<(), Failure> {
    let failed = |error: anyhow::Error| Failure::failed(format!("{error:#}"));
    let (name, text) = library::find(DRILL).expect("it is in the library");
    let drill = file::parse(&name, &text).expect("the unit tests parse the library");
    let interrupt = Interrupt::listen()?;
    let mut nodes = Throwaway::new(&drill).await.map_err(failed)?;
    let (mut narrator, mut console, mut outcome) = (Narrator::new(), None, None);
    let shown = interrupt.or(async {
        prerequisites::check_disk(&nodes.scratch.path)?;
        narrator.plain(
            "pgstead: a Postgres cluster that survives the loss of its leader's whole node, on this one machine.",
        );
        narrator.heading("Three nodes, each with its own address, directory and processes, in a zone of its own");
        let software = Software {
            postgres_bin: &args.postgres_bin,
            node_binary: None,
            image_file: None,
            vm_kernel_and_modules: None,
        };
        let deployment: Deployment = nodes.start_nodes(&drill, software, &|line| narrator.typed(line)).await?;
        let mut scene = Scene { nodes: &nodes, deployment: &deployment, narrator: &mut narrator };
        scene.run(&["status"]).await?;
        let console = console.insert(Console::start(&scene).await?);
        let outcome = outcome.insert(Box::pin(show(&mut scene)).await?);
        if keeps_running(args) {
            scene.narrator.plain(&format!("\n{outcome}"));
            say_what_next(&scene).await?;
            console.give_links(scene.narrator).await?;
        }
        Ok(())
    });
    let shown = shown.await;
    if interrupt.has_come() {
        narrator.plain("\ndemo: stopped; ending its processes and removing its directory");
    } else if shown.is_err() {
        nodes.last_log_lines().iter().for_each(|line| narrator.answer(line));
    }
    if let Some(console) = console {
        console.end().await;
    }
    let ended = nodes.end().await;
    match (shown, outcome) {
        (Err(_), None) if interrupt.has_come() => Err(Failure::new(Exit::Interrupted, "")),
        (Err(error), _) if !interrupt.has_come() => Err(failed(error)),
        (_, outcome) => {
            let outcome = outcome.expect("the demo has run to its end");
            narrator.plain(&format!("\n{outcome}"));
            ended.map_err(failed)?;
            if outcome.lost == 0 { Ok(()) } else { Err(Failure::failed("acknowledged rows are missing")) }
        }
    }
}

fn keeps_running(args: &DemoArgs) -> bool {
    let is_watched =
        std::io::stdin().is_terminal() && std::io::stdout().is_terminal() && std::env::var_os("CI").is_none();
    args.keep || (is_watched && !args.no_keep)
}

async fn show(scene: &mut Scene<'_>) -> anyhow::Result<Outcome> {
    let connection = create_cluster(scene).await?;
    let target = Target::of(&connection, &connection.read_write)?;
    let writers = write(scene, &connection, &target).await?;
    switchover::show(scene, &target, &writers).await?;
    let failover = failover::show(scene, &writers).await?;

    scene.narrator.heading("Every row that was acknowledged");
    let written = writers.stop().await;
    let checked = check(&target, &written.acknowledged).await?;
    let (acknowledged, lost) = (checked.acknowledged, checked.lost.len());
    let sum = format!(
        "{acknowledged} rows were acknowledged, before, during and after the failover; {} are there, {lost} are lost.",
        acknowledged - lost
    );
    if lost == 0 {
        scene.narrator.good(&sum)
    } else {
        scene.narrator.say(&sum)
    }
    let failures = written.failures;
    scene.narrator.say(&format!("(The clients saw {failures} failed statements and tried again, as applications do.)"));
    let lost = lost.max(backups::show(scene, &target, &written.acknowledged).await?);
    Ok(Outcome { failover, acknowledged, lost })
}

async fn create_cluster(scene: &mut Scene<'_>) -> anyhow::Result<ConnectionView> {
    scene.narrator.heading("A cluster of three members, one per zone; a commit counts once it is on two disks");
    scene.run(&["cluster", "create", CLUSTER, "--members", "3"]).await?;
    scene.wait_healthy().await?;
    scene.run_into(&["cluster", "connection", CLUSTER, "--ca"], "ca.pem").await?;
    scene.run(&["cluster", "connection", CLUSTER]).await?;
    Ok(scene.deployment.api.connection(CLUSTER).await?)
}

async fn write(scene: &mut Scene<'_>, connection: &ConnectionView, target: &Target) -> anyhow::Result<Writers> {
    scene.narrator.heading("Four clients write through the read-write string, 100 rows a second each");
    let begun = Tick::now();
    let writers = Writers::start(target, Load::default()).await?;
    writers.all_write_again(begun, STEP_TIME).await?;
    tokio::time::sleep(WRITE_TIME).await;
    scene.narrator.say(&format!("{} rows are acknowledged so far.", writers.acknowledged()));
    let reader = Target::of(connection, &connection.read_only)?.connect_within(STEP_TIME).await?;
    let sql = "select host(inet_server_addr()), pg_is_in_recovery(), (select count(*) from written)";
    let row = reader.query_one(sql, &[]).await?;
    let (host, is_standby, rows): (String, bool, i64) = (row.get(0), row.get(1), row.get(2));
    let server = if is_standby { "a standby" } else { "the leader" };
    scene.narrator.say(&format!("The read-only string leads to {server} on {host}, which shows {rows} rows."));
    scene.run(&["member", "list", "--cluster", CLUSTER]).await?;
    Ok(writers)
}

async fn say_what_next(scene: &Scene<'_>) -> anyhow::Result<()> {
    let url = scene.deployment.api.connection(CLUSTER).await?.read_write.url;
    let url = url.replace("sslrootcert=ca.pem", &format!("sslrootcert={}", scene.file("ca.pem")));
    let programs = std::path::Path::new(&scene.nodes.scratch.binary).parent().context("a program is in a directory")?;
    let programs = shlex::try_quote(&programs.to_string_lossy())?.into_owned();
    let leader = scene.leader_node().await?.name;
    let roles = failover::by_role(&scene.nodes.processes(&leader)?);
    let own = roles.into_iter().filter(|(role, _)| failover::MAIN_ROLES.contains(&role.as_str()));
    let pids: Vec<String> = own.flat_map(|(_, pids)| pids).collect();
    scene.narrator.plain("\nThe nodes keep running. In another terminal of the same user, try:\n");
    for line in [
        format!("export PATH={programs}:$PATH PGSTEAD_PROFILE={}", scene.nodes.profile()),
        "pgstead status                       # the deployment on one page".to_string(),
        format!("pgstead cluster show {CLUSTER}             # who leads, whose disk counts, and why"),
        format!("pgstead psql {CLUSTER} -- -c 'select count(*) from written'"),
        format!("psql '{url}'"),
        "pgstead events --follow              # keep this open while you do what follows".to_string(),
        format!("kill -9 {}     # {leader}'s daemon, guard, gateway and postmaster", pids.join(" ")),
        format!("pgstead cluster switchover {CLUSTER}"),
    ] {
        scene.narrator.say(&line);
    }
    scene.narrator.plain("\nA killed daemon starts again after a second, as it does under systemd.");
    scene.narrator.plain("Ctrl-C here ends every process of the demo and removes its directory.");
    Ok(())
}
