//! Dumps the definitions of a database, in the copy or in the running cluster, and adds what its catalogs know about each entry.

use super::dump::{self, Entry, Object};
use super::session::{Result, Session, obstacle, oid_array};
use crate::atomic_files;
use crate::instance::connection::session_options::{LoginRole, options};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::remote::{conninfo_word, write_conninfo};
use pgstead_types::server_address::ServerAddress;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::Read;
use std::time::Duration;

const DUMP_TIME_MAX: Duration = Duration::from_hours(6);
const DUMP_BYTES_MAX: u64 = 1 << 30;
const PG_NAMESPACE: u32 = 2615;
/// These entries add to the first entry that they need.
const ADDITIONS: [&str; 6] = ["ACL", "COMMENT", "SECURITY LABEL", "SEQUENCE OWNED BY", "ROW SECURITY", "TABLE ATTACH"];

/// A key or an exclusion constraint has the address of its index, whose name must be free in the schema.
const DESCRIBED: &str = "SELECT n - 1 AS at,
      json_build_object('kind', i.type, 'name', i.identity, 'address', to_json(a)::text,
        'roles', ARRAY(SELECT pg_get_userbyid(unnest(polroles)) FROM pg_policy p WHERE (p.tableoid, p.oid) = (class, id) AND polroles <> '{0}'),
        'validate', CASE WHEN contype IN ('f', 'c') AND conrelid <> 0 THEN format('ALTER TABLE %s VALIDATE CONSTRAINT %I;', conrelid::regclass, conname) END) AS object,
      (SELECT ARRAY[refclassid, refobjid]::int8[] FROM pg_depend WHERE (classid, objid, objsubid) = (class, id, 0) AND deptype IN ('a', 'i')
         AND refclassid IN ('pg_class'::regclass, 'pg_type'::regclass) AND refobjid = coalesce(tgrelid, refobjid) LIMIT 1) AS home,
      (SELECT ARRAY[nspname, pg_get_userbyid(extowner)] FROM pg_extension x JOIN pg_namespace s ON s.oid = extnamespace
         WHERE (x.tableoid, x.oid) = (class, id)) AS extension
    FROM asked LEFT JOIN pg_constraint k ON (k.tableoid, k.oid) = (class, id) LEFT JOIN pg_trigger t ON (t.tableoid, t.oid) = (class, id),
      pg_identify_object(class, id, 0) i,
      pg_identify_object_as_address(CASE WHEN contype IN ('p', 'u', 'x') THEN 'pg_class'::regclass::oid ELSE class END,
        CASE WHEN contype IN ('p', 'u', 'x') THEN conindid ELSE id END, 0) a";

#[derive(Deserialize)]
struct Described {
    at: usize,
    object: Object,
    /// The catalog and the OID.
    home: Option<(u32, u32)>,
    /// The schema and the owner, which a dump leaves out.
    extension: Option<(String, String)>,
}

pub(super) async fn read(config: &InstanceConfig, copy: Session<'_>, database: &str) -> Result<Vec<Entry>> {
    let user = copy.run("describe the objects", "SELECT session_user").await?.concat();
    let (host, port) = (config.run_dir.to_string_lossy().into_owned(), config.port.to_string());
    let login = [("host", host.as_str()), ("port", port.as_str()), ("user", user.as_str()), ("dbname", database)];
    describe(copy, dump_definitions(config, &login.map(|(key, value)| conninfo_word(key, value)).join(" ")).await?)
        .await
}

/// `cluster` is a session in the database at `address`.
pub(super) async fn read_live(
    config: &InstanceConfig,
    cluster: Session<'_>,
    address: &ServerAddress,
) -> Result<Vec<Entry>> {
    let directory = atomic_files::RemovedOnDrop(config.run_file("recovery-login"));
    let login =
        write_conninfo(address, &directory.0, config.owner()).map_err(InstanceError::file("write", &directory.0))?;
    describe(cluster, dump_definitions(config, &login).await?).await
}

async fn describe(session: Session<'_>, mut entries: Vec<Entry>) -> Result<Vec<Entry>> {
    let doing = "describe the objects";
    // A dump takes the schema `public` for granted, but it can be dropped like any other.
    if !entries.iter().any(|entry| entry.kind == "SCHEMA" && entry.tag == "public") {
        let oid = session.run(doing, "SELECT to_regnamespace('public')::oid").await?.concat();
        if let Ok(oid) = oid.parse() {
            let (kind, tag, owner) = ("SCHEMA".to_string(), "public".to_string(), "pg_database_owner".to_string());
            entries.push(Entry { class: PG_NAMESPACE, oid, kind, tag, owner, ..Entry::default() });
        }
    }
    let (classes, oids): (Vec<u32>, Vec<u32>) = entries.iter().map(|entry| (entry.class, entry.oid)).unzip();
    let asked = format!("unnest({}, {}) WITH ORDINALITY e (class, id, n)", oid_array(&classes), oid_array(&oids));
    let query = format!("WITH asked AS MATERIALIZED (SELECT * FROM {asked} WHERE class <> 0) {DESCRIBED}");
    let described = session.rows(doing, &query).await?;
    connect(&mut entries, described);
    Ok(entries)
}

async fn dump_definitions(config: &InstanceConfig, login: &str) -> Result<Vec<Entry>> {
    let file = config.beside_data("definitions");
    let fixed = "--schema-only --format=custom --no-sync --no-password --no-tablespaces --encoding=UTF8 --exclude-schema=pgstead_link_*";
    let mut args: Vec<String> = fixed.split(' ').map(str::to_string).collect();
    args.extend([format!("--dbname={login}"), "--lock-wait-timeout=10s".into()]);
    args.push(format!("--file={}", file.display()));
    let settings =
        format!("{} -c lc_monetary=C -c quote_all_identifiers=off", options(config.major, LoginRole::Superuser));
    config.programs().command(Program::PgDump, args).session_options(settings).deadline(DUMP_TIME_MAX).output().await?;
    let entries = on_disk("read", &file.clone(), move || {
        let mut bytes = Vec::new();
        atomic_files::open_plain(&file)?.take(DUMP_BYTES_MAX).read_to_end(&mut bytes)?;
        atomic_files::remove(&file)?;
        Ok(dump::parse(&bytes))
    })
    .await?;
    entries.ok_or_else(|| {
        obstacle(
            "pg_dump wrote a format that this pgstead cannot read, or over 1 GiB of definitions; use `cluster restore`"
                .into(),
        )
    })
}

/// Gives each entry its object and its home, and makes it need its schema.
fn connect(entries: &mut [Entry], described: Vec<Described>) {
    let (mut objects, mut schemas) = (BTreeMap::new(), BTreeMap::new());
    for (at, entry) in entries.iter().enumerate() {
        objects.insert((entry.class, entry.oid), at);
        if entry.kind == "SCHEMA" {
            schemas.insert(entry.tag.clone(), at);
        }
    }
    for Described { at, object, home, extension } in described {
        let Some(entry) = entries.get_mut(at) else { continue };
        (entry.object, entry.home) = (Some(object), home.and_then(|home| objects.get(&home).copied()));
        if let Some(extension) = extension {
            (entry.schema, entry.owner) = extension;
        }
    }
    let database = entries.iter().position(|entry| entry.kind == "DATABASE");
    for at in 0..entries.len() {
        let entry = &entries[at];
        let is_parent = |table: usize| {
            entry.needs.iter().any(|need| entries[*need].is_relation() && entries[*need].home == Some(table))
        };
        let home = match entry.kind.as_str() {
            "DATABASE PROPERTIES" => database,
            "INDEX ATTACH" => {
                entry.needs.iter().copied().find(|need| entries[*need].is_relation() && !is_parent(*need))
            }
            kind if !ADDITIONS.contains(&kind) => entry.home,
            _ if entry.schema.is_empty() && entry.tag == "SCHEMA public" => schemas.get("public").copied(),
            _ => entry.needs.first().copied(),
        };
        let schema = schemas.get(&entry.schema).copied();
        entries[at].home = home;
        entries[at].needs.extend(schema);
    }
}
