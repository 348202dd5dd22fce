//! Kills daemons and hosts during a major upgrade. The upgrade ends either way, and the cluster that serves has every acknowledged commit.

mod long {
    use crate::moving::upgrade_bed::{
        TO_17, bed_with, contents, is_stopped, on_15, only_app_is_left, reaches, runs_major, upgraded,
    };
    use crate::support::LATER;
    use anyhow::ensure;
    use pgstead_cluster_tests::POLL;
    use pgstead_cluster_tests::fixtures::Pinned;
    use pgstead_types::spec::ClusterSpec;
    use pgstead_types::upgrades::UpgradeStage;
    use pgstead_types::{Step, Tick};

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "runs several upgrades"]
    async fn an_upgrade_succeeds_in_the_end_though_daemons_die_at_every_step() -> anyhow::Result<()> {
        let mut bed = bed_with(on_15(3), Pinned::V17).await?;
        let steps = Step::ALL.iter().filter(|step| step.is_of_upgrade());
        let points = Vec::from_iter(steps.flat_map(|step| [format!("before:{step}"), format!("after:{step}")]));
        let env = [("PGSTEAD_TEST_ABORT".to_string(), points.join(","))];
        for node in 1..=3 {
            bed.kill_daemon(node)?;
            bed.start_daemon_with(node, &env)?;
        }
        bed.wait_healthy("app", LATER).await?;
        let (writers, before) = (bed.writers().await?, contents(&bed, "app").await?);
        let (client, begun) = (bed.client_of_any(&[1, 2, 3])?, Tick::now());
        let body = pgstead_api::UpgradeBody { to: Some(17), max_pause_ms: Some(600_000), ..Default::default() };
        loop {
            ensure!(Tick::now().since(begun) < LATER * 2, "the upgrade does not end\n{}", bed.describe().await);
            for node in 1..=3 {
                if !bed.daemon_runs(node) {
                    bed.start_daemon_with(node, &env)?;
                }
            }
            match client.last_upgrade("app").await {
                Ok(view) if view.progress.is_some() => {}
                Ok(view) if view.failure.is_none() => break,
                // The request fails while the quorum is lost, and is then repeated.
                last => println!("{:?}: {:?}", last.map(|view| view.failure), client.upgrade("app", &body).await),
            }
            tokio::time::sleep(POLL * 5).await;
        }
        // A slower standby may still have its kill points ahead.
        for node in 1..=3 {
            if bed.daemon_runs(node) {
                bed.kill_daemon(node)?;
            }
            bed.start_daemon(node)?;
        }
        let logs: String =
            bed.nodes().iter().map(|node| std::fs::read_to_string(node.log())).collect::<Result<_, _>>()?;
        for point in points {
            ensure!(logs.contains(&format!("ending the daemon at {point}")), "no daemon died at {point}");
        }
        bed.nothing_is_lost(writers).await?;
        runs_major(&bed, "app", 17).await?;
        before.ensure_kept(&contents(&bed, "app").await?)
    }

    /// Kills the host of the old leader and the head, or of a standby, as soon as the API shows `stage`. A short stage may have just ended.
    async fn host_dies(stage: UpgradeStage, choose: fn(usize) -> usize) -> anyhow::Result<()> {
        let is_online = matches!(stage, UpgradeStage::CatchingUp | UpgradeStage::CuttingOver);
        let mut bed = bed_with(ClusterSpec { logical_replication: is_online, ..on_15(3) }, Pinned::V17).await?;
        let (writers, before) = (bed.writers().await?, contents(&bed, "app").await?);
        let victim = choose(bed.leader_node("app").await?);
        upgraded(&bed, &format!("{TO_17} --no-wait {}", if is_online { "--online" } else { "" })).await?;
        let seen = reaches(&bed, stage).await?;
        ensure!(seen.failure.is_none(), "{seen:?}");
        bed.kill_node(victim)?;
        // One of the clusters must serve without that host.
        let served = writers.all_write_again(Tick::now(), LATER).await;
        ensure!(served.is_ok(), "{served:?}\n{}", bed.describe().await);
        bed.start_daemon(victim)?;
        let failure = reaches(&bed, UpgradeStage::Ended).await?.failure;
        println!("killed in {:?}; failure: {failure:?}", seen.stage);
        ensure!(failure.is_none() || stage < UpgradeStage::Opening, "abandoned after the swap: {failure:?}");
        bed.nothing_is_lost(writers).await?;
        runs_major(&bed, "app", if failure.is_some() { 15 } else { 17 }).await?;
        match failure {
            Some(_) => only_app_is_left(&bed).await?,
            None => is_stopped(&bed, "app-15").await?,
        }
        before.ensure_kept(&contents(&bed, "app").await?)
    }

    macro_rules! host_deaths {
        ($($name:ident: $stage:ident, $choose:expr;)+) => {$(
            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[ignore = "runs a whole upgrade"]
            async fn $name() -> anyhow::Result<()> {
                host_dies(UpgradeStage::$stage, $choose).await
            }
        )+};
    }

    host_deaths! {
        the_heads_host_dies_while_following: Following, |leader| leader;
        the_heads_host_dies_while_preparing: Preparing, |leader| leader;
        the_heads_host_dies_while_sealing: Sealing, |leader| leader;
        the_heads_host_dies_when_sealed: Sealed, |leader| leader;
        the_heads_host_dies_when_converted: Converted, |leader| leader;
        the_heads_host_dies_while_catching_up: CatchingUp, |leader| leader;
        the_heads_host_dies_while_cutting_over: CuttingOver, |leader| leader;
        the_heads_host_dies_while_opening: Opening, |leader| leader;
        a_standbys_host_dies_when_sealed: Sealed, |leader| leader % 3 + 1;
    }
}
