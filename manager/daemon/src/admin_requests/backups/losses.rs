//! Searches a cluster's repositories for transactions that have destroyed data. The controller reads the repositories itself, so the
//! cluster may be gone.

use super::api_errors::refused;
use super::find_archives::{self, Source};
use crate::backups::Backups;
use crate::backups::detached_threads::stoppable;
use anyhow::anyhow;
use pgstead_api::backend::Rejected;
use pgstead_backups::{Catalog, FoundAccident, Progress, find_losses, plan_across};
use pgstead_types::backups::{
    Loss, LossFilter, LossId, LossKind, Losses, LostObject, Moment, Restorable, Target, Undone,
};
use pgstead_types::{BackupId, Tick};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time for all searches of one request. It is below the API's timeout, so that the error can say how to narrow the search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(65);
/// The search for a drop looks past this many later truncations and rewrites of the same table.
const LOSSES_BEFORE_DROP_MAX: usize = 1000;
/// `--before-drop` begins before a run that is at most this long. A longer one is more likely a job than a script.
const RUN_BEFORE_DROP_MAX: Duration = Duration::from_mins(10);

/// An accident, and the backup from which a replay reaches it.
pub struct Located {
    pub found: FoundAccident,
    pub repository: String,
    pub backup: BackupId,
    pub warnings: Vec<String>,
}

/// Takes the repository that has most of the accident.
pub async fn find_accident(
    backups: &Backups,
    source: &str,
    only: Option<&str>,
    undone: Undone,
) -> Result<Located, Rejected> {
    let search = Search::open(backups, source, only).await?;
    let _turn = search.take_turn().await?;
    let (mut best, mut refusals) = (None::<Located>, search.warnings.clone());
    for (repository, held) in &search.archives {
        let (held, is_behind, progress) = (Arc::clone(held), held.is_behind, Arc::new(Progress::default()));
        let work = stoppable(&progress, move |progress| {
            let target = match undone {
                Undone::From(id) => Target::BeforeLoss(id),
                Undone::Transaction(xid) => Target::BeforeTransaction(xid),
            };
            let (archive, catalog, plan) = plan_across(held.archive.clone(), Catalog::clone(&held.catalog), &target)?;
            let mut found = pgstead_backups::find_accident(&archive, &catalog, &plan, undone, progress)?;
            if archive.cluster != held.archive.cluster {
                found.obstacle = Some("it is from before a major upgrade".into());
            }
            Ok((found, plan.backup.id))
        });
        match timeout(search.time_left(), work).await.unwrap_or_else(|_| Err(anyhow!("the search has taken too long")))
        {
            Ok((found, backup)) if best.as_ref().is_none_or(|best| best.found.end < found.end) => {
                let behind =
                    format!("repository {repository} may lack the newest commits, and so the end of the accident");
                best = Some(Located {
                    found,
                    repository: repository.clone(),
                    backup,
                    warnings: Vec::from_iter(is_behind.then_some(behind)),
                });
            }
            Ok(_) => {}
            Err(why) => refusals.push(format!("repository {repository}: {why:#}")),
        }
    }
    best.ok_or_else(|| refused(refusals.join("; ")))
}

/// The moment that `--before-drop` means.
pub struct Dropped {
    pub id: LossId,
    /// The dropped object for each filter, in the same order.
    pub objects: Vec<LostObject>,
    pub warnings: Vec<String>,
}

/// A cluster's readable archives, by the name of the repository.
struct Search<'a> {
    backups: &'a Backups,
    archives: Vec<(String, Arc<Source>)>,
    /// The repositories that cannot be read, or that may lack the newest commits.
    warnings: Vec<String>,
    begun: Tick,
}

pub async fn find(
    backups: &Backups,
    source: &str,
    only: Option<&str>,
    filter: &LossFilter,
    limit: usize,
) -> Result<Losses, Rejected> {
    Search::open(backups, source, only).await?.run(filter, limit).await.map(|(found, _)| found)
}

/// Finds the newest drop of each wanted table, schema or database. One transaction, or one run, must have dropped them all.
pub async fn last_drop(
    backups: &Backups,
    source: &str,
    only: Option<&str>,
    wanted: &[LossFilter],
) -> Result<Dropped, Rejected> {
    let search = Search::open(backups, source, only).await?;
    let (mut ids, mut objects, mut warnings) = (Vec::new(), Vec::new(), Vec::new());
    for filter in wanted {
        let (id, object, mut notes) = search.last_drop(source, filter).await?;
        ids.push(id);
        objects.push(object);
        notes.retain(|warning| !warnings.contains(warning));
        warnings.append(&mut notes);
    }
    let id = ids.iter().copied().min_by_key(|id| id.0.lsn).ok_or_else(|| refused("nothing is named to look for"))?;
    if ids.iter().any(|other| *other != id) {
        let drops = wanted.iter().zip(&ids).map(|(filter, id)| format!("{} by {id}", subject(filter)));
        return Err(refused(format!(
            "they were dropped by different transactions: {}. Recover them one at a time, or all as they were at the \
             first drop with --before {id}",
            Vec::from_iter(drops).join(", ")
        )));
    }
    Ok(Dropped { id, objects, warnings })
}

impl<'a> Search<'a> {
    async fn open(backups: &'a Backups, source: &str, only: Option<&str>) -> Result<Self, Rejected> {
        let begun = Tick::now();
        let (mut archives, mut warnings) = (Vec::new(), Vec::new());
        for (repository, found) in find_archives::find(&backups.nodes, source, only).await? {
            match found {
                Ok(found) => {
                    warnings.extend(found.is_behind.then(|| {
                        format!("repository {repository} may lack the newest commits, because no leader has sent them")
                    }));
                    archives.push((repository, Arc::new(found)));
                }
                Err(why) => warnings.push(format!("repository {repository}: {why:#}")),
            }
        }
        Ok(Self { backups, archives, warnings, begun })
    }

    fn time_left(&self) -> Duration {
        SEARCH_TIME_MAX.saturating_sub(Tick::now().since(self.begun))
    }

    async fn take_turn(&self) -> Result<tokio::sync::SemaphorePermit<'a>, Rejected> {
        let turn = timeout(self.time_left(), self.backups.search_turns.acquire()).await;
        turn.ok()
            .and_then(Result::ok)
            .ok_or_else(|| refused("other searches of backups are under way; try again later"))
    }

    /// Searches back from the newest backup in growing steps, because the drop is usually recent. Returns the warnings too.
    async fn last_drop(
        &self,
        source: &str,
        filter: &LossFilter,
    ) -> Result<(LossId, LostObject, Vec<String>), Rejected> {
        let mut ends = BTreeSet::new();
        for (_, held) in &self.archives {
            ends.extend(held.catalog.good().map(|backup| backup.finished));
        }
        let mut backups_back = 1;
        loop {
            // A search begins with the last backup that has ended before `since`.
            let since = ends.iter().nth_back(backups_back - 1).filter(|_| backups_back < ends.len());
            let since = since.map(|end| Moment(end.0.saturating_add(1)));
            let filter = LossFilter { since, rows_min: Some(u64::MAX), ..filter.clone() };
            let (found, complete) = self.run(&filter, LOSSES_BEFORE_DROP_MAX).await?;
            match newest_drop(&found.losses, &filter) {
                Some((loss, object)) if complete.iter().any(|held| has_all_wal_after(held, loss)) => {
                    let mut warnings = found.warnings.clone();
                    let later = found.losses.first().filter(|newest| newest.id != loss.id);
                    warnings.extend(later.and_then(|later| Some((later, later.objects.first()?))).map(
                        |(later, it)| {
                            format!(
                                "the data is from before the drop at {}; to undo the later {} at {}, give --before {}",
                                loss.at, it.kind, later.at, later.id
                            )
                        },
                    ));
                    let (id, note) = start_of(loss, object, &self.run_up_to(loss, object).await?);
                    warnings.extend(note);
                    return Ok((id, object.clone(), warnings));
                }
                // An older table of the same name would come back without a word.
                Some((loss, _)) => {
                    let cause = found.warnings.first().map_or("the WAL has a gap", String::as_str);
                    return Err(refused(format!(
                        "{} was dropped at {}, but a later drop may be missing from the search ({cause}); if that is \
                         the right one, give --before {}",
                        subject(&filter),
                        loss.at,
                        loss.id
                    )));
                }
                None if since.is_none() || found.is_cut => return Err(no_drop(source, &filter, &found)),
                None => backups_back *= 4,
            }
        }
    }

    /// The losses in the drop's database since its run began, the newest first.
    async fn run_up_to(&self, drop: &Loss, object: &LostObject) -> Result<Losses, Rejected> {
        let Some(run) = drop.run.filter(|run| run.first != drop.id) else { return Ok(Losses::default()) };
        let (database, since, until) = (Some(object.database.clone()), Some(run.began), Some(drop.at));
        let filter = LossFilter { database, since, until, ..LossFilter::default() };
        self.run(&filter, LOSSES_BEFORE_DROP_MAX).await.map(|(found, _)| found)
    }

    /// Searches every repository, because each may have WAL that the others lack. It fails only if none can be searched.
    /// Also returns the archives that have the newest commits and were searched without a warning.
    async fn run(&self, filter: &LossFilter, limit: usize) -> Result<(Losses, Vec<&Source>), Rejected> {
        let _turn = self.take_turn().await?;
        let searches = self.archives.iter().map(|(_, source)| self.run_in(Arc::clone(source), filter.clone(), limit));
        let results = futures::future::join_all(searches).await;
        let (mut found, mut complete, mut warnings) = (Vec::new(), Vec::new(), self.warnings.clone());
        for ((repository, source), result) in self.archives.iter().zip(results) {
            match result {
                Ok(losses) => {
                    warnings.extend(losses.warnings.iter().map(|why| format!("repository {repository}: {why}")));
                    complete.extend((!source.is_behind && losses.warnings.is_empty()).then_some(&**source));
                    found.push(losses);
                }
                Err(why) => warnings.push(format!("repository {repository}: {why:#}")),
            }
        }
        if found.is_empty() {
            return Err(refused(warnings.join("; ")));
        }
        Ok((Losses { warnings, ..merge(found, limit) }, complete))
    }

    async fn run_in(&self, source: Arc<Source>, filter: LossFilter, limit: usize) -> anyhow::Result<Losses> {
        let progress = Arc::new(Progress::default());
        let search = stoppable(&progress, move |progress| {
            find_losses(&source.archive, &source.catalog, &filter, limit, progress)
        });
        timeout(self.time_left(), search).await.map_err(|_| {
            anyhow!(
                "the search has not ended within {} s; narrow it with `pgstead backup find --since TIME --until TIME`",
                SEARCH_TIME_MAX.as_secs()
            )
        })?
    }
}

/// Joins the results of several repositories, without their warnings. Positions grow across failovers and upgrades, unlike clocks.
fn merge(found: Vec<Losses>, limit: usize) -> Losses {
    let mut all = Losses::default();
    for one in found {
        all.is_cut |= one.is_cut;
        for loss in one.losses {
            if !all.losses.iter().any(|held| (held.id, held.xid) == (loss.id, loss.xid)) {
                let place = all.losses.partition_point(|held| held.before().lsn >= loss.before().lsn);
                all.losses.insert(place, loss);
            }
        }
        one.searched.into_iter().for_each(|range| add_range(&mut all.searched, range));
    }
    all.is_cut |= all.losses.len() > limit;
    all.losses.truncate(limit);
    all
}

/// Keeps `ranges` in order, and joins those that overlap.
fn add_range(ranges: &mut Vec<Restorable>, mut new: Restorable) {
    ranges.retain(|held| {
        let is_apart = held.until < new.from || new.until < held.from;
        if !is_apart {
            new = Restorable { from: new.from.min(held.from), until: new.until.max(held.until) };
        }
        is_apart
    });
    ranges.insert(ranges.partition_point(|held| held.from < new.from), new);
}

/// A search for a table also finds its partitions and its other names. Their drops are not the drop of that name.
fn newest_drop<'a>(losses: &'a [Loss], filter: &LossFilter) -> Option<(&'a Loss, &'a LostObject)> {
    let is_it = |object: &&LostObject| match (object.kind, &filter.table) {
        (LossKind::DropDatabase, _) => true,
        (LossKind::DropSchema, None) => filter.schema.is_some(),
        (LossKind::DropTable, Some(wanted)) => (object.schema.as_ref().zip(object.table.as_ref()))
            .is_some_and(|(schema, table)| table == wanted || format!("{schema}.{table}") == *wanted),
        _ => false,
    };
    losses.iter().find_map(|loss| Some((loss, loss.objects.iter().find(is_it)?)))
}

/// A script often drops a table's keys before the table, or empties it first. Returns the moment before all that, and a warning.
/// A run that begins with a change of another table's rows is no reason to leave this table's newest rows out.
fn start_of(drop: &Loss, object: &LostObject, earlier: &Losses) -> (LossId, Option<String>) {
    let Some(run) = drop.run.filter(|run| run.first != drop.id && !object.is_made_by_run) else {
        return (drop.id, None);
    };
    let matters = |lost: &LostObject| {
        let is_in_it = object.table.is_none() || lost.oid == object.oid || !lost.parents.is_empty();
        is_in_it || !matches!(lost.kind, LossKind::Delete | LossKind::Update)
    };
    let mut own = earlier.losses.iter().filter(|loss| loss.run.is_some_and(|its| its.first == run.first));
    let start =
        own.rfind(|loss| loss.objects_left_out > 0 || loss.objects.iter().any(matters)).filter(|_| !earlier.is_cut);
    let ((first, began), id) = (start.map_or((run.first, run.began), |loss| (loss.id, loss.at)), drop.id);
    if first == id {
        return (id, None);
    }
    if drop.at.since(began) > RUN_BEFORE_DROP_MAX {
        return (
            id,
            Some(format!(
                "the drop is part of a run since {began}; --before {first} gives the data from before that run"
            )),
        );
    }
    let why = format!(
        "the drop at {} is part of a run, so the data is from before that run, at {began}, without the rows written in between. \
         --undo {first} undoes the run from there and keeps those rows, and --before {id} gives the data from just before the drop",
        drop.at
    );
    (first, Some(why))
}

fn has_all_wal_after(source: &Source, loss: &Loss) -> bool {
    match source.catalog.restorable().as_slice() {
        [_] if loss.cluster != source.archive.cluster => true,
        ranges => ranges.last().is_some_and(|range| range.from <= loss.at),
    }
}

fn subject(filter: &LossFilter) -> String {
    match (&filter.table, &filter.schema) {
        (Some(table), _) => format!("table {table:?}"),
        (None, Some(schema)) => format!("schema {schema:?}"),
        (None, None) => format!("database {:?}", filter.database.as_deref().unwrap_or_default()),
    }
}

fn no_drop(source: &str, filter: &LossFilter, found: &Losses) -> Rejected {
    let mut why = format!("the backups have no drop of {}", subject(filter));
    if let Some(range) = found.searched.first() {
        why += &format!(" since {}", range.from);
    }
    why += &format!("; `pgstead backup find {source}` lists the losses, and --before takes the id of one");
    if let Some((loss, object)) = found.losses.first().and_then(|loss| Some((loss, loss.objects.first()?))) {
        why += &format!(", such as {} ({} at {})", loss.id, object.kind, loss.at);
    }
    found.warnings.iter().for_each(|warning| why += &format!("; {warning}"));
    refused(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::{ClusterId, Lsn, Position, Timeline};

    fn loss(lsn: u64, kind: LossKind, table: Option<&str>) -> Loss {
        let (database, schema, table) = ("app".to_string(), Some("public".to_string()), table.map(str::to_string));
        let (parents, other_names) = Default::default();
        Loss {
            id: LossId(Position { timeline: Timeline(1), lsn: Lsn(lsn) }),
            cluster: ClusterId::from_u128(1),
            at: Moment(0),
            xid: lsn as u32,
            objects: vec![LostObject {
                kind,
                database,
                schema,
                table,
                oid: 1,
                rows: None,
                parents,
                other_names,
                part: None,
                is_made_by_run: false,
            }],
            objects_left_out: 0,
            run: None,
        }
    }

    #[test]
    fn repositories_give_one_list_without_doubles() {
        let range = |from, until| Restorable { from: Moment(from), until: Moment(until) };
        let found = |positions: &[u64], searched: Vec<Restorable>| Losses {
            losses: positions.iter().map(|lsn| loss(*lsn, LossKind::Truncate, Some("t"))).collect(),
            searched,
            ..Losses::default()
        };
        let both =
            vec![found(&[9, 5], vec![range(4, 6), range(8, 9)]), found(&[7, 5, 1], vec![range(0, 1), range(5, 8)])];
        assert_eq!(merge(both.clone(), 4), found(&[9, 7, 5, 1], vec![range(0, 1), range(4, 9)]));
        assert!(merge(both, 3).is_cut);
    }

    #[test]
    fn a_drop_in_a_short_run_is_recovered_from_before_that_run_unless_the_run_made_the_table() {
        let first = loss(3, LossKind::Truncate, Some("orders")).id;
        for (began_s, is_made_by_run, expected, warns) in
            [(2, false, 3, true), (2, true, 9, false), (601, false, 9, true)]
        {
            let run = pgstead_types::backups::LossRun { first, began: Moment(-began_s * 1_000_000), transactions: 2 };
            let drop = Loss { run: Some(run), ..loss(9, LossKind::DropTable, Some("orders")) };
            let (id, warning) =
                start_of(&drop, &LostObject { is_made_by_run, ..drop.objects[0].clone() }, &Losses::default());
            assert_eq!((id.0.lsn.0, warning.is_some()), (expected, warns));
        }
    }

    #[test]
    fn a_drop_is_not_recovered_from_before_a_change_of_another_tables_rows() {
        for (kind, oid, expected) in
            [(LossKind::Delete, 2, 9), (LossKind::Delete, 1, 3), (LossKind::DropConstraint, 2, 3)]
        {
            let mut losses = vec![loss(9, LossKind::DropTable, Some("orders")), loss(3, kind, Some("some"))];
            let run = pgstead_types::backups::LossRun { first: losses[1].id, began: Moment(0), transactions: 2 };
            losses.iter_mut().for_each(|loss| loss.run = Some(run));
            losses[1].objects[0].oid = oid;
            let found = Losses { losses, ..Losses::default() };
            assert_eq!(start_of(&found.losses[0], &found.losses[0].objects[0], &found).0.0.lsn.0, expected);
        }
    }

    #[test]
    fn a_drop_is_neither_a_truncation_nor_the_drop_of_a_partition() {
        let losses = [
            loss(9, LossKind::Truncate, Some("orders")),
            loss(7, LossKind::DropTable, Some("orders_2025")),
            loss(5, LossKind::DropTable, Some("orders")),
            loss(3, LossKind::DropSchema, None),
        ];
        let newest = |filter| newest_drop(&losses, &filter).map(|(loss, _)| loss.xid);
        for (name, expected) in [("orders", Some(5)), ("public.orders", Some(5)), ("other.orders", None)] {
            assert_eq!(newest(LossFilter { table: Some(name.into()), ..LossFilter::default() }), expected);
        }
        assert_eq!(newest(LossFilter { schema: Some("public".into()), ..LossFilter::default() }), Some(3));
        assert_eq!(newest(LossFilter { database: Some("app".into()), ..LossFilter::default() }), None);
    }
}
