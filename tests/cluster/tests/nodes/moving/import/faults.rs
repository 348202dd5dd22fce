//! Imports whose source or hosts fail, and the later life of an imported cluster.

mod long {
    use super::super::steps::*;
    use crate::support::{Bed, SOON};
    use anyhow::{Context, ensure};
    use pgstead_api::view::{ClusterView, Mode};
    use pgstead_cluster_tests::{ForeignPostgres, postgres_bin};
    use pgstead_types::Tick;

    async fn head_node(bed: &Bed) -> anyhow::Result<usize> {
        let view = wait_until(bed, "app has a head", |view| view.standby.is_some()).await?;
        let head = view.members.iter().find(|member| member.upstream.is_none()).context("no head")?;
        Ok(bed.nodes().iter().find(|node| node.name == head.node.name).context("no node")?.number)
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_host_dies_in_each_state_of_an_import() -> anyhow::Result<()> {
        let (mut bed, source) = (bed(3).await?, ForeignPostgres::start().await?);
        fill(&source).await?;
        let before = contents(&source.session("app").await?).await?;
        import(&bed, &source, &source.uri("app"), "--no-wait").await?;
        let copying = head_node(&bed).await?;
        source_says(&bed, &source, "SELECT count(*) FROM pg_replication_slots", "1").await?;
        bed.kill_node(copying)?;
        bed.start_daemon(copying)?;
        caught_up(&bed, &source).await?;
        let writers = writers(&bed).await?;

        let following = head_node(&bed).await?;
        let epoch = bed.client()?.cluster("app").await?.epoch;
        bed.kill_node(following)?;
        wait_until(&bed, "another member is the head", |view| view.epoch > epoch).await?;
        bed.start_daemon(following)?;
        caught_up(&bed, &source).await?;

        request_promotion(&bed).await?;
        let nodes = bed.client()?.nodes().await?;
        let controller = nodes.iter().find(|node| node.controller).context("no controller")?;
        let controller = bed.nodes().iter().find(|node| node.name == controller.name).context("no node")?.number;
        bed.kill_node(controller)?;
        bed.start_daemon(controller)?;
        caught_up(&bed, &source).await?;

        // The seal arrives while no daemon runs. Then the head's host dies, and the next leader's daemon in its promotion.
        let sealed = head_node(&bed).await?;
        (1..=3).try_for_each(|node| bed.kill_daemon(node))?;
        source.stop("fast").await?;
        bed.kill_node(sealed)?;
        let abort = [("PGSTEAD_TEST_ABORT".to_string(), "after:promote".to_string())];
        (1..=3).try_for_each(|node| bed.start_daemon_with(node, &abort))?;
        let (stopped, mut aborted) = (Tick::now(), 0);
        let restart = async || {
            for node in 1..=3 {
                if !bed.daemon_runs(node) {
                    aborted += 1;
                    bed.kill_node(node).and_then(|_| bed.start_daemon(node)).map_err(|error| error.to_string())?;
                }
            }
            if aborted > 0 && writers.acknowledged_since(stopped) > 10 {
                Ok(())
            } else {
                Err(format!("{aborted} aborts"))
            }
        };
        let ended = pgstead_cluster_tests::until(SOON, restart).await;
        ensure!(ended.is_ok(), "{ended:?}\n{}", bed.describe().await);
        before.ensure_kept(&kept_everything(&bed, writers).await?)
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn the_import_follows_a_failover_and_a_silent_host_is_no_fence() -> anyhow::Result<()> {
        let (bed, first) = (bed(2).await?, ForeignPostgres::start().await?);
        fill(&first).await?;
        let second = first.start_standby().await?;
        import(&bed, &first, &uri_of_both(&first, &second), "--members 2").await?;
        let before = contents(&first.session("app").await?).await?;
        source_says(&bed, &second, "SELECT count(*) FROM pg_roles WHERE rolname = 'pgstead_gateway'", "1").await?;

        // The head gets a table that the source's next primary lacks.
        second.stop("fast").await?;
        first.sql("app", "CREATE TABLE abandoned AS SELECT 1 AS one").await?;
        caught_up(&bed, &first).await?;
        first.stop("immediate").await?;
        second.start_again().await?;
        second.sql("app", "SELECT pg_promote()").await?;
        let writers = writers(&bed).await?;
        second.sql("app", "SELECT pg_switch_wal()").await?;
        caught_up(&bed, &second).await?;

        request_promotion(&bed).await?;
        let silent = tokio::net::TcpListener::bind((first.host(), first.port())).await?;
        second.stop("fast").await?;
        let waits =
            |view: &ClusterView| view.findings.iter().any(|found| found.message.contains("each host must refuse"));
        ensure!(
            wait_until(&bed, "the promotion waits for the silent host", waits).await?.mode == Some(Mode::Following)
        );
        drop(silent);
        before.ensure_kept(&kept_everything(&bed, writers).await?)
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_crashed_source_with_large_segments_is_replaced_backed_up_and_still_watched() -> anyhow::Result<()> {
        let bed = bed(1).await?;
        let source = ForeignPostgres::start_with(&postgres_bin()?, &["--wal-segsize=64"], "").await?;
        fill(&source).await?;
        let before = contents(&source.session("app").await?).await?;
        let repository = pgstead_api::backups::AddRepository {
            name: "near".into(),
            url: bed.folder().join("repository").display().to_string(),
            recovery_key: pgstead_types::Secret::new("none"),
            ..Default::default()
        };
        bed.client()?.add_repository(&repository).await?;
        import(&bed, &source, &source.uri("app"), "--members 1 --repository near").await?;
        caught_up(&bed, &source).await?;
        source.stop("immediate").await?;
        refused(&bed, "cluster promote app", &["--accept-loss"]).await?;
        run(&bed, "cluster promote app --accept-loss --yes").await?;
        let backed_up = |view: &ClusterView| view.backups.iter().any(|one| one.restorable.is_some());
        wait_until(&bed, "the first backup is complete", backed_up).await?;
        run(&bed, "cluster restore app copy --latest").await?;
        before
            .clone()
            .without("role ")
            .ensure_kept(&contents(&bed.superuser("copy", "app").await?).await?.without("role "))?;

        let snapshot = bed.client()?.take_snapshot("app", &Default::default()).await?.id;
        run(&bed, &format!("cluster rollback app --to {snapshot} --yes")).await?;
        before.ensure_kept(&kept_everything(&bed, writers(&bed).await?).await?)?;
        source.start_again().await?;
        bed.finding("app", "source_writable").await.map(drop)
    }
}
