//! Tests the options of roles, databases and extensions on one node, using only `pgstead` commands.

use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::ConnectionParams;
use pgstead_cluster_tests::Target;

const SPEC: &str = "members = 1\n[databases.shop]\nextensions = ['pg_trgm']\n";

/// Runs a `pgstead` command line, split at spaces, and returns its stdout.
async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    bed.pgstead(&line.split(' ').collect::<Vec<_>>()).await?.output().with_context(|| line.to_string())
}

async fn refusal(bed: &Bed, line: &str, input: &str) -> anyhow::Result<String> {
    let said = bed.pgstead_with(&line.split(' ').collect::<Vec<_>>(), input).await?;
    ensure!(!said.succeeded(), "{line}: {said:?}");
    Ok(said.stderr)
}

async fn as_superuser(bed: &Bed, sql: &str) -> anyhow::Result<String> {
    let said = bed.pgstead(&["psql", "app", "--superuser", "--", "-XAtc", sql]).await?;
    Ok(said.output().with_context(|| sql.to_string())?.trim().to_string())
}

async fn row(bed: &Bed, list: &str, name: &str) -> anyhow::Result<String> {
    let table = run(bed, &format!("{list} list app")).await?;
    let row = table.lines().find(|line| line.trim_start().starts_with(name)).with_context(|| table.clone())?;
    Ok(row.split_whitespace().collect::<Vec<_>>().join(" "))
}

async fn logs_in(bed: &Bed, role: &str, password: &str) -> anyhow::Result<()> {
    let asked = ConnectionParams { role: Some(role.to_string()), ..Default::default() };
    let connection = bed.client()?.connection_of("app", &asked).await?;
    ensure!(connection.password == password, "another password is recorded");
    session(&Target::of(&connection, &connection.read_write)?).await.map(drop)
}

async fn roles_take_options_and_explain_refused_logins(bed: &Bed) -> anyhow::Result<()> {
    let create = ["role", "create", "app", "reporter", "--set-password"];
    bed.pgstead_with(&create, "my own\n").await?.output()?;
    logs_in(bed, "reporter", "my own").await?;
    ensure!(row(bed, "role", "reporter").await? == "reporter yes recorded - - - -");
    let alter = "role create app reporter --createdb --connection-limit 5 --member-of pg_read_all_data";
    ensure!(run(bed, alter).await?.contains("now has the options"));
    ensure!(!run(bed, alter).await?.contains("now has the options"));
    ensure!(row(bed, "role", "reporter").await? == "reporter yes recorded 5 pg_read_all_data - yes");

    as_superuser(
        bed,
        "SET password_encryption = md5; CREATE ROLE legacy LOGIN PASSWORD 'old' VALID UNTIL '2020-01-01'",
    )
    .await?;
    ensure!(row(bed, "role", "legacy").await?.starts_with("legacy expired md5"));
    ensure!(refusal(bed, "cluster password app --role legacy --take-over", "old\n").await?.contains("MD5"));
    let set = bed.pgstead_with(&["cluster", "password", "app", "--role", "legacy", "--set"], "old\n").await?;
    ensure!(set.succeeded() && set.stderr.contains("has expired"), "{set:?}");
    as_superuser(bed, "ALTER ROLE legacy VALID UNTIL 'infinity'").await?;
    logs_in(bed, "legacy", "old").await?;
    as_superuser(bed, "DROP ROLE legacy").await?;
    ensure!(refusal(bed, "cluster connection app --role legacy", "").await?.contains("does not exist any more"));

    let loader = bed.pgstead(&["role", "create", "app", "loader", "--member-of", "pg_execute_server_program"]).await?;
    ensure!(loader.succeeded() && loader.stderr.contains("all other clusters"), "{loader:?}");
    ensure!(bed.finding("app", "role_reaches_host").await?.contains("hosts: loader."));
    Ok(())
}

async fn databases_and_extensions_take_options(bed: &Bed) -> anyhow::Result<()> {
    ensure!(row(bed, "database", "my-db").await?.ends_with("C libc LATIN1 yes"));
    run(bed, "database create app modern --encoding UTF8").await?;
    ensure!(row(bed, "database", "modern").await?.ends_with("C.UTF-8 libc UTF8 -"));
    ensure!(refusal(bed, "database create app modern --encoding LATIN2", "").await?.contains("cannot change"));
    ensure!(refusal(bed, "database create app other --locale xx_XX.UTF-8", "").await?.contains("xx_XX"));
    run(bed, "database create app modern --owner reporter").await?;
    run(bed, "database create app modern").await?;
    ensure!(row(bed, "database", "modern").await?.starts_with("modern reporter"));

    as_superuser(bed, "CREATE EXTENSION pg_trgm VERSION '1.5'").await?;
    ensure!(run(bed, "extension update app pg_trgm").await?.contains("updated"));
    ensure!(as_superuser(bed, "SELECT extversion <> '1.5' FROM pg_extension WHERE extname = 'pg_trgm'").await? == "t");
    ensure!(run(bed, "extension update app pg_trgm").await?.contains("up to date"));
    ensure!(refusal(bed, "extension update app hstore", "").await?.contains("does not exist"));
    Ok(())
}

async fn recreated(bed: &Bed) -> anyhow::Result<Vec<String>> {
    let events = run(bed, "events --cluster app").await?;
    Ok(events.lines().filter(|line| line.contains("was missing in app")).map(str::to_string).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everyday_work_needs_only_commands() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    ensure!(
        refusal(&bed, "cluster create app --members 1 --postgres 99", "").await?.to_lowercase().contains("postgres")
    );
    let create = "cluster create app --file - --encoding LATIN1 --database my-db --owner user";
    bed.pgstead_with(&create.split(' ').collect::<Vec<_>>(), SPEC).await?.output()?;
    session(&bed.read_write("app").await?).await?;
    ensure!(as_superuser(&bed, "SELECT current_user || '@' || current_database()").await? == "postgres@my-db");
    as_superuser(&bed, "CREATE DATABASE icu TEMPLATE template0 ENCODING UTF8 LOCALE_PROVIDER icu ICU_LOCALE 'de-DE'")
        .await?;
    as_superuser(&bed, "UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'icu'").await?;
    ensure!(row(&bed, "database", "icu").await?.ends_with("de-DE icu UTF8 -"));
    ensure!(recreated(&bed).await?.is_empty(), "the first creation is no event");
    // Rename a database that the cluster's spec lists, so that it is missing. The next password change makes the leader's daemon check all
    // roles and databases of the spec, and create that database again.
    as_superuser(&bed, "ALTER DATABASE shop RENAME TO shop_old").await?;

    roles_take_options_and_explain_refused_logins(&bed).await?;
    databases_and_extensions_take_options(&bed).await?;

    let both = async || match recreated(&bed).await {
        Ok(events) if events.len() >= 2 => Ok(events),
        other => Err(format!("{other:?}")),
    };
    let events = bed.wait_for("each recreated object has an event", SOON, both).await?;
    ensure!(events.len() == 2 && events.iter().all(|event| event.contains("database shop was missing")), "{events:?}");
    bed.run_upkeep("app", 1, "collations").await?;
    ensure!(bed.finding("app", "collation_changed").await?.contains("icu (\"default\")"));

    // The cluster's memory limit also applies to each session, even on a host without cgroup v2.
    run(&bed, "cluster update app --memory 256MB --set shared_buffers=128MB --restart now").await?;
    ensure!(bed.finding("app", "memory_limit_not_applied").await?.contains("its processes together"));
    let limited = async || {
        let large = "SELECT cardinality(array_agg(repeat('x', 1000000))) FROM generate_series(1, 200)";
        match as_superuser(&bed, large).await {
            Err(error) if format!("{error:#}").contains("out of memory") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    bed.wait_for("an oversized query fails", SOON, limited).await
}
