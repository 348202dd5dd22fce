//! Works out the rows that an undo changes, in temporary tables of the running cluster. It only reads the real tables.
//!
//! A shadow starts as the live rows with the touched keys. The accident's transactions are taken back in it, the last one first.
//! A row goes back one step if it is as that transaction left it. Otherwise a later transaction has changed it, and it is a conflict.

use super::moved_rows;
use super::spool::{Image, Reading, Spool};
use super::tables::{self, Column, Table};
use super::target::{KEY_IS_TAKEN, Places, Target, array, on_table, pick, text_of};
use crate::instance::disk::directory_copy::CloneProgress;
use crate::instance::table_recovery::large_objects::PAGES;
use crate::instance::table_recovery::session::{Result, Session, oid_array};
use crate::instance::table_recovery::waits::Waits;
use crate::remote::{quote_identifier, quote_literal};
use futures::SinkExt;
use pgstead_types::backups::LeftOut;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

const STAGE: &str = "pg_temp.images";
/// The shadows' part of the progress, in percent.
const PERCENT: usize = 80;

/// The columns of one transaction's two images. It has no new image of a table that it has dropped.
#[derive(Default)]
struct Step {
    old: Places,
    new: Option<Places>,
}

pub(super) struct Shadows<'a, 'b> {
    pub cluster: Session<'a>,
    pub waits: &'b mut Waits<'a>,
    pub reading: &'b Reading,
    pub spool: Spool,
    pub left_out: &'b mut Vec<LeftOut>,
}

/// The name that a column has in `live`, which may be the same table with renamed columns.
fn present_name<'a>(table: &Table, column: &'a Column, live: Option<&'a Table>) -> &'a str {
    let same = live
        .filter(|live| live.oid == table.oid)
        .and_then(|live| live.columns.iter().find(|it| it.number == column.number));
    &same.filter(|same| table.column(&same.name).is_none()).unwrap_or(column).name
}

fn stage_row<'a>(places: impl IntoIterator<Item = &'a usize>, alias: &str) -> String {
    array(places.into_iter().map(|at| format!("{alias}c{at}")))
}

impl Shadows<'_, '_> {
    /// `created` has the names of the tables that the undo creates. A table that the accident has created keeps its rows.
    pub async fn make_all(&mut self, created: &BTreeSet<String>, progress: CloneProgress<'_>) -> Result<Vec<Target>> {
        let reading = self.reading;
        let names =
            Vec::from_iter(reading.tables.iter().map(|table| format!("to_regclass({})", quote_literal(&table.name))))
                .join(", ");
        let oids = oid_array(&Vec::from_iter(reading.tables.iter().map(|table| table.oid)));
        let live = tables::describe(self.cluster, &format!("c.oid = ANY ({oids} || ARRAY[{names}]::oid[])")).await?;
        let (live, earlier) = (Lookup::new(&live), Lookup::new(&reading.tables));
        let mut groups = BTreeMap::<&str, (&Table, Vec<&Image>)>::new();
        for image in &reading.images {
            if let Some(table) = earlier.find(&image.table) {
                groups.entry(&table.name).or_insert((table, Vec::new())).1.push(image);
            }
        }
        let (mut targets, count) = (Vec::new(), groups.len());
        for (number, (earlier, images)) in groups.into_values().enumerate() {
            progress((PERCENT * number / count) as u8);
            let live = live.find(earlier);
            if live.is_some() || created.contains(&earlier.name) {
                targets.push(self.make(number, earlier, live, &images).await?);
            } else if images.iter().any(|image| !image.chunks.is_empty()) {
                let name = format!("{} (the table was dropped after the accident)", earlier.name);
                self.left_out.push(LeftOut { kind: "rows of table".into(), name, sql: String::new() });
            }
        }
        Ok(targets)
    }

    async fn make(
        &mut self,
        number: usize,
        earlier: &Table,
        live: Option<&Table>,
        images: &[&Image],
    ) -> Result<Target> {
        let (mut target, steps) = describe(number, earlier, live, images);
        let (cluster, doing, shadow) =
            (self.cluster, format!("compare the rows of {}", target.name), target.shadow.clone());
        let columns = String::from_iter((0..target.columns.len()).map(|at| format!(", c{at} text")));
        let create = format!(
            "CREATE TABLE {STAGE} (step int, is_old bool, origin text{columns});
             CREATE TABLE {shadow} (id int8 PRIMARY KEY, key text[], live text[], want text[], old text[], conflict text)"
        );
        cluster.run(&doing, &create).await?;
        for image in images.iter().filter(|image| !image.chunks.is_empty()) {
            let places =
                image.table.columns.iter().filter_map(|column| target.place(present_name(&image.table, column, live)));
            self.stage(&doing, image, &String::from_iter(places.map(|at| format!(", c{at}")))).await?;
        }
        let index = if steps.len() > 1 { format!("CREATE INDEX ON {STAGE} (step);") } else { String::new() };
        cluster.run(&doing, &format!("{index} ANALYZE {STAGE}")).await?;
        if earlier.oid == PAGES {
            // A row that stays may name a large object that the accident has created.
            cluster
                .run(
                    &doing,
                    &format!("DELETE FROM {STAGE} WHERE c0::oid = ANY ({})", oid_array(&self.reading.added_objects)),
                )
                .await?;
        }
        if !target.key.is_empty() && images.iter().any(|image| image.table.key != earlier.key) {
            let key = stage_row(&target.key, "");
            let doubles = format!(
                "SELECT 1 FROM {STAGE} GROUP BY step, is_old, {key} HAVING count(*) > 1 OR array_position({key}, NULL) > 0 LIMIT 1"
            );
            if !cluster.run(&doing, &doubles).await?.is_empty() {
                target.key.clear();
            }
        }
        if target.key.is_empty() {
            self.keep_lost_rows(&mut target, &doing).await?;
        } else {
            self.take_back(&target, &steps, &doing).await?;
        }
        let count = format!("DROP TABLE {STAGE}; ANALYZE {shadow}; SELECT max(id) FROM {shadow}");
        target.rows = cluster.run(&doing, &count).await?.concat().parse().unwrap_or(0);
        Ok(target)
    }

    async fn stage(&self, doing: &str, image: &Image, columns: &str) -> Result {
        let unwritten = |error| self.cluster.failed(doing, error);
        let write = format!(
            "COPY {STAGE} (step, is_old, origin{columns}) FROM STDIN (ENCODING {})",
            quote_literal(&self.reading.encoding)
        );
        let mut sink =
            pin!(self.cluster.client().copy_in::<str, bytes::Bytes>(write.as_str()).await.map_err(unwritten)?);
        for chunk in &image.chunks {
            sink.send(self.spool.read(*chunk).await?.into()).await.map_err(unwritten)?;
        }
        sink.as_mut().finish().await.map(drop).map_err(unwritten)
    }

    async fn read_live(&mut self, target: &Target, doing: &str, statement: &str) -> Result {
        let (cluster, read) = (self.cluster, on_table(&target.name, &[STAGE, &target.shadow], statement));
        cluster.run(doing, "BEGIN").await?;
        while self.waits.attempt(cluster.run(doing, &read)).await?.is_none() {}
        cluster.run(doing, "COMMIT").await.map(drop)
    }

    async fn take_back(&mut self, target: &Target, steps: &BTreeMap<usize, Step>, doing: &str) -> Result {
        let (cluster, shadow) = (self.cluster, &target.shadow);
        // The images of a whole table have many rows that the step has not changed.
        for (number, Step { old, .. }) in steps.iter().filter(|(_, step)| step.new.as_ref() == Some(&step.old)) {
            let same = format!(
                "{} = {} AND {} = {}",
                stage_row(&target.key, "a."),
                stage_row(&target.key, "b."),
                stage_row(old, "a."),
                stage_row(old, "b.")
            );
            let both = format!("a.step = {number} AND b.step = {number} AND a.is_old <> b.is_old");
            cluster.run(doing, &format!("DELETE FROM {STAGE} a USING {STAGE} b WHERE {both} AND {same}")).await?;
        }
        let keys = format!(
            "SELECT row_number() OVER (ORDER BY min(ctid)) AS id, {} AS key FROM {STAGE} GROUP BY 2",
            stage_row(&target.key, "")
        );
        match &target.live {
            None => drop(cluster.run(doing, &format!("INSERT INTO {shadow} {keys}")).await?),
            Some(table) => {
                let row = target.row(|at| table.column(&target.columns[at].name).map_or("NULL".into(), text_of));
                // Without its key, a table may have a row twice by now.
                let read = format!(
                    "INSERT INTO {shadow} SELECT DISTINCT ON (id) id, key, v, v, NULL::text[],
                       CASE WHEN count(*) OVER (PARTITION BY id) > 1 THEN 'several rows have its key' END FROM (SELECT s.id, s.key, CASE WHEN t.ctid IS NOT NULL THEN {row} END AS v
                     FROM ({keys}) s LEFT JOIN ONLY {} t ON {}) found",
                    target.name,
                    target.matches(table)
                );
                self.read_live(target, doing, &read).await?;
            }
        }
        cluster.run(doing, &format!("CREATE INDEX ON {shadow} USING hash (key); ANALYZE {shadow}")).await?;
        let (mut known, used) = (target.present.clone(), &target.present | &target.filled);
        for (number, step) in steps.iter().rev() {
            let step = Step { old: &step.old & &used, new: step.new.as_ref().map(|new| new & &used) };
            let moved = moved_rows::note(target, STAGE, *number, |alias| stage_row(&target.key, alias));
            cluster.run(doing, &format!("{moved} {}", take_back_step(target, *number, &step, &known))).await?;
            known.extend(step.old);
        }
        Ok(())
    }

    /// Without a key, no row can be matched. The lost rows go into the table if that is empty, and otherwise into a copy.
    async fn keep_lost_rows(&mut self, target: &mut Target, doing: &str) -> Result {
        let (cluster, row) = (self.cluster, target.row(|at| format!("c{at}")));
        let only = |side: &str| {
            format!("SELECT {row} AS v FROM {STAGE} WHERE {side} EXCEPT ALL SELECT {row} FROM {STAGE} WHERE NOT {side}")
        };
        let lose = format!(
            "INSERT INTO {0} (id, want) SELECT row_number() OVER (), v FROM ({1}) lost; SELECT count(*) FROM {0}; SELECT count(*) FROM ({2}) added",
            target.shadow,
            only("is_old"),
            only("(NOT is_old)")
        );
        let counts =
            Vec::from_iter(cluster.run(doing, &lose).await?.iter().map(|count| count.parse().unwrap_or(0_u64)));
        let (Some(table), &[lost, added]) = (&target.live, counts.as_slice()) else { return Ok(()) };
        target.filled.clear();
        if added == 0 {
            let look = format!("INSERT INTO pg_temp.links SELECT 1 FROM ONLY {} LIMIT 1", target.name);
            self.read_live(target, doing, &look).await?;
            if cluster.run(doing, "DELETE FROM pg_temp.links RETURNING id").await?.is_empty() || lost == 0 {
                return Ok(());
            }
        }
        // The name must fit into 63 bytes.
        let stem = &table.own_name[..table.own_name.floor_char_boundary(45)];
        target.copy = (lost > 0).then(|| format!("{stem}_before_{}", self.reading.xid));
        let mut name = format!("{} (it has no key, so it stays as it is", target.name);
        name.extend((added > 0).then(|| format!("; the accident has written {added} of its rows")));
        name.extend(
            target.copy.iter().map(|copy| format!("; the {lost} rows from before go into {}", quote_identifier(copy))),
        );
        self.left_out.push(LeftOut { kind: "rows of table".into(), name: name + ")", sql: String::new() });
        Ok(())
    }
}

/// Finds a table by its OID, or else by its name.
struct Lookup<'a>(BTreeMap<u32, &'a Table>, BTreeMap<&'a str, &'a Table>);

impl<'a> Lookup<'a> {
    fn new(tables: &'a [Table]) -> Self {
        let tables = || tables.iter().filter(|table| table.kind == 'r');
        Self(
            tables().map(|table| (table.oid, table)).collect(),
            tables().map(|table| (table.name.as_str(), table)).collect(),
        )
    }

    fn find(&self, table: &Table) -> Option<&'a Table> {
        self.0.get(&table.oid).or(self.1.get(table.name.as_str())).copied()
    }
}

fn describe(
    number: usize,
    earlier: &Table,
    live: Option<&Table>,
    images: &[&Image],
) -> (Target, BTreeMap<usize, Step>) {
    let mut columns = Vec::<Column>::new();
    let mut places_of = |table: &Table| -> Places {
        let mut place = |column: &Column| {
            let name = present_name(table, column, live);
            columns.iter().position(|known| known.name == name).unwrap_or_else(|| {
                columns.push(Column { name: name.to_string(), ..column.clone() });
                columns.len() - 1
            })
        };
        table.columns.iter().map(&mut place).collect()
    };
    let (first, mut steps, mut in_all) = (places_of(earlier), BTreeMap::<usize, Step>::new(), None::<Places>);
    for image in images {
        let (places, step) = (places_of(&image.table), steps.entry(image.step).or_default());
        in_all = Some(in_all.map_or_else(|| places.clone(), |all| &all & &places));
        if image.is_old {
            step.old.extend(places);
        } else {
            step.new = Some(places);
        }
    }
    let present: Places = match live {
        Some(live) => (0..columns.len()).filter(|at| live.column(&columns[*at].name).is_some()).collect(),
        None => first.clone(),
    };
    let dropped = steps.values().filter_map(|step| Some(&step.old - step.new.as_ref()?)).flatten();
    let filled = dropped.filter(|at| first.contains(at) && !present.contains(at)).collect();
    // The accident may have dropped the key first. A key that was added since says nothing about the old rows.
    let key_of = |table: &Table| -> Option<Places> {
        let place = |name: &String| {
            columns
                .iter()
                .position(|it| Some(it.name.as_str()) == table.column(name).map(|one| present_name(table, one, live)))
        };
        let key: Places = table.key.iter().map(place).collect::<Option<_>>()?;
        (!key.is_empty() && key.is_subset(&present) && key.is_subset(in_all.as_ref()?)).then_some(key)
    };
    let key = key_of(earlier).unwrap_or_default();
    let (name, shadow) = (live.unwrap_or(earlier).name.clone(), format!("pg_temp.shadow_{number}"));
    (Target { name, shadow, columns, first, present, filled, key, live: live.cloned(), copy: None, rows: 0 }, steps)
}

/// The statement that takes one transaction back in the shadow. `known` are the columns for which the shadow has values.
fn take_back_step(target: &Target, number: usize, step: &Step, known: &Places) -> String {
    let (old, none) = (&step.old, Places::new());
    let (new, dropped) =
        (step.new.as_ref().unwrap_or(&none), step.new.as_ref().map(|new| old - new).unwrap_or_default());
    let equal = |one: &str, other: &str, places: Places| {
        format!(
            "({one} IS NULL AND {other} IS NULL OR {one} IS NOT NULL AND {other} IS NOT NULL AND {} = {})",
            pick(one, &places),
            pick(other, &places)
        )
    };
    let is_kept = format!(
        "(s.conflict IS NOT NULL OR {} OR {})",
        equal("o", "n", old & new),
        equal("s.want", "o", &(old & known) - &dropped)
    );
    let is_as_left = equal("s.want", "n", new & known);
    let overlaid = target.row(|at| format!("{}[{}]", if old.contains(&at) { "o" } else { "s.want" }, at + 1));
    // A conflict in other columns is no reason to lose a dropped column's value.
    let refilled = target.row(|at| match dropped.contains(&at) {
        true => format!("coalesce(s.want[{0}], o[{0}])", at + 1),
        false => format!("s.want[{}]", at + 1),
    });
    let clash = String::from_iter(dropped.iter().map(|at| format!(" OR s.want[{0}] <> o[{0}]", at + 1)));
    let conflict = format!(
        "coalesce(s.conflict, CASE WHEN NOT {is_kept} AND NOT {is_as_left}{clash} THEN CASE WHEN s.want IS NULL THEN 'it was deleted since'
           WHEN n IS NULL THEN '{KEY_IS_TAKEN}' ELSE 'it was changed since' END END)"
    );
    let image = |name: &str, side: &str| {
        let (key, row) = (stage_row(&target.key, ""), target.row(|at| format!("c{at}")));
        format!("(SELECT {key} AS key, {row} AS {name} FROM {STAGE} WHERE step = {number} AND {side}) {name}s")
    };
    format!(
        "UPDATE {} s SET conflict = {conflict}, old = CASE WHEN {conflict} IS NOT NULL THEN o END,
           want = CASE WHEN NOT {is_kept} AND {is_as_left} THEN CASE WHEN o IS NOT NULL THEN {overlaid} END
             WHEN s.want IS NOT NULL THEN {refilled} END
         FROM (SELECT key, o, n FROM {} FULL JOIN {} USING (key)) step WHERE step.key = s.key",
        target.shadow,
        image("o", "is_old"),
        image("n", "NOT is_old")
    )
}
