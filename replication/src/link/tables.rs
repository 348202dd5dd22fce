//! Selects the objects that belong to users, and the tables that a link carries.

use super::error::Result;
use super::session::{Session, text_array};
use pgstead_types::Bytes;
use pgstead_types::links::Link;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Table {
    pub database: String,
    /// Qualified and quoted.
    pub name: String,
    pub size: Bytes,
}

/// A subquery for the rows of a catalog that belong neither to Postgres, nor to a link, nor to an extension.
pub fn of_users(catalog: &str, namespace: &str) -> String {
    format!(
        "(SELECT * FROM {catalog} o WHERE {namespace} IN
            (SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|pgstead_link_)')
          AND oid NOT IN (SELECT objid FROM pg_depend WHERE classid = '{catalog}'::regclass AND deptype = 'e'))"
    )
}

pub fn relations() -> String {
    of_users("pg_class", "relnamespace")
}

/// An expression for the table that a user's text `name` means. A name without a schema is in `public`.
pub const NAMED: &str = "to_regclass(CASE cardinality(parse_ident(name)) WHEN 1 THEN 'public.' || name ELSE name END)";

/// A subquery for the relations outside Postgres' and the links' schemas, with those of extensions.
pub const ALL_RELATIONS: &str = "(SELECT * FROM pg_class WHERE relnamespace IN
    (SELECT oid FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$|pgstead_link_)'))";

/// A subquery for every table that stores rows, apart from those of Postgres and of links. A move must account for each of them.
pub const STORED: &str = "(SELECT * FROM pg_class WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384
    AND relnamespace::regnamespace::text !~ '^pgstead_link_' AND oid::regclass::text !~ '^information_schema.sql_')";

/// A condition on a row `c` of `pg_class`: updates of the table can be published by a key.
pub const HAS_KEY: &str = "EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisvalid AND indimmediate
    AND CASE relreplident WHEN 'i' THEN indisreplident WHEN 'n' THEN false ELSE indisprimary END)";

/// The tables that a link publishes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice<'a> {
    /// With their partitions.
    Named(&'a BTreeSet<String>),
    OfUsers,
    /// Also the tables of extensions, except a superuser's that have no key. Both sides must begin with the same rows in them.
    WithExtensions,
}

impl<'a> Choice<'a> {
    pub fn of(link: &'a Link) -> Self {
        match link.purpose.copies() {
            true if link.tables.is_empty() => Self::OfUsers,
            true => Self::Named(&link.tables),
            false => Self::WithExtensions,
        }
    }
}

/// A subquery for the chosen tables. It includes partitioned tables.
pub fn chosen(choice: Choice<'_>) -> String {
    let of_users = format!("oid IN (SELECT oid FROM {} c)", relations());
    let only = match choice {
        Choice::Named(names) => format!(
            "oid IN (SELECT coalesce(relid, root) FROM (SELECT {NAMED} AS root FROM unnest({}) name) roots
               LEFT JOIN LATERAL pg_partition_tree(root) ON true)",
            text_array(names)
        ),
        Choice::OfUsers => of_users,
        Choice::WithExtensions => {
            format!("({of_users} OR {HAS_KEY} OR relowner NOT IN (SELECT oid FROM pg_roles WHERE rolsuper))")
        }
    };
    format!("(SELECT * FROM {ALL_RELATIONS} c WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND {only})")
}

/// A subquery for the chosen tables that store rows.
pub fn linked(choice: Choice<'_>) -> String {
    format!("(SELECT * FROM {} c WHERE relkind = 'r')", chosen(choice))
}

/// An expression for the name of a row of `pg_class`. Unlike `regclass`, it does not depend on a version's keywords.
pub const QUOTED: &str = r#"(SELECT format('"%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""'))
    FROM pg_namespace WHERE pg_namespace.oid = relnamespace)"#;

impl Session {
    /// The names of the rows of `pg_class` that `from` selects.
    pub async fn names(&self, from: &str) -> Result<BTreeSet<String>> {
        Ok(self.values("list the tables", &format!("SELECT {QUOTED} FROM {from}")).await?.into_iter().collect())
    }

    /// `tables` is a subquery for rows of `pg_class`.
    pub async fn tables(&self, tables: &str) -> Result<Vec<Table>> {
        let query = format!("SELECT oid::regclass::text, pg_table_size(oid) FROM {tables} c ORDER BY 1");
        let table = |[name, size]: [String; 2]| Table {
            database: self.database.clone(),
            name,
            size: Bytes(size.parse().unwrap_or(0)),
        };
        Ok(self.rows("list the tables", &query).await?.into_iter().map(table).collect())
    }
}
