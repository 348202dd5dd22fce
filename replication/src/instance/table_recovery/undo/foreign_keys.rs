//! Finds the changed rows that break a foreign key. Postgres checks those with triggers, which an undo does not fire.
//!
//! Each table is read by its own owner, and the values pass between them in `links`. The referenced rows are locked as Postgres locks them.

use super::tables::Table;
use super::target::{Target, on_table, pick};
use crate::instance::table_recovery::session::{Result, Session, obstacle};
use crate::remote::quote_literal;
use serde::Deserialize;

/// The keys from and to the table `target`, or to a table of which it is a partition.
/// Old rows may break a key that is not validated, so a restored row need not keep it.
const KEYS: &str = "SELECT quote_ident(conname) AS name, conrelid = ANY (family) AND convalidated AS is_child, confrelid = ANY (family) AS is_parent,
      conrelid::regclass AS child, confrelid::regclass AS parent, c.relkind = 'p' AS child_has_partitions, p.relkind = 'p' AS parent_has_partitions,
      ARRAY(SELECT json_build_object('child', quote_ident(ca.attname), 'parent', quote_ident(pa.attname), 'kind', format_type(pa.atttypid, -1),
          'operator', format('OPERATOR(%s.%s)', oprnamespace::regnamespace, oprname), 'is_generated', ca.attgenerated <> '' OR pa.attgenerated <> '')
        FROM unnest(conkey, confkey, conpfeqop) u (own, other, equal) JOIN pg_operator o ON o.oid = equal
          JOIN pg_attribute ca ON (ca.attrelid, ca.attnum) = (conrelid, own) JOIN pg_attribute pa ON (pa.attrelid, pa.attnum) = (confrelid, other)) AS pairs
    FROM (SELECT target || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(target)) AS family FROM asked) f,
      pg_constraint JOIN pg_class c ON c.oid = conrelid JOIN pg_class p ON p.oid = confrelid
    WHERE contype = 'f' AND conparentid = 0 AND (conrelid = ANY (family) OR confrelid = ANY (family))";

#[derive(Deserialize)]
struct ForeignKey {
    name: String,
    is_child: bool,
    is_parent: bool,
    child: String,
    parent: String,
    child_has_partitions: bool,
    parent_has_partitions: bool,
    pairs: Vec<Pair>,
}

/// A referring column and the referenced one.
#[derive(Deserialize)]
struct Pair {
    child: String,
    parent: String,
    kind: String,
    operator: String,
    is_generated: bool,
}

impl ForeignKey {
    /// A query for the rows of one side that have the values of the link `l`.
    fn rows_with_values(&self, table: &str, has_partitions: bool, column: fn(&Pair) -> &String) -> String {
        let equal =
            |(at, pair): (usize, &Pair)| format!("t.{} {} l.v[{}]::{}", column(pair), pair.operator, at + 1, pair.kind);
        let equal = Vec::from_iter(self.pairs.iter().enumerate().map(equal)).join(" AND ");
        format!("SELECT FROM {}{table} t WHERE {equal}", if has_partitions { "" } else { "ONLY " })
    }

    /// The SQL that returns the ids of the shadow's rows whose values in `row` now have no referenced row.
    fn unmatched(&self, target: &Target, row: &str, column: fn(&Pair) -> &String) -> Option<String> {
        // A column that was added since has its default in a restored row.
        let places: Vec<usize> = self.pairs.iter().map(|pair| target.place(column(pair))).collect::<Option<_>>()?;
        let (values, parents) =
            (pick(row, &places), self.rows_with_values(&self.parent, self.parent_has_partitions, |pair| &pair.parent));
        Some(format!(
            "INSERT INTO pg_temp.links SELECT id, {values} FROM {} WHERE array_position({values}, NULL) IS NULL AND {} <> {};
             ANALYZE pg_temp.links; {}",
            target.shadow,
            pick("live", &places),
            pick("want", &places),
            on_table(&self.parent, &[], &format!("DELETE FROM pg_temp.links l WHERE EXISTS ({parents} FOR KEY SHARE)"))
        ))
    }
}

/// Returns the SQL that makes conflicts of the rows that break a key. It is empty if all keys hold.
pub(super) async fn check(cluster: Session<'_>, targets: &[(&Target, Table)]) -> Result<String> {
    let mut conflicts = String::new();
    for (target, table) in targets.iter().filter(|(target, _)| target.rows > 0) {
        let query = format!("WITH asked (target) AS (VALUES ({}::oid)) {KEYS}", table.oid);
        for key in cluster.rows::<ForeignKey>("list the foreign keys", &query).await? {
            let ForeignKey { name, child, parent, .. } = &key;
            if key.pairs.iter().any(|pair| pair.is_generated) {
                return Err(obstacle(format!(
                    "foreign key {name} of {child} has a generated column, which an undo cannot check; recover the tables with --as"
                )));
            }
            let children = key.rows_with_values(child, key.child_has_partitions, |pair| &pair.child);
            let only_referenced =
                on_table(child, &[], &format!("DELETE FROM pg_temp.links l WHERE NOT EXISTS ({children})"));
            let as_child = key.unmatched(target, "want", |pair| &pair.child).filter(|_| key.is_child);
            let as_parent = key.unmatched(target, "live", |pair| &pair.parent).filter(|_| key.is_parent);
            let checks = [
                (as_child, None, format!("{parent} lacks the row that it refers to by {name}")),
                (as_parent, Some(only_referenced), format!("a row of {child} refers to it by {name}")),
            ];
            for (unmatched, narrowed, why) in checks {
                let (Some(unmatched), doing) = (unmatched, format!("check foreign key {name}")) else { continue };
                let is_open = !cluster
                    .run(&doing, &format!("{unmatched} SELECT 'open' FROM pg_temp.links LIMIT 1"))
                    .await?
                    .concat()
                    .is_empty();
                if is_open {
                    let take = format!("{} DELETE FROM pg_temp.links RETURNING id", narrowed.unwrap_or_default());
                    let ids = Vec::from_iter(cluster.run(&doing, &take).await?.into_iter().filter(|id| !id.is_empty()))
                        .join(",");
                    conflicts.extend(
                        (!ids.is_empty()).then(|| {
                            target.keep(&format!("SELECT unnest('{{{ids}}}'::int8[]), {}", quote_literal(&why)))
                        }),
                    );
                }
            }
        }
    }
    Ok(conflicts)
}
