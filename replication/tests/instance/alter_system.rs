//! Tests that pgstead never removes a setting of `ALTER SYSTEM` without reporting it.

use crate::support::*;
use pgstead_replication::instance::Server;
use std::cell::Cell;

#[tokio::test]
async fn every_alter_system_is_reported_while_the_configuration_is_reloaded() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let (admin, done) = (leader.admin().await, Cell::new(false));
    let reloading = async {
        while !done.get() {
            leader.instance.reload().await.unwrap();
        }
    };
    let altering = async {
        for round in 0..100 {
            admin.batch_execute("ALTER SYSTEM SET work_mem = '77MB'").await.unwrap();
            leader.instance.remove_overrides(Server::Running).await.unwrap();
            let found = leader.instance.overrides().unwrap_or_else(|| panic!("round {round} is not reported"));
            assert_eq!(found.listed(), "work_mem");
            leader.instance.forget_overrides(&found).unwrap();
        }
        done.set(true);
    };
    tokio::join!(reloading, altering);
}

#[tokio::test]
async fn a_setting_that_is_removed_while_the_earlier_ones_are_saved_is_not_forgotten() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let admin = leader.admin().await;
    let removed = async |setting: &str| {
        admin.batch_execute(&format!("ALTER SYSTEM SET {setting}")).await.unwrap();
        leader.instance.remove_overrides(Server::Running).await.unwrap();
        leader.instance.overrides().unwrap()
    };
    let (saved, both) = (removed("work_mem = '77MB'").await, removed("jit = off").await);
    leader.instance.forget_overrides(&saved).unwrap();
    assert_eq!(leader.instance.overrides().unwrap().listed(), "jit, work_mem");
    leader.instance.forget_overrides(&both).unwrap();
    assert_eq!(leader.instance.overrides(), None);
}
