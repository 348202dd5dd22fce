//! Whose fence a source has, and what its owner can undo without pgstead.

use super::steps::{Orders, becomes, bed, import_as, refused, run, source};
use crate::support::session;
use anyhow::ensure;
use pgstead_cluster_tests::postgres_bin;

const LIMIT: &str = "SELECT datconnlimit FROM pg_database WHERE datname = 'app'";
/// The `ALWAYS` trigger, the forced row security, and the number of `NOT VALID` checks.
const GUARDS: &str =
    "SELECT concat_ws(' ', tgenabled, relforcerowsecurity, (SELECT count(*) FROM pg_constraint WHERE NOT convalidated))
    FROM pg_trigger, pg_class WHERE tgname = 'touch' AND relname = 'notes' AND relnamespace::regnamespace::text = 'depot'";

#[tokio::test]
async fn a_link_lifts_only_its_own_fence_and_the_source_can_do_without_pgstead() -> anyhow::Result<()> {
    let (mut bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
    let (import, outside) = (import_as("admin", &source, 1)?, source.session("postgres").await?);
    let plan = run(&bed, &format!("{import} --dry-run")).await?.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(plan.contains("turns these off") && plan.contains("forced row security on depot.notes"), "{plan}");
    run(&bed, &import).await?;
    run(&bed, &import.replace("import app", "import trial")).await?;
    refused(&bed, "cluster promote app", &["another import follows database app"]).await?;
    refused(&bed, "cluster promote app --accept-loss --yes", &["admits clients"]).await?;

    // Somebody else closes the source. Neither a refused promotion nor a deletion may open it.
    outside.batch_execute("ALTER DATABASE app CONNECTION LIMIT 0").await?;
    refused(&bed, "cluster promote trial", &["may have moved elsewhere"]).await?;
    run(&bed, "cluster delete trial --now --yes").await?;
    becomes(&bed, &outside, "SELECT count(*) FROM pg_replication_slots", "1").await?;
    becomes(&bed, &outside, LIMIT, "0").await?;
    outside.batch_execute("ALTER DATABASE app CONNECTION LIMIT 70").await?;

    run(&bed, "cluster fork app try --members 1").await?;
    becomes(&bed, &session(&bed.read_write("try").await?).await?, GUARDS, "A t 1").await?;
    run(&bed, "cluster delete try --now --yes").await?;

    let said = run(&bed, "cluster promote app").await?;
    let call = said.split_once("SELECT ").and_then(|(_, rest)| rest.lines().next()).unwrap_or_default();
    becomes(&bed, &bed.superuser("app", "app").await?, LIMIT, "70").await?;
    let orders = Orders::on(super::steps::imported(&bed).await?);
    orders.go_only_to(0).await?;
    let there = source.session("app").await?;
    becomes(&bed, &there, GUARDS, "D f 0").await?;
    orders.are_all_in(&bed, &there).await?;

    // The controller restores triggers, checks and row security while the source admits clients, and suspends them when it is fenced again.
    there.batch_execute("ALTER DATABASE app CONNECTION LIMIT -1").await?;
    becomes(&bed, &there, GUARDS, "A t 1").await?;
    there.batch_execute("ALTER DATABASE app CONNECTION LIMIT 0").await?;
    becomes(&bed, &there, GUARDS, "D f 0").await?;

    bed.kill_node(1)?;
    there.batch_execute(&format!("SELECT setval('orders_id_seq', 1); SELECT {call}")).await?;
    let owner = session(&source.target("app", "app")).await?;
    owner.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
    let state = format!("SELECT concat_ws(', ', ({GUARDS}), ({LIMIT}), (SELECT count(oid) FROM pg_subscription))");
    assert_eq!(owner.query_one(&state, &[]).await?.get::<_, &str>(0), "A t 1, 70, 0");
    Ok(())
}

#[tokio::test]
async fn tables_of_extensions_and_hidden_user_mappings_are_carried_or_named() -> anyhow::Result<()> {
    let (bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
    let objects = "CREATE EXTENSION postgres_fdw; CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw; GRANT USAGE ON FOREIGN SERVER far TO app;
        CREATE USER MAPPING FOR app SERVER far OPTIONS (user 'shop', password 'hidden'); ALTER ROLE app NOLOGIN; ALTER ROLE \"Night Shift\" NOLOGIN;
        CREATE TABLE queue (id int PRIMARY KEY); ALTER TABLE queue OWNER TO app; INSERT INTO queue VALUES (1); ALTER EXTENSION ltree ADD TABLE queue";
    source.sql("app", objects).await?;
    let import = import_as("postgres", &source, 1)?;
    let plan = run(&bed, &format!("{import} --dry-run")).await?.split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        plan.contains("ALTER EXTENSION ltree DROP table public.queue") && plan.contains("user mapping for app"),
        "{plan}"
    );
    refused(&bed, &import, &["ALTER EXTENSION ltree DROP TABLE public.queue"]).await?;
    run(&bed, "cluster delete app --now --yes").await?;
    becomes(&bed, &source.session("postgres").await?, "SELECT count(*) FROM pg_replication_slots", "0").await?;

    source.sql("app", "ALTER EXTENSION ltree DROP TABLE queue").await?;
    run(&bed, &import).await?;
    refused(&bed, "cluster promote app --no-way-back", &["ALTER USER MAPPING FOR app SERVER far"]).await?;
    let here = bed.superuser("app", "app").await?;
    here.batch_execute("ALTER USER MAPPING FOR app SERVER far OPTIONS (user 'shop', password 'hidden')").await?;
    // This table stands for one that an extension's script creates on both sides.
    let member =
        "CREATE TABLE jobs (name text, doc json); ALTER EXTENSION ltree ADD TABLE jobs; GRANT SELECT ON jobs TO app";
    here.batch_execute(member).await?;
    source.sql("app", &format!("{member}; INSERT INTO jobs VALUES ('it''s', 'null'), (NULL, NULL)")).await?;
    run(&bed, "cluster promote app --no-way-back").await?;
    becomes(
        &bed,
        &here,
        "SELECT string_agg(j::text, ' ' ORDER BY name) || (TABLE queue) FROM jobs j",
        "(it's,null) (,)1",
    )
    .await
}
