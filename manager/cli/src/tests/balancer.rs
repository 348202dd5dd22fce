//! The support for load balancers, from the command line to the record.

use super::{Backend, deployment};
use pgstead_types::WallTime;
use pgstead_types::record::Command;

#[tokio::test]
async fn the_health_port_is_kept_apart_and_no_list_trusts_every_address() {
    let all = deployment().await;
    let said = all.run("balancer enable --proxy-from 10.0.0.5,fd00::/64 --cluster shop").await;
    assert!(said.out.contains("on port 8008") && said.out.contains("from 10.0.0.5/32, fd00::/64"), "{}", said.out);
    assert!(said.err.contains("there is no cluster shop"), "{}", said.err);
    all.run("shared-port enable").await.result.unwrap();
    let before = all.fake.record().network.clone();
    for refused in [
        "balancer enable --proxy-from 0.0.0.0/0",
        "balancer enable --cluster Shop",
        "balancer enable --health-port 5432",
        "balancer enable --cluster shop --host-port 5432",
        "balancer enable --cluster shop --host-port 8008",
        "shared-port enable --port 8008",
        "ports add 8000-8100",
    ] {
        assert!(all.run(refused).await.result.is_err(), "{refused}");
    }
    assert_eq!(all.fake.record().network, before);
    assert!(all.run("balancer enable --cluster shop --host-port 5433").await.result.is_err(), "older hosts lack it");
    all.fake.record_command(Command::BeginSites { at: WallTime(0) }).await.unwrap();
    assert!(all.run("balancer enable --cluster shop --host-port 5433").await.out.contains("port 5433 leads to"));
    assert!(all.run("shared-port enable --port 5433").await.result.is_err());
    assert!(all.run("balancer enable").await.out.contains("take no PROXY headers"));
    all.run("balancer disable").await.result.unwrap();
    assert!(all.run("balancer show --output json").await.json()["health_port"].is_null());
}
