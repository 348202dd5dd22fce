//! What an adoption would change for clients and for the archive, and what could lengthen its pause.

use super::super::steps::*;
use super::Old;
use crate::support::SOON;
use anyhow::{Context, ensure};
use pgstead_api::view::ConnectionView;
use pgstead_cluster_tests::{ForeignPostgres, Target, postgres_bin};
use std::collections::BTreeSet;
use tokio::net::{TcpListener, TcpStream};

const ROLES: &str = "CREATE ROLE admins; CREATE ROLE readers; CREATE ROLE staff IN ROLE readers;
    CREATE ROLE ann LOGIN PASSWORD 'foreign-secret' IN ROLE admins; CREATE ROLE bob LOGIN PASSWORD 'foreign-secret' IN ROLE staff;
    CREATE ROLE cron LOGIN";
const HBA: &str = "local all all trust
host all cron 127.0.0.0/8 trust
host all +admins 127.0.0.0/8 ident
host all +readers 127.0.0.0/8 md5
host all admin,app,ann 127.0.0.0/8 md5
host replication all 127.0.0.0/8 md5
";

async fn named(old: Old<'_>, accepted: &str) -> anyhow::Result<(BTreeSet<String>, bool)> {
    let said = old.command(0, &["--dry-run", "--output", "json", "--accept", accepted], "").await?;
    let plan: serde_json::Value = serde_json::from_str(&said.stdout)?;
    let differences = plan["differences"].as_array().context("no differences")?;
    Ok((differences.iter().filter_map(|one| Some(one["name"].as_str()?.to_string())).collect(), said.succeeded()))
}

#[tokio::test]
async fn each_difference_is_an_obstacle_until_it_is_accepted() -> anyhow::Result<()> {
    let settings =
        "wal_level = logical\nwork_mem = 64MB\nsynchronous_commit = off\narchive_mode = on\narchive_command = 'cd .'";
    let (bed, servers) = (bed(1).await?, [ForeignPostgres::start_with(&postgres_bin()?, &[], settings).await?]);
    let (old, [server]) = (Old { bed: &bed, servers: &servers }, &servers);
    server.sql("app", ROLES).await?;
    std::fs::write(format!("{}/pg_hba.conf", server.data()), HBA)?;
    for statement in [
        "ALTER SYSTEM SET work_mem = '7MB'",
        "ALTER SYSTEM SET archive_command = 'true %f'",
        "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')",
        "SELECT pg_create_physical_replication_slot('barman', true)",
        "SELECT pg_reload_conf()",
    ] {
        server.sql("app", statement).await?;
    }
    source_says(&bed, server, "SHOW work_mem", "7MB").await?;
    let _connected = server.target("cron", "app").connect_within(SOON).await?;

    let expected = [
        "archive",
        "client:cron",
        "consumers",
        "locked-out:2",
        "method:3",
        "setting:hot_standby_feedback",
        "setting:synchronous_commit",
        "slot:barman",
    ];
    assert_eq!(named(old, &expected[1..].join(",")).await?, (expected.map(str::to_string).into(), false));
    let (accepted, stop) = (expected.join(","), server.stop_command());
    ensure!(old.succeeds(0, &["--dry-run", "--accept", &accepted]).await?.contains("archive_command is \"true %f\""));
    old.is_refused(0, &["--stop-source", &stop], "--accept method:3").await?;
    old.succeeds(0, &["--stop-source", &stop, "--accept", &accepted]).await?;

    // The member of a group within a group still gets in.
    let view = bed.connection("app").await?;
    let view = ConnectionView { user: "bob".into(), password: ForeignPostgres::PASSWORD.into(), ..view };
    let work_mem =
        Target::of(&view, &view.read_write)?.connect_within(SOON).await?.query_one("SHOW work_mem", &[]).await?;
    ensure!(work_mem.get::<_, &str>(0) == "7MB");
    Ok(())
}

#[tokio::test]
async fn an_application_of_postgres_gets_a_login_that_acts_as_that_role() -> anyhow::Result<()> {
    let (bed, servers) = (bed(1).await?, [ForeignPostgres::start().await?]);
    let (old, [server]) = (Old { bed: &bed, servers: &servers }, &servers);
    server.sql("app", "CREATE ROLE postgres SUPERUSER LOGIN PASSWORD 'foreign-secret'").await?;
    let connected = server.target("postgres", "app").connect_within(SOON).await?;
    assert_eq!(named(old, "postgres").await?, (["client:postgres", "postgres"].map(str::to_string).into(), false));

    // An import names the same, and does not stop for it.
    let file = server.address_file(&server.uri("app"))?;
    let plan =
        run(&bed, &format!("cluster import app --from-file {file} --allow-superuser admin --members 1 --dry-run"))
            .await?;
    ensure!(plan.contains("difference client:postgres"), "{plan}");

    drop(connected);
    let manual = include_str!("../../../../../../../docs/move/adopt.md");
    let recipe = manual.split("```sql\n").nth(1).and_then(|rest| rest.split("```").next()).context("no recipe")?;
    server.sql("app", &recipe.replace("...", ForeignPostgres::PASSWORD)).await?;
    source_says(&bed, server, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'postgres'", "0").await?;
    let stop = server.stop_command();
    old.succeeds(0, &["--stop-source", &stop, "--accept", "postgres", "--allow-superuser", "app_admin"]).await?;
    let session = server.target("app_admin", "app").connect_within(SOON).await?;
    session.batch_execute("CREATE TABLE made ()").await?;
    let owner = session.query_one("SELECT tableowner::text FROM pg_tables WHERE tablename = 'made'", &[]).await?;
    ensure!(owner.get::<_, &str>(0) == "postgres" && server.target("postgres", "app").connect().await.is_err());
    Ok(())
}

#[tokio::test]
async fn an_archive_that_fails_after_the_cutover_is_reported() -> anyhow::Result<()> {
    let (bed, server) = (bed(1).await?, ForeignPostgres::without_data(&postgres_bin()?).await?);
    let settings = format!("archive_mode = on\narchive_command = 'test -e {}/%p'", server.data());
    let servers = [server.fill(&[], &settings).await?];
    let (old, stop) = (Old { bed: &bed, servers: &servers }, servers[0].stop_command());
    let said = old.command(0, &["--stop-source", &stop, "--accept", "archive"], "").await?;
    ensure!(said.succeeded() && said.stderr.contains("archive_command has not succeeded"), "{said:?}");
    Ok(())
}

#[tokio::test]
async fn the_primary_stops_only_after_its_backlog_and_waits_for_no_frozen_consumer() -> anyhow::Result<()> {
    let (bed, server) = (bed(1).await?, ForeignPostgres::without_data(&postgres_bin()?).await?);
    let works = server.folder().join("works");
    let settings =
        format!("archive_mode = on\narchive_command = 'test -e {}'\nwal_sender_timeout = 0", works.display());
    let servers = [server.fill(&[], &settings).await?];
    let (old, [server]) = (Old { bed: &bed, servers: &servers }, &servers);
    server.sql("app", "SELECT pg_switch_wal()").await?;

    // The relay stops when the consumer has begun to stream. The rest of a segment then fills its sender's socket.
    let relay = TcpListener::bind("127.0.0.1:0").await?;
    let uri = format!("postgresql://admin:{}@{}/app", ForeignPostgres::PASSWORD, relay.local_addr()?);
    let folder = server.folder().display().to_string();
    let arguments = ["-D", &folder, "--no-loop", "-d", &uri];
    let freeze = async {
        let (mut consumer, mut sender) =
            (relay.accept().await?.0, TcpStream::connect((server.host(), server.port())).await?);
        tokio::select! {
            ended = tokio::io::copy_bidirectional(&mut consumer, &mut sender) => anyhow::bail!("the consumer has ended: {ended:?}"),
            streams = source_says(&bed, server, "SELECT state FROM pg_stat_replication", "streaming") => streams?,
        }
        anyhow::Ok((consumer, sender))
    };
    let _frozen = tokio::select! {
        frozen = freeze => frozen?,
        ended = server.run("pg_receivewal", &arguments) => anyhow::bail!("the consumer has ended: {ended:?}"),
    };

    let stop = server.stop_command();
    let options = ["--stop-source", stop.as_str(), "--accept", "archive"];
    let said = old.command(0, &[&options[..], &["--timeout", "2s"]].concat(), "").await?;
    ensure!(!said.succeeded() && said.stderr.contains("segments wait for archive_command"), "{said:?}");
    server.sql("app", "CREATE TABLE still_takes_writes ()").await?;
    std::fs::write(works, "")?;
    server.sql("app", "SELECT pg_switch_wal()").await?;
    old.succeeds(0, &options).await.map(drop)
}
