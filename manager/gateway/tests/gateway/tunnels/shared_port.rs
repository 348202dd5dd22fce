//! One port for all clusters, on a node and on an edge.

use super::{APP, EDGE, assert_cancels, at, change, listed, start_gateway, start_pair};
use crate::own_leaves::named;
use crate::pair::value;
use crate::postgres::PASSWORD;
use crate::raw::Raw;
use crate::world::free_port;
use pgstead_types::{ClusterId, Secret};
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

const UNVERIFIED: &str = "sslmode=require sslrootcert=/nonexistent";

#[tokio::test(flavor = "multi_thread")]
async fn a_name_or_an_option_chooses_a_cluster_that_consents() {
    let (mut pair, port) = (start_pair().await, free_port());
    let mut params = named("gateway");
    for name in ["app.pg.test", "*.app.pg.test", "db.example.com"] {
        params.subject_alt_names.push(rcgen::SanType::DnsName(name.try_into().unwrap()));
    }
    let leaf = pair.ca.sign(&params);
    change(&mut pair.world, |routes| {
        let route = &mut routes.clusters[0];
        (route.certificate_pem, route.key_pem) = (leaf.certificate_pem, Secret::new(leaf.key_pem));
        // `hr` gives no consent.
        let (mut hr, mut hr_listed) = (route.clone(), listed(routes).clone());
        (hr.cluster, hr.name, hr_listed.name) = (ClusterId::from_u128(2), "hr".into(), "hr".into());
        (hr.read_write, hr.read_only) = (String::new(), String::new());
        routes.network.directory.clusters.insert(hr.cluster, hr_listed);
        routes.clusters.push(hr);
        let (spec, directory) = (&mut routes.clusters[0].sessions.spec, &mut routes.network.directory);
        (directory.settings.shared_port, directory.settings.domain) = (Some(port), Some("pg.test".into()));
        let app = directory.clusters.get_mut(&APP).unwrap();
        (spec.shared_port, spec.edges, app.on_shared_port, app.on_edges) = (true, true, true, true);
        app.names = vec!["db.example.com".into()];
    })
    .await;
    let _edge = start_gateway(&pair, EDGE).await;
    let address = format!("127.0.0.1:{port}");

    for host in ["127.0.0.1", "127.0.0.3"] {
        let by_option = format!("{UNVERIFIED} options=--pgstead.cluster=app");
        for (options, expected) in [
            ("host=app.pg.test", Ok("f")),
            ("host=ro.app.pg.test", Ok("t")),
            ("host=db.example.com", Ok("f")),
            ("host=db.example.com options=--pgstead.access=read-only", Ok("t")),
            (by_option.as_str(), Ok("f")),
            ("host=app.pg.test options=--pgstead.cluster=hr", Err("pgstead.cluster contradicts the host name")),
            ("host=hr.pg.test", Err("certificate verify failed")),
            (UNVERIFIED, Err("names none of its clusters")),
            ("sslmode=disable options=--pgstead.cluster=hr", Err("serves no cluster named \"hr\"")),
            ("sslmode=disable options=--pgstead.cluster=app", Err("requires TLS")),
        ] {
            let conninfo = format!("{} user=app hostaddr={host} {options}", pair.world.conninfo(&address));
            let said = pair.world.psql(&conninfo, "select pg_is_in_recovery()").await;
            let fits = match (&said, expected) {
                (Ok(said), Ok(expected)) => said == expected,
                (Err(said), Err(expected)) => said.contains(expected),
                _ => false,
            };
            assert!(fits, "{host} {options}: {said:?}");
        }

        let mut tls = pair.world.rustls_client();
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
        let mut config = tokio_postgres::Config::new();
        config.host("ro.app.pg.test").hostaddr(host.parse().unwrap()).port(port);
        config.user("app").dbname("postgres").password(PASSWORD);
        config.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
        let (client, connection) = config.connect(MakeRustlsConnect::new(tls)).await.unwrap();
        tokio::spawn(connection);
        assert_eq!(value(&client, "select pg_is_in_recovery()").await.unwrap(), "t");
    }

    // A cancel names no cluster.
    let mut own_port =
        Raw::log_in(&pair.world, &pair.world.read_write(), &[("user", "app"), ("database", "postgres")]).await;
    assert_cancels(&pair, &mut own_port, &address).await;
    assert_cancels(&pair, &mut own_port, &at(EDGE, &address)).await;
    let conninfo = format!("{} user=app options=--pgstead.cluster=hr", pair.world.conninfo(&pair.world.read_write()));
    assert!(pair.world.psql(&conninfo, "select 1").await.unwrap_err().contains("contradicts the port"));

    let mut config = tokio_postgres::Config::new();
    config.host("app.pg.test").hostaddr([127, 0, 0, 1].into()).port(port);
    config.user("app").dbname("postgres").password(PASSWORD);
    let (_client, connection) = config.connect(pair.world.tls()).await.unwrap();
    let connection = tokio::spawn(connection);
    pair.world.push(|route| route.sessions.spec.shared_port = false).await;
    let ended = crate::world::soon("the session ends", connection).await.unwrap().unwrap_err();
    assert!(format!("{ended:?}").contains("takes no clients on the shared port"), "{ended:?}");
    assert_eq!(own_port.value("select 1").await, "1");
}
