//! Reaches the two sides of a link, and runs one job there.

use super::on_member::Asked;
use crate::admin_requests::node_backend::NodeBackend;
use crate::error_chain::chain;
use pgstead_replication::link::{DumpRequest, Login, SchemaSource, Sides};
use pgstead_types::links::{Job, JobDone, Link, LinkState, Side};
use pgstead_types::record::{Lifecycle, Record};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::{ClusterId, Epoch, Tick};
use std::time::Duration;

/// How long a leader may take to load the lines of `pg_hba.conf` for a new link.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(20);
const ADMISSION_AGAIN: Duration = Duration::from_millis(50);
/// A cutover that hangs is abandoned after this time. It suffices to hash tens of gigabytes of large objects.
const FENCED_TIME_MAX: Duration = Duration::from_secs(300);

/// Where the sides are. Sessions and running jobs end when it changes, because they may wait for a dead leader.
#[derive(Clone, PartialEq)]
pub struct Route {
    pub addresses: [Option<ServerAddress>; 2],
    leaders: [Option<(Epoch, bool)>; 2],
}

impl Route {
    pub fn of(record: &Record, link: &Link) -> Self {
        let active =
            |side| record.clusters.get(&link.cluster_on(side)?).filter(|held| held.lifecycle == Lifecycle::Active);
        let address = |side| match link.cluster_on(side) {
            Some(_) => active(side).map(|cluster| Login::Admin.at(link, &record.address_of_members(cluster))),
            None => link.server().cloned(),
        };
        let leader = |side| active(side).map(|cluster| (cluster.epoch, cluster.is_confirmed()));
        Self { addresses: Side::BOTH.map(address), leaders: Side::BOTH.map(leader) }
    }
}

struct LeaderOf(NodeBackend, ClusterId);

impl SchemaSource for LeaderOf {
    async fn dump(&self, asked: DumpRequest) -> Result<String, String> {
        self.0.ask_for_link(self.1, Asked::Dump(asked)).await
    }
}

pub struct Worker {
    pub route: Route,
    /// The revision for which the last job was a successful `Prepare`.
    pub prepared: Option<u64>,
    backend: NodeBackend,
    sides: Sides,
    admitted: Vec<Side>,
}

impl Worker {
    pub fn new(backend: &NodeBackend, link: &Link, route: Route) -> Self {
        let sides = Sides::new(link.clone(), route.addresses.clone());
        Self { route, prepared: None, backend: backend.clone(), sides, admitted: Vec::new() }
    }

    pub async fn run(&mut self, link: &Link, job: Job) -> Result<JobDone, String> {
        self.sides.set_link(link);
        self.prepared = None;
        let needed = match job {
            Job::Remove => Vec::new(),
            Job::Publish | Job::Open => vec![link.writer],
            _ => Side::BOTH.to_vec(),
        };
        for side in needed {
            self.ensure_admitted(link, side).await?;
        }
        let (sides, done) = (&mut self.sides, |()| JobDone::Done);
        let result = match job {
            Job::Publish => sides.publish().await.map(JobDone::Published),
            Job::Subscribe { after } => {
                sides.subscribe(after, &LeaderOf(self.backend.clone(), link.to)).await.map(done)
            }
            Job::Watch => sides.watch().await.map(JobDone::Seen),
            Job::Prepare { way_back } => {
                sides.prepare(way_back).await.map(done).inspect(|_| self.prepared = Some(link.revision))
            }
            Job::CutOver { way_back } => match tokio::time::timeout(FENCED_TIME_MAX, sides.cut_over(way_back)).await {
                Ok(result) => result.map(done),
                Err(_) => return Err(format!("the cutover took more than {} s", FENCED_TIME_MAX.as_secs())),
            },
            Job::Open => sides.open().await.map(done),
            Job::Remove => return self.remove(link).await.map(done),
        };
        result.map_err(|error| chain(&error))
    }

    async fn ensure_admitted(&mut self, link: &Link, side: Side) -> Result<(), String> {
        let Some(cluster) = link.cluster_on(side).filter(|_| !self.admitted.contains(&side)) else { return Ok(()) };
        let begun = Tick::now();
        // A failure counts only if the login fails too, because a fence must be lifted also while the leader's daemon is down.
        loop {
            let admitted = self.backend.ask_for_link::<()>(cluster, Asked::Admit(link.clone())).await;
            let Err(error) = self.sides.try_login(side).await else {
                self.admitted.extend(admitted.is_ok().then_some(side));
                return Ok(());
            };
            let waited = Tick::now().since(begun);
            if waited > ADMISSION_TIME_MAX {
                return Err(admitted.err().unwrap_or_else(|| chain(&error)));
            }
            tokio::time::sleep(ADMISSION_AGAIN.max(waited / 4)).await;
        }
    }

    async fn remove(&mut self, link: &Link) -> Result<(), String> {
        let (mut result, mut reached) = (Ok(()), Vec::new());
        for side in Side::BOTH {
            // A rehearsal's link has one cluster on both sides.
            let is_repeated = side == Side::To && link.cluster_on(Side::From) == Some(link.to);
            if self.route.addresses[side as usize].is_some() && !is_repeated {
                result = result.and(self.ensure_admitted(link, side).await.map(|()| reached.push(side)));
            }
        }
        result = result.and(self.sides.remove(&reached).await.map_err(|error| chain(&error)));
        if result.is_ok() || link.state == (LinkState::Removing { forced: true }) {
            self.admitted.clear();
            for cluster in reached.into_iter().filter_map(|side| link.cluster_on(side)) {
                result = result.and(self.backend.ask_for_link(cluster, Asked::Dismiss(link.clone())).await);
            }
        }
        result
    }
}
