//! The adoption of three servers under a real Patroni, with kills at every step, a failover, and the way back.

mod slow {
    use super::super::super::steps::*;
    use super::super::super::under_patroni::{UnderPatroni, patronictl, start_patroni};
    use super::super::Old;
    use crate::support::SOON;
    use anyhow::{Context, ensure};
    use pgstead_types::Tick;
    use serde_json::json;
    use std::path::Path;

    const SYNC_STANDBY: &str = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'";

    #[tokio::test]
    async fn patroni_is_adopted_through_kills_and_a_failover_and_gets_its_servers_back() -> anyhow::Result<()> {
        let mut bed = bed(3).await?;
        let mut under = UnderPatroni::start_primary(&bed, 3, &json!({ "synchronous_mode": true })).await?;
        under.start_standbys(&bed).await?;
        let (servers, patronis) = (under.servers.as_slice(), &mut under.patronis);
        patronictl(&servers[0], "edit-config --force -s synchronous_mode_strict=true").await?;
        fill(&servers[0]).await?;
        let before = contents(&servers[0].session("app").await?).await?;
        let old = Old { bed: &bed, servers };
        let (inodes, of_old) = (old.inodes()?, old.writers().await?);
        let mut stops = Vec::from_iter(patronis.iter().map(|patroni| format!("kill {}", patroni.0.id())));

        let plan = old.until_ready(2).await?;
        ensure!(plan.contains("127.0.0.0/8") && plan.contains("this host has a standby"), "{plan}");
        for point in ["joined", "stopped", "fenced", "handed_over"] {
            old.is_killed(2, &["--stop-source", &stops[2]], point).await?;
        }
        bed.kill_daemon(3)?;
        bed.start_daemon(3)?;
        let old = Old { bed: &bed, servers };
        old.succeeds(2, &[]).await?;
        let mut restarted = start_patroni(&servers[2]).await?;
        let has_ended = async || restarted.0.try_wait().ok().flatten().ok_or_else(|| "it runs".to_string());
        bed.wait_for("Patroni gives up on the adopted host", SOON, has_ended).await?;
        ensure!(Path::new(&servers[2].data()).is_file());
        let of_both = writers(&bed).await?;
        old.is_refused(1, &["--stop-source", &stops[1]], "belongs to the last step").await?;

        // Patroni still fails over, while the last step waits on its primary.
        source_says(&bed, &servers[0], SYNC_STANDBY, "second").await?;
        let fail_over = async {
            old.last_step_waits(0).await?;
            pgstead_cluster_tests::run(Path::new("sh"), &["-c", &stops[0]], &[]).await?.output()
        };
        tokio::try_join!(old.is_refused(0, &["--stop-source", "false"], "changed its role"), fail_over)?;
        source_says(&bed, &servers[1], "SELECT pg_is_in_recovery()", "f").await?;
        patronis[0].0.wait()?;
        patronis[0] = start_patroni(&servers[0]).await?;
        stops[0] = format!("kill {}", patronis[0].0.id());
        source_says(&bed, &servers[1], SYNC_STANDBY, "first").await?;
        caught_up(&bed, &servers[1]).await?;

        let last_standby = async {
            old.last_step_waits(1).await?;
            old.succeeds(0, &["--stop-source", &stops[0]]).await
        };
        let stop_primary = ["--stop-source", stops[1].as_str()];
        tokio::try_join!(old.is_killed(1, &stop_primary, "stopped"), last_standby)?;
        old.is_killed(1, &[], "fenced").await?;
        let nodes = bed.client()?.nodes().await?;
        let controller = &nodes.iter().find(|node| node.controller).context("no controller")?.name;
        let controller = bed.nodes().iter().find(|node| node.name == *controller).context("no node")?.number;
        bed.kill_daemon(controller)?;
        bed.start_daemon(controller)?;
        let old = Old { bed: &bed, servers };
        for point in ["joined", "handed_over", "promoted"] {
            old.is_killed(1, &[], point).await?;
        }
        ensure!(old.succeeds(1, &[]).await?.contains("the adoption is complete"));
        of_both.all_write_again(Tick::now(), SOON).await?;
        let view = bed.wait_healthy("app", SOON).await?;
        ensure!(bed.leader_node("app").await? == 2, "the old primary's host does not lead");
        ensure!(view.members.len() == 3 && view.imported.is_none(), "{view:?}");
        ensure!(old.inodes_of_members().await? == inodes, "a member was copied: {}", bed.describe().await);
        ensure!(old.target().connect().await.is_err(), "an old server takes writes");

        old.is_refused(0, &["--undo", "--yes"], "begin on the former primary's host").await?;
        old.is_killed(1, &["--undo", "--yes"], "taken_back").await?;
        for index in [1, 0, 2] {
            let start = async {
                let is_back = async || {
                    if Path::new(&servers[index].data()).is_dir() { Ok(()) } else { Err("not yet".to_string()) }
                };
                bed.wait_for("the directory is back", SOON, is_back).await?;
                start_patroni(&servers[index]).await
            };
            patronis[index] = tokio::try_join!(old.succeeds(index, &["--undo"]), start)?.1;
        }
        of_old.all_write_again(Tick::now(), SOON).await?;
        source_says(&bed, &servers[1], "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'", "2")
            .await?;
        ensure!(old.inodes()? == inodes, "Patroni has copied a server");
        old.has_every_row([of_old, of_both]).await?;
        before.ensure_kept(&contents(&servers[1].session("app").await?).await?)
    }
}
