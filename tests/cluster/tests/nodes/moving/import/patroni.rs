//! An import from two servers under a real Patroni, with etcd.

mod slow {
    use super::super::steps::*;
    use super::super::under_patroni::{UnderPatroni, patronictl};
    use crate::support::SOON;
    use anyhow::{Context, ensure};

    #[tokio::test]
    async fn an_import_from_patroni_follows_a_switchover_and_takes_over() -> anyhow::Result<()> {
        let bed = bed(2).await?;
        let mut under = UnderPatroni::start_primary(&bed, 2, &serde_json::Value::Null).await?;
        under.start_standbys(&bed).await?;
        let (first, second) = (&under.servers[0], &under.servers[1]);
        fill(first).await?;
        let before = contents(&first.session("app").await?).await?.without("replicator");
        let uri = uri_of_both(first, second);
        let file = first.address_file(&uri)?;
        let plan = run(
            &bed,
            &format!(
                "cluster import app --from-file {file} --members 2 --allow-superuser admin --dry-run --output json"
            ),
        )
        .await?;
        let advice = plan.split('`').find_map(|part| part.strip_prefix("patronictl ")).with_context(|| plan.clone())?;
        patronictl(first, &format!("{advice} --force")).await?;
        import(&bed, first, &uri, "--members 2").await?;
        let writers = writers(&bed).await?;

        patronictl(first, "switchover --leader first --candidate second --force").await?;
        source_says(&bed, second, "SELECT pg_is_in_recovery()", "f").await?;
        source_says(&bed, first, "SELECT status FROM pg_stat_wal_receiver", "streaming").await?;
        writers.all_write_again(pgstead_types::Tick::now(), SOON).await?;
        caught_up(&bed, second).await?;

        refused(&bed, "cluster promote app", &["patronictl pause"]).await?;
        patronictl(first, "pause --wait").await?;
        std::fs::write(format!("{}/standby.signal", second.data()), "")?;
        request_promotion(&bed).await?;
        second.stop("fast").await?;
        before.ensure_kept(&kept_everything(&bed, writers).await?.without("replicator"))?;
        ensure!(first.sql("app", "SELECT pg_is_in_recovery()").await? == "t" && second.session("app").await.is_err());
        Ok(())
    }
}
