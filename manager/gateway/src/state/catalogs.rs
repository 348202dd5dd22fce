//! Reads and keeps the catalog of each database. It uses the backend of the session that needs it, so nothing runs at rest.

use super::ask::{Asker, ProbeError, Row, one_line};
use super::catalog::{Catalog, CatalogBuilder, Language};
use crate::backend::Backend;
use crate::routing_table::Cluster;
use pgstead_types::{ClusterId, MemberId, Tick};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// After this time, one query checks whether a catalog has changed.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The sessions of a database cannot move if its routines take longer to read.
pub const READ_LIMIT: Duration = Duration::from_secs(5);
/// Per cluster. One more drops the catalog that was checked longest ago.
const DATABASES_MAX: usize = 1024;

/// A system catalog that holds the user's code.
struct Source {
    catalog: &'static str,
    /// The column by which the rows are paged.
    id: &'static str,
    /// The columns of `page.sql`'s source, and the rows to read.
    columns: &'static str,
    filter: &'static str,
    /// Prints the tree of the row `id`.
    print: &'static str,
}

/// Each probe before a move checks the first two, because they hold nearly all names of settings.
const SOURCES: [Source; 8] = [
    Source {
        catalog: "pg_proc",
        id: "oid",
        columns: "tableoid, oid, proname, (SELECT pg_catalog.concat(provolatile, CASE WHEN lanname OPERATOR(pg_catalog.~) '^(sql|plpgsql|c|internal)$' \
                  THEN 'sql' ELSE 'other' END) FROM pg_catalog.pg_language WHERE oid OPERATOR(pg_catalog.=) prolang), \
                  prosrc, prosqlbody::pg_catalog.text",
        filter: "true",
        print: "pg_catalog.pg_get_function_sqlbody(id)",
    },
    Source {
        catalog: "pg_rewrite",
        id: "oid",
        columns: "%TABLE%, ev_class, %NAME% ev_class), \
                  CASE WHEN ev_type OPERATOR(pg_catalog.=) '1' THEN 'sql' ELSE 'write' END, '', pg_catalog.concat(ev_qual, ev_action)",
        filter: "true",
        print: "pg_catalog.pg_get_ruledef(id)",
    },
    Source {
        catalog: "pg_trigger",
        id: "oid",
        columns: "tableoid, oid, %NAME% tgrelid), 'write', '', pg_catalog.concat(':funcid ', tgfoid, ' ', tgqual)",
        filter: "NOT tgisinternal",
        print: "pg_catalog.pg_get_triggerdef(id)",
    },
    Source {
        catalog: "pg_policy",
        id: "oid",
        columns: "%TABLE%, polrelid, %NAME% polrelid), 'sql', '', pg_catalog.concat(polqual, polwithcheck)",
        filter: "true",
        print: "(SELECT pg_catalog.concat(pg_catalog.pg_get_expr(polqual, polrelid), ' ', \
                pg_catalog.pg_get_expr(polwithcheck, polrelid)) FROM pg_catalog.pg_policy WHERE oid OPERATOR(pg_catalog.=) id)",
    },
    Source {
        catalog: "pg_attrdef",
        id: "oid",
        columns: "%TABLE%, adrelid, %NAME% adrelid), 'write', '', adbin::pg_catalog.text",
        filter: "adbin::pg_catalog.text OPERATOR(pg_catalog.~~) '%:funcid %'",
        print: "(SELECT pg_catalog.pg_get_expr(adbin, adrelid) FROM pg_catalog.pg_attrdef WHERE oid OPERATOR(pg_catalog.=) id)",
    },
    // A write to a table also reaches its partitions and children, and the tables that its foreign keys cascade to.
    Source {
        catalog: "pg_inherits",
        id: "inhrelid",
        columns: "tableoid, inhrelid, %NAME% inhparent), 'sql', pg_catalog.quote_ident(%NAME% inhrelid)), NULL::pg_catalog.text",
        filter: "true",
        print: "NULL",
    },
    Source {
        catalog: "pg_constraint",
        id: "oid",
        columns: "tableoid, oid, %NAME% confrelid), 'write', pg_catalog.quote_ident(%NAME% conrelid)), NULL::pg_catalog.text",
        filter: "pg_catalog.concat(confdeltype, confupdtype) OPERATOR(pg_catalog.~) '[cnd]'",
        print: "NULL",
    },
    Source {
        catalog: "pg_class",
        id: "oid",
        columns: "tableoid, oid, relname, 'unlogged', '', NULL::pg_catalog.text",
        filter: "relpersistence OPERATOR(pg_catalog.=) 'u' AND relkind OPERATOR(pg_catalog.<>) 'i'",
        print: "NULL",
    },
];

impl Source {
    fn page_sql(&self, after: u32) -> String {
        let columns = self
            .columns
            .replace("%TABLE%", "'pg_catalog.pg_class'::pg_catalog.regclass::pg_catalog.oid")
            .replace("%NAME%", "(SELECT relname FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=)");
        one_line(include_str!("sql/page.sql"))
            .replace(
                "%SOURCE%",
                &format!("SELECT {}, {columns} FROM pg_catalog.{} WHERE {}", self.id, self.catalog, self.filter),
            )
            .replace("%PRINT%", self.print)
            .replace("%AFTER%", &after.to_string())
    }
}

fn versions_sql(sources: &[Source]) -> String {
    let sql = one_line(include_str!("sql/version.sql"));
    let of = |source: &Source| {
        sql.replace("%CATALOG%", source.catalog).replace("%ID%", source.id).replace("%FILTER%", source.filter)
    };
    sources.iter().map(of).collect::<Vec<_>>().join(" UNION ALL ")
}

/// The query for the versions of the routines and views.
pub fn routine_versions_sql() -> String {
    versions_sql(&SOURCES[..2])
}

/// The versions among these rows, in the order of the sources.
pub fn read_versions(rows: &[Row]) -> Vec<String> {
    let of = |source: &Source| rows.iter().find(|row| row.kind == "version" && row.name == source.catalog.as_bytes());
    SOURCES.iter().filter_map(of).map(|row| row.text.clone()).collect()
}

#[derive(Default)]
struct Entry {
    catalog: Option<Arc<Catalog>>,
    /// When the last successful check began.
    checked_at: Tick,
    expired_at: Tick,
    /// One session reads, and the others on its member wait for its result. So a silent member holds up no session of another one.
    reading: BTreeMap<MemberId, Arc<tokio::sync::Mutex<()>>>,
}

type Entries = HashMap<ClusterId, HashMap<String, Entry>>;
/// The databases whose routines compute the names of settings, each with some of those routines.
pub type ComputedNames = BTreeMap<(ClusterId, String), Vec<String>>;

#[derive(Default)]
pub struct Catalogs {
    entries: Mutex<Entries>,
    computed: watch::Sender<ComputedNames>,
}

impl Catalogs {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The catalog, unless it must be checked first.
    pub fn fresh(&self, cluster: ClusterId, database: &str) -> Option<Arc<Catalog>> {
        let entries = self.entries();
        let entry = entries.get(&cluster)?.get(database)?;
        let is_fresh = entry.checked_at > entry.expired_at && Tick::now().since(entry.checked_at) < AGE_MAX;
        entry.catalog.clone().filter(|_| is_fresh)
    }

    /// The catalog, checked within the last second and after the last DDL. `backend` must be idle and in that database.
    pub async fn current(
        &self,
        backend: &mut Backend,
        cluster: &Cluster,
        database: &str,
        to_client: &mut Vec<u8>,
    ) -> Result<Arc<Catalog>, ProbeError> {
        self.ensure(&mut Asker::new(backend, to_client, READ_LIMIT), cluster.route.cluster, database, &[]).await
    }

    /// Returns a fresh catalog that is at least as new as `versions`.
    pub(super) async fn ensure(
        &self,
        asker: &mut Asker<'_>,
        cluster: ClusterId,
        database: &str,
        versions: &[String],
    ) -> Result<Arc<Catalog>, ProbeError> {
        let usable = || self.fresh(cluster, database).filter(|catalog| catalog.versions.starts_with(versions));
        if let Some(catalog) = usable() {
            return Ok(catalog);
        }
        let member = asker.backend.target.member.endpoint.member;
        let reading = self.update(cluster, database, |entry| {
            entry.reading.retain(|_, turn| Arc::strong_count(turn) > 1);
            entry.reading.entry(member).or_default().clone()
        });
        let turn = tokio::time::timeout(asker.until.since(Tick::now()), reading.lock()).await;
        let _turn = turn.map_err(|_| ProbeError::Unknown)?;
        if let Some(catalog) = usable() {
            return Ok(catalog);
        }
        let (began, earlier) = (Tick::now(), self.update(cluster, database, |entry| entry.catalog.clone()));
        let versions = read_versions(&asker.rows(&versions_sql(&SOURCES)).await?);
        let catalog = match earlier {
            Some(earlier) if earlier.versions == versions => earlier,
            earlier => Arc::new(read_sources(asker, &versions).await?.finish(versions, earlier.as_deref())),
        };
        self.update(cluster, database, |entry| (entry.catalog, entry.checked_at) = (Some(catalog.clone()), began));
        self.publish((cluster, database.to_string()), &catalog.computing);
        Ok(catalog)
    }

    fn update<T>(&self, cluster: ClusterId, database: &str, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entries = self.entries();
        let databases = entries.entry(cluster).or_default();
        if databases.len() >= DATABASES_MAX
            && !databases.contains_key(database)
            && let Some(oldest) =
                databases.iter().min_by_key(|(_, entry)| entry.checked_at).map(|(name, _)| name.clone())
        {
            databases.remove(&oldest);
            self.publish((cluster, oldest), &[]);
        }
        change(databases.entry(database.to_string()).or_default())
    }

    fn publish(&self, key: (ClusterId, String), routines: &[String]) {
        self.computed.send_if_modified(|all| {
            let before = if routines.is_empty() { all.remove(&key) } else { all.insert(key, routines.to_vec()) };
            before.unwrap_or_default() != routines
        });
    }

    /// Makes the next user check the catalog. Call it after a transaction with DDL.
    pub fn expire(&self, cluster: ClusterId, database: &str) {
        if let Some(entry) = self.entries().get_mut(&cluster).and_then(|databases| databases.get_mut(database)) {
            entry.expired_at = Tick::now();
        }
    }

    pub fn retain_clusters(&self, keep: impl Fn(ClusterId) -> bool) {
        self.entries().retain(|cluster, _| keep(*cluster));
        self.computed.send_if_modified(|all| {
            let before = all.len();
            all.retain(|(cluster, _), _| keep(*cluster));
            all.len() != before
        });
    }

    pub fn computed_names(&self) -> watch::Receiver<ComputedNames> {
        self.computed.subscribe()
    }
}

/// The kind of a routine begins with its `provolatile`. A member of an extension has no text.
fn add_row(builder: &mut CatalogBuilder, row: &Row) {
    let language = match row.kind.as_str() {
        "unlogged" => return builder.add_unlogged(&row.name),
        "write" => Language::SqlOfWrites,
        kind if kind.ends_with("sql") => Language::Sql,
        _ => Language::Other,
    };
    match row.kind.as_bytes().first() {
        Some(b'v') => builder.add_volatile(&row.name),
        Some(b'i') if !row.value.is_empty() => builder.add_immutable(),
        _ => {}
    }
    builder.add(&row.name, language, &row.value);
}

async fn read_sources(asker: &mut Asker<'_>, versions: &[String]) -> Result<CatalogBuilder, ProbeError> {
    if versions.len() != SOURCES.len() {
        return Err(ProbeError::Unknown);
    }
    let mut builder = CatalogBuilder::default();
    for (source, version) in SOURCES.iter().zip(versions) {
        // A version starts with the number of rows.
        let (mut after, mut has_more) = (16383, !version.starts_with("0 "));
        while has_more {
            let mut rows = asker.rows(&source.page_sql(after)).await?;
            rows.retain(|row| row.kind != "timeout");
            for row in &rows {
                add_row(&mut builder, row);
                after = after.max(row.text.parse().map_err(|_| ProbeError::Unknown)?);
            }
            if builder.is_too_large() {
                return Err(ProbeError::Unknown);
            }
            has_more = !rows.is_empty();
        }
    }
    Ok(builder)
}
