//! Tests that backups reach across a major upgrade, also when all hosts are lost before the new version's first backup.

mod slow {
    use crate::support::{Bed, LATER, LONG_TIMERS};
    use anyhow::ensure;
    use pgstead_cluster_tests::fixtures::{Contents, Pinned, awkward};
    use pgstead_cluster_tests::{Setup, Testbed, check};

    async fn major(bed: &Bed, cluster: &str) -> anyhow::Result<String> {
        bed.sql(cluster, "select current_setting('server_version_num')::int / 10000").await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_new_deployment_restores_every_commit_from_the_old_backup_and_the_delta() -> anyhow::Result<()> {
        let versions = Pinned::node_config(&[Pinned::V15, Pinned::V17])?;
        let mut bed = Bed::with_backups(2, &versions, "--postgres 15").await?;
        bed.sql("app", awkward::OBJECTS).await?;
        bed.superuser("app", "app").await?.batch_execute(&[awkward::ROLES, awkward::PHYSICAL_ONLY].join(";")).await?;
        bed.run_command("cluster create dr --follow-repository near/app --members 1").await?;
        let (writers, before_upgrade) = (bed.writers().await?, bed.insert(1).await?);
        bed.insert(2).await?;
        bed.run_command("cluster upgrade app --to 17 --max-pause 10m --yes").await?;
        let after_upgrade = bed.insert(3).await?;
        bed.insert(4).await?;
        // The copy runs the old version, whose `pg_dump` cannot compare the new cluster with it.
        bed.run_command(&format!("cluster recover app --table t --at {before_upgrade} --as t_before")).await?;
        ensure!(bed.sql("app", "select array_agg(id)::text from t_before").await? == "{1}");
        let (written, before) = (writers.stop().await, Contents::read(&bed.superuser("app", "app").await?).await?);
        ensure!(bed.finding("dr", "source_replaced").await?.contains("was upgraded"));
        bed.wait_protected("app").await?;
        let (client, id) = (bed.client()?, bed.client()?.cluster("app").await?.id);
        let has_chain = async || {
            let listed = client.backups("app", None).await.map_err(|error| error.to_string())?.remove(0);
            let from = listed.restorable.first().map(|range| &range.from);
            if from.is_some_and(|from| listed.backups.iter().all(|backup| backup.finished_at != *from)) {
                Ok(())
            } else {
                Err(format!("{listed:?}"))
            }
        };
        bed.wait_for("the restorable time begins with the upgrade", LATER, has_chain).await?;
        bed.expect_refusal(&format!("cluster rollback app --at {before_upgrade} --yes"), "before a major upgrade")
            .await?;
        (1..=2).try_for_each(|node| bed.kill_node(node).map(drop))?;
        // A backup exists only with its manifest, which is written last.
        let manifests = bed.folder().join(format!("near/clusters/{id}/backups"));
        std::fs::read_dir(manifests).into_iter().flatten().try_for_each(|file| std::fs::remove_file(file?.path()))?;

        let place = format!("--url {0}/near --recovery-key-file {0}/key", bed.folder().display());
        let setup = Setup { nodes: 1, config: format!("{LONG_TIMERS}{versions}"), ..Setup::default() };
        let _lost = std::mem::replace(&mut *bed, Testbed::start_with(setup).await?);
        bed.expect_refusal(&format!("backup fetch app {place} --into @/plain"), "pgstead cluster restore").await?;
        bed.run_command(&format!("repository add near {place}")).await?;
        bed.run_command("backup verify app").await?;
        bed.run_command("cluster restore app latest --keep-passwords").await?;
        ensure!(major(&bed, "latest").await? == "17");
        let checked = check(&bed.read_write("latest").await?, &written.acknowledged).await?;
        ensure!(checked.lost.is_empty(), "acknowledged rows are lost: {:?}", checked.lost);
        let after = Contents::read(&bed.superuser("latest", "app").await?).await?;
        before.without("role app").ensure_kept(&after.without("role app"))?;
        for (name, at, rows, version) in [("new", &after_upgrade, "1 2 3", "17"), ("old", &before_upgrade, "1", "15")] {
            bed.run_command(&format!("cluster restore app {name} --at {at}")).await?;
            bed.has_rows(name, rows).await?;
            ensure!(major(&bed, name).await? == version);
        }
        // The drill checks every table and index.
        bed.run_command(&format!("backup drill app --repository near --at {after_upgrade}")).await.map(drop)
    }
}

mod long {
    use crate::support::Bed;
    use anyhow::ensure;
    use pgstead_cluster_tests::fixtures::Pinned;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "upgrades a cluster"]
    async fn after_an_undo_the_old_backups_go_on_and_a_replica_of_the_new_version_says_so() -> anyhow::Result<()> {
        let bed = Bed::with_backups(1, &Pinned::node_config(&[Pinned::V15, Pinned::V17])?, "--postgres 15").await?;
        bed.insert(1).await?;
        bed.run_command("cluster upgrade app --to 17 --max-pause 10m --yes").await?;
        bed.insert(2).await?;
        bed.run_command("backup create app").await?;
        bed.run_command("cluster create dr --follow-repository near/app --delay 1m").await?;
        bed.run_command("cluster upgrade app --undo --accept-loss --yes").await?;
        ensure!(bed.finding("dr", "source_replaced").await?.contains("undo of its upgrade"));
        bed.insert(3).await?;
        bed.wait_protected("app").await?;
        bed.restores("", "1 3").await?;
        bed.expect_output("backup fetch app --url @/near --recovery-key-file @/key --into @/plain", &["Postgres 15"])
            .await
    }
}
