//! Tests the spec's `[clients]` on real nodes: every login method through a gateway, changes of the rules, and a cluster that admits no client.

use super::directory::{self, Authority, Directory};
use crate::support::{Bed, LATER, SOON, session, started_at};
use anyhow::{Context, ensure};
use pgstead_api::ConnectionParams;
use pgstead_api::view::ConnectionView;
use pgstead_cluster_tests::{Said, postgres_bin, run};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use tokio::net::TcpSocket;
use tokio_postgres::{Client, NoTls};

/// The only address from which `erp` may connect. Gateways and all other clients have other addresses.
const ERP_HOST: &str = "127.9.0.7";

async fn command(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&line.split(' ').collect::<Vec<_>>()).await?.output().with_context(|| line.to_string())
}

/// Returns stdout and stderr of a change of `[clients]`.
async fn update(bed: &Bed, clients: &Value, options: &[&str]) -> anyhow::Result<String> {
    let args = [&["cluster", "update", "app", "--file", "-"][..], options].concat();
    let said = bed.pgstead_with(&args, &json!({ "clients": clients }).to_string()).await?;
    let notes = said.stderr.clone();
    Ok(said.output()? + &notes)
}

async fn psql(bed: &Bed, port: u16, options: &str, password: &str) -> anyhow::Result<Said> {
    let (host, folder) = (&bed.node(1).host, bed.folder().display());
    let to =
        format!("host={host} port={port} dbname=app sslmode=verify-full sslrootcert={folder}/app-ca.pem {options}");
    run(&postgres_bin()?.join("psql"), &["-XwAtc", "SELECT current_user", &to], &[("PGPASSWORD", password)]).await
}

fn is_refused(said: &Said, why: &str) -> anyhow::Result<()> {
    ensure!(!said.succeeded() && said.stderr.contains(why), "expected {why:?}, found {said:?}");
    Ok(())
}

async fn without_tls(from: &str, to: &ConnectionView) -> anyhow::Result<Client> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(from.parse()?, 0))?;
    let stream = socket.connect(SocketAddr::new(to.read_write.hosts[0].parse::<IpAddr>()?, to.read_write.port)).await?;
    let mut options = tokio_postgres::Config::new();
    options.user(&to.user).password(&to.password).dbname(&to.database);
    let (client, connection) = options.connect_raw(stream, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn stored_password(bed: &Bed, role: &str) -> anyhow::Result<String> {
    let query = format!("SELECT left(rolpassword, 3) FROM pg_authid WHERE rolname = '{role}'");
    Ok(bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", &query]).await?.output()?.trim().to_string())
}

async fn has_ended(bed: &Bed, client: &Client) -> anyhow::Result<()> {
    let ended = async || if client.is_closed() { Ok(()) } else { Err("it is open".to_string()) };
    bed.wait_for("a refused session has ended", SOON, ended).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_works_through_a_gateway_and_a_change_ends_refused_sessions() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let spec = "members = 1\n[roles]\nerp = {}\netl = {}\nann = {}\n";
    bed.pgstead_with(&["cluster", "create", "app", "--file", "-"], spec).await?.output()?;
    let (app, folder) = (bed.connection("app").await?, bed.folder());
    let erp = bed
        .client()?
        .connection_of("app", &ConnectionParams { role: Some("erp".into()), ..Default::default() })
        .await?;
    let (gateway, direct) = (app.read_write.port, app.direct.port);
    std::fs::write(folder.join("app-ca.pem"), &app.ca_pem)?;
    let (ours, foreign) = (Authority::new("ours")?, Authority::new("foreign")?);
    let server = Directory::start(folder, &ours).await?;
    let through_gateway = session(&bed.read_write("app").await?).await?;
    let started = started_at(&through_gateway).await?;

    let mut rules = json!({
        "allow": [
            { "from": ["127.0.0.0/16"], "roles": ["app", "etl", "ann", "misspelled"] },
            { "from": [ERP_HOST], "roles": ["erp"], "databases": ["app"], "tls": "optional" },
        ],
        "methods": { "erp": "md5", "etl": "cert", "ann": "ldap" },
        "client_ca": ours.pem(),
        "ldap": { "url": server.start_tls_url, "ca": ours.pem(), "dn": "uid=%u,dc=corp" },
    });
    ensure!(update(&bed, &rules, &[]).await?.contains("\"misspelled\", which does not exist"));
    psql(&bed, gateway, "user=app channel_binding=require", &app.password).await?.output()?;

    // md5, without TLS from one address only.
    ensure!(stored_password(&bed, "erp").await? == "md5");
    let plain = without_tls(ERP_HOST, &erp).await?;
    ensure!(without_tls("127.9.0.8", &erp).await.is_err() && without_tls("127.0.0.1", &app).await.is_err());
    is_refused(&psql(&bed, gateway, "user=erp", &erp.password).await?, "no rule in [clients]")?;
    is_refused(&psql(&bed, direct, "user=erp", &erp.password).await?, "requires a valid client certificate")?;
    let listed = bed.client()?.clients("app").await?.sessions;
    ensure!(
        listed.iter().any(|one| one.role == "erp" && one.address == ERP_HOST && one.gateway.is_some()),
        "{listed:?}"
    );
    ensure!(command(&bed, "cluster clients app").await?.contains("erp = md5"));
    let verdict = command(&bed, &format!("cluster clients app --from {ERP_HOST} --role erp")).await?;
    ensure!(verdict.starts_with("admitted: rule 2") && verdict.contains("md5"), "{verdict}");
    ensure!(command(&bed, "cluster clients app --from 10.0.0.1 --role erp").await?.starts_with("refused"));

    // Certificates.
    let with_certificate =
        |name: &str| format!("user=etl sslcert={0}/{name}.crt sslkey={0}/{name}.key", folder.display());
    ours.issue(folder, "etl")?;
    ours.issue(folder, "other")?;
    ensure!(psql(&bed, gateway, &with_certificate("etl"), "").await?.output()?.trim() == "etl");
    is_refused(&psql(&bed, gateway, &with_certificate("other"), "").await?, "certificate")?;
    is_refused(&psql(&bed, gateway, "user=etl", "").await?, "certificate")?;
    foreign.issue(folder, "etl")?;
    is_refused(&psql(&bed, gateway, &with_certificate("etl"), "").await?, "certificate")?;

    // LDAP, also while the directory hangs.
    let as_ann = async || psql(&bed, gateway, "user=ann", directory::PASSWORD).await;
    ensure!(as_ann().await?.output()?.trim() == directory::USER);
    is_refused(&psql(&bed, gateway, "user=ann", "wrong").await?, "LDAP authentication failed")?;
    server.signal(Signal::STOP)?;
    let mut waiting = std::pin::pin!(as_ann());
    let others = async {
        for _ in 0..3 {
            psql(&bed, gateway, "user=app", &app.password).await?.output()?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        said = &mut waiting => anyhow::bail!("other roles waited for the LDAP login: {said:?}"),
        done = others => done?,
    }
    is_refused(&waiting.await?, "LDAP authentication failed")?;
    server.signal(Signal::CONT)?;
    rules["ldap"]["url"] = json!(server.ldaps_url);
    update(&bed, &rules, &[]).await?;
    as_ann().await?.output()?;
    rules["ldap"]["ca"] = json!(foreign.pem());
    update(&bed, &rules, &[]).await?;
    is_refused(&as_ann().await?, "LDAP authentication failed")?;
    ensure!(started_at(&through_gateway).await? == started, "Postgres was restarted");

    // New rules end exactly the sessions that they refuse.
    let on_member = session(&bed.direct("app").await?).await?;
    let only_erp = json!({ "allow": [rules["allow"][1]] });
    let planned = update(&bed, &only_erp, &["--dry-run"]).await?;
    let ended = planned.split_once("ends these sessions").with_context(|| planned.clone())?.1;
    ensure!(ended.contains("direct") && !ended.contains(ERP_HOST), "{planned}");
    started_at(&on_member).await?;
    // This statement survives a gateway's cancels, so the member must terminate it.
    let stubborn = session(&bed.read_write("app").await?).await?;
    let endless =
        "DO $$ BEGIN LOOP BEGIN PERFORM pg_sleep(600); EXCEPTION WHEN query_canceled THEN END; END LOOP; END $$";
    let endless = tokio::spawn(async move { stubborn.batch_execute(endless).await });
    let sleepers_are = async |count: &str| {
        let query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND usename = 'app'";
        match bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", query]).await.and_then(Said::output) {
            Ok(found) if found.trim() == count => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    bed.wait_for("the statement runs", SOON, async || sleepers_are("1").await).await?;
    update(&bed, &only_erp, &[]).await?;
    bed.wait_for("its backend is gone", SOON, async || sleepers_are("0").await).await?;
    ensure!(endless.await?.is_err());
    has_ended(&bed, &on_member).await?;
    has_ended(&bed, &through_gateway).await?;
    started_at(&plain).await?;
    let is_scram = async || match stored_password(&bed, "erp").await {
        Ok(stored) if stored == "SCR" => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the password of erp is stored for SCRAM again", SOON, is_scram).await?;
    without_tls(ERP_HOST, &erp).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_admits_no_client_fails_over_and_is_backed_up_and_restored() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(3).await?;
    let folder = bed.folder().display();
    std::fs::write(bed.folder().join("key"), command(&bed, "repository new-key").await?)?;
    command(&bed, &format!("repository add near --url {folder}/near --recovery-key-file {folder}/key")).await?;
    session(&bed.read_write("app").await?).await?.batch_execute("CREATE TABLE t AS SELECT 7 AS id").await?;
    let warned = update(&bed, &json!({ "allow": [] }), &["--repository", "near"]).await?;
    ensure!(warned.contains("no client can connect"), "{warned}");

    bed.wait_healthy("app", LATER).await?;
    bed.crash_leader("app").await?;
    let view = bed.wait_healthy("app", LATER).await?;
    ensure!(view.findings.iter().all(|finding| finding.code != "login_fails"), "{:?}", view.findings);
    ensure!(bed.read_write("app").await?.connect().await.is_err() && bed.direct("app").await?.connect().await.is_err());

    command(&bed, "backup create app").await?;
    command(&bed, "cluster restore app copy --latest").await?;
    ensure!(bed.client()?.clients("copy").await?.rules.allow == Some(Vec::new()), "the copy admits clients");
    bed.pgstead_with(&["cluster", "update", "copy", "--file", "-"], "[clients]\n").await?.output()?;
    let row = session(&bed.read_write("copy").await?).await?.query_one("SELECT id FROM t", &[]).await?;
    ensure!(row.get::<_, i32>(0) == 7);
    Ok(())
}
