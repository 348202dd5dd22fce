//! Compares a database with its twin, by `pg_dump` and by all rows. It knows nothing of how an undo works.

use super::{column, run_beside, value};
use std::collections::{BTreeMap, BTreeSet};
use tokio_postgres::Client;

/// The text of each object in a plain dump, by the heading of its comment.
fn objects(dump: &str) -> BTreeMap<String, Vec<String>> {
    let object = |text: &str| {
        let lines = text
            .lines()
            .skip(1)
            .filter(|line| !line.is_empty() && !["--", "\\", "SET "].iter().any(|start| line.starts_with(start)));
        let mut lines = Vec::from_iter(lines.map(str::to_string));
        // The order of grants has no meaning.
        if text.contains("; Type: ACL;") {
            lines.sort();
        }
        (text.lines().next().unwrap_or_default().to_string(), lines)
    };
    dump.split("\n-- Name: ").skip(1).map(object).collect()
}

fn differing<V: PartialEq + std::fmt::Debug>(
    one: &BTreeMap<String, V>,
    other: &BTreeMap<String, V>,
) -> BTreeMap<String, String> {
    let names = BTreeSet::from_iter(one.keys().chain(other.keys()))
        .into_iter()
        .filter(|name| one.get(*name) != other.get(*name));
    names.map(|name| (name.clone(), format!("{:?} instead of {:?}", one.get(name), other.get(name)))).collect()
}

/// A restore changes the text of some checks. So this dumps what a restore of the dump gives.
async fn redump(scratch: &Client, dump: &str) -> anyhow::Result<String> {
    column(scratch, "drop schema if exists util, public cascade; create schema public authorization pg_database_owner")
        .await?;
    column(scratch, "grant usage on schema public to public; comment on schema public is 'standard public schema'")
        .await?;
    run_beside(scratch, "psql", &["-Xq", "-1", "-v", "ON_ERROR_STOP=1", "-f", "-"], dump).await?;
    run_beside(scratch, "pg_dump", &["--schema-only"], "").await
}

async fn rows(session: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    let tables = "select format('%s.%I', relnamespace::regnamespace, relname) from pg_class where relkind in ('r', 'm') and oid >= 16384 and relpersistence <> 't'";
    for table in column(session, tables).await? {
        let sum = format!(
            "select count(*) || ' ' || coalesce(md5(string_agg(to_jsonb(t)::text, '' order by to_jsonb(t)::text)), '') from only {table} t"
        );
        all.insert(table, value(session, &sum).await?);
    }
    let large = "select coalesce(string_agg(concat_ws(' ', oid, lomowner::regrole, lomacl, md5(lo_get(oid))), ', ' order by oid), '') from pg_largeobject_metadata";
    all.insert("pg_largeobject".into(), value(session, large).await?);
    Ok(all)
}

/// The names of the objects and tables that differ, each with the difference.
pub async fn differences(live: &Client, twin: &Client, scratch: &Client) -> anyhow::Result<BTreeMap<String, String>> {
    let dump = async |session: &Client| run_beside(session, "pg_dump", &["--schema-only"], "").await;
    let (own, other) = (dump(live).await?, dump(twin).await?);
    let mut found = differing(&objects(&own), &objects(&other));
    if !found.is_empty() {
        found = differing(&objects(&redump(scratch, &own).await?), &objects(&redump(scratch, &other).await?));
    }
    found.append(&mut differing(&rows(live).await?, &rows(twin).await?));
    Ok(found)
}
