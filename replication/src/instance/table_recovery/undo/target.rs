//! A table of the running cluster whose rows an undo changes, and the pieces of SQL that name its values.
//!
//! Every value is handled as the text that `COPY` gives it. A row is an array of those, in the order of [`Target::columns`].

use super::tables::{Column, Table};
use crate::instance::table_recovery::as_owner::USUAL_PATH;
use crate::remote::quote_literal;
use std::collections::BTreeSet;

/// Creates the tables and functions below. `DISCARD TEMP` removes them.
///
/// `on_table` runs a statement as a table's owner, without triggers. It lends the owner what it has revoked from itself, and lifts a forced
/// row security, which would hide rows. `try_rows` runs a statement for a range of ids, and halves the range to find the rows that fail.
/// It tries those again in both orders, because one may need a unique value that another gives up.
pub(super) const FUNCTIONS: &str = "CREATE TEMP TABLE tried (id int8, why text);
    CREATE TEMP TABLE links (id int8, v text[]);
    CREATE TEMP TABLE moved (step int, origin text, is_old bool, shadow text, id int8, is_absent bool, is_conflict bool);
    GRANT SELECT, INSERT, DELETE ON pg_temp.tried, pg_temp.links TO PUBLIC;
    CREATE FUNCTION pg_temp.on_table(target regclass, shared text[], todo text) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE t record; one text; BEGIN
      SELECT rolname::text AS owner, nspname::text AS schema, relrowsecurity AND relforcerowsecurity AND NOT (rolsuper OR rolbypassrls) AS is_forced,
          (SELECT string_agg(p, ', ') FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p WHERE NOT has_table_privilege(relowner, target, p)) AS lent
        INTO STRICT t FROM pg_class c JOIN pg_roles r ON r.oid = relowner JOIN pg_namespace s ON s.oid = relnamespace WHERE c.oid = target;
      FOREACH one IN ARRAY shared LOOP EXECUTE format('GRANT SELECT, INSERT ON %s TO %I', one, t.owner); END LOOP;
      IF t.lent IS NOT NULL THEN EXECUTE format('GRANT %s ON %s TO %I', t.lent, target, t.owner); END IF;
      IF t.is_forced THEN EXECUTE format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', target); END IF;
      PERFORM pg_temp.as_owner(t.owner, t.schema, 0, todo, 'replica'::text);
      IF t.is_forced THEN EXECUTE format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', target); END IF;
      IF t.lent IS NOT NULL THEN EXECUTE format('REVOKE %s ON %s FROM %I', t.lent, target, t.owner); END IF;
    END $$;
    CREATE FUNCTION pg_temp.try_rows(statement text, last int8) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE ranges int8[] := ARRAY[1, last]; low int8; high int8; failed int8[] := ARRAY[]::int8[]; again int8[]; BEGIN
      WHILE cardinality(ranges) > 0 LOOP
        low := ranges[1]; high := ranges[2]; ranges := ranges[3:];
        BEGIN
          EXECUTE statement USING low, high;
        EXCEPTION WHEN integrity_constraint_violation OR data_exception THEN
          IF low >= high THEN failed := failed || low;
          ELSE ranges := ARRAY[low, (low + high) / 2, (low + high) / 2 + 1, high] || ranges; END IF;
        END;
      END LOOP;
      FOR pass IN 1..3 LOOP
        again := ARRAY[]::int8[];
        FOR place IN REVERSE cardinality(failed)..1 LOOP
          BEGIN
            EXECUTE statement USING failed[place], failed[place];
          EXCEPTION WHEN integrity_constraint_violation OR data_exception THEN
            again := again || failed[place];
            IF pass = 3 THEN INSERT INTO pg_temp.tried VALUES (failed[place], SQLERRM); END IF;
          END;
        END LOOP;
        failed := again;
      END LOOP;
    END $$;
    GRANT EXECUTE ON FUNCTION pg_temp.try_rows(text, int8) TO PUBLIC";

/// The conflict of a removed row whose key another row has taken.
pub(super) const KEY_IS_TAKEN: &str = "a newer row has its key";

/// Positions in [`Target::columns`].
pub(super) type Places = BTreeSet<usize>;

pub(super) struct Target {
    pub name: String,
    /// The temporary table with one row for each touched key: `id`, `key`, the row as it is in `live`, and as it shall be in `want`.
    /// A missing row is NULL. After a `conflict`, `old` has the row from before the accident.
    pub shadow: String,
    /// Every column that one of its images has.
    pub columns: Vec<Column>,
    /// The columns that the table had first. A restored row gets the defaults for the others.
    pub first: Places,
    /// The columns that the table has now, or will have when it is created.
    pub present: Places,
    /// The columns that the accident has dropped, and that are not present.
    pub filled: Places,
    /// Empty if its rows are only inserted.
    pub key: Places,
    /// `None` if the undo creates it.
    pub live: Option<Table>,
    /// It has no key, so its lost rows go into a new table of this name.
    pub copy: Option<String>,
    pub rows: u64,
}

/// The SQL that runs `statement` as the owner of `table`, who may use the temporary tables `shared`.
pub(super) fn on_table(table: &str, shared: &[&str], statement: &str) -> String {
    let shared = Vec::from_iter(shared.iter().map(|name| quote_literal(name))).join(", ");
    let (table, todo) = (quote_literal(table), quote_literal(&format!("{USUAL_PATH} {statement}")));
    format!("SELECT pg_temp.on_table({table}::regclass, ARRAY[{shared}]::text[], {todo}::text);")
}

pub(super) fn array(values: impl IntoIterator<Item = String>) -> String {
    format!("ARRAY[{}]::text[]", Vec::from_iter(values).join(", "))
}

/// Some values of the array `row`.
pub(super) fn pick<'a>(row: &str, places: impl IntoIterator<Item = &'a usize>) -> String {
    array(places.into_iter().map(|at| format!("{row}[{}]", at + 1)))
}

/// The text of a column of the table `t`. A cast to `text` may print it differently, or call a user's function.
pub(super) fn text_of(column: &Column) -> String {
    format!("CASE WHEN num_nulls(t.{0}) = 0 THEN format('%s', t.{0}) END COLLATE \"default\"", column.name)
}

impl Target {
    pub fn place(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    /// An array with one value for each column.
    pub fn row(&self, value: impl Fn(usize) -> String) -> String {
        array((0..self.columns.len()).map(value))
    }

    /// Matches the shadow's row `s` with the row `t` of `table`. The typed comparison can use the index, and the texts must be equal too.
    pub fn matches(&self, table: &Table) -> String {
        let each = self.key.iter().enumerate().filter_map(|(number, at)| {
            let (column, value) = (table.column(&self.columns[*at].name)?, format!("s.key[{}]", number + 1));
            Some(format!(
                "t.{} {} {value}::{} AND {} = {value}",
                column.name,
                column.equals,
                column.kind,
                text_of(column)
            ))
        });
        Vec::from_iter(each).join(" AND ")
    }

    /// The conditions on the shadow's row `s` for a delete, an update and an insert.
    pub fn changes(&self) -> [String; 3] {
        let differs = format!("{} <> {}", pick("s.live", &self.present), pick("s.want", &self.present));
        [
            "(s.live IS NOT NULL AND s.want IS NULL)".into(),
            format!("(s.live IS NOT NULL AND s.want IS NOT NULL AND {differs})"),
            "(s.live IS NULL AND s.want IS NOT NULL)".into(),
        ]
    }

    /// The SQL that makes a conflict of each row whose id the query `reasons` gives with a `why`. Such a row only gets its dropped columns.
    pub fn keep(&self, reasons: &str) -> String {
        let kept = self.row(|at| format!("{}[{}]", if self.filled.contains(&at) { "want" } else { "live" }, at + 1));
        format!(
            "UPDATE {} s SET conflict = why, old = CASE WHEN conflict IS NULL THEN want ELSE old END,
               want = CASE WHEN live IS NOT NULL THEN {kept} END FROM ({reasons}) r (id, why) WHERE r.id = s.id;",
            self.shadow
        )
    }
}
