//! Pools on the Unix socket of a member of the gateway's own host.

use super::{PID, client, failure, pooled, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_full_socket_delays_a_request_and_loses_nothing() {
    let mut cluster = pooled(1, "create table t (line text)").await;
    let hba = "local all postgres trust\nlocal all all scram-sha-256\nhostssl postgres pgstead_gateway all cert\n\
               hostssl all all all scram-sha-256\n";
    cluster.postgres.reload(&[("pg_hba.conf", hba)]).await;
    let local = (cluster.postgres.endpoint().member, cluster.postgres.socket());
    cluster.world.push(|route| route.sessions.local_socket = Some(local)).await;
    let mut raw = client(&cluster).await;
    assert_eq!(raw.value("select inet_server_addr() is null").await, "t");
    let pid = raw.value(PID).await;

    // Postgres reads nothing while it sleeps, and the data is far larger than the socket's buffer.
    let line = [vec![b'x'; 999], vec![b'\n']].concat();
    let mut messages: Vec<(u8, &[u8])> = vec![(b'Q', b"select pg_sleep(0.2); copy t from stdin\0".as_slice())];
    messages.extend(std::iter::repeat_n((b'd', line.as_slice()), 4000));
    messages.push((b'c', &[]));
    raw.say(&messages).await;
    assert_eq!(failure(&raw.hear_until_ready().await), "");
    assert_eq!(raw.value("select length(string_agg(line, '')) from t").await, "3996000");
    assert_eq!(raw.value("select string_agg(line, '') from t").await.len(), 3_996_000);
    assert_eq!(raw.value(PID).await, pid);

    cluster.postgres.sql(&format!("select pg_terminate_backend({pid})")).await;
    until(&cluster, &format!("select count(*) from pg_stat_activity where pid = {pid}"), "0").await;
    assert_ne!(client(&cluster).await.value(PID).await, pid, "the end of an idle backend is noticed");
}
