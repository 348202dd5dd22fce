//! Finds the changed rows that break a foreign key. Postgres checks those with triggers, which an undo does not fire.
//!
//! Each table is read by its own owner, and the values pass between them in `links`. The referenced rows are locked as Postgres locks them.

use super::tables::Table;
use super::target::{KEY_IS_TAKEN, Target, on_table, pick};
use crate::instance::table_recovery::session::{Result, Session, obstacle};
use crate::remote::quote_literal;
use serde::Deserialize;

/// The keys from and to the table `target`, or to a table of which it is a partition.
const KEYS: &str = "SELECT quote_ident(conname) AS name, conrelid = ANY (family) AS is_child, confrelid = ANY (family) AS is_parent,
      convalidated AS is_valid, confrelid::int8 || ARRAY(SELECT relid::int8 FROM pg_partition_tree(confrelid)) AS parent_oids,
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
    /// Old rows may break a key that is not validated, so a restored row need not keep it.
    is_valid: bool,
    /// Of the referenced table and its partitions.
    parent_oids: Vec<u32>,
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

    /// The SQL that puts the values of `row` into `links`, for the shadow's rows in which the undo changes them.
    fn changed_links(&self, target: &Target, row: &str, column: fn(&Pair) -> &String) -> Option<String> {
        // A column that was added since has its default in a restored row.
        let places: Vec<usize> = self.pairs.iter().map(|pair| target.place(column(pair))).collect::<Option<_>>()?;
        let values = pick(row, &places);
        Some(format!(
            "INSERT INTO pg_temp.links SELECT id, {values} FROM {} WHERE array_position({values}, NULL) IS NULL AND {} <> {};
             ANALYZE pg_temp.links;",
            target.shadow,
            pick("live", &places),
            pick("want", &places),
        ))
    }

    /// The SQL that leaves in `links` the shadow's rows whose values in `row` now have no referenced row.
    fn unmatched(&self, target: &Target, row: &str, column: fn(&Pair) -> &String) -> Option<String> {
        let parents = self.rows_with_values(&self.parent, self.parent_has_partitions, |pair| &pair.parent);
        let matched = format!("DELETE FROM pg_temp.links l WHERE EXISTS ({parents} FOR KEY SHARE)");
        Some(self.changed_links(target, row, column)? + &on_table(&self.parent, &[], &matched))
    }

    /// The SQL that leaves in `links` the restored rows whose referenced row stays out of `parent`. A stranger may have its values now.
    fn orphaned(&self, target: &Target, parent: &Target) -> Option<String> {
        let equal = |(at, pair): (usize, &Pair)| {
            let Pair { operator, kind, .. } = pair;
            Some(format!(" AND s.old[{}]::{kind} {operator} l.v[{}]::{kind}", parent.place(&pair.parent)? + 1, at + 1))
        };
        let equal: String = self.pairs.iter().enumerate().map(equal).collect::<Option<_>>()?;
        let others = format!("DELETE FROM pg_temp.links l WHERE NOT EXISTS ({}{equal})", rows_that_stay_out(parent));
        Some(
            self.changed_links(target, "want", |pair| &pair.child)?
                + &on_table(&parent.name, &[&parent.shadow], &others),
        )
    }
}

fn rows_that_stay_out(target: &Target) -> String {
    format!(
        "SELECT 1 FROM {} s WHERE s.conflict IS NOT NULL AND s.old IS NOT NULL AND (s.live IS NULL OR s.conflict = '{KEY_IS_TAKEN}')",
        target.shadow
    )
}

/// Returns the SQL that makes conflicts of the rows that break a key. It is empty if all keys hold.
pub(super) async fn check(cluster: Session<'_>, targets: &[(&Target, Table)]) -> Result<String> {
    let (mut conflicts, mut incomplete) = (String::new(), Vec::new());
    for (target, table) in targets.iter().filter(|(target, _)| target.rows > 0) {
        let any = cluster.run("look for conflicts", &format!("{} LIMIT 1", rows_that_stay_out(target))).await?;
        incomplete.extend((!any.is_empty()).then_some((table.oid, *target)));
    }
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
            let as_child = key.unmatched(target, "want", |pair| &pair.child).filter(|_| key.is_child && key.is_valid);
            let as_parent = key.unmatched(target, "live", |pair| &pair.parent).filter(|_| key.is_parent);
            let parents = incomplete.iter().filter(|(oid, _)| key.is_child && key.parent_oids.contains(oid));
            let orphans = parents.map(|(_, target_of_parent)| {
                let why = format!("the row of {parent} that it refers to by {name} has not come back");
                (key.orphaned(target, target_of_parent), None, why)
            });
            let checks = [
                (as_child, None, format!("{parent} lacks the row that it refers to by {name}")),
                (as_parent, Some(only_referenced), format!("a row of {child} refers to it by {name}")),
            ];
            for (unmatched, narrowed, why) in Vec::from_iter(orphans.chain(checks)) {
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
