//! Counts the bytes that cross the lines in a change of leader, and in the copy of a new member.

use super::{in_prepared_regions, in_regions};
use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_cluster_tests::{Line, Wan};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;

const MB: u64 = 1_000_000;

/// All bytes that the three regions have sent to each other.
fn bytes_on_all_lines(wan: &Wan) -> u64 {
    [('a', 'b'), ('a', 'c'), ('b', 'c')].map(|(one, other)| wan.bytes(one, other) + wan.bytes(other, one)).iter().sum()
}

#[test]
fn a_change_of_leader_sends_no_wal_again_and_the_old_leader_counts_at_once() -> anyhow::Result<()> {
    in_regions("abc", async |mut bed, wan| {
        bed.create_cluster(&ClusterSpec { survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
        let old = bed.leader_node("app").await?;
        let writers = bed.writers().await?;
        bed.fill_wal_segment("app", 12 * MB as i64).await?;
        for (one, other, rtt_ms) in [('a', 'b', 20), ('a', 'c', 30), ('b', 'c', 40)] {
            wan.set_line(one, other, Line::of_ms(rtt_ms));
        }

        let (before, began, new) = (bytes_on_all_lines(&wan), Tick::now(), old % 3 + 1);
        bed.lead_from(new).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        bed.fill_wal_segment("app", MB as i64).await?;
        // Each of two standbys has received the 1 MB of filler. Streaming the old segment once would be 24 MB.
        let sent = bytes_on_all_lines(&wan) - before;
        println!("switchover: {sent} bytes, write gap {:?}", writers.longest_gap(began).length);
        ensure!(sent < 8 * MB, "{sent} bytes crossed the lines\n{}", bed.describe().await);
        let events = bed.pgstead(&["events", "--cluster", "app"]).await?.output()?;
        let since_choice = events.rsplit_once("leader_chosen").map_or("", |(_, after)| after);
        ensure!(since_choice.contains("leader_confirmed"), "{events}");
        ensure!(!since_choice.contains("sync_set_grew"), "the old leader joined the set only later: {events}");

        bed.fill_wal_segment("app", 12 * MB as i64).await?;
        let (before, began) = (bytes_on_all_lines(&wan), Tick::now());
        bed.kill_node(new)?;
        bed.leader_leaves("app", new).await?;
        writers.all_write_again(Tick::now(), SOON).await?;
        let sent = bytes_on_all_lines(&wan) - before;
        println!("failover: {sent} bytes, write gap {:?}", writers.longest_gap(began).length);
        ensure!(sent < 4 * MB, "{sent} bytes crossed the lines\n{}", bed.describe().await);
        bed.start_daemon(new)?;
        bed.nothing_is_lost(writers).await.map(drop)
    })
}

async fn place(bed: &Bed, members_in: &str) -> anyhow::Result<()> {
    bed.pgstead(&["cluster", "update", "app", "--members-in", members_in]).await?.output().map(drop)
}

#[test]
fn a_new_member_copies_from_the_nearest_standby_and_from_the_leader_if_that_one_is_lost() -> anyhow::Result<()> {
    in_prepared_regions("abbc", async |mut bed, wan| {
        // Nodes go by the shortest round trip of the last seconds, so the lines have their delay from the start.
        wan.set_line('a', 'c', Line::of_ms(40));
        wan.set_line('b', 'c', Line { bits_per_second: Some(8_000_000), ..Line::of_ms(4) });
        bed.found_and_join().await?;
        let create = ["cluster", "create", "app", "--members-in", "a=1,b=1"];
        bed.pgstead(&create).await?.output()?;
        bed.lead_from(1).await?;
        let client = session(&bed.read_write("app").await?).await?;
        let bulk = "create table bulk as select n, md5(n::text) || repeat('x', 400) from generate_series(1, 100000) n";
        client.batch_execute(bulk).await?;
        let size = "select pg_database_size(current_database())";
        let size = client.query_one(size, &[]).await?.get::<_, i64>(0) as u64;
        // Every new stream begins at the start of the current segment.
        bed.fill_wal_segment("app", 100_000).await?;

        let before = wan.bytes('a', 'b');
        place(&bed, "a=1,b=2").await?;
        let sent = wan.bytes('a', 'b') - before;
        println!("beside a standby: {sent} of {size} bytes crossed the line");
        ensure!(sent < size / 10, "{sent} of {size} bytes crossed the line\n{}", bed.describe().await);

        // Region b is nearer to c than the leader is, and falls silent in the middle of the copy.
        let (from_b, from_a) = (wan.bytes('b', 'c'), wan.bytes('a', 'c'));
        let carries = async |from, before| {
            let more = || Some(wan.bytes(from, 'c') - before).filter(|sent| *sent > MB).ok_or("less".to_string());
            bed.wait_for(&format!("the copy comes from region {from}"), SOON, async || more()).await
        };
        let lose_source = async {
            carries('b', from_b).await?;
            wan.cut('b', 'c');
            carries('a', from_a).await?;
            wan.heal();
            anyhow::Ok(())
        };
        tokio::try_join!(place(&bed, "a=1,b=2,c=1"), lose_source)?;
        let sent = wan.bytes('a', 'c') - from_a;
        println!("from the leader, compressed: {sent} bytes for {size}");
        ensure!(sent < size * 2 / 3, "{sent} bytes were sent for {size}");
        bed.lead_from(4).await?;
        let client = session(&bed.read_write("app").await?).await?;
        ensure!(client.query_one("select count(*) from bulk", &[]).await?.get::<_, i64>(0) == 100_000);
        Ok(())
    })
}
