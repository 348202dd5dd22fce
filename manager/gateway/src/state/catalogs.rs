//! Keeps the mirror of each database, and takes its steps on the backends of the sessions that need it. So nothing runs at rest.

use super::ask::{Asker, ProbeError};
use super::catalog::{Catalog, Examples, ROUTINE_SOURCES, Version};
use super::mirror::{Mirror, Step, Trust};
use super::sources::{SOURCES, read_routine_versions, routine_versions_sql};
use crate::backend::Backend;
use pgstead_types::{ClusterId, MemberId, Tick};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The time limit for the steps that one session takes or waits for.
pub const READ_LIMIT: Duration = Duration::from_secs(5);
/// One session takes at most this many steps for the small system catalogs. A database with a few hundred tables needs about ten.
const STEPS_MAX: usize = 64;
/// Per cluster. One more drops the mirror that was used longest ago.
const DATABASES_MAX: usize = 1024;

#[derive(Default)]
struct Entry {
    mirror: Mirror,
    used_at: Tick,
    /// One session of a member takes a step at a time. So a silent member holds up no session of another one.
    turns: BTreeMap<MemberId, Arc<tokio::sync::Mutex<()>>>,
}

type Entries = HashMap<ClusterId, HashMap<String, Entry>>;
/// A cluster and the name of one of its databases.
pub type Database<'a> = (ClusterId, &'a str);
/// A database's last catalog, if one has been built.
pub type Known = (Option<Arc<Catalog>>, Trust);
/// The databases whose code meets a limit of the gateway.
pub type AtLimits = BTreeMap<(ClusterId, String), Examples>;

#[derive(Default)]
pub struct Catalogs {
    entries: Mutex<Entries>,
    at_limits: watch::Sender<AtLimits>,
}

impl Catalogs {
    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn known(&self, database: Database<'_>) -> Known {
        self.known_at(database, Tick::now())
    }

    /// Whether a pass is due that no session takes to its end.
    pub fn has_long_pass(&self, database: Database<'_>) -> bool {
        self.update(database, |entry| entry.mirror.has_long_pass(Tick::now()))
    }

    fn known_at(&self, database: Database<'_>, now: Tick) -> Known {
        self.update(database, |entry| (entry.mirror.catalog.clone(), entry.mirror.calc_trust(SOURCES.len(), now)))
    }

    /// Checks the small system catalogs, and takes one step for the large ones. `backend` must be idle and in that database.
    pub async fn check(
        &self,
        backend: &mut Backend,
        database: Database<'_>,
        to_client: &mut Vec<u8>,
    ) -> Result<Known, ProbeError> {
        self.check_with(&mut Asker::new(backend, to_client, READ_LIMIT), database).await
    }

    pub(super) async fn check_with(&self, asker: &mut Asker<'_>, database: Database<'_>) -> Result<Known, ProbeError> {
        let now = Tick::now();
        self.advance(asker, database, SOURCES.len(), now).await?;
        Ok(self.known_at(database, now))
    }

    /// Like [`Self::check`], but it first asks whether a routine or a view has changed, however recent the last check is.
    pub async fn check_routines(
        &self,
        backend: &mut Backend,
        database: Database<'_>,
        to_client: &mut Vec<u8>,
    ) -> Result<Known, ProbeError> {
        let asker = &mut Asker::new(backend, to_client, READ_LIMIT);
        let versions = read_routine_versions(&asker.rows(&routine_versions_sql()).await?);
        self.ensure_routines(asker, database, versions.ok_or(ProbeError::Unknown)?).await?;
        self.check_with(asker, database).await
    }

    /// Returns a catalog whose routines and views have these versions, or later ones.
    pub(super) async fn ensure_routines(
        &self,
        asker: &mut Asker<'_>,
        database: Database<'_>,
        versions: [Version; ROUTINE_SOURCES],
    ) -> Result<Arc<Catalog>, ProbeError> {
        let now = Tick::now();
        let usable = |entry: &mut Entry| {
            let is_later = entry.mirror.is_checked_since(ROUTINE_SOURCES, now);
            entry.mirror.catalog.clone().filter(|catalog| catalog.versions == versions || is_later)
        };
        if let Some(catalog) = self.update(database, usable) {
            return Ok(catalog);
        }
        self.update(database, |entry| entry.mirror.expire(ROUTINE_SOURCES, now));
        self.advance(asker, database, ROUTINE_SOURCES, now).await?;
        self.update(database, usable).ok_or(ProbeError::Unread)
    }

    /// Takes the steps that a session should wait for. Of the others it takes one, or waits for the one that is under way.
    async fn advance(
        &self,
        asker: &mut Asker<'_>,
        database: Database<'_>,
        sources: usize,
        now: Tick,
    ) -> Result<(), ProbeError> {
        let plan = || self.update(database, |entry| Some((entry.mirror.plan(sources, now)?, entry.mirror.steps)));
        let member = asker.backend.target.member.endpoint.member;
        let Some(((_, is_brief), steps_before)) = plan() else { return Ok(()) };
        let (turn, trust) = self.update(database, |entry| {
            entry.turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            (entry.turns.entry(member).or_default().clone(), entry.mirror.calc_trust(sources, now))
        });
        if !is_brief && trust == Trust::Aging && turn.try_lock().is_err() {
            return Ok(());
        }
        let turn = tokio::time::timeout(asker.until.since(Tick::now()), turn.lock()).await;
        let _turn = turn.map_err(|_| ProbeError::Unknown)?;
        // A change to the routines is rare, and would pin every pooled session that finds it.
        let mut long_steps = match sources {
            ROUTINE_SOURCES => STEPS_MAX,
            _ => usize::from(is_brief || plan().is_some_and(|(_, steps)| steps == steps_before)),
        };
        for _ in 0..STEPS_MAX {
            let Some(((step, is_brief), steps)) = plan() else { break };
            let Some(left) = long_steps.checked_sub(usize::from(!is_brief)) else { break };
            long_steps = left;
            self.take_step(asker, database, step, steps).await?;
        }
        Ok(())
    }

    async fn take_step(
        &self,
        asker: &mut Asker<'_>,
        database: Database<'_>,
        step: Step,
        steps: u64,
    ) -> Result<(), ProbeError> {
        let sql = match step {
            Step::Versions(ref spans) => {
                Vec::from_iter(spans.iter().map(|(at, span)| SOURCES[*at].page_version_sql(*span))).join(" UNION ALL ")
            }
            Step::Rows { source, page, left } => {
                format!("{} UNION ALL {}", SOURCES[source].page_sql(left), SOURCES[source].page_version_sql(page))
            }
            Step::Build(parts, versions) => {
                let earlier = self.update(database, |entry| entry.mirror.catalog.clone());
                // A large database takes tens of milliseconds, in which the gateway must serve its other sessions.
                let built = tokio::task::spawn_blocking(move || Catalog::build(&parts, versions, earlier.as_deref()));
                let catalog = Arc::new(built.await.map_err(|_| ProbeError::Unknown)?);
                self.publish((database.0, database.1.to_string()), &catalog.examples);
                self.update(database, |entry| (entry.mirror.steps == steps).then(|| entry.mirror.on_built(catalog)));
                return Ok(());
            }
        };
        let asked_at = Tick::now();
        let rows = asker.rows(&sql).await?;
        let take = |entry: &mut Entry| {
            if entry.mirror.steps == steps { entry.mirror.on_answer(&step, &rows, asked_at) } else { Some(()) }
        };
        self.update(database, take).ok_or(ProbeError::Unknown)
    }

    fn update<T>(&self, (cluster, database): Database<'_>, change: impl FnOnce(&mut Entry) -> T) -> T {
        let mut entries = self.entries();
        let databases = entries.entry(cluster).or_default();
        if databases.len() >= DATABASES_MAX
            && !databases.contains_key(database)
            && let Some(oldest) = databases.iter().min_by_key(|(_, entry)| entry.used_at).map(|(name, _)| name.clone())
        {
            databases.remove(&oldest);
            self.publish((cluster, oldest), &Examples::default());
        }
        let entry = databases.entry(database.to_string()).or_default();
        entry.used_at = Tick::now();
        change(entry)
    }

    fn publish(&self, key: (ClusterId, String), examples: &Examples) {
        self.at_limits.send_if_modified(|all| {
            let before =
                if *examples == Examples::default() { all.remove(&key) } else { all.insert(key, examples.clone()) };
            before.unwrap_or_default() != *examples
        });
    }

    /// Makes the next user check the catalog. Call it after a transaction with DDL.
    pub fn expire(&self, cluster: ClusterId, database: &str) {
        if let Some(entry) = self.entries().get_mut(&cluster).and_then(|databases| databases.get_mut(database)) {
            entry.mirror.expire(SOURCES.len(), Tick::now());
        }
    }

    pub fn retain_clusters(&self, keep: impl Fn(ClusterId) -> bool) {
        self.entries().retain(|cluster, _| keep(*cluster));
        self.at_limits.send_if_modified(|all| {
            let before = all.len();
            all.retain(|(cluster, _), _| keep(*cluster));
            all.len() != before
        });
    }

    pub fn at_limits(&self) -> watch::Receiver<AtLimits> {
        self.at_limits.subscribe()
    }
}
