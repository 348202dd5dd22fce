//! Tests replication connections that are not members. Consumers and subscriptions keep Postgres' default timeouts, and cannot take the WAL
//! senders that members need.

use crate::support::*;
use rustix::process::Signal;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

/// A raw replication connection to a database, as a consumer opens it. It never sends status updates.
struct Consumer(UnixStream);

impl Consumer {
    fn of(member: &Member) -> Self {
        let config = member.instance.config();
        let socket = config.run_dir.join(format!(".s.PGSQL.{}", config.port));
        let mut consumer = Self(UnixStream::connect(socket).unwrap());
        let words = b"user\0postgres\0database\0postgres\0replication\0database\0application_name\0consumer\0\0";
        // 196608 in the startup message means version 3.0 of the Postgres protocol.
        consumer.send(&[&196_608_i32.to_be_bytes()[..], words].concat());
        consumer.read_until(b'Z');
        consumer
    }
    fn streaming(member: &Member, from: pgstead_types::Lsn) -> Self {
        let mut consumer = Self::of(member);
        consumer.0.write_all(b"Q").unwrap();
        consumer.send(format!("START_REPLICATION PHYSICAL {from}\0").as_bytes());
        consumer.read_until(b'W');
        consumer
    }
    fn send(&mut self, body: &[u8]) {
        let length = i32::try_from(body.len() + 4).unwrap().to_be_bytes();
        self.0.write_all(&[&length[..], body].concat()).unwrap();
    }
    fn read_until(&mut self, kind: u8) {
        let mut head = [0; 5];
        while head[0] != kind {
            self.0.read_exact(&mut head).unwrap();
            let length = i32::from_be_bytes(head[1..].try_into().unwrap());
            let mut body = vec![0; usize::try_from(length).unwrap() - 4];
            self.0.read_exact(&mut body).unwrap();
            assert_ne!(head[0], b'E', "{}", String::from_utf8_lossy(&body));
        }
    }
}

async fn senders(leader: &Member) -> Vec<String> {
    leader.primary().await.senders.into_iter().map(|sender| sender.name).collect()
}

#[tokio::test]
async fn a_consumer_has_a_longer_wal_sender_timeout_than_a_standby() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let from = lsn(&leader.admin().await, "pg_current_wal_flush_lsn()").await;
    let _pauses = Consumer::streaming(&leader, from);
    let receiver = standby.instance.receiver_process().await.unwrap().unwrap();
    receiver.signal(Signal::STOP).unwrap();
    let name = standby.incarnation().to_string();
    assert!(senders(&leader).await.contains(&name));
    let ended = async || (!senders(&leader).await.contains(&name)).then_some(());
    until("the sender of the standby ends", ended).await;
    assert_eq!(senders(&leader).await, ["consumer"]);
    receiver.signal(Signal::CONT).unwrap();
}

#[tokio::test]
async fn the_short_replication_timeouts_apply_only_to_standbys() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let times = "SELECT concat_ws(' ', current_setting('wal_receiver_timeout'), current_setting('wal_retrieve_retry_interval'), \
                   current_setting('wal_receiver_status_interval'), current_setting('wal_sender_timeout'))";
    let (of_leader, of_standby) = ("1min 5s 10s 1min", "1600ms 50ms 1s 1min");
    assert_eq!(value(&leader.admin().await, times).await, of_leader);
    assert_eq!(value(&standby.admin().await, times).await, of_standby);

    leader.stop().await;
    standby.instance.cut_upstream().await.unwrap();
    standby.lead(2, 3, &[&leader], 1).await;
    standby.instance.open_clients().await.unwrap();
    assert_eq!(value(&standby.admin().await, times).await, of_leader);
    leader.start().await;
    assert_eq!(value(&leader.admin().await, times).await, of_standby);
}

#[tokio::test]
async fn consumers_that_take_every_wal_sender_keep_no_member_out() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    let from = lsn(&leader.admin().await, "pg_current_wal_flush_lsn()").await;
    let streams = Consumer::streaming(&leader, from);
    let leaked: Vec<Consumer> = (1..64).map(|_| Consumer::of(&leader)).collect();
    let left = async || (senders(&leader).await.len() <= 60).then_some(());
    until("there is room for members", left).await;
    cluster.join(&leader, &standby, 1).await;
    // pgstead must have terminated idle replication connections first, so the streaming consumer is still connected.
    let streaming =
        "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'consumer' AND state <> 'startup'";
    assert_eq!(value(&leader.admin().await, streaming).await, "1");
    drop((streams, leaked));
}
