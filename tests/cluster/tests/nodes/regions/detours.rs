//! One of three lines breaks, and the region beyond it writes through the third one.

use super::in_regions;
use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_api::view::Health;
use pgstead_cluster_tests::{Line, Target};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;
use tokio_postgres::Client;

const GATEWAY: &str = "select host(inet_client_addr())";

/// The read-write port of one node's gateway. The client verifies that node's host, and binds the channel.
async fn gateway(bed: &Bed, node: usize) -> anyhow::Result<Target> {
    let (view, host) = (bed.connection("app").await?, &bed.node(node).host);
    Ok(Target::under_name(&view, host, host.parse()?, view.read_write.port)?.with_channel_binding())
}

async fn last_gateway(client: &Client) -> anyhow::Result<String> {
    Ok(client.query_one(GATEWAY, &[]).await?.get(0))
}

#[test]
fn a_region_beyond_a_cut_line_writes_through_the_third_one() -> anyhow::Result<()> {
    in_regions("abc", async |bed, wan| {
        bed.create_cluster(&ClusterSpec { survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
        bed.lead_from(1).await?;
        bed.pgstead(&["shared-port", "enable"]).await?.output()?;
        bed.pgstead(&["cluster", "update", "app", "--gateway", "shared_port=true"]).await?.output()?;
        bed.pgstead(&["dns", "enable", "--domain", "pg.test"]).await?.output()?;
        let (at_b, at_c) = (gateway(&bed, 2).await?, gateway(&bed, 3).await?);
        let view = bed.connection("app").await?;
        let shared_at_c = Target::under_name(&view, "app.pg.test", bed.node(3).host.parse()?, 5432)?;
        let direct = session(&shared_at_c).await?;
        direct.batch_execute("create table notes (number int)").await?;
        ensure!(last_gateway(&direct).await? == bed.node(3).host);
        for (one, other, rtt_ms) in [('a', 'b', 30), ('a', 'c', 80), ('b', 'c', 150)] {
            wan.set_line(one, other, Line::of_ms(rtt_ms));
        }
        let untouched = session(&at_b).await?;

        wan.cut('a', 'c');
        let cut_at = Tick::now();
        let lost = tokio::time::timeout(SOON, direct.batch_execute("insert into notes values (1)")).await?;
        let ended_at = Tick::now();
        ensure!(format!("{lost:?}").contains("take a detour"), "{lost:?}");
        let detoured = at_c.connect().await?;
        detoured.batch_execute("insert into notes values (2)").await?;
        let (ended, wrote) = (ended_at.since(cut_at), Tick::now().since(cut_at));
        println!(
            "at 30/80/150 ms, the session in c ended {ended:.2?} after the cut, and a new one wrote after {wrote:.2?}"
        );
        ensure!(last_gateway(&detoured).await? == bed.node(2).host);
        ensure!(last_gateway(&shared_at_c.connect().await?).await? == bed.node(2).host);
        untouched.batch_execute("insert into notes values (3)").await?;

        // The cancel arrives at c, and its session is at b.
        let sleeps = async || {
            let sleeping = untouched.query("select from pg_stat_activity where wait_event = 'PgSleep'", &[]).await;
            sleeping.is_ok_and(|rows| !rows.is_empty()).then_some(()).ok_or("no statement sleeps".to_string())
        };
        let cancel = async {
            bed.wait_for("the statement runs", SOON, sleeps).await?;
            anyhow::Ok(at_c.cancel(&detoured).await?)
        };
        let (slept, cancelled) = tokio::join!(detoured.batch_execute("select pg_sleep(60)"), cancel);
        cancelled?;
        ensure!(format!("{slept:?}").contains("57014"), "{slept:?}");

        wan.heal();
        let is_direct = async || {
            let client = at_c.connect().await.map_err(|error| error.to_string())?;
            let host = last_gateway(&client).await.map_err(|error| error.to_string())?;
            if host == bed.node(3).host { Ok(client) } else { Err(format!("the session is at {host}")) }
        };
        let idle = bed.wait_for("new sessions take the healed line", SOON, is_direct).await?;
        let notes: Vec<i32> =
            detoured.query_one("select array_agg(number order by number) from notes", &[]).await?.get(0);
        ensure!(notes == [2, 3], "the statement of the ended session must not arrive after the healing: {notes:?}");

        // The whole region of the leader falls silent. No detour exists, so idle sessions wait for the failover.
        bed.health("app", Health::Healthy).await?;
        idle.batch_execute("set work_mem = '7MB'").await?;
        // The list makes the gateway read the state of its sessions, as it does after an idle second.
        bed.pgstead(&["cluster", "sessions", "app"]).await?.output()?;
        wan.cut('a', 'b');
        wan.cut('a', 'c');
        at_c.in_a_session(async |client| client.batch_execute("insert into notes values (4)").await).await?;
        let kept: String = idle.query_one("show work_mem", &[]).await?.get(0);
        ensure!(kept == "7MB");
        Ok(())
    })
}
