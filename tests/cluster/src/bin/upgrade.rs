//! `upgrade EARLIER` tests a rolling upgrade from the earlier `pgstead` binary while clients write, following docs/operate/upgrading.md.
//! It then replaces the gateways and restarts the members. If the earlier build supports backups, this build continues its backup and
//! restores it. The earlier build's connection strings and profile must work throughout.
//! The operator's commands that the earlier build lacks must be refused until the last host is upgraded, and then work.
//! It prints each step's longest time without an acknowledged write. The last line is the verdict.

use anyhow::{Context, bail, ensure};
use pgstead_cluster_tests::{Acknowledged, Load, Place, Setup, Target, Testbed, Writers, check, pgstead_binary, run};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::time::Duration;

const NODES: usize = 3;
/// Deadline for each step of the upgrade test on an otherwise idle machine. Only a failure takes this long.
const PATIENCE: Duration = Duration::from_secs(240);
const REFUSAL_TIME: Duration = Duration::from_secs(60);
const LOAD: Load = Load { clients: 4, per_second: 200, retry: Duration::from_millis(5) };

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let earlier: PathBuf = std::env::args_os().nth(1).context("expected the path of an earlier pgstead")?.into();
    ensure!(earlier.is_file(), "{} is not there", earlier.display());
    let setup = Setup { nodes: NODES, ..Setup::default() };
    let mut bed = Testbed::prepare(Place::fresh(NODES)?, setup)?;
    bed.use_binary(&earlier);
    bed.found().await?;
    for number in 2..=NODES {
        bed.join(number).await?;
    }
    bed.wait_until_joined().await?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    println!("three nodes and a cluster by {}", version(&bed).await?);

    let target = bed.read_write("app").await?;
    let writers = Writers::start(&target, LOAD).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    let has_backup = try_back_up(&bed).await?;
    let old = OldClients::save(&bed, &earlier).await?;
    let lacks_pauses = !bed.pgstead(&["pause", "--help"]).await?.succeeded();
    bed.use_binary(&pgstead_binary()?);
    let leader = bed.leader_node("app").await?;
    for number in 1..=NODES {
        let begun = Tick::now();
        bed.kill_daemon(number)?;
        bed.start_daemon(number)?;
        are_reachable(&bed, false).await?;
        bed.wait_healthy("app", PATIENCE).await?;
        writers.all_write_again(Tick::now(), PATIENCE).await?;
        old.check_all(&bed).await?;
        let what = if number == leader { " (the leader's)" } else { "" };
        println!("host {number} upgraded{what}: {} ms", writers.longest_gap(begun).length.as_millis());
        if lacks_pauses && number < NODES {
            are_refused(&bed, number, &old).await?;
        }
    }
    are_reachable(&bed, true).await?;
    println!("every host runs {}", version(&bed).await?);
    ensure!(bed.leader_node("app").await? == leader, "the leader has changed, and nobody has asked for that");

    if old.share_certificate {
        leave_shared_certificate(&mut bed, &old, &writers).await?;
    }

    let begun = Tick::now();
    bed.pgstead(&["cluster", "restart", "app"]).await?.output()?;
    bed.wait_healthy("app", PATIENCE).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    println!("members restarted one by one: {} ms", writers.longest_gap(begun).length.as_millis());
    for set in ["shared_buffers=200MB", "max_connections=150", "max_connections=90"] {
        let begun = Tick::now();
        bed.pgstead(&["cluster", "update", "app", "--set", set, "--restart", "now"]).await?.output()?;
        writers.all_write_again(Tick::now(), PATIENCE).await?;
        println!("{set}, with restarts: {} ms", writers.longest_gap(begun).length.as_millis());
    }

    give_operators_commands(&bed).await?;
    old.check_all(&bed).await?;
    let written = writers.stop().await;
    let checked = check(&bed.read_write("app").await?, &written.acknowledged).await?;
    if checked.acknowledged == 0 || !checked.lost.is_empty() {
        bail!("of {} acknowledged rows these are lost: {:?}", checked.acknowledged, checked.lost);
    }
    if has_backup {
        restore_earlier_backup(&bed, &written.acknowledged).await?;
    }
    println!("upgraded: {} acknowledged rows, none lost", checked.acknowledged);
    Ok(())
}

/// The commands with which an operator overrules the controller, each with the command that undoes it.
async fn operators_commands(bed: &Testbed) -> anyhow::Result<[(String, String); 5]> {
    let standby = bed.leader_node("app").await? % NODES + 1;
    let (host, member) = (&bed.node(standby).name, bed.member_on("app", standby).await?.name);
    let rule = format!("cluster update app --host-rule {host}.leads");
    Ok([
        ("cluster pause app".to_string(), "cluster resume app".to_string()),
        ("pause".to_string(), "resume".to_string()),
        (format!("member stop {member}"), format!("member start {member}")),
        (format!("node maintain {host}"), format!("node maintain {host} --done")),
        (format!("{rule}=false"), format!("{rule}=default")),
    ])
}

/// Gives those commands to the host that was upgraded last. The controller may run either build.
async fn are_refused(bed: &Testbed, upgraded: usize, old: &OldClients) -> anyhow::Result<()> {
    let url = bed.url_of(upgraded);
    let names_old_host = |text: &str| {
        let is_named = |number: usize| text.contains(&format!("{} runs an older version", bed.node(number).name));
        // The gateways of the first releases stay until an operator restarts them, so an upgraded host may be named too.
        (upgraded + 1..=NODES).any(is_named) || (old.share_certificate && text.contains("gateway of an older version"))
    };
    for (line, _) in operators_commands(bed).await? {
        let words = Vec::from_iter(line.split(' ').chain(["--server", url.trim_start_matches("https://")]));
        // A new controller may not have heard from every host yet.
        let answered = async || {
            let said = bed.pgstead(&words).await.map_err(|error| format!("{error:#}"))?;
            if said.succeeded() || names_old_host(&said.stderr) { Ok(said) } else { Err(said.stderr) }
        };
        let said = bed.wait_for(&format!("the refusal of `{line}` names an old host"), REFUSAL_TIME, answered).await?;
        ensure!(!said.succeeded(), "`{line}` was accepted while an old host runs");
        println!("{line}: {}", said.stderr.trim());
    }
    let view = bed.wait_healthy("app", PATIENCE).await?;
    ensure!(view.pause.is_none() && view.spec.hosts.is_empty(), "a refused command has taken effect: {view:?}");
    Ok(())
}

/// Gives those commands when every host is upgraded. No refused one may have left an event.
async fn give_operators_commands(bed: &Testbed) -> anyhow::Result<()> {
    let kinds = ["paused", "member_operation_requested", "maintenance_began"];
    let recorded = async || {
        let list = kinds.join(",");
        let events = bed.pgstead(&["events", "--after", "0", "--kinds", &list, "--output", "json"]).await?.output()?;
        anyhow::Ok(kinds.map(|kind| events.matches(&format!("\"{kind}\"")).count()))
    };
    ensure!(recorded().await? == [0; 3], "a refused command has left an event");
    for (line, undoing) in operators_commands(bed).await? {
        for line in [line, undoing] {
            let said = bed.pgstead(&Vec::from_iter(line.split(' '))).await?;
            said.output().with_context(|| format!("`{line}` after the upgrade"))?;
        }
        bed.wait_healthy("app", PATIENCE).await?;
    }
    let counts = recorded().await?;
    ensure!(!counts.contains(&0), "the events {kinds:?} were recorded {counts:?} times");
    println!("pauses, a stop, a maintenance and a rule for a host work after the upgrade");
    Ok(())
}

/// The connection strings, `ca.pem`, profile and program that users have kept from the earlier build.
struct OldClients {
    /// For each node, the strings for its gateway's two ports and for its member. All require channel binding.
    strings: Vec<Vec<Target>>,
    profile: String,
    program: PathBuf,
    /// True if the earlier build gives all members and gateways one certificate.
    share_certificate: bool,
}

impl OldClients {
    async fn save(bed: &Testbed, program: &Path) -> anyhow::Result<Self> {
        let view = bed.connection("app").await?;
        let mut strings = Vec::new();
        for node in bed.nodes() {
            let mut of_node = Vec::new();
            for port in [view.read_write.port, view.read_only.port, view.direct.port] {
                of_node.push(Target::under_name(&view, &node.host, node.host.parse()?, port)?.with_channel_binding());
            }
            strings.push(of_node);
        }
        let profile = bed.folder().join("earlier-profile.json");
        std::fs::copy(bed.profile(), &profile)?;
        let run_dir = bed.node(1).data_dir().join("run").join(bed.member_on("app", 1).await?.id.short());
        let share_certificate = !run_dir.join("tls/roots.crt").exists();
        Ok(Self { strings, profile: profile.display().to_string(), program: program.into(), share_certificate })
    }

    /// Logs in once with each string of these nodes. Nothing is retried.
    async fn log_in(&self, nodes: &[usize]) -> anyhow::Result<()> {
        for number in nodes {
            for (target, port) in self.strings[number - 1].iter().zip(["read-write", "read-only", "members'"]) {
                target
                    .connect()
                    .await
                    .with_context(|| format!("the old string for the {port} port of host {number}"))?;
            }
        }
        Ok(())
    }

    /// Checks the strings of these nodes, and the profile with the earlier program and the present one.
    async fn check(&self, bed: &Testbed, nodes: &[usize]) -> anyhow::Result<()> {
        self.log_in(nodes).await?;
        for program in [self.program.as_path(), bed.binary()] {
            let said = run(program, &["cluster", "list"], &[("PGSTEAD_PROFILE", &self.profile)]).await?;
            said.output().with_context(|| format!("the old profile with {}", program.display()))?;
        }
        Ok(())
    }

    async fn check_all(&self, bed: &Testbed) -> anyhow::Result<()> {
        self.check(bed, &Vec::from_iter(1..=NODES)).await
    }
}

/// Takes the cluster to certificates that each host signs. A host that is off delays that, and so does the last old gateway.
async fn leave_shared_certificate(bed: &mut Testbed, old: &OldClients, writers: &Writers) -> anyhow::Result<()> {
    let (begun, leader) = (Tick::now(), bed.leader_node("app").await?);
    let standbys: Vec<usize> = (1..=NODES).filter(|number| *number != leader).collect();
    let (off, last) = (standbys[0], standbys[1]);
    waits_for(bed, &Vec::from_iter(1..=NODES)).await?;

    bed.kill_node(off)?;
    restart_gateway(bed, leader)?;
    waits_for(bed, &standbys).await?;
    let listens = async || old.log_in(&[leader]).await.map_err(|error| format!("{error:#}"));
    bed.wait_for("the new gateway listens", PATIENCE, listens).await?;
    // The read-only port may still route to the standby that is off, and then tries the next member.
    old.check(bed, &[leader, last]).await?;

    bed.start_daemon(off)?;
    waits_for(bed, &[last]).await?;
    bed.wait_healthy("app", PATIENCE).await?;
    old.check_all(bed).await?;
    ensure!(!events(bed).await?.contains("certificates_advanced"), "a stage began while an old gateway ran");

    restart_gateway(bed, last)?;
    let mut rounds = 0;
    while !events(bed).await?.contains("the shared certificate is erased") {
        ensure!(Tick::now().since(begun) < PATIENCE, "the stages do not end\n{}", bed.describe().await);
        old.log_in(&[leader, off]).await?;
        rounds += 1;
    }
    bed.wait_healthy("app", PATIENCE).await?;
    writers.all_write_again(Tick::now(), PATIENCE).await?;
    old.check_all(bed).await?;
    ensure!(bed.leader_node("app").await? == leader, "the new certificates have caused a change of leader");
    let gap = writers.longest_gap(begun).length.as_millis();
    println!(
        "gateways replaced, and each host signs its certificates: {gap} ms; {rounds} rounds of old strings, no error"
    );
    Ok(())
}

/// Ends a node's gateway as an operator does. The daemon starts a new one.
fn restart_gateway(bed: &Testbed, number: usize) -> anyhow::Result<()> {
    let gateway = bed.processes(number).into_iter().find(|process| process.role() == "gateway");
    ensure!(gateway.is_some_and(|gateway| gateway.signal(Signal::TERM)), "host {number} has no gateway");
    Ok(())
}

/// Waits until the cluster's finding names exactly these nodes as the reason for its shared certificate.
async fn waits_for(bed: &Testbed, nodes: &[usize]) -> anyhow::Result<()> {
    let client = bed.client()?;
    let names_them = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let finding =
            view.findings.into_iter().find(|finding| finding.code == "certificate_shared").ok_or("no finding")?;
        let named = bed.nodes().iter().filter(|node| finding.message.contains(&node.name)).map(|node| node.number);
        if named.eq(nodes.iter().copied()) { Ok(()) } else { Err(finding.message) }
    };
    bed.wait_for(&format!("the cluster waits for the hosts {nodes:?}"), PATIENCE, names_them).await
}

async fn events(bed: &Testbed) -> anyhow::Result<String> {
    bed.pgstead(&["events", "--output", "json"]).await?.output()
}

/// Gives the cluster an encrypted repository and waits for its first backup. Returns false if the earlier build does not support backups.
async fn try_back_up(bed: &Testbed) -> anyhow::Result<bool> {
    let Ok(key) = bed.pgstead(&["repository", "new-key"]).await?.output() else { return Ok(false) };
    let in_bed = |name: &str| bed.folder().join(name).display().to_string();
    let (url, key_file) = (in_bed("near"), in_bed("near.key"));
    std::fs::write(&key_file, key)?;
    bed.pgstead(&["repository", "add", "near", "--url", &url, "--recovery-key-file", &key_file]).await?.output()?;
    bed.pgstead(&["cluster", "update", "app", "--repository", "near"]).await?.output()?;
    let taken = async || {
        let said = bed.pgstead(&["backup", "create", "app"]).await.and_then(|said| said.output());
        said.map_err(|error| format!("{error:#}"))
    };
    bed.wait_for("the earlier build takes a backup", PATIENCE, taken).await?;
    Ok(true)
}

/// Restores the backup that the old pgstead version took, with the WAL from before and after the upgrade. Then restores an incremental
/// backup that the new version takes on top of the old backup.
async fn restore_earlier_backup(bed: &Testbed, acknowledged: &[Acknowledged]) -> anyhow::Result<()> {
    for (copy, before) in
        [("replayed", &["backup", "mark", "app", "replayed"][..]), ("continued", &["backup", "create", "app"])]
    {
        bed.pgstead(before).await?.output()?;
        bed.pgstead(&["backup", "verify", "app"]).await?.output()?;
        bed.pgstead(&["cluster", "restore", "app", copy, "--members", "1"]).await?.output()?;
        let checked = check(&bed.read_write(copy).await?, acknowledged).await?;
        ensure!(checked.lost.is_empty(), "the restored cluster {copy} lacks these rows: {:?}", checked.lost);
        println!("the earlier build's backup, {copy} by this build: {} rows restored", checked.acknowledged);
    }
    Ok(())
}

/// Waits until every node is reachable and, if `by_this_build` is set, runs the new pgstead version. Only an upgraded controller knows the
/// daemons' versions. Findings are ignored, because they report that guards and gateways of the old version keep running.
async fn are_reachable(bed: &Testbed, by_this_build: bool) -> anyhow::Result<()> {
    let client = bed.client()?;
    let all = async || {
        let nodes = client.nodes().await.map_err(|error| error.to_string())?;
        let seen = nodes.iter().filter_map(|node| node.observed.as_ref()).filter(|seen| seen.reachable);
        let is_new = |version: &Option<String>| version.as_deref() == Some(env!("CARGO_PKG_VERSION"));
        let here = seen.filter(|seen| !by_this_build || is_new(&seen.version)).count();
        if here == NODES { Ok(()) } else { Err(format!("{here} nodes are")) }
    };
    bed.wait_for("every node is reachable, by the build that is expected", PATIENCE, all).await
}

async fn version(bed: &Testbed) -> anyhow::Result<String> {
    Ok(bed.pgstead(&["--version"]).await?.output()?.trim().to_string())
}
