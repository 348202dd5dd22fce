//! A cluster's names, as `dig` sees them, and as psql does through unbound while the leader's region is lost.

use super::in_prepared_regions;
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Line, ROUTER, Said, Spawned, Wan};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::Survive;
use std::io::Write;
use std::path::PathBuf;

/// The application's host, in region c.
const CLIENT: usize = 9;
const UNBOUND: &str = r#"server:
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    verbosity: 0
    do-ip6: no
    interface: 127.0.0.1
    local-zone: "." refuse
"#;

async fn dig(wan: &Wan, node: usize, words: &str) -> anyhow::Result<String> {
    let line = format!("dig -r @{} -p 7453 {words}", wan.address(node));
    Ok(wan.run(ROUTER, &Vec::from_iter(line.split(' '))).await?.output()?.trim().to_string())
}

async fn answers(bed: &Bed, wan: &Wan, node: usize, words: &str, wanted: &str) -> anyhow::Result<()> {
    let has = async || match dig(wan, node, words).await {
        Ok(said) if said == wanted || wanted.starts_with("status") && said.contains(wanted) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("node {node} answers {words} with {wanted}"), SOON, has).await
}

/// Starts unbound on the client's host, with the lines that `pgstead dns enable` has printed.
fn start_unbound(bed: &Bed, wan: &Wan, printed: &str) -> anyhow::Result<Spawned> {
    let lines = printed.split("\n\n").find(|part| part.starts_with("# unbound")).context("no lines for unbound")?;
    let config = bed.folder().join("unbound.conf");
    std::fs::write(&config, format!("{UNBOUND}{lines}\n"))?;
    wan.spawn(CLIENT, &["unbound", "-d", "-c", &config.to_string_lossy()])
}

/// Runs psql on the client's host. It has a `resolv.conf` of its own there, in a mount namespace.
async fn psql(bed: &Bed, wan: &Wan, uri: &str, sql: &str) -> anyhow::Result<Said> {
    let resolver = bed.folder().join("resolv.conf");
    std::fs::write(&resolver, "nameserver 127.0.0.1\n")?;
    let script = r#"mount --bind "$0" /etc/resolv.conf && exec psql -XAtq -d "$1" -c "$2""#;
    wan.run(CLIENT, &["unshare", "--mount", "sh", "-c", script, &resolver.to_string_lossy(), uri, sql]).await
}

fn ca_file(bed: &Bed) -> PathBuf {
    bed.folder().join("app-ca.pem")
}

async fn uri(bed: &Bed, options: &[&str]) -> anyhow::Result<String> {
    let ca = ca_file(bed).display().to_string();
    let words = [&["cluster", "connection", "app", "--format", "uri", "--ca-file", &ca], options].concat();
    let uri = bed.pgstead(&words).await?.output()?.trim().to_string();
    ensure!(uri.contains("sslmode=verify-full"));
    Ok(uri)
}

/// Repeats the statement until it succeeds. No attempt may meet a wrong certificate or a standby.
async fn until_done(bed: &Bed, wan: &Wan, uri: &str, sql: &str) -> anyhow::Result<String> {
    let attempt = async || match psql(bed, wan, uri, sql).await.map_err(|error| error.to_string())? {
        said if said.succeeded() || said.stderr.contains("certificate") || said.stderr.contains("read-only") => {
            Ok(said)
        }
        said => Err(said.stderr),
    };
    Ok(bed.wait_for(sql, SOON, attempt).await?.output()?.trim().to_string())
}

#[test]
fn one_name_leads_to_the_leader_before_and_after_the_loss_of_its_region() -> anyhow::Result<()> {
    in_prepared_regions("abc", async |mut bed, wan| {
        for node in 1..=3 {
            let mut config = std::fs::OpenOptions::new().append(true).open(bed.node(node).config())?;
            writeln!(config, "\n[dns]\nlisten = \"{}:7453\"", wan.address(node))?;
        }
        bed.found_and_join().await?;
        wan.add_host('c', CLIENT)?;
        bed.create_cluster(&ClusterSpec { members: 3, survive: Survive::Region, ..ClusterSpec::named("app") }).await?;
        bed.lead_from(1).await?;
        for (one, other, rtt_ms) in [('a', 'b', 60), ('a', 'c', 10), ('b', 'c', 30)] {
            wan.set_line(one, other, Line::of_ms(rtt_ms));
        }
        let [a, b, c] = [1, 2, 3].map(|node| wan.address(node));
        let view = bed.connection("app").await?;
        std::fs::write(ca_file(&bed), &view.ca_pem)?;
        let refused = bed.pgstead(&["dns", "enable", "--domain", "pg..internal"]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains("no DNS name"), "{refused:?}");

        // Gateways and members prove the names as soon as the command has returned.
        let enabled = bed.pgstead(&["dns", "enable", "--domain", "PG.internal."]).await?;
        ensure!(enabled.succeeded() && enabled.stderr.is_empty(), "{enabled:?}");
        let (gateway, member) = (view.read_write.port, view.direct.port);
        for (name, address, port) in [
            ("leader.app", &a, member),
            ("replicas.app", &b, member),
            ("app", &c, gateway),
            ("c.ro.app", &b, view.read_only.port),
        ] {
            let login = format!("user={} password={} dbname={}", view.user, view.password, view.database);
            let verify = format!("sslmode=verify-full sslrootcert={}", ca_file(&bed).display());
            let conninfo = format!("host={name}.pg.internal hostaddr={address} port={port} {login} {verify}");
            psql(&bed, &wan, &conninfo, "select").await?.output().context(name)?;
        }
        for node in 1..=3 {
            answers(&bed, &wan, node, "+short app.pg.internal", &a).await?;
            answers(&bed, &wan, node, "+short +tcp c.app.pg.internal", &c).await?;
            answers(&bed, &wan, node, "+short replicas.app.pg.internal", &format!("{b}\n{c}")).await?;
        }
        let near_first = async || match uri(&bed, &["--hosts", "--from-region", "b"]).await {
            Ok(uri) if uri.contains(&format!("@{b}:{gateway},{c}:{gateway},{a}:{gateway}/")) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("near hosts come first", SOON, near_first).await?;

        let _unbound = start_unbound(&bed, &wan, &enabled.stdout)?;
        let by_name = uri(&bed, &[]).await?;
        ensure!(by_name.contains(&format!("@app.pg.internal:{gateway}/")));
        until_done(&bed, &wan, &by_name, "create table if not exists kept as select 1 as id").await?;

        // On the shared port, the name alone chooses the cluster and the kind of session.
        bed.pgstead(&["shared-port", "enable"]).await?.output()?;
        bed.pgstead(&["cluster", "update", "app", "--gateway", "shared_port=true"]).await?.output()?;
        let near_reads = uri(&bed, &["--from-region", "c", "--endpoint", "read-only"]).await?;
        ensure!(near_reads.contains("@c.ro.app.pg.internal:5432/"));
        ensure!(until_done(&bed, &wan, &near_reads, "select pg_is_in_recovery()").await? == "t");
        let by_name = uri(&bed, &[]).await?;
        ensure!(by_name.contains("@app.pg.internal:5432/"));
        until_done(&bed, &wan, &by_name, "insert into kept values (2)").await?;

        // The first attempts dial the silent host. Each would wait for the 20 s of the printed string.
        let by_name = format!("{by_name}&connect_timeout=3");
        wan.cut('a', 'b');
        wan.cut('a', 'c');
        // A node that is cut off would name only itself. After a failure, resolvers ask another one.
        answers(&bed, &wan, 1, "b.app.pg.internal", "status: SERVFAIL").await?;
        bed.kill_node(1)?;
        let lost_at = Tick::now();
        until_done(&bed, &wan, &by_name, "insert into kept values (3)").await?;
        println!("psql wrote by name again {:?} after the loss of the leader's region", Tick::now().since(lost_at));
        ensure!(until_done(&bed, &wan, &by_name, "select count(distinct id) from kept").await? == "3");
        let leader = wan.address(bed.leader_leaves("app", 1).await?);
        for node in [2, 3] {
            answers(&bed, &wan, node, "+short app.pg.internal", &leader).await?;
            answers(&bed, &wan, node, "+short leader.app.pg.internal", &leader).await?;
            answers(&bed, &wan, node, "+short a.app.pg.internal", &c).await?;
        }

        bed.pgstead(&["dns", "disable"]).await?.output()?;
        answers(&bed, &wan, 3, "app.pg.internal", "status: REFUSED").await?;
        let again = bed.pgstead(&["dns", "enable", "--domain", "pg.internal"]).await?;
        ensure!(again.succeeded() && again.stderr.contains(&bed.node(1).name), "{again:?}");

        // Names need neither a quorum nor the daemon.
        bed.kill_daemon(3)?;
        for node in [2, 3] {
            answers(&bed, &wan, node, "+short leader.app.pg.internal", &leader).await?;
        }
        Ok(())
    })
}
