//! The writes move between two deployments: `app` in the first, and `dr` in the second.

use super::followers::fill;
use crate::support::{Bed, LOAD, LONG_TIMERS, SOON, session};
use anyhow::ensure;
use pgstead_api::view::{ClusterView, Health};
use pgstead_cluster_tests::fixtures::Contents;
use pgstead_cluster_tests::{Acknowledged, Setup, Testbed, Writers, check};
use pgstead_types::Tick;

async fn run(bed: &Testbed, line: &str) -> anyhow::Result<String> {
    match bed.pgstead(&Vec::from_iter(line.split(' '))).await?.output() {
        Ok(output) => Ok(output),
        Err(why) => anyhow::bail!("{line}: {why}\n{}", bed.describe().await),
    }
}

async fn ensure_refused(bed: &Testbed, line: &str, reason: &str) -> anyhow::Result<()> {
    let said = bed.pgstead(&Vec::from_iter(line.split(' '))).await?;
    ensure!(!said.succeeded() && said.stderr.contains(reason), "{line}: {}{}", said.stdout, said.stderr);
    Ok(())
}

/// The credentials with which the other side follows this deployment's cluster.
fn credentials(bed: &Testbed) -> String {
    bed.folder().join("follower").display().to_string()
}

/// Starts the second deployment with the standby cluster, and prepares the way back.
async fn start_dr(home: &Testbed, nodes: usize) -> anyhow::Result<Testbed> {
    let far = Testbed::start_with(Setup { nodes, config: LONG_TIMERS.to_string(), ..Setup::default() }).await?;
    run(home, &format!("follower add app dr --save {}", credentials(home))).await?;
    run(&far, &format!("cluster create dr --members {nodes} --follow {}", credentials(home))).await?;
    run(&far, &format!("follower add dr app --save {}", credentials(&far))).await?;
    Ok(far)
}

async fn await_following(bed: &Testbed, cluster: &str) -> anyhow::Result<ClusterView> {
    let client = bed.client()?;
    let follows = async || {
        let view = client.cluster(cluster).await.map_err(|why| why.to_string())?;
        let knows_lag = view.standby.as_ref().is_some_and(|standby| standby.lag_bytes.is_some());
        if knows_lag && view.health == Health::Healthy { Ok(view) } else { Err(view.why) }
    };
    bed.wait_for(&format!("{cluster} follows"), SOON, follows).await
}

async fn write_to(bed: &Testbed, cluster: &str, first_id: i64) -> anyhow::Result<Writers> {
    let target = bed.read_write(cluster).await?;
    session(&target).await?;
    let writers = Writers::start_at(&target, LOAD, first_id).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    Ok(writers)
}

async fn ensure_has(bed: &Testbed, cluster: &str, before: &Contents, rows: &[Acknowledged]) -> anyhow::Result<()> {
    let checked = check(&bed.read_write(cluster).await?, rows).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    before.ensure_kept(&Contents::read(&bed.superuser(cluster, "app").await?).await?.without_writers())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_writes_go_to_another_deployment_and_back_without_a_copy() -> anyhow::Result<()> {
    let home = Bed::with_cluster(2).await?;
    let at_home = write_to(&home, "app", 1).await?;
    let far = start_dr(&home, 2).await?;
    let (before, follow_back) = (fill(&home).await?, format!("cluster follow app {}", credentials(&far)));
    ensure_refused(&far, "cluster promote dr", "is not demoted").await?;
    ensure_refused(&home, "cluster demote app --to other --yes", "has no follower other").await?;
    ensure_refused(&home, &follow_back, "was not demoted").await?;
    ensure_refused(&home, &format!("follower add app two --save {}", credentials(&home)), "it has files").await?;

    run(&home, "cluster demote app --to dr --yes").await?;
    ensure_refused(&home, "cluster promote app", "dr may take writes").await?;
    ensure_refused(&home, &follow_back, "promote it first").await?;
    let refusal = format!("{:?}", home.read_write("app").await?.connect().await.err());
    ensure!(refusal.contains("has handed its writes to dr"), "{refusal}");
    run(&far, "cluster promote dr").await?;
    let mut rows = at_home.stop().await.acknowledged;
    ensure_has(&far, "dr", &before, &rows).await?;

    // A second cluster with the same credentials gets all WAL, but the seal does not name it.
    run(&far, &format!("cluster create twin --members 1 --follow {}", credentials(&home))).await?;
    ensure_refused(&far, "cluster promote twin --accept-loss --yes", "was demoted for the cluster").await?;
    run(&far, "cluster delete twin --now --yes").await?;

    let at_far = write_to(&far, "dr", 1_000_000).await?;
    run(&home, &follow_back).await?;
    await_following(&home, "app").await?;
    run(&far, "cluster demote dr --to app --yes").await?;
    run(&home, "cluster promote app").await?;
    rows.extend(at_far.stop().await.acknowledged);
    ensure_has(&home, "app", &before, &rows).await?;
    run(&far, &format!("cluster follow dr {}", credentials(&home))).await?;
    for view in [home.wait_healthy("app", SOON).await?, await_following(&far, "dr").await?] {
        ensure!(view.members.iter().all(|member| member.incarnation == 1), "a member was copied: {:?}", view.members);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_with_md5_passwords_log_in_after_a_handover_or_block_it() -> anyhow::Result<()> {
    let home = Bed::with_cluster(1).await?;
    let use_md5 = async |bed: &Testbed, cluster: &str, methods: &str| {
        let file = bed.folder().join("clients.toml");
        std::fs::write(&file, format!("[clients]\nmethods = {{ {methods} }}"))?;
        run(bed, &format!("cluster update {cluster} --file {}", file.display())).await
    };
    use_md5(&home, "app", "app = 'md5'").await?;
    let far = start_dr(&home, 1).await?;
    home.superuser("app", "app")
        .await?
        .batch_execute("SET password_encryption = md5; CREATE ROLE late LOGIN PASSWORD 'x'")
        .await?;
    run(&home, "cluster demote app --to dr --yes").await?;
    ensure_refused(&far, "cluster promote dr", "could not log in: late").await?;
    use_md5(&far, "dr", "app = 'md5', late = 'md5'").await?;
    run(&far, "cluster promote dr").await?;
    session(&far.read_write("dr").await?).await.map(drop)
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "two deployments and three copies"]
    async fn a_lost_source_is_replaced_and_then_copied_anew() -> anyhow::Result<()> {
        let mut home = Bed::with_cluster(1).await?;
        let at_home = write_to(&home, "app", 1).await?;
        let far = start_dr(&home, 2).await?;
        let before = fill(&home).await?;
        run(&home, "cluster demote app --to dr --yes").await?;
        let mut rows = at_home.stop().await.acknowledged;
        run(&home, "cluster promote app --accept-loss --yes").await?;
        ensure_has(&home, "app", &before, &rows).await?;
        ensure_refused(&far, "cluster promote dr", "is not demoted").await?;

        home.kill_node(1)?;
        ensure_refused(&far, "cluster promote dr", "--accept-loss").await?;
        run(&far, "cluster promote dr --accept-loss --yes").await?;
        let at_far = write_to(&far, "dr", 1_000_000).await?;
        home.start_daemon(1)?;
        home.wait_healthy("app", SOON).await?;
        let given_up = write_to(&home, "app", 2_000_000).await?.stop().await.acknowledged;

        run(&home, &format!("cluster follow app {} --accept-loss --yes", credentials(&far))).await?;
        await_following(&home, "app").await?;
        repeat(&far, "cluster demote dr --to app --yes").await?;
        run(&home, "cluster promote app").await?;
        rows.extend(at_far.stop().await.acknowledged);
        ensure!(check(&home.read_write("app").await?, &given_up).await?.lost.len() == given_up.len());
        ensure_has(&home, "app", &before, &rows).await
    }

    /// An operator repeats a command that a fault has interrupted.
    async fn repeat(bed: &Testbed, line: &str) -> anyhow::Result<String> {
        bed.wait_for(line, SOON, async || run(bed, line).await.map_err(|why| why.to_string())).await
    }

    /// The node of the leader or of the head.
    async fn first_node(bed: &Testbed, cluster: &str) -> anyhow::Result<usize> {
        let view = bed.client()?.cluster(cluster).await?;
        let first = view.standby.map(|standby| standby.head).or(view.leader).map(|member| member.id);
        for node in 1..=3 {
            if Some(bed.member_on(cluster, node).await?.id) == first {
                return Ok(node);
            }
        }
        anyhow::bail!("{cluster} has neither a leader nor a head")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "six nodes, of which five are killed in turn"]
    async fn a_host_dies_in_each_state_of_a_handover() -> anyhow::Result<()> {
        let mut home = Bed::with_cluster(3).await?;
        let at_home = write_to(&home, "app", 1).await?;
        let mut far = start_dr(&home, 3).await?;
        let before = fill(&home).await?;

        // Following, and then sealing.
        let (head, leader) = (first_node(&far, "dr").await?, first_node(&home, "app").await?);
        far.kill_node(head)?;
        repeat(&home, "cluster demote app --to dr --yes --no-wait").await?;
        home.kill_node(leader)?;
        repeat(&home, "cluster demote app --to dr --yes").await?;
        far.start_daemon(head)?;
        home.start_daemon(leader)?;
        home.wait_reachable(3).await?;
        await_following(&far, "dr").await?;

        // Sealed, and then promoting.
        let (sealed, head) = (first_node(&home, "app").await?, first_node(&far, "dr").await?);
        home.kill_node(sealed)?;
        run(&far, "cluster promote dr --no-wait").await?;
        far.kill_node(head)?;
        far.wait_for_another_leader("dr", head, SOON).await?;
        let at_far = write_to(&far, "dr", 1_000_000).await?;
        far.start_daemon(head)?;
        home.start_daemon(sealed)?;
        home.wait_reachable(3).await?;
        let mut rows = at_home.stop().await.acknowledged;
        ensure_has(&far, "dr", &before, &rows).await?;

        // Following back.
        let head = first_node(&home, "app").await?;
        run(&home, &format!("cluster follow app {}", credentials(&far))).await?;
        home.kill_node(head)?;
        repeat(&far, "cluster demote dr --to app --yes").await?;
        repeat(&home, "cluster promote app").await?;
        home.start_daemon(head)?;
        home.wait_healthy("app", SOON).await?;
        rows.extend(at_far.stop().await.acknowledged);
        ensure_has(&home, "app", &before, &rows).await
    }
}
