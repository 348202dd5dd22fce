//! Feeds the head of a standby cluster with WAL from a repository, in rounds, and says why no more WAL arrives.

use super::detached_threads::stoppable;
use pgstead_backups::{Ahead, Archive, Catalog, Continuity, Ending, Progress, Repository};
use pgstead_types::backups::Moment;
use pgstead_types::record::{RepositoryRecord, RepositorySource};
use pgstead_types::report::following::SourceProblem;
use pgstead_types::{Finding, FindingCode, Lsn, Position, Tick, WallTime};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// The bounds for the pause between two rounds. Each round lists all WAL that is held back, so a long delay gets a long pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// How often the source's ending and its signs of life are read, at most.
const NEWS_EVERY: Duration = Duration::from_secs(10);
/// A source stores a sign of life every minute.
const SILENT_AFTER: Duration = Duration::from_mins(10);
/// A call to a share whose server is gone never returns.
const HUNG_AFTER: Duration = Duration::from_mins(5);

/// The time up to which a head may have commits now.
pub fn due_until(source: &RepositorySource) -> Option<Moment> {
    (source.delay_ms > 0).then(|| WallTime(WallTime::now().0.saturating_sub_unsigned(source.delay_ms)).into())
}

/// Dropping it stops the feeding.
#[derive(Default)]
pub struct HeadFeed {
    /// At most one round.
    round: JoinSet<anyhow::Result<Round>>,
    begun: Option<Tick>,
    news_read: Option<Tick>,
    pub source_end: Option<Lsn>,
    pub problem: Option<SourceProblem>,
    pub finding: Option<Finding>,
}

struct Round {
    source_end: Lsn,
    is_unfinished: bool,
    problem: Option<SourceProblem>,
    news: Option<News>,
}

struct News {
    ending: Option<Ending>,
    alive: Option<Moment>,
}

impl HeadFeed {
    /// Takes the last round's result, and begins the next round if that is due. `end` is absent while Postgres still replays.
    pub fn advance(
        &mut self,
        repository: &RepositoryRecord,
        source: &RepositorySource,
        data_dir: PathBuf,
        end: Option<Position>,
    ) {
        let (now, name) = (Tick::now(), &source.repository);
        match self.round.try_join_next().map(|joined| joined.map_err(anyhow::Error::from).and_then(|round| round)) {
            Some(Ok(round)) => {
                self.begun.take_if(|_| round.is_unfinished);
                (self.source_end, self.problem) = (Some(round.source_end), round.problem);
                if let Some(news) = round.news {
                    (self.news_read, self.finding) = (Some(now), news.finding(source));
                }
            }
            Some(Err(why)) => {
                self.problem = Some(SourceProblem::Unavailable { why: format!("repository {name}: {why:#}") })
            }
            None if !self.round.is_empty() && self.begun.is_some_and(|begun| now.since(begun) > HUNG_AFTER) => {
                self.problem = Some(SourceProblem::Unavailable {
                    why: format!("repository {name} is too slow, or does not answer"),
                });
            }
            None => {}
        }
        let pause = (Duration::from_millis(source.delay_ms) / 100).clamp(PAUSE_MIN, PAUSE_MAX);
        let is_due = self.round.is_empty() && self.begun.is_none_or(|begun| now.since(begun) >= pause);
        let Some(end) = end.filter(|_| is_due) else { return };
        let needs_news = self.news_read.is_none_or(|read| now.since(read) >= NEWS_EVERY);
        let (repository, source) = (repository.clone(), source.clone());
        let work = move |progress: &Progress| {
            let archive = Repository::open(&repository)?.archive(source.cluster);
            let mut round = fetch(&archive, &source, end, &data_dir, progress)?;
            if needs_news {
                round.news = Some(News { ending: archive.ending()?, alive: archive.last_sign_of_life()? });
            }
            Ok(round)
        };
        self.begun = Some(now);
        self.round.spawn(async move { stoppable(&Arc::default(), work).await });
    }
}

fn fetch(
    archive: &Archive,
    source: &RepositorySource,
    end: Position,
    data_dir: &Path,
    progress: &Progress,
) -> pgstead_backups::Result<Round> {
    let until = due_until(source);
    let ahead = Ahead::read(archive, end, until)?;
    ahead.fetch(archive, data_dir, progress)?;
    // The controller rebuilds a head for the other problems. That must not skip the delay, nor leave the head without data.
    let may_rebuild = ahead.continuity != Continuity::Continues
        && Catalog::read(archive)?.backup_to_follow(until).is_ok_and(|backup| {
            let is_past_gap = ahead.continuity == Continuity::Abandoned || backup.end.lsn > end.lsn;
            is_past_gap && until.is_none_or(|until| backup.finished <= until)
        });
    let waits = |what: &str| SourceProblem::Unavailable {
        why: format!(
            "the WAL after {end} {what} in repository {}. The head keeps its data, and is rebuilt when a later backup \
             is older than the delay. The source's recovery window must be longer than the delay",
            source.repository
        ),
    };
    let problem = match (ahead.continuity, may_rebuild) {
        (Continuity::Continues, _) => None,
        (Continuity::Gap, true) => Some(SourceProblem::WalRemoved),
        (Continuity::Gap, false) => Some(waits("has expired or is missing")),
        (Continuity::Abandoned, true) => Some(SourceProblem::Diverged { source: ahead.history() }),
        (Continuity::Abandoned, false) => Some(waits("was abandoned by a failover")),
    };
    Ok(Round { source_end: ahead.end.lsn, is_unfinished: ahead.is_cut_short, problem, news: None })
}

impl News {
    fn finding(&self, RepositorySource { repository, name, .. }: &RepositorySource) -> Option<Finding> {
        let (what, by) = match &self.ending {
            Some(Ending::Upgraded { by }) => ("was upgraded to another major version", by),
            Some(Ending::Undone { by }) => ("was stopped by the undo of its upgrade", by),
            Some(Ending::RolledBack { by }) => ("was replaced in a rollback or its undo", by),
            Some(Ending::Demoted { successor, .. }) => {
                let text = format!("the source {name} was demoted for {successor}, and writes no more WAL");
                return Some(Finding::warning(FindingCode::SourceSilent, text));
            }
            None => {
                let last = self.alive.filter(|at| Moment::from(WallTime::now()).since(*at) > SILENT_AFTER)?;
                let text = format!(
                    "the source {name} has sent nothing to repository {repository} since {last}; check the source"
                );
                return Some(Finding::warning(FindingCode::SourceSilent, text));
            }
        };
        let text = format!(
            "the source {name} {what}, so this cluster gets none of the commits since then. Create a new standby cluster \
             with --follow-repository {repository}/{by}"
        );
        Some(Finding::error(FindingCode::SourceReplaced, text))
    }
}
