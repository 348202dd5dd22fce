//! The everyday operations of a cluster while it follows a source.

use super::steps::{bed, caught_up, contents, fill, import, kept_everything, run, wait_until, writers};
use anyhow::{Context, ensure};
use pgstead_api::view::{ClusterView, Mode};
use pgstead_cluster_tests::ForeignPostgres;

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_standby_cluster_is_scaled_restarted_and_repaired_while_it_follows() -> anyhow::Result<()> {
        let (mut bed, source) = (bed(3).await?, ForeignPostgres::start().await?);
        fill(&source).await?;
        let before = contents(&source.session("app").await?).await?;
        import(&bed, &source, &source.uri("app"), "--members 2").await?;
        let writers = writers(&bed).await?;
        run(&bed, "cluster update app --members 3").await?;
        run(&bed, "cluster update app --members 2 --yes").await?;
        run(&bed, "cluster update app --set shared_buffers=48MB --replace-after 10s").await?;
        run(&bed, "cluster restart app").await?;
        let reader = bed.read_only("app").await?.with_password(ForeignPostgres::PASSWORD);
        let shown = crate::support::session(&reader).await?.query_one("SHOW shared_buffers", &[]).await?;
        assert_eq!(shown.get::<_, &str>(0), "48MB");

        let view = bed.client()?.cluster("app").await?;
        let head = view.standby.context("it follows")?.head.id;
        let node = &view.members.iter().find(|member| member.id == head).context("no head")?.node.name;
        let lost = bed.nodes().iter().find(|held| held.name == *node).context("no node")?.number;
        bed.kill_node(lost)?;
        let is_replaced =
            |view: &ClusterView| view.operation.is_none() && view.members.iter().all(|member| member.id != head);
        wait_until(&bed, "the lost head is replaced", is_replaced).await?;
        bed.start_daemon(lost)?;

        // While the members are stopped, the source removes the WAL that they need.
        run(&bed, "cluster delete app --yes").await?;
        source.sql("app", "ALTER SYSTEM SET max_slot_wal_keep_size = 0").await?;
        source.sql("app", "ALTER SYSTEM SET wal_keep_size = 0").await?;
        for _ in 0..4 {
            source.sql("app", "SELECT pg_reload_conf(); SELECT pg_switch_wal(); CHECKPOINT").await?;
        }
        source.sql("app", "ALTER SYSTEM RESET ALL").await?;
        source.sql("app", "SELECT pg_reload_conf()").await?;
        run(&bed, "cluster undelete app --no-wait").await?;
        let are_rebuilt =
            |view: &ClusterView| view.operation.is_none() && view.members.iter().all(|member| member.incarnation > 1);
        ensure!(wait_until(&bed, "the members are copied again", are_rebuilt).await?.mode == Some(Mode::Following));
        caught_up(&bed, &source).await?;

        bed.pgstead(&["cluster", "promote", "app", "--stop-source", &source.stop_command()]).await?.output()?;
        before.ensure_kept(&kept_everything(&bed, writers).await?)
    }
}
