//! Tests the shares that need no cgroup: the gateway's byte rate, and the finding for a cap that cannot be applied.
//! `cpu-shares.sh` and `disk-shares.sh` in `tests/vm/scripts` test the kernel's part.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_cluster_tests::Setup;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;

const ANSWER_BYTES: u64 = 16_384;
const WINDOW: Duration = Duration::from_secs(4);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_its_share_of_the_network_beside_eight_times_its_sessions() -> anyhow::Result<()> {
    let bed = Bed::start_with(Setup { nodes: 1, config: "network_rate = \"1MB\"".into(), ..Setup::default() }).await?;
    let mut clients = Vec::new();
    for (at, (name, sessions)) in [("small", 1), ("large", 8)].into_iter().enumerate() {
        bed.run_command(&format!("cluster create {name} --members 1")).await?;
        for _ in 0..sessions {
            clients.push((at, session(&bed.read_write(name).await?).await?));
        }
    }
    let (received, mut readers) = (Arc::new([AtomicU64::new(0), AtomicU64::new(0)]), JoinSet::new());
    for (at, client) in clients {
        let received = received.clone();
        readers.spawn(async move {
            while client.simple_query(&format!("SELECT repeat('x', {ANSWER_BYTES})")).await.is_ok() {
                received[at].fetch_add(ANSWER_BYTES, Ordering::Relaxed);
            }
        });
    }
    let is_divided = async || {
        let take = || [0, 1].map(|at: usize| received[at].swap(0, Ordering::Relaxed) / WINDOW.as_secs());
        take();
        tokio::time::sleep(WINDOW).await;
        let [small, large] = take();
        // The small cluster may still have its burst, and with it two thirds.
        let is_fair = small * 10 >= large * 9 && small <= large * 3 && (200_000..1 << 20).contains(&(small + large));
        if is_fair { Ok(()) } else { Err(format!("{small} and {large} bytes a second")) }
    };
    bed.wait_for("both clusters get their share of the line", SOON, is_divided).await?;

    bed.run_command("cluster update large --cpu-limit 0.5").await?;
    let told = bed.finding("large", "cpu_limit_not_applied").await?;
    ensure!(told.contains("cgroup"), "{told}");
    ensure!(readers.try_join_next().is_none(), "a slowed session has failed");
    Ok(())
}
