//! Selects the objects that belong to users, and the tables that a link carries.

use super::error::Result;
use super::session::{Session, text_array};
use pgstead_types::Bytes;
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

/// A subquery for the named tables and their partitions, or for all tables. It includes partitioned tables.
pub fn chosen(names: &BTreeSet<String>) -> String {
    let only = match names.is_empty() {
        true => String::new(),
        false => format!(
            "AND oid IN (SELECT coalesce(relid, root) FROM (SELECT {NAMED} AS root FROM unnest({}) name) roots
               LEFT JOIN LATERAL pg_partition_tree(root) ON true)",
            text_array(names)
        ),
    };
    format!("(SELECT * FROM {} c WHERE relkind IN ('r', 'p') AND relpersistence = 'p' {only})", relations())
}

/// A subquery for the chosen tables that store rows.
pub fn linked(names: &BTreeSet<String>) -> String {
    format!("(SELECT * FROM {} c WHERE relkind = 'r')", chosen(names))
}

/// An expression for the name of a row of `pg_class`. Unlike `regclass`, it does not depend on a version's keywords.
pub const QUOTED: &str = r#"(SELECT format('"%s"."%s"', replace(nspname, '"', '""'), replace(relname, '"', '""'))
    FROM pg_namespace WHERE pg_namespace.oid = relnamespace)"#;

impl Session {
    /// The names of the rows of `pg_class` that `from` selects.
    pub async fn names(&self, from: &str) -> Result<BTreeSet<String>> {
        Ok(self.values("list the tables", &format!("SELECT {QUOTED} FROM {from}")).await?.into_iter().collect())
    }

    pub async fn tables(&self, names: &BTreeSet<String>) -> Result<Vec<Table>> {
        let query = format!("SELECT oid::regclass::text, pg_table_size(oid) FROM {} c ORDER BY 1", linked(names));
        let table = |[name, size]: [String; 2]| Table {
            database: self.database.clone(),
            name,
            size: Bytes(size.parse().unwrap_or(0)),
        };
        Ok(self.rows("list the tables", &query).await?.into_iter().map(table).collect())
    }
}
