//! A session that never moves must behave as it does without a gateway.

use crate::pair::Pair;
use crate::world::eventually;

#[tokio::test(flavor = "multi_thread")]
async fn a_terminate_within_a_transaction_reaches_postgres() {
    let pair = Pair::start().await;
    let mut raw = pair.raw().await;
    let pid = raw.value("begin; select pg_backend_pid()").await;
    let abandoned = "select sessions_abandoned from pg_stat_database where datname = 'postgres'";
    let before = pair.leader.sql(abandoned).await;
    raw.say(&[(b'X', b"")]).await;
    assert_eq!(raw.hear_end().await, "");
    // A backend leaves the view before it stores its statistics.
    let process = std::path::Path::new("/proc").join(pid);
    eventually("the backend has exited", async || !process.exists()).await;
    assert_eq!(pair.leader.sql(abandoned).await, before);
}
