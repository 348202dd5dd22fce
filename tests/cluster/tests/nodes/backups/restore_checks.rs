//! Tests the checks on restored data: indexes whose collation has changed, and a user's query in a restore drill.

use crate::support::{Bed, packaged_postgres};
use anyhow::ensure;

/// SQL that creates indexes for which the catalog lists no collation. After a change of collation, a restore must still rebuild the index
/// on `jsonb`, and the index on a function that catches errors, but not the index on an integer.
const INDIRECT: &str = "create table docs as select 1 as id, '[]'::jsonb as doc; \
    create function number(jsonb) returns int immutable language plpgsql as 'begin return $1::int; exception when others then return 0; end'; \
    create index by_id on docs (id); create index by_json on docs (doc); create index by_function on docs (number(doc))";

/// SQL for a database in which it is hard to rebuild indexes after a restore: PL/pgSQL is dropped, and an index's function works only under
/// the database's own `search_path`.
const NEEDS_PATH: &str = "drop extension plpgsql; create schema shop; alter database bare set search_path = shop; set search_path = shop; \
    create function inner_one(text) returns text immutable language sql as 'select $1'; \
    create function outer_one(text) returns text immutable language sql as 'select inner_one($1)'; \
    create table words as select 'a' as word; create index on words (outer_one(word))";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_of_another_sort_order_are_rebuilt_before_clients_connect() -> anyhow::Result<()> {
    // From version 17 on, Postgres builds no index whose function needs a search path.
    let bed = Bed::with_backups(1, &packaged_postgres()?, "").await?;
    let setup = "drop table if exists words; create collation if not exists old (provider = icu, locale = 'sv'); create table words (word text collate old); \
        insert into words values (chr(228)), ('z'); create index \"by;\n\nword\" on words (word)";
    bed.sql("app", setup).await?;
    // Change the collation from Swedish, which sorts "ä" after "z", to German, which sorts it before. Postgres 17 renamed the locale column
    // of `pg_collation`.
    let column = bed
        .sql(
            "app",
            "select attname from pg_attribute where attrelid = 'pg_collation'::regclass and attname like '%locale'",
        )
        .await?;
    bed.as_superuser(1, &format!("update pg_collation set {column} = 'de', collversion = '1' where collname = 'old'"))
        .await?;
    let first = "set enable_sort = off; select ascii(word) from words order by word limit 1";
    ensure!(bed.sql("app", first).await? == "122", "the index is not in the old order");
    bed.as_superuser(
        1,
        "create database other template template0 locale_provider icu icu_locale 'de' collation_version '1'",
    )
    .await?;
    bed.as_superuser_in(1, ("app", "other"), INDIRECT).await?;
    bed.as_superuser(
        1,
        "create database bare template template0 locale_provider icu icu_locale 'de' collation_version '1'",
    )
    .await?;
    bed.as_superuser_in(1, ("app", "bare"), NEEDS_PATH).await?;
    bed.as_superuser(1, "create database sound template template0 locale_provider icu icu_locale 'de'").await?;
    bed.as_superuser_in(1, ("app", "sound"), INDIRECT).await?;
    let has_new_files = "select string_agg(relname, ' ' order by relname) from pg_class where relname like 'by%' and relfilenode <> oid";

    bed.run_command("cluster restore app copy").await?;
    ensure!(bed.sql("copy", first).await? == "228", "the index was not rebuilt");
    let rebuilt = bed.as_superuser_in(1, ("copy", "other"), has_new_files).await?;
    ensure!(rebuilt == "by_function by_json", "{rebuilt}");
    let needless = bed.as_superuser_in(1, ("copy", "sound"), has_new_files).await?;
    ensure!(needless.is_empty(), "{needless}");
    let outdated = "select collname from pg_collation where collversion = '1' union select datname from pg_database where datcollversion = '1'";
    ensure!(bed.sql("copy", outdated).await?.is_empty(), "Postgres would go on warning");
    let languages = "select count(*) from pg_language where lanname = 'plpgsql'";
    ensure!(bed.as_superuser_in(1, ("copy", "bare"), languages).await? == "0", "the restore has added PL/pgSQL");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_runs_a_query_with_the_rights_of_the_owner() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let drill = format!("backup drill app --sql @/check.sql --at {}", bed.insert(1).await?);
    bed.insert(2).await?;
    let save = |query: &str| std::fs::write(bed.folder().join("check.sql"), query);
    save("\u{feff}-- It's $$ one row.\r\nselect count(*) = 1,\r\n\r\n current_user <> 'postgres' from t;\r\n")?;
    bed.run_command(&drill).await?;
    for (query, why) in [
        (" ", "expected one query"),
        ("select true as fine, max(id) = 2 as has_two from t", "column has_two is not true"),
        ("select true where false", "no row"),
        ("select false; select true", "expected one SELECT"),
        ("select set_config('role', 'postgres', false) <> ''", "security-definer"),
    ] {
        save(query)?;
        bed.expect_refusal(&drill, why).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_passes_on_unusual_data_and_fails_on_settings_that_prevent_a_start() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "--set max_prepared_transactions=2").await?;
    bed.as_superuser(1, "drop extension plpgsql; alter database app set search_path = nowhere").await?;
    bed.as_superuser(1, "create schema shop authorization app; alter role app set search_path = shop, public").await?;
    bed.as_superuser(1, "create table shop.accounts as select 1 as id; grant select on shop.accounts to app").await?;
    bed.as_superuser(1, "begin; alter table public.t add c int; prepare transaction 'it''s'").await?;
    bed.run_command("backup mark app prepared").await?;
    bed.as_superuser(1, "commit prepared 'it''s'").await?;

    std::fs::write(bed.folder().join("check.sql"), "select count(*) = 1 from accounts")?;
    bed.run_command("backup drill app --named prepared --sql @/check.sql").await?;
    bed.expect_refusal("backup drill app --set ssl_crl_file=/nope", "could not load SSL certificate revocation list")
        .await?;

    bed.expect_output("cluster restore app copy --named prepared", &["'it's' in database app"]).await?;
    ensure!(bed.finding("copy", "inherited_prepared_transactions").await?.contains("it's"));
    bed.as_superuser_in(1, ("copy", "app"), "rollback prepared 'it''s'").await?;
    let has_ended = async || match bed.run_command("cluster show copy").await {
        Ok(shown) if !shown.contains("inherited_prepared_transactions") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the finding has ended", crate::support::LATER, has_ended).await
}
