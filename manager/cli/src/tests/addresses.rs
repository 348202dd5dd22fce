//! `address`: its refusals, its list, and BIRD's configuration.

use super::deployment;

#[tokio::test]
async fn an_address_is_added_listed_and_removed_and_mistakes_change_nothing() {
    let all = deployment().await;
    let add = "address add db 192.0.2.10 --anycast --no-wait --name DB.example.com.";
    for _ in 0..2 {
        all.run(add).await.result.unwrap();
    }
    let before = all.run("address list --output json").await.json();
    assert_eq!(
        (&before[0]["names"][0], &before[0]["nodes"][0]["state"]),
        (&"db.example.com".into(), &"unknown".into())
    );
    for (mistake, advice) in [
        ("add db 192.0.2.11 --anycast", "pgstead address remove db"),
        ("add db 192.0.2.10 --floating", "pgstead address remove db"),
        ("add other 192.0.2.10 --anycast", "is the shared address db"),
        ("add other 192.0.2.11 --anycast --name n1.example", "is the host of node n1"),
        ("add other 127.0.0.1 --anycast", "unicast"),
        ("add other 2001:db8::1 --floating", "IPv4"),
        ("remove other", "other"),
        ("bird other --neighbor 10.0.0.1 --as 1 --peer-as 2", "pgstead address list"),
        ("bird db --neighbor 2001:db8::1 --as 1 --peer-as 2", "IP version"),
    ] {
        let failure = all.run(&format!("address {mistake}")).await.result.unwrap_err();
        assert!(failure.message.contains(advice), "{mistake}: {}", failure.message);
    }
    assert_eq!(all.run("address list --output json").await.json(), before);
    assert!(all.run("address list").await.out.contains(" none"));
    all.run("address remove db").await.result.unwrap();
    assert!(all.run("address list").await.out.starts_with("no shared addresses"));
}

#[tokio::test]
async fn bird_gets_only_the_named_anycast_addresses_and_a_session_for_each_neighbor() {
    let all = deployment().await;
    for address in ["db 192.0.2.10 --anycast", "other 192.0.2.11 --anycast", "lan 10.0.0.100 --floating"] {
        all.run(&format!("address add {address} --no-wait")).await.result.unwrap();
    }
    let options = "--neighbor 10.0.0.1 --neighbor 10.0.0.2 --as 64513 --peer-as 64512 --no-bfd";
    let text = all.run(&format!("address bird db {options}")).await.out;
    assert!(text.contains("[ 192.0.2.10/32 ]") && !text.contains("bfd"), "{text}");
    assert_eq!((text.matches("protocol bgp").count(), text.matches("hold time 9;").count()), (2, 2));
    let failure = all.run(&format!("address bird lan {options}")).await.result.unwrap_err();
    assert!(failure.message.contains("needs no BIRD"));
}
