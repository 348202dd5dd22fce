//! Logical imports, their promotion and their way back.

use super::steps::{Orders, TRACES, becomes, bed, contents, import_as, imported, refused, run, source};
use crate::support::{Bed, session};
use anyhow::ensure;
use pgstead_cluster_tests::fixtures::{Pinned, awkward};
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin};

const LIMIT: &str = "SELECT datconnlimit FROM pg_database WHERE datname = 'app'";

async fn give_passwords(bed: &Bed) -> anyhow::Result<()> {
    for (role, password) in [("app", ForeignPostgres::PASSWORD), ("Night Shift", awkward::PASSWORD)] {
        bed.pgstead_with(&["cluster", "password", "app", "--role", role, "--set"], password).await?.output()?;
    }
    Ok(())
}

/// Great Britain's locale writes £ before an amount, which the locale C cannot read.
#[tokio::test]
async fn a_source_keeps_its_locale_for_money_and_needs_room_for_each_database() -> anyhow::Result<()> {
    let settings = "wal_level = logical\nlc_monetary = 'en_GB.UTF-8'\nmax_wal_senders = 4";
    let (bed, source) = (bed(1, &[]).await?, ForeignPostgres::start_with(&postgres_bin()?, &[], settings).await?);
    source
        .sql("app", "CREATE TABLE fees (fee money DEFAULT '£1.50' PRIMARY KEY); INSERT INTO fees DEFAULT VALUES")
        .await?;
    source.sql("app", "CREATE DATABASE second").await?;
    source.sql("app", "CREATE DATABASE third").await?;
    let import = format!("{} --also-database second", import_as("admin", &source, 1)?);
    refused(&bed, &format!("{import} --also-database third"), &["needs 5 of max_wal_senders"]).await?;
    run(&bed, &import).await?;
    becomes(&bed, &bed.superuser("app", "app").await?, "SELECT min(fee) FROM fees", "£1.50").await
}

#[tokio::test]
async fn an_import_without_a_superuser_names_each_obstacle_and_takes_over_with_every_commit() -> anyhow::Result<()> {
    let (bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
    let owner = session(&source.target("app", "app")).await?;
    owner.batch_execute(awkward::PHYSICAL_ONLY).await?;
    owner
        .batch_execute("CREATE TABLE lax (id int PRIMARY KEY DEFERRABLE); ALTER DATABASE app CONNECTION LIMIT 50")
        .await?;
    source.sql("app", "CREATE TABLE theirs (id int PRIMARY KEY); ALTER TABLE theirs OWNER TO postgres").await?;
    refused(
        &bed,
        &format!("{} --dry-run", import_as("app", &source, 1)?),
        &["cannot replicate", "BYPASSRLS", "GRANT postgres TO app"],
    )
    .await?;
    let import = import_as("postgres", &source, 1)?;
    let obstacles = ["depot.no_key ADD PRIMARY KEY", "public.lax REPLICA IDENTITY FULL", "depot.scratch will be empty"];
    refused(&bed, &format!("{import} --dry-run"), &obstacles).await?;
    refused(&bed, &import, &["Nothing was changed"]).await?;
    becomes(&bed, &owner, TRACES, "0").await?;
    owner
        .batch_execute("ALTER TABLE lax REPLICA IDENTITY FULL; ALTER TABLE depot.no_key ADD id serial PRIMARY KEY")
        .await?;

    let mut orders = Orders::on(source.target("app", "app"));
    run(&bed, &import).await?;
    bed.finding("app", "import_not_promoted").await?;
    refused(&bed, "link remove app", &["cluster delete app"]).await?;
    let here = bed.superuser("app", "app").await?;
    here.batch_execute("UPDATE depot.notes SET body = 'ring once'").await?;
    ensure!(refused(&bed, "cluster verify app", &["depot.notes"]).await?.matches("depot.").count() == 1);
    bed.finding("app", "link_rows_differ").await?;
    refused(&bed, "cluster promote app", &["the rows differed in depot.notes"]).await?;
    ensure!(bed.connection("app").await?.password.is_empty(), "pgstead cannot know the owner's password");
    owner.batch_execute("UPDATE depot.notes SET body = 'knock'; UPDATE depot.fees SET cents = 9 WHERE id = 2").await?;
    run(&bed, "cluster verify app").await?;

    let change = "SET ROLE app; CREATE TABLE late (id int PRIMARY KEY); CREATE OR REPLACE VIEW depot.lost AS SELECT id, label FROM depot.parcels; RESET ROLE";
    owner.batch_execute(&format!("{change}; INSERT INTO late VALUES (1); SELECT lo_put(424242, 3, 'new')")).await?;
    refused(&bed, "cluster promote app", &["Night Shift", "public.late is missing", "view depot.lost has changed"])
        .await?;
    here.batch_execute(change).await?;
    // Recent minor versions set this option themselves, to another value on each side.
    let stamp = "UPDATE pg_attribute SET attoptions = '{pg_attver=1}' WHERE attrelid = 'late'::regclass AND attnum = 1 AND attoptions IS NULL";
    here.batch_execute(stamp).await?;
    give_passwords(&bed).await?;
    orders.add(imported(&bed).await?);
    let superuser = source.session("app").await?;
    refused(&bed, "cluster promote app", &["superuser admin has a session"]).await?;
    drop(superuser);
    // Postgres 15 lets only superusers subscribe.
    refused(&bed, "cluster promote app", &["--no-way-back"]).await?;
    orders.go_only_to(0).await?;
    owner.batch_execute("SELECT 'no obstacle has ended this session'").await?;
    run(&bed, "cluster promote app --no-way-back").await?;
    orders.go_only_to(1).await?;
    orders.are_all_in(&bed, &here).await?;
    refused(&bed, "link hand-back app", &["no way back"]).await?;
    run(&bed, "cluster import app --finish").await?;

    let there = source.session("app").await?;
    contents(&there).await?.without("public.orders").ensure_same(&contents(&here).await?.without("public.orders"))?;
    let restored = "SELECT concat_ws(' ', tgenabled, relforcerowsecurity, convalidated, tableowner,
          rolsuper OR rolreplication OR (rolcreaterole AND version() ~ '^PostgreSQL 15'))
        FROM pg_trigger, pg_class, pg_constraint, pg_tables JOIN pg_roles ON rolname = tableowner
        WHERE tgname = 'touch' AND relname = 'notes' AND conname = 'fees_cents_check' AND tablename = 'theirs'";
    becomes(&bed, &here, restored, "A t f imported_postgres f").await?;
    for (side, limit) in [(&there, "0"), (&here, "50")] {
        becomes(&bed, side, TRACES, "0").await?;
        becomes(&bed, side, LIMIT, limit).await?;
    }
    Ok(())
}

/// Promotes, hands back, and deletes the cluster.
async fn there_and_back(bed: &Bed, source: &ForeignPostgres) -> anyhow::Result<()> {
    let mut orders = Orders::on(source.target("app", "app"));
    orders.add(imported(bed).await?);
    orders.go_only_to(0).await?;
    run(bed, "cluster promote app").await?;
    orders.go_only_to(1).await?;
    let changes = "INSERT INTO depot.fees VALUES (3, 3); SELECT lo_unlink(424242), lo_from_bytea(7, 'new'), nextval('depot.countdown')";
    session(&imported(bed).await?).await?.batch_execute(changes).await?;
    // A new epoch makes the controller log in again, past the fence.
    run(bed, "cluster restart app").await?;
    run(bed, "cluster verify app").await?;
    run(bed, "link hand-back app").await?;
    orders.go_only_to(0).await?;
    bed.health("app", pgstead_api::view::Health::Degraded).await?;
    let (there, here) = (source.session("app").await?, bed.superuser("app", "app").await?);
    orders.are_all_in(bed, &there).await?;
    run(bed, "cluster verify app").await?;
    contents(&there).await?.without("orders_id_seq").ensure_same(&contents(&here).await?.without("orders_id_seq"))?;
    here.batch_execute("ALTER DATABASE app CONNECTION LIMIT -1").await?;
    bed.finding("app", "link_fence_lifted").await?;
    run(bed, "cluster delete app --yes").await?;
    becomes(bed, &there, TRACES, "0").await?;
    becomes(bed, &there, LIMIT, "-1").await
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_older_version_moves_in_and_back_although_its_functions_need_the_search_path() -> anyhow::Result<()> {
        let (bed, source) = (bed(1, &[Pinned::V17]).await?, source(&Pinned::V15.bin()?).await?);
        let unqualified = "SET ROLE app; CREATE TABLE rates (rate int PRIMARY KEY); INSERT INTO rates VALUES (19);
            CREATE FUNCTION rate() RETURNS int LANGUAGE sql AS 'SELECT max(rate) FROM rates';
            CREATE VIEW rated AS SELECT rate(); CREATE MATERIALIZED VIEW taxes AS TABLE rated; CREATE MATERIALIZED VIEW a_copy AS TABLE taxes;
            CREATE FUNCTION sides() RETURNS int LANGUAGE sql AS 'SELECT 2';
            CREATE FUNCTION is_side(int) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN $1 < sides(); END';
            ALTER TABLE orders ADD CHECK (is_side(side))";
        source.sql("app", unqualified).await?;
        source.sql("postgres", "CREATE DATABASE \"Zwei'te\" TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'").await?;
        source.sql("Zwei'te", "CREATE TABLE words (word text PRIMARY KEY); INSERT INTO words VALUES ('Größe')").await?;
        let import = format!("{} --also-database Zwei'te", import_as("admin", &source, 1)?);
        let plan = run(&bed, &format!("{import} --dry-run")).await?;
        ensure!(plan.contains(", Postgres 15") && plan.contains("Postgres 17, with"), "{plan}");
        run(&bed, &import).await?;
        becomes(&bed, &bed.superuser("app", "Zwei'te").await?, "SELECT octet_length(word) FROM words", "5").await?;
        there_and_back(&bed, &source).await
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "needs Postgres 18"]
    async fn a_managed_service_on_17_has_a_way_back_from_18() -> anyhow::Result<()> {
        let (bed, source) = (bed(1, &[Pinned::V18]).await?, source(&Pinned::V17.bin()?).await?);
        source.sql("app", "GRANT pg_create_subscription TO postgres").await?;
        run(&bed, &import_as("postgres", &source, 1)?).await?;
        give_passwords(&bed).await?;
        there_and_back(&bed, &source).await
    }

    #[tokio::test]
    #[ignore = "a further form of the import"]
    async fn a_lost_source_needs_consent_and_leaves_no_sequence_behind_its_rows() -> anyhow::Result<()> {
        let (bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
        run(&bed, &import_as("admin", &source, 1)?).await?;
        source.sql("app", "INSERT INTO orders (side) SELECT generate_series(1, 40)").await?;
        let here = bed.superuser("app", "app").await?;
        becomes(&bed, &here, "SELECT count(*) FROM orders", "40").await?;
        source.stop("immediate").await?;
        refused(&bed, "cluster promote app", &["the writes stay with"]).await?;
        ensure!(imported(&bed).await?.connect().await.is_err());
        run(&bed, "cluster promote app --accept-loss --yes").await?;
        session(&imported(&bed).await?).await?.batch_execute("INSERT INTO orders DEFAULT VALUES").await?;
        source.start_again().await?;
        bed.finding("app", "link_fence_lifted").await?;
        source.stop("fast").await?;
        run(&bed, "link remove app --force").await?;
        becomes(&bed, &here, TRACES, "0").await
    }

    #[tokio::test]
    #[ignore = "a further form of the verification"]
    async fn a_physical_import_is_verified_under_load_and_a_changed_page_is_found() -> anyhow::Result<()> {
        let (bed, source) = (bed(1, &[]).await?, source(&postgres_bin()?).await?);
        source.sql("app", "DROP ROLE postgres").await?;
        let orders = Orders::on(source.target("app", "app"));
        run(&bed, &import_as("admin", &source, 1)?.replace("--logical", "--allow-superuser admin")).await?;
        run(&bed, "cluster verify app").await?;
        orders.go_only_to(0).await?;
        // The source has no checksums, so it serves a row that its disk has changed.
        let file =
            format!("{}/{}", source.data(), source.sql("app", "SELECT pg_relation_filepath('depot.notes')").await?);
        source.stop("fast").await?;
        let mut page = std::fs::read(&file)?;
        let at = page.windows(10).position(|bytes| bytes == b"ring twice").expect("the row is on disk");
        page[at] = b's';
        std::fs::write(&file, page)?;
        source.start_again().await?;
        refused(&bed, "cluster verify app", &["depot.notes", "the rows differ"]).await.map(drop)
    }
}
