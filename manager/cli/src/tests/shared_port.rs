//! The shared port, from the command line to the record.

use super::{Backend, deployment};

#[tokio::test]
async fn the_shared_port_says_what_its_clusters_still_need() {
    let all = deployment().await;
    let said = all.run("shared-port enable").await;
    assert!(said.out.contains("the shared port is 5432") && said.err.contains("no cluster allows"), "{}", said.err);

    all.run("cluster update app --gateway shared_port=true --no-wait").await.result.unwrap();
    let said = all.run("shared-port show").await;
    assert!(said.out.contains("app: options='-c pgstead.cluster=app'"), "{}", said.out);
    assert!(said.err.contains("no host name chooses cluster app"), "{}", said.err);
    all.run("dns enable --domain pg.internal").await.result.unwrap();
    let shown = all.run("shared-port show --output json").await.json();
    assert!(shown["clusters"][0]["server_names"][0] == "app.pg.internal" && shown["warnings"].is_null(), "{shown}");

    let record = all.fake.record();
    let taken = [record.deployment.as_ref().unwrap().port_first, record.nodes.values().next().unwrap().port];
    for port in taken {
        assert!(all.run(&format!("shared-port enable --port {port}")).await.result.is_err(), "{port}");
    }
    assert!(all.run("shared-port enable --port 5433").await.err.contains("port 5432 is closed"));
    assert!(all.run("shared-port disable").await.out.contains("closed"));
    assert_eq!(all.fake.record().network.shared_port, None);
}
