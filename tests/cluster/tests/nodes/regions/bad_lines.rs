//! Breaks and faults of the lines between regions cost no more than their own time.

use super::in_regions;
use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Line, Wan};
use pgstead_types::Tick;
use std::time::Duration;

const MB: u64 = 1_000_000;

async fn pgstead(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&Vec::from_iter(line.split(' '))).await?.output()
}

/// Keeps all cuts for longer than the time limits of a stream within a region, and heals them.
async fn heal_late(bed: &Bed, wan: &Wan, cut: Tick) -> anyhow::Result<()> {
    let has_lasted = async || (Tick::now().since(cut) > Duration::from_secs(6)).then_some(()).ok_or(String::new());
    bed.wait_for("the break has lasted 6 s", SOON, has_lasted).await?;
    wan.heal();
    Ok(())
}

#[test]
fn two_sites_keep_their_copy_their_leader_and_their_stream_through_breaks() -> anyhow::Result<()> {
    in_regions("abc", async |bed, wan| {
        pgstead(&bed, "cluster create app --members-in a=1").await?;
        let bulk = "create table bulk as select md5(n::text) from generate_series(1, 300000) n";
        session(&bed.read_write("app").await?).await?.batch_execute(bulk).await?;
        wan.set_line('a', 'b', Line { bits_per_second: Some(40_000_000), ..Line::of_ms(10) });
        let before = wan.bytes('a', 'b');
        let break_copy = async {
            let is_copying = async || (wan.bytes('a', 'b') - before > 3 * MB).then_some(()).ok_or(String::new());
            bed.wait_for("the copy is under way", SOON, is_copying).await?;
            wan.cut('a', 'b');
            heal_late(&bed, &wan, Tick::now()).await
        };
        let grow = async {
            pgstead(&bed, "cluster update app --members-in a=1,b=1 --no-wait").await?;
            anyhow::Ok(())
        };
        tokio::try_join!(grow, break_copy)?;
        let has_standby = async || match bed.wait_healthy("app", LATER).await {
            Ok(view) if view.members.len() == 2 && view.operation.is_none() => Ok(view.epoch),
            other => Err(format!("{:?}", other.map(|view| view.why))),
        };
        let epoch = bed.wait_for("the standby has joined", LATER, has_standby).await?;
        let log = std::fs::read_to_string(bed.node(2).log())?;
        ensure!(!log.lines().any(|line| line.contains("failed") && line.contains("action=clone")), "{log}");

        let writers = bed.writers().await?;
        bed.fill_wal_segment("app", 12 * MB as i64).await?;
        let (before, cut) = (wan.bytes('a', 'b'), Tick::now());
        wan.cut('a', 'b');
        heal_late(&bed, &wan, cut).await?;
        let view = bed.nothing_is_lost(writers).await?;
        let sent = wan.bytes('a', 'b') - before;
        ensure!(view.epoch == epoch && sent < 4 * MB, "{sent} bytes were sent\n{}", bed.describe().await);
        Ok(())
    })
}

#[test]
fn a_needed_leader_is_awaited_and_leads_again_without_a_rebuild() -> anyhow::Result<()> {
    in_regions("abc", async |mut bed, _| {
        pgstead(&bed, "cluster create app --members-in a=1,b=1 --leader-regions a").await?;
        bed.lead_from(1).await?;
        let writers = bed.writers().await?;
        bed.kill_node(1)?;
        let said = bed.finding("app", "leader_needed").await?;
        ensure!(said.contains("--durability available"), "{said}");
        bed.start_daemon(1)?;
        writers.all_write_again(Tick::now(), LATER).await?;
        bed.wait_healthy("app", LATER).await?;
        let events = pgstead(&bed, "events --cluster app").await?;
        let log = std::fs::read_to_string(bed.node(1).log())?;
        ensure!(bed.leader_node("app").await? == 1 && !log.contains("action=rewind"), "{events}");

        // The remedy that the finding names works while the leader is away.
        bed.kill_node(1)?;
        bed.finding("app", "leader_needed").await?;
        pgstead(&bed, "cluster update app --durability available --no-wait").await?;
        bed.leader_leaves("app", 1).await?;
        writers.all_write_again(Tick::now(), LATER).await?;
        bed.start_daemon(1)?;
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

#[test]
fn a_member_that_cannot_reach_the_leader_keeps_its_data_and_then_rejoins_the_cheapest_way() -> anyhow::Result<()> {
    in_regions("abc", async |bed, wan| {
        pgstead(&bed, "cluster create app --survive region").await?;
        bed.lead_from(1).await?;
        let (client, port) = (session(&bed.read_write("app").await?).await?, bed.connection("app").await?.direct.port);
        client.batch_execute("create table t (n int)").await?;
        let chain = "nft add table ip test; nft add chain ip test out '{ type filter hook output priority 0; }'";
        let rule = |side| format!("nft add rule ip test out ip daddr != {} tcp {side} {port} drop", wan.address(1));
        wan.shell(1, &format!("{chain}; {}; {}", rule("sport"), rule("dport")))?;
        // The commit waits for standbys that never get it.
        let _ = client.batch_execute("insert into t values (1)").await;
        bed.leader_leaves("app", 1).await?;
        let has_waited = async || {
            let log = std::fs::read_to_string(bed.node(1).log()).map_err(|error| error.to_string())?;
            let tries = log.lines().filter(|line| line.contains("action=rewind") && line.contains("leaves its data"));
            if tries.count() >= 3 { Ok(()) } else { Err(log) }
        };
        bed.wait_for("three connections have failed", SOON, has_waited).await?;
        let shown = pgstead(&bed, "cluster show app").await?;
        ensure!(!shown.contains("data lost") && !shown.contains("being rebuilt"), "{shown}");
        let received = || wan.bytes('b', 'a') + wan.bytes('c', 'a');
        let before = received();
        wan.shell(1, "nft delete table ip test")?;
        bed.wait_healthy("app", LATER).await?;
        ensure!(received() - before < 50 * MB, "{} bytes were sent\n{}", received() - before, bed.describe().await);
        Ok(())
    })
}

#[test]
fn a_line_that_drops_large_packets_holds_no_request_and_is_named_like_a_lossy_one() -> anyhow::Result<()> {
    in_regions("abc", async |bed, wan| {
        let nodes = bed.client()?.nodes().await?;
        let is_controller =
            |number: &usize| nodes.iter().any(|node| node.controller && node.name == bed.node(*number).name);
        let controller = (1..=3).find(is_controller).context("there is no controller")?;
        let (near, far) = (controller % 3 + 1, (controller + 1) % 3 + 1);
        // The first request opens the connection to the controller. The answer to the second one does not fit the line.
        let client = bed.client_of(far)?;
        client.nodes().await?;
        wan.set_line(wan.region(near), wan.region(far), Line { loss_percent: 5, ..Line::of_ms(5) });
        wan.set_line(wan.region(controller), wan.region(far), Line { mtu: Some(1400), ..Line::of_ms(5) });
        tokio::time::timeout(Duration::from_secs(15), client.nodes()).await.context("the request hangs")??;

        let is_named = async || {
            let findings = bed.client_of(near).map_err(|error| error.to_string())?.network().await;
            let findings = findings.map_err(|error| error.to_string())?.findings;
            let names = |code: &str, end: usize| {
                let ends = [end, far].map(|number| format!("region {} ", wan.region(number)));
                findings.iter().any(|one| one.code == code && ends.iter().all(|end| one.message.contains(end)))
            };
            let are_both = names("line_drops_large_packets", controller) && names("line_lossy", near);
            if are_both { Ok(()) } else { Err(format!("{findings:?}")) }
        };
        bed.wait_for("both lines are named", SOON, is_named).await
    })
}
