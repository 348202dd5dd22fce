//! Measures the time from the start of QEMU until Postgres answers a client's query: for a member, and for a guest with only Postgres.
//! The bare guest has the member's own command line, with another initramfs and data disk.

use crate::figures::{ratio, summary};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, Setup, Testbed, run, vm_kernel_and_modules, vm_table, wait_until_gone};
use pgstead_types::Tick;
use pgstead_types::spec::{ClusterSpec, Runtime};
use std::path::Path;
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(300);
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// QEMU repeats a connection that its guest has missed only after seconds, so a client begins a new one this often. More
/// logins would slow an emulated guest down.
const CONNECT_EVERY: Duration = Duration::from_secs(1);

pub async fn bench(rounds: usize) -> anyhow::Result<()> {
    let bed = Testbed::start_with(Setup { nodes: 1, config: vm_table(), ..Setup::default() }).await?;
    let memory = Some("1GB".parse()?);
    bed.create_cluster(&ClusterSpec { members: 1, memory, runtime: Some(Runtime::Vm), ..ClusterSpec::named("app") })
        .await?;
    let (directory, port) = (bed.folder().join("bare"), bed.client()?.cluster("app").await?.ports.postgres);
    let [kernel, _] = vm_kernel_and_modules();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/runtimes/bare-guest.sh");
    let places =
        [kernel.parent().context("the kernel has no directory")?, &directory].map(|path| path.display().to_string());
    run(&script, &[&places[0], &places[1], &port.to_string()], &[]).await?.output()?;
    let words = bed.postmaster("app", 1).await?.words;
    let (member, host) = (bed.direct("app").await?, &bed.node(1).host);
    let bare = tokio_postgres::Config::new().host(host).port(port).user("postgres").to_owned();

    // Each guest boots while the other is off, so both can have the same port.
    let mut times_ms = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        let monitor = bed.postmaster("app", 1).await?;
        bed.pgstead(&["cluster", "delete", "app", "--yes"]).await?.output()?;
        ensure!(wait_until_gone(&[monitor], PATIENCE).is_empty(), "the member does not stop");
        if round == 0 {
            run_bare(&words, &directory, "empty.disk").await?;
        }
        run(
            Path::new("cp"),
            &["--sparse=always", &format!("{}/empty.disk", places[1]), &format!("{}/used.disk", places[1])],
            &[],
        )
        .await?
        .output()?;
        let query = async || {
            let (client, connection) = bare.connect(tokio_postgres::NoTls).await.ok()?;
            tokio::spawn(connection);
            client.simple_query("SELECT 1").await.ok()
        };
        tokio::select! {
            ended = run_bare(&words, &directory, "used.disk") => anyhow::bail!("the bare guest has ended: {ended:?}"),
            took_ms = measure_ms(&directory, query) => times_ms[0].push(took_ms?),
        }
        wait_until_gone(&monitors_below(&directory), PATIENCE);

        let query = async || member.connect().await.ok()?.simple_query("SELECT 1").await.ok();
        let undelete = async { bed.pgstead(&["cluster", "undelete", "app"]).await?.output() };
        times_ms[1].push(tokio::try_join!(measure_ms(&bed.node(1).folder, query), undelete)?.0);
        bed.wait_healthy("app", PATIENCE).await?;
    }
    let [bare, member] = &times_ms;
    println!("| | bare QEMU | member | member to bare |\n|---|---|---|---|");
    println!(
        "| boot until a query is answered, ms | {} | {} | {} |",
        summary(bare, 0),
        summary(member, 0),
        ratio(member, bare)
    );
    Ok(())
}

async fn run_bare(of_member: &[String], directory: &Path, disk: &str) -> anyhow::Result<String> {
    let change = |option: &str| match option {
        _ if option.ends_with("/initramfs") => directory.join("initramfs").display().to_string(),
        _ if option.ends_with("/vm.disk") => format!("file={}", directory.join(disk).display()),
        _ => option.to_string(),
    };
    let words = Vec::from_iter(of_member.iter().map(|word| word.split(',').map(change).collect::<Vec<_>>().join(",")));
    run(Path::new(&words[0]), &Vec::from_iter(words[1..].iter().map(String::as_str)), &[]).await?.output()
}

fn monitors_below(directory: &Path) -> Vec<Process> {
    Vec::from_iter(pgstead_cluster_tests::below_folder(directory).into_iter().filter(|it| it.role() == "postmaster"))
}

async fn measure_ms<T>(directory: &Path, query: impl AsyncFn() -> Option<T>) -> anyhow::Result<f64> {
    let measure = async {
        while monitors_below(directory).is_empty() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let (begun, mut attempts) = (Tick::now(), futures::stream::FuturesUnordered::new());
        let mut next = tokio::time::interval(CONNECT_EVERY);
        loop {
            tokio::select! {
                _ = next.tick() => attempts.push(tokio::time::timeout(Duration::from_secs(5), query())),
                // A pattern that refused a failed attempt would leave all others unpolled until the next tick.
                Some(ended) = futures::StreamExt::next(&mut attempts) => if let Ok(Some(_)) = ended {
                    return Tick::now().since(begun).as_secs_f64() * 1000.0;
                },
            }
        }
    };
    tokio::time::timeout(PATIENCE, measure).await.context("Postgres does not answer")
}
