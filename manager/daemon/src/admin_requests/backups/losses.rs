//! Searches a cluster's repositories for transactions that have destroyed data. The controller reads the repositories itself, so the
//! cluster may be gone.

use super::api_errors::refused;
use super::find_archives::{self, Source};
use crate::backups::Backups;
use crate::backups::detached_threads::stoppable;
use anyhow::anyhow;
use pgstead_api::backend::Rejected;
use pgstead_backups::{Progress, find_losses};
use pgstead_types::Tick;
use pgstead_types::backups::{Loss, LossFilter, LossId, LossKind, Losses, LostObject, Moment, Restorable};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time for all searches of one request. It is below the API's timeout, so that the error can say how to narrow the search.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(65);
/// The search for a drop looks past this many later truncations and rewrites of the same table.
const LOSSES_BEFORE_DROP_MAX: usize = 1000;

/// The transaction that `--before-drop` means.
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

/// Finds the newest drop of each wanted table, schema or database. One transaction must have dropped them all.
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
                    return Ok((loss.id, object.clone(), warnings));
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

    /// Searches every repository, because each may have WAL that the others lack. It fails only if none can be searched.
    /// Also returns the archives that have the newest commits and were searched without a warning.
    async fn run(&self, filter: &LossFilter, limit: usize) -> Result<(Losses, Vec<&Source>), Rejected> {
        let turn = timeout(self.time_left(), self.backups.search_turns.acquire()).await;
        let _turn = turn.map_err(|_| refused("other searches of backups are under way; try again later"))?;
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
            objects: vec![LostObject { kind, database, schema, table, oid: 1, rows: None, parents, other_names }],
            objects_left_out: 0,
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
