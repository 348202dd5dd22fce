//! Physical imports from a plain Postgres, under write load.

mod adoption;
mod collations;
mod faults;
mod patroni;
mod steps;
mod tablespaces;
mod under_patroni;
mod upkeep;

use crate::support::{SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::{ClusterView, Health, Mode};
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin};
use pgstead_types::Tick;
use steps::{bed, contents, fill, import, kept_everything, refused, run, source_says, writers};

const TRACES: &str = "SELECT rolname FROM pg_roles WHERE rolname ~ '^(pgstead|postgres)' UNION ALL SELECT slot_name FROM pg_replication_slots";

#[tokio::test]
async fn an_import_takes_over_with_every_commit_and_watches_its_former_source() -> anyhow::Result<()> {
    let bed = bed(2).await?;
    let source =
        ForeignPostgres::start_with(&postgres_bin()?, &[], "timezone = 'Asia/Tokyo'\napp.tenant = 'it''s'").await?;
    fill(&source).await?;
    let roles =
        "CREATE ROLE feeder LOGIN REPLICATION; SET password_encryption = md5; CREATE ROLE erp LOGIN PASSWORD 'old'";
    source.sql("app", roles).await?;
    let before = contents(&source.session("app").await?).await?.without("feeder");
    import(&bed, &source, &source.uri("app"), "--members 2").await?;
    let writers = writers(&bed).await?;
    steps::caught_up(&bed, &source).await?;
    let shown = run(&bed, "cluster show app").await?;
    ensure!(shown.contains("behind the source") && !shown.contains(ForeignPostgres::PASSWORD), "{shown}");
    refused(&bed, "cluster switchover app", &["standby cluster", "cluster promote app"]).await?;

    // The head's WAL now ends with a shutdown checkpoint, but nothing shows that it is the source's last record.
    source.stop("fast").await?;
    refused(&bed, "cluster promote app", &["no host of the source runs as a primary"]).await?;
    source.configure("max_connections = 120")?;
    source.start_again().await?;
    source.sql("app", "SET password_encryption = md5; CREATE ROLE late LOGIN SUPERUSER PASSWORD 'x'").await?;
    steps::caught_up(&bed, &source).await?;
    refused(&bed, "cluster promote app", &["--allow-superuser late", "could not log in: late"]).await?;
    source.sql("app", "ALTER ROLE late NOLOGIN").await?;

    steps::request_promotion(&bed).await?;
    ensure!(bed.finding("app", "promotion_waits").await?.contains("runs as a primary"));
    run(&bed, "cluster promote app --cancel").await?;
    ensure!(bed.client()?.cluster("app").await?.standby.context("it follows")?.promotion.is_none());
    steps::request_promotion(&bed).await?;
    let failed = bed.pgstead(&["cluster", "promote", "app", "--stop-source", "exit 3"]).await?;
    ensure!(failed.code == Some(1) && failed.stderr.contains("--cancel"), "{failed:?}");
    writers.all_write_again(Tick::now(), SOON).await?;
    // The superuser returns after the last check.
    let stop = format!("psql -X {} -c 'ALTER ROLE late LOGIN' && {}", source.uri("app"), source.stop_command());
    let stopped = Tick::now();
    bed.pgstead(&["cluster", "promote", "app", "--stop-source", &stop]).await?.output()?;
    writers.all_write_again(Tick::now(), SOON).await?;
    println!("writes paused for {:?}", writers.longest_gap(stopped).length);
    let after = kept_everything(&bed, writers).await?;
    before.without("role late").ensure_kept(&after.without("feeder").without("role late"))?;

    let facts = "SELECT concat_ws(' ', current_setting('data_checksums'), current_setting('timezone'), current_setting('app.tenant'), \
        (SELECT rolreplication FROM pg_roles WHERE rolname = 'feeder'), (SELECT rolcanlogin FROM pg_roles WHERE rolname = 'late'))";
    let mut view = bed.connection("app").await?;
    (view.user, view.password) = ("erp".into(), "old".into());
    let as_erp = session(&pgstead_cluster_tests::Target::of(&view, &view.read_write)?).await?;
    assert_eq!(as_erp.query_one(facts, &[]).await?.get::<_, &str>(0), "on Asia/Tokyo it's f f");
    assert_eq!(bed.client()?.cluster("app").await?.spec.setting("max_connections"), Some("120"));
    let password =
        [("PGPASSWORD", ForeignPostgres::PASSWORD), ("PGSTEAD_PROFILE", &bed.profile().display().to_string())];
    pgstead_cluster_tests::run(bed.binary(), &["psql", "app", "--", "-wc", "SELECT 1"], &password).await?.output()?;

    source.start_again().await?;
    bed.finding("app", "source_writable").await?;
    source_says(&bed, &source, "SELECT count(*) FROM pg_replication_slots", "0").await?;
    run(&bed, "cluster import app --finish").await?;
    ensure!(bed.client()?.cluster("app").await?.imported.is_none());
    Ok(())
}

#[tokio::test]
async fn a_promotion_copies_no_member_whose_daemon_restarts() -> anyhow::Result<()> {
    let (mut bed, source) = (bed(3).await?, ForeignPostgres::start().await?);
    import(&bed, &source, &source.uri("app"), "").await?;
    steps::caught_up(&bed, &source).await?;
    steps::request_promotion(&bed).await?;
    let (view, nodes) = (bed.client()?.cluster("app").await?, bed.client()?.nodes().await?);
    let is_controller = |name: &str| nodes.iter().any(|node| node.controller && node.name == name);
    let standby = view.members.iter().find(|member| member.upstream.is_some() && !is_controller(&member.node.name));
    let name = &standby.context("no standby")?.node.name;
    let node = bed.nodes().iter().find(|node| node.name == *name).context("no node")?.number;

    bed.kill_daemon(node)?;
    source.stop("fast").await?;
    let has_decided = |view: &ClusterView| {
        view.standby.is_none() || view.findings.iter().any(|found| found.message.contains("would need a full copy"))
    };
    steps::wait_until(&bed, "the promotion misses the member", has_decided).await?;
    bed.start_daemon(node)?;

    bed.leader_node("app").await?;
    let view = bed.wait_healthy("app", SOON).await?;
    ensure!(view.members.iter().all(|member| member.incarnation == 1), "a member was copied: {:?}", view.members);
    Ok(())
}

#[tokio::test]
async fn a_copy_on_its_sources_host_replays_no_new_tablespace() -> anyhow::Result<()> {
    let (bed, source) = (bed(1).await?, ForeignPostgres::start().await?);
    import(&bed, &source, &source.uri("app"), "--members 1").await?;
    let directory = source.folder().join("fast").display().to_string();
    source.sql("app", &format!("COPY (SELECT) TO PROGRAM 'mkdir {directory}; cat >/dev/null'")).await?;
    source.sql("app", &format!("CREATE TABLESPACE fast LOCATION '{directory}'")).await?;
    let has_stopped = async || {
        let log = run(&bed, "logs app").await.map_err(|error| error.to_string())?;
        if log.contains("could not create symbolic link") { Ok(()) } else { Err(log) }
    };
    bed.wait_for("replay stops at the tablespace", SOON, has_stopped).await?;
    ensure!(bed.finding("app", "tablespace_not_replayed").await?.contains("import it again"));
    refused(&bed, "cluster promote app", &["not promoted"]).await?;

    run(&bed, "cluster delete app --now --yes").await?;
    source_says(&bed, &source, TRACES, "").await?;
    source.sql("app", "CREATE TABLE far TABLESPACE fast AS SELECT 1 AS id").await?;
    import(&bed, &source, &source.uri("app"), "--members 1").await?;
    let is_folded = "SELECT FROM far, pg_tablespace WHERE pg_tablespace_location(oid) = 'pg_tblspc/' || oid";
    bed.superuser_on("app", 1, "app").await?.query_one(is_folded, &[]).await?;
    Ok(())
}

#[tokio::test]
async fn a_refused_or_deleted_import_leaves_nothing_on_its_source() -> anyhow::Result<()> {
    let (bed, source) = (bed(1).await?, ForeignPostgres::start().await?);
    let (uri, stopped) = (source.uri("app"), ForeignPostgres::without_data(&postgres_bin()?).await?);
    let command =
        |text: &str| source.address_file(text).map(|file| format!("cluster import app --members 1 --from-file {file}"));
    refused(&bed, &command(&stopped.uri("app"))?, &["refuses the connection"]).await?;
    refused(&bed, &command(&uri.replace('@', "-typo@"))?, &["password authentication failed"]).await?;
    refused(&bed, &command(&uri.replace("admin", "app"))?, &["no superuser", "--logical"]).await?;
    refused(&bed, &command(&format!("{uri}?sslmode=require"))?, &["TLS"]).await?;

    let hba = |databases| {
        std::fs::write(format!("{}/pg_hba.conf", source.data()), format!("host {databases} all 127.0.0.0/8 md5"))
    };
    hba("all")?;
    let admin = source.session("app").await?;
    admin.batch_execute("SELECT pg_reload_conf(); CREATE ROLE boss LOGIN SUPERUSER").await?;
    let obstacles = "CREATE EXTENSION hstore; UPDATE pg_extension SET extname = 'exotic' WHERE extname = 'hstore'; \
        CREATE COLLATION aged (provider = icu, locale = 'de', version = '1.0'); \
        CREATE TABLE names (old text COLLATE aged, new text COLLATE \"sv-x-icu\"); CREATE ROLE clerk LOGIN CREATEROLE PASSWORD 'x'";
    admin.batch_execute(obstacles).await?;
    let mut named = vec!["extension exotic", "need 1.0", "no pg_hba.conf entry", "--allow-superuser admin"];
    named.extend(source.sql("app", "SHOW server_version_num").await?.starts_with("15").then_some("admin, boss, clerk"));
    refused(&bed, &format!("{} --dry-run", command(&uri)?), &named).await?;
    hba("all,replication")?;
    admin
        .batch_execute("DROP EXTENSION exotic; DROP COLLATION aged CASCADE; DROP ROLE clerk; SELECT pg_reload_conf()")
        .await?;
    refused(&bed, &command(&uri)?, &["nothing was imported", "admin, boss"]).await?;
    assert_eq!(source.sql("app", TRACES).await?, "");
    admin.batch_execute("DROP ROLE boss").await?;

    import(&bed, &source, &uri, "--members 1").await?;
    ensure!(source.sql("app", TRACES).await?.contains("pgstead_app_"));
    // The same command gives the import another address.
    let both = uri.replace("/app", &format!(",{}:{}/app", stopped.host(), stopped.port()));
    import(&bed, &source, &both, "").await?;
    let view = bed.health("app", Health::Healthy).await?;
    ensure!(view.mode == Some(Mode::Following) && view.why.contains(&stopped.port().to_string()), "{}", view.why);
    refused(&bed, "cluster import app --finish", &["still needs its source"]).await?;
    run(&bed, &format!("{} --allow-superuser admin", command(&uri)?.replace("import app", "import twin"))).await?;
    refused(&bed, "cluster promote app", &["another import follows the source by the slot pgstead_twin_"]).await?;
    run(&bed, "cluster delete twin --now --yes").await?;
    run(&bed, "cluster delete app --now --yes").await?;
    source_says(&bed, &source, TRACES, "").await
}

#[tokio::test]
async fn the_former_source_follows_and_takes_the_writes_back() -> anyhow::Result<()> {
    let (bed, source) = (bed(1).await?, ForeignPostgres::start().await?);
    fill(&source).await?;
    let before = contents(&source.session("app").await?).await?;
    import(&bed, &source, &source.uri("app"), "--members 1").await?;
    let writers = writers(&bed).await?;
    run(&bed, "cluster verify app").await?;
    let saved = source.folder().join("old");
    run(&bed, &format!("follower add app old --save {}", saved.display())).await?;
    let (uid, gid) = pgstead_cluster_tests::postgres_user().await?;
    for path in std::fs::read_dir(&saved)?.flatten().map(|entry| entry.path()).chain([saved.clone()]) {
        std::os::unix::fs::chown(path, Some(uid), Some(gid))?;
    }
    source.run("/bin/bash", &[&saved.join("rejoin.sh").to_string_lossy(), &source.data()]).await?;

    steps::request_promotion(&bed).await?;
    source.stop("fast").await?;
    source.start_again().await?;
    bed.leader_node("app").await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let follows = "SELECT status FROM pg_stat_wal_receiver WHERE received_tli > 1";
    source_says(&bed, &source, follows, "streaming").await.with_context(|| source.log())?;
    source_says(&bed, &source, "SELECT count(*) FROM pg_replication_slots", "0").await?;

    run(&bed, "cluster demote app --to old --yes").await?;
    source.sql("app", "SELECT pg_promote()").await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    let checked =
        pgstead_cluster_tests::check(&source.target("app", "app"), &writers.stop().await.acknowledged).await?;
    ensure!(checked.lost.is_empty(), "{checked:?}");
    before.ensure_kept(&contents(&source.session("app").await?).await?)
}
