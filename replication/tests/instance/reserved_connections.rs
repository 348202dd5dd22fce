//! Tests that members and pgstead can still connect when clients use up all connection slots, and that holding clients spares background
//! workers.

use crate::support::*;
use pgstead_replication::proc;
use std::net::TcpStream;

async fn members_get_in(leader: Member, cluster: &Cluster, standby: &Member, clients_max: usize) {
    cluster.begin(&leader, &[standby], 1).await;
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    // A session that is exiting or was just refused holds its connection slot for a moment, so retry until all slots are taken.
    let mut clients = Vec::new();
    let all_taken = async || {
        clients.extend(leader.take_every_connection().await);
        let places = leader.instance.client_connections().await.unwrap();
        (clients.len() >= clients_max && (places.taken, places.most) == (23, 23)).then_some(())
    };
    until("every place is taken", all_taken).await;
    assert_eq!(clients.len(), clients_max);
    cluster.join(&leader, standby, 1).await;
    drop(clients);
}

#[tokio::test]
async fn an_application_that_takes_every_connection_keeps_no_new_member_out() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    // The application gets 23 connections: `max_connections` is 30, less three for superusers and four for members.
    members_get_in(cluster.member(1).await, &cluster, &standby, 23).await;
}

#[tokio::test]
async fn reserved_connections_of_postgres_17_keep_room_for_a_new_member() {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    leader.use_newer_postgres();
    standby.use_newer_postgres();
    // The application gets only 22 connections, because Postgres 17 counts pgstead's own session against the clients' limit.
    members_get_in(leader, &cluster, &standby, 22).await;
}

#[tokio::test]
async fn a_users_connection_limit_stays_and_pgsteads_limit_follows_max_connections() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let superuser = leader.admin().await;
    superuser.batch_execute("CREATE DATABASE small CONNECTION LIMIT 5").await.unwrap();
    let limits = "SELECT string_agg(datname || ' ' || datconnlimit, ', ' ORDER BY datname) FROM pg_database";
    for _ in 0..2 {
        retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
        assert_eq!(value(&superuser, limits).await, "app 23, postgres -1, small 5, template0 -1, template1 -1");
    }
    leader.stop().await;
    leader.settings(&[("max_connections", "50")]);
    leader.start().await;
    leader.lead(2, 3, &[], 0).await;
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let superuser = leader.admin().await;
    assert_eq!(value(&superuser, limits).await, "app 43, postgres -1, small 5, template0 -1, template1 -1");
}

/// Each connection that never logs in holds a Postgres process for a minute. Postgres allows twice as many such processes as it has
/// connections of all kinds.
#[tokio::test]
async fn connections_that_never_log_in_do_not_keep_pgstead_out() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let silent: Vec<TcpStream> = (0..250).map(|_| TcpStream::connect(("127.0.0.1", leader.port())).unwrap()).collect();
    let full =
        async || leader.app().await.err().filter(|error| error.code().is_some_and(|code| code.code() == "53300"));
    until("no other connection is let in", full).await;
    leader.instance.hold_clients().await.unwrap();
    leader.instance.open_clients().await.unwrap();
    leader.app().await.unwrap();
    drop(silent);
}

/// The autoprewarm worker appears in no statistics view, so pgstead could mistake it for a client that is logging in and terminate it.
/// Postgres would not start the worker again.
#[tokio::test]
async fn a_background_worker_without_a_database_is_not_terminated_with_the_clients() {
    let cluster = Cluster::new();
    let leader = cluster.member(1).await;
    leader.settings(&[("shared_preload_libraries", "pg_prewarm")]);
    leader.init_from_template().await;
    leader.start().await;
    let postmaster = leader.postmaster().await.pid;
    let worker = async || {
        let children = proc::children_of(postmaster).unwrap();
        let is_it = |pid: i32| proc::command_line(pid).concat().contains("autoprewarm leader");
        children.iter().find(|child| is_it(child.pid)).map(proc::Stat::id)
    };
    let before = until("the worker is there", worker).await;
    leader.lead(1, 2, &[], 0).await;
    leader.instance.open_clients().await.unwrap();
    leader.instance.hold_clients().await.unwrap();
    assert_eq!(worker().await, Some(before));
}
