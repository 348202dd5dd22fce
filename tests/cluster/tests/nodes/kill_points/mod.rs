//! Kills the daemon before and after every step that it can take for a member, and checks that the cluster still converges.
//!
//! `operations` maps each step to the operations that pass through it. The match has no wildcard, so a step without a kill test does not
//! compile. During an operation, every daemon aborts once at each kill point and is restarted. The final state must be the same as without
//! the crashes.

mod crashing_daemons;

use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, bail, ensure};
use crashing_daemons::{CrashingDaemons, mark_of};
use pgstead_api::view::{ClusterView, Health, Phase};
use pgstead_api::{Code, ForkCluster, RollBackBody, SpecChange};
use pgstead_cluster_tests::{Process, Said, Setup, Target, Testbed, test_runtime, until};
use pgstead_types::Step;
use pgstead_types::spec::{Cascade, ClusterSpec, Runtime};
use rustix::process::Signal;
use std::fs;
use std::path::Path;

/// Lets the owner read a member's roots for clients. Only Postgres can read them in a microVM.
const DEFINE_ROOTS: &str = "CREATE OR REPLACE FUNCTION roots() RETURNS text SECURITY DEFINER \
                            RETURN pg_read_file(current_setting('ssl_ca_file'))";

/// An operation on a cluster during which a test makes the daemons crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Creation,
    /// Another node joins, so every member reloads its roots.
    Joining,
    Switchover,
    /// The leader's node dies and later returns.
    Failover,
    /// The leader's node dies with WAL that no standby has, and needs a rewind when it returns.
    Divergence,
    /// A standby loses its data, and the base backup that rebuilds it is interrupted.
    InterruptedCopy,
    /// One standby starts to relay WAL to another standby.
    Cascading,
    Deletion,
    /// A new cluster is forked from the data of an existing cluster.
    Forking,
    /// A cluster is rolled back to a snapshot, and its previous state is kept aside.
    RollingBack,
    /// Its test needs two versions of Postgres, and is in `moving::upgrade_faults`.
    Upgrading,
    /// The standby with the most WAL has a full disk, so another standby fetches that WAL. Tested in `faults::full_disk`.
    Fetch,
    /// The storage pools of all nodes are full. Tested in `faults::full_disk`.
    FullPools,
    /// A member gets checksums. Tested in `checksums`.
    Checksums,
}

/// Returns the cluster operations, such as a creation or a failover, whose tests make a daemon abort at the agent's step `step`.
fn operations(step: Step) -> &'static [Operation] {
    use Operation::*;
    match step {
        Step::CreateVolume => &[Creation, Forking],
        Step::InitDatabase => &[Creation],
        Step::AdoptData => &[Forking],
        Step::DiscardPartial => &[InterruptedCopy],
        Step::Clone => &[Creation, InterruptedCopy],
        Step::Rewind => &[Divergence],
        Step::StartStandby => &[Creation, Failover],
        Step::SavePromise => &[Creation, Failover],
        Step::CutUpstream => &[Failover],
        Step::AnswerPromise => &[Switchover, Failover],
        Step::FetchLog => &[Fetch],
        Step::Fence => &[Deletion],
        Step::PreparePromotion => &[Creation, Switchover, Failover],
        Step::Promote => &[Creation, Switchover, Failover, Forking],
        Step::OpenClients => &[Creation, Failover, Forking],
        Step::UpdateSyncSet => &[Failover, Divergence],
        Step::Follow => &[Creation, Failover],
        Step::Relay => &[Cascading],
        Step::HoldClients => &[RollingBack],
        Step::LimitWrites => &[FullPools],
        Step::Checkpoint => &[Switchover],
        Step::StopCleanly => &[Switchover],
        Step::Reload => &[Joining],
        Step::EnableChecksums => &[Checksums],
        Step::RemoveVolume => &[Deletion],
        Step::PrepareUpgrade | Step::Convert | Step::TakeDelta => &[Upgrading],
    }
}

fn points(operation: Operation) -> Vec<String> {
    let steps = Step::ALL.iter().filter(|step| operations(**step).contains(&operation));
    steps.flat_map(|step| [format!("before:{step}"), format!("after:{step}")]).collect()
}

/// Returns the view of `app` if it is healthy, has a confirmed leader, and has every standby in its sync set.
async fn healthy_view(bed: &Testbed) -> Result<ClusterView, String> {
    let client = bed.client().map_err(|error| error.to_string())?;
    let view = client.cluster("app").await.map_err(|error| error.to_string())?;
    let counting = view.members.iter().filter(|member| member.in_sync_set).count();
    if view.health == Health::Healthy && view.phase == Phase::Confirmed && counting + 1 == view.members.len() {
        return Ok(view);
    }
    Err(format!("{:?}: {}", view.health, view.why))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creation_a_join_and_deletion_finish_though_daemons_die_at_every_step() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 4, ..Setup::default() }, 3).await?;
    let three = [1, 2, 3];

    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Creation, &three).await?;
    let client = daemons.bed.client()?;
    let spec = daemons.bed.with_test_runtime(&ClusterSpec::named("app")).await?;
    daemons.ask("the creation is accepted", &[Code::Exists], async || client.create_cluster(&spec).await).await?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;
    let writers = bed.writers().await?;
    let define = async || {
        let said = bed.pgstead(&["psql", "app", "--superuser", "--", "-Xc", DEFINE_ROOTS]).await;
        said.and_then(Said::output).map_err(|error| error.to_string())
    };
    bed.wait_for("the function roots exists", SOON, define).await?;

    let token = bed.client()?.create_token(None).await?.token;
    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Joining, &three).await?;
    daemons.join(4, &token).await?;
    let fourth = daemons.bed.node(4).host.clone();
    daemons.until_all_died_and(async |bed| every_member_trusts(bed, &fourth).await).await?;
    bed.nothing_is_lost(writers).await?;

    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Deletion, &three).await?;
    let client = daemons.bed.client()?;
    daemons
        .ask("the deletion is accepted", &[Code::Conflict, Code::NotFound], async || {
            client.delete_cluster("app", None).await
        })
        .await?;
    daemons
        .until_all_died_and(async |bed| match bed.client().map_err(|error| error.to_string())?.clusters().await {
            Ok(clusters) if clusters.is_empty() => nothing_is_left(bed),
            Ok(_) => Err("the cluster is there".to_string()),
            Err(error) => Err(error.to_string()),
        })
        .await
}

/// Checks that every member has the roots of all nodes, and that the gateway at `host` can log in with its node's key.
async fn every_member_trusts(bed: &Testbed, host: &str) -> Result<(), String> {
    let view = healthy_view(bed).await?;
    let connection = bed.connection("app").await.map_err(|error| error.to_string())?;
    for member in &view.members {
        let node = bed.nodes().iter().find(|node| node.name == member.node.name).ok_or("a member of no node")?;
        let roots = async {
            let target = Target::under_name(&connection, &node.host, node.host.parse()?, connection.direct.port)?;
            anyhow::Ok(
                crate::support::session(&target).await?.query_one("SELECT roots()", &[]).await?.get::<_, String>(0),
            )
        };
        let count =
            roots.await.map_err(|error| format!("{}: {error:#}", member.name))?.matches("BEGIN CERTIFICATE").count();
        if count != bed.nodes().len() {
            return Err(format!("{} has {count} roots", member.name));
        }
    }
    let address = host.parse().map_err(|error| format!("{error}"))?;
    for port in [connection.read_write.port, connection.read_only.port] {
        let target = Target::under_name(&connection, host, address, port).map_err(|error| error.to_string())?;
        target.with_channel_binding().connect().await.map_err(|error| format!("{host}:{port}: {error}"))?;
    }
    Ok(())
}

/// Checks that no volume, run directory, state file or process of any member is left on the nodes.
fn nothing_is_left(bed: &Testbed) -> Result<(), String> {
    for node in bed.nodes() {
        for folder in ["pools/default", "run", "members"] {
            let entries = fs::read_dir(node.data_dir().join(folder)).into_iter().flatten().flatten();
            // Ignore the marker files of kill points and the pool's own hidden files.
            let of_members = |path: &Path| mark_of(path).is_none() && !path.to_string_lossy().contains("/.");
            let left: Vec<_> = entries.map(|entry| entry.path()).filter(|path| of_members(path)).collect();
            if !left.is_empty() {
                return Err(format!("{left:?} are left"));
            }
        }
        let secrets = fs::read_dir(node.data_dir().join("secrets")).into_iter().flatten().flatten();
        if let Some(key) =
            secrets.map(|entry| entry.file_name()).find(|name| name.to_string_lossy().starts_with("member-"))
        {
            return Err(format!("{key:?} is left"));
        }
        let left: Vec<String> = bed
            .processes(node.number)
            .iter()
            .filter(|process| !["daemon", "gateway"].contains(&process.role().as_str()))
            .map(ToString::to_string)
            .collect();
        if !left.is_empty() {
            return Err(format!("{left:?} run on {}", node.name));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_and_a_switchover_finish_though_daemons_die_at_every_step() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;
    let before = bed.client()?.cluster("app").await?;

    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Switchover, &[1, 2, 3]).await?;
    let client = daemons.bed.client()?;
    daemons
        .ask("the switchover is accepted", &[Code::Conflict], async || {
            client.switchover("app", &Default::default(), None).await
        })
        .await?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;
    let switched = bed.client()?.cluster("app").await?;
    ensure!(switched.epoch > before.epoch, "epoch {} after {}", switched.epoch, before.epoch);

    // Restarting the daemons may have changed the leader, so look up the leader before killing its node.
    let leader = bed.leader_node("app").await?;
    let others = bed.others(leader);
    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Failover, &others).await?;
    daemons.bed.kill_node(leader)?;
    // Restart the old leader's daemon as soon as another member leads, with the same kill points as the other daemons.
    daemons.until_another_leads(leader).await?;
    daemons.add(leader)?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_rewound_or_rebuilt_though_daemons_die_at_every_step() -> anyhow::Result<()> {
    let mut bed = Bed::with_cluster(3).await?;
    let writers = bed.writers().await?;

    // Make the leader diverge: it writes an unacknowledged DELETE that no standby receives.
    let leader = bed.leader_node("app").await?;
    let others = bed.others(leader);
    let session = crate::support::session(&bed.direct("app").await?).await?;
    session.batch_execute("create table ahead (text text); insert into ahead values ('x')").await?;
    let watcher = crate::support::session(&bed.direct("app").await?).await?;
    bed.wait_healthy("app", LATER).await?;
    for other in &others {
        bed.kill_node(*other)?;
    }
    let delete = tokio::spawn(async move { session.execute("delete from ahead", &[]).await });
    bed.wait_for("the leader's log has grown", SOON, async || delete_waits_for_standbys(&watcher).await).await?;
    bed.kill_node(leader)?;
    ensure!(delete.await?.is_err(), "a commit was acknowledged that no standby had");
    let mut daemons = CrashingDaemons::begin_with(&mut bed, Operation::Divergence, &others)?;
    daemons.until_another_leads(leader).await?;
    daemons.add(leader)?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;

    // A standby loses its data, and its whole node then dies during the base backup that rebuilds it.
    bed.wait_healthy("app", LATER).await?;
    let leader = bed.leader_node("app").await?;
    let standby = bed.others(leader)[0];
    bed.kill_node(standby)?;
    let pool = bed.node(standby).data_dir().join("pools/default");
    let is_in_vm = test_runtime() == Some(Runtime::Vm);
    for volume in fs::read_dir(&pool)?.flatten().map(|entry| entry.path()) {
        match is_in_vm {
            true => fs::remove_file(volume.join("data/vm.disk"))?,
            false => fs::remove_dir_all(volume.join("data/pgdata"))?,
        }
    }
    // The standby that lost its data leaves the sync set before its base backup, and that restarts the leader. Get this restart over with
    // first, by making the standby's daemon abort just before the base backup.
    let at_the_copy = ("PGSTEAD_TEST_ABORT".to_string(), format!("before:{}", Step::Clone));
    bed.start_daemon_with(standby, &[at_the_copy])?;
    let ended = until(LATER, async || if bed.daemon_runs(standby) { Err("it runs".to_string()) } else { Ok(()) });
    if let Err((passed, seen)) = ended.await {
        bail!("after {passed:?} no copy was about to begin: {seen}\n{}", bed.describe().await);
    }
    match is_in_vm {
        true => interrupt_copy_in_guest(&mut bed, standby).await?,
        false => interrupt_copy(&mut bed, standby).await?,
    }
    let daemons = CrashingDaemons::begin_with(&mut bed, Operation::InterruptedCopy, &[standby])?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cascading_starts_though_daemons_die_at_every_step() -> anyhow::Result<()> {
    let mut bed = crate::cascading_standbys::bed(Cascade::None).await?;
    let writers = bed.writers().await?;
    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Cascading, &[1, 2, 3, 4]).await?;
    let client = daemons.bed.client()?;
    let change = SpecChange { cascade: Some(Cascade::Zone), ..SpecChange::default() };
    daemons
        .ask("the change is accepted", &[Code::Conflict], async || client.update_cluster("app", &change, None).await)
        .await?;
    let is_cascaded = async |bed: &Testbed| {
        let client = bed.client().map_err(|error| error.to_string())?;
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let is_cascaded = crate::cascading_standbys::cascaded(&view).is_some() && view.health == Health::Healthy;
        if is_cascaded { Ok(()) } else { Err(format!("{:?}: {}", view.health, view.why)) }
    };
    daemons.until_all_died_and(is_cascaded).await?;
    bed.nothing_is_lost(writers).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fork_is_made_though_daemons_die_at_every_step() -> anyhow::Result<()> {
    let mut bed = Bed::start(2).await?;
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("source") }).await?;
    let owner = crate::support::session(&bed.read_write("source").await?).await?;
    owner.batch_execute("CREATE TABLE kept AS SELECT generate_series(1, 100) AS id").await?;
    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::Forking, &[1, 2]).await?;
    let client = daemons.bed.client()?;
    let fork = ForkCluster { name: "app".into(), members: Some(2), ..ForkCluster::default() };
    // Retry the fork request: a daemon may die before it responds, and the source cluster's leader may be restarting. If the response is a
    // conflict, check whether an earlier attempt has already created the fork.
    daemons
        .ask("the fork is accepted", &[Code::Exists], async || match client.fork_cluster("source", &fork).await {
            Err(error) if error.code() == Some(Code::Conflict) => match client.cluster("app").await {
                Ok(_) => Ok(()),
                Err(_) => Err(error),
            },
            asked => asked.map(|_| ()),
        })
        .await?;
    daemons.until_all_died_and(async |bed| healthy_view(bed).await.map(|_| ())).await?;
    let inside = crate::support::session(&bed.read_write("app").await?).await?;
    let rows: i64 = inside.query_one("SELECT count(*) FROM kept", &[]).await?.get(0);
    ensure!(rows == 100, "{rows} rows");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rollback_finishes_though_daemons_die_while_they_hold_clients() -> anyhow::Result<()> {
    let mut bed = Bed::start(2).await?;
    bed.create_cluster(&ClusterSpec { members: 2, ..ClusterSpec::named("app") }).await?;
    let app = bed.read_write("app").await?;
    let owner = crate::support::session(&app).await?;
    owner.batch_execute("CREATE TABLE kept AS SELECT generate_series(1, 100) AS id").await?;
    let id = crate::rollback::snapshot(&bed, "app").await?;
    owner.batch_execute("DELETE FROM kept").await?;
    let mut daemons = CrashingDaemons::begin(&mut bed, Operation::RollingBack, &[1, 2]).await?;
    let client = daemons.bed.client()?;
    let body = RollBackBody { snapshot: Some(id), ..RollBackBody::default() };
    // A new controller may not know the snapshot yet, and the response to an accepted request may be lost. So retry until the rollback is
    // recorded.
    let recorded = until(SOON, async || {
        daemons.restart_dead().map_err(|error| format!("{error:#}"))?;
        let asked = client.roll_back("app", &body).await;
        let all = client.clusters().await.map_err(|error| error.to_string())?;
        match all.iter().any(|cluster| cluster.name == "app-rollback") {
            true => Ok(()),
            false => Err(format!("it is not there: {:?}", asked.map(|accepted| accepted.operation))),
        }
    });
    if let Err((passed, seen)) = recorded.await {
        bail!("after {passed:?} the rollback is not recorded: {seen}\n{}", daemons.bed.describe().await);
    }
    let taken = async |bed: &Testbed| {
        let view = healthy_view(bed).await?;
        if view.forked.is_some() && view.takes_place_of.is_none() { Ok(()) } else { Err("it is not taken yet".into()) }
    };
    daemons.until_all_died_and(taken).await?;
    let rows: i64 = crate::support::session(&app).await?.query_one("SELECT count(*) FROM kept", &[]).await?.get(0);
    ensure!(rows == 100, "{rows} rows");
    Ok(())
}

async fn delete_waits_for_standbys(watcher: &tokio_postgres::Client) -> Result<(), String> {
    let waiting = "select from pg_stat_activity where query = 'delete from ahead' and wait_event = 'SyncRep'";
    let rows = watcher.query(waiting, &[]).await.map_err(|error| error.to_string())?;
    if rows.is_empty() { Err("it does not wait yet".to_string()) } else { Ok(()) }
}

/// Starts a standby's daemon, and kills its node during the base backup.
async fn interrupt_copy(bed: &mut Bed, standby: usize) -> anyhow::Result<()> {
    // `pg_basebackup` starts with a checkpoint on the leader. With the checkpointer stopped, the backup cannot finish before its node is
    // killed.
    let leader = bed.leader_node("app").await?;
    let checkpointer = bed.processes(leader).into_iter().find(|process| process.role() == "checkpointer");
    let checkpointer = checkpointer.with_context(|| format!("node {leader} leads without a checkpointer"))?;
    ensure!(checkpointer.signal(Signal::STOP), "{checkpointer} had ended before");
    bed.start_daemon(standby)?;
    copy_begins(bed, standby).await?;
    bed.kill_node(standby)?;
    if !checkpointer.signal(Signal::CONT) {
        bail!("{checkpointer} ended while it was stopped\n{}", bed.describe().await);
    }
    Ok(())
}

/// Starts a standby's daemon, and kills its node when `pg_basebackup` reports half of the base backup as copied. The test cannot stop the
/// leader's checkpointer here, because that runs inside a microVM.
async fn interrupt_copy_in_guest(bed: &mut Bed, standby: usize) -> anyhow::Result<()> {
    bed.start_daemon(standby)?;
    let client = bed.client()?;
    let is_midway = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let mut steps = view.members.iter().filter_map(|member| member.observed.as_ref()?.working.as_ref());
        steps
            .any(|working| working.step == "clone" && working.percent >= Some(50))
            .then_some(())
            .ok_or(view.why.clone())
    };
    bed.wait_for("half of the copy is made", LATER, is_midway).await?;
    bed.kill_node(standby).map(drop)
}

async fn copy_begins(bed: &Testbed, number: usize) -> anyhow::Result<()> {
    let begins = async || {
        let all = bed.processes(number);
        // Ignore a `pg_basebackup` that only runs to print its version.
        let copies = |one: &Process| one.program == "pg_basebackup" && one.words.iter().any(|word| word == "--pgdata");
        if all.iter().any(copies) { Ok(()) } else { Err(format!("{all:?}")) }
    };
    bed.wait_for("a copy has begun", LATER, begins).await
}

mod quick {
    use super::*;

    #[test]
    fn every_step_is_killed_before_and_after() {
        for step in Step::ALL {
            assert!(!operations(*step).is_empty(), "{step} is passed by no operation");
        }
    }
}
