//! Rented servers with a private and a public address. Connection strings name the public ones, where only the gateways listen.

use crate::support::{Bed, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use tokio::net::TcpStream;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_use_all_three_public_addresses_and_outlast_the_loss_of_the_first() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 3, ..Setup::default() }).await?;
    let public = |node: usize| format!("127.0.{node}.2");
    for node in bed.nodes() {
        let text = std::fs::read_to_string(node.config())?;
        std::fs::write(node.config(), format!("client_address = \"{}\"\n{text}", public(node.number)))?;
    }
    bed.found_and_join().await?;
    let ports = bed.create_cluster(&ClusterSpec::named("app")).await?.ports;

    let view = bed.connection("app").await?;
    let sorted = |hosts: &[String]| Vec::from_iter(std::collections::BTreeSet::from_iter(hosts.iter().cloned()));
    assert_eq!(sorted(&view.read_write.hosts), [1, 2, 3].map(public));
    assert_eq!(sorted(&view.direct.hosts), [1, 2, 3].map(|node| bed.node(node).host.clone()));
    assert_eq!(sorted(&view.private_hosts), sorted(&view.direct.hosts));
    bed.run_command("psql app -- -c SELECT").await?;
    bed.run_command("cluster connection app --save @/saved").await?;
    for node in 1..=3 {
        ensure!(TcpStream::connect((public(node), ports.postgres)).await.is_err(), "a member listens in public");
        let ca = bed.folder().join("saved/ca.pem");
        let server = format!(
            "host={} port={} user=app dbname=app sslmode=verify-full sslrootcert={}",
            public(node),
            ports.read_write,
            ca.display()
        );
        let psql = pgstead_cluster_tests::postgres_bin()?.join("psql");
        let logs_in = async || {
            let said =
                pgstead_cluster_tests::run(&psql, &["-Xwc", "SELECT", &server], &[("PGPASSWORD", &view.password)])
                    .await;
            said.and_then(|said| said.output()).map_err(|error| error.to_string())
        };
        bed.wait_for("psql verifies the public address", SOON, logs_in).await?;
    }

    ensure!(bed.run_command("node show n2").await?.contains(&format!("for clients {}", public(2))));
    bed.run_command("follower add app far --save @/far").await?;
    let script = std::fs::read_to_string(bed.folder().join("far/follow.sh"))?;
    ensure!(script.contains(&format!("host={},{} ", view.read_write.hosts.join(","), view.private_hosts.join(","))));
    bed.run_command("follower remove app far").await?;
    bed.expect_refusal("cluster update app --server-name none", "--no-server-names").await?;

    let writers = bed.writers().await?;
    let first = (1..=3).find(|node| public(*node) == view.read_write.hosts[0]).expect("all three are listed");
    bed.kill_node(first)?;
    bed.all_write_again(&writers, SOON).await?;
    bed.start_daemon(first)?;
    bed.nothing_is_lost(writers).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_client_address_is_named_with_the_strings() -> anyhow::Result<()> {
    let mut bed = Bed::prepared(Setup { nodes: 2, ..Setup::default() }).await?;
    for node in bed.nodes() {
        let text = std::fs::read_to_string(node.config())?;
        std::fs::write(node.config(), format!("client_address = \"127.0.1.2\"\n{text}"))?;
    }
    bed.found_and_join().await?;
    bed.create("app", "--members 2").await?;
    let warns = async || match bed.pgstead(&["cluster", "connection", "app"]).await {
        Ok(said) if said.stderr.matches("has no client_address").count() == 1 => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the strings come with a warning", SOON, warns).await
}
