//! The mesh's routes: bad input, and the stages from enabling to disabling.

use super::{get, router, send_as};
use crate::Backend;
use crate::fake::{Fake, TOKEN, node, record};
use pgstead_types::network::mesh::{MeshChange, MeshNode, MeshOffer, MeshSettings, NETWORK_DEFAULT};
use pgstead_types::network::settings::NetworkChange;
use serde_json::{Value, json};

/// Only n1 has an endpoint.
fn offer(number: u8) -> MeshOffer {
    let address = [192, 0, 2, number].into();
    let public_key = format!("{}{number}=", "A".repeat(42));
    MeshOffer { public_key, address, endpoint: (number == 1).then_some(std::net::SocketAddr::from((address, 7481))) }
}

#[tokio::test]
async fn a_mesh_goes_through_its_stages_and_refuses_bad_values() {
    let fake = Fake::new(1);
    let api = router(&fake);
    let put = async |body: Value| send_as(&api, TOKEN, "PUT", "/v1/mesh", &body).await;
    let stage = async || get(&api, "/v1/mesh").await.json()["stage"].clone();
    let change = async |change| fake.network().change_network(NetworkChange::Mesh(change)).await;
    for bad in [json!({ "network": "8.8.0.0/16" }), json!({ "network": "10.77.0.0/24" }), json!({ "mtu_bytes": 100 })] {
        assert_eq!(put(bad).await.problem(), "invalid");
    }
    assert!(change(MeshChange::Offer { node: node(1), offer: Some(offer(1)) }).await.is_err());
    assert_eq!(stage().await, "disabled");

    assert_eq!(put(json!({ "mtu_bytes": 1400 })).await.json()["stage"], "proving");
    assert_eq!(put(json!({})).await.json()["mtu_bytes"], 1400);
    assert!(put(json!({ "network": "10.78.0.0/16" })).await.detail().contains("mesh disable"));
    let nodes = [(node(1), 1), (node(2), 2), (node(3), 3)];
    for (node, number) in nodes {
        change(MeshChange::Offer { node, offer: Some(offer(number)) }).await.unwrap();
    }
    for taken in [offer(1), MeshOffer { address: [10, 77, 0, 9].into(), ..offer(2) }] {
        assert!(change(MeshChange::Offer { node: node(2), offer: Some(taken) }).await.is_err());
    }
    for ((node, _), expected) in nodes.into_iter().zip(["changing_over", "changing_over", "on"]) {
        assert!(!fake.record().network.has_mesh());
        change(MeshChange::ChangeOver { node }).await.unwrap();
        assert_eq!(stage().await, expected);
    }
    assert!(fake.record().network.has_mesh());
    assert_eq!(get(&api, "/v1/mesh").await.json()["tunnels"].as_array().unwrap().len(), 3);

    assert_eq!(send_as(&api, TOKEN, "DELETE", "/v1/mesh", &Value::Null).await.json()["stage"], "disabled");
    assert!(fake.record().network.is_unused());
}

#[test]
fn the_forecast_counts_the_loss_of_the_only_relay() {
    let mut record = record();
    for (id, region) in [(node(1), "a"), (node(2), "b"), (node(3), "c")] {
        record.nodes.get_mut(&id).unwrap().region = region.to_string();
    }
    let observed = crate::fake::observations(&record);
    let raft = crate::RaftSeen { voters: [node(1), node(2), node(3)].into(), no_quorum: None };
    let survived = |record: &pgstead_types::record::Record| {
        let world = crate::view::World {
            record,
            observed: Some(&observed),
            answering: node(1),
            controller: Some(node(1)),
            raft: &raft,
        };
        let losses = crate::view::ClusterView::new(&world, &record.clusters[&crate::fake::APP]).losses;
        Vec::from_iter(losses.iter().filter(|loss| loss.zone.is_none()).map(|loss| loss.effect.is_survived()))
    };
    assert_eq!(survived(&record), [true, true, true]);
    let entry = |(id, number)| (id, MeshNode { number, has_changed_over: true, offer: offer(number) });
    let nodes = [(node(1), 1), (node(2), 2), (node(3), 3)].into_iter().map(entry).collect();
    record.network.mesh = Some(MeshSettings { network: NETWORK_DEFAULT, mtu: 1280, is_on: true, nodes });
    assert_eq!(survived(&record), [false, true, true]);
}
