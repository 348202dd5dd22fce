//! A model of a link's jobs as statements on its two databases. The simulations of imports and of upgrades share it.

use pgstead_core::{LinkOrder, decide_link, on_job_ended};
use pgstead_types::Lsn;
use pgstead_types::links::{Job, JobDone, Link, LinkChange, LinkSeen, Publication, Purpose, Side};
use pgstead_types::record::Record;
use std::collections::VecDeque;
use std::task::Poll;

/// The revision of a link, and the number of the worker that runs its job.
pub type Claim = (u64, usize);
/// The database's catalog after a statement, or `None` after an error.
pub type Answer = Poll<Option<Catalog>>;

#[derive(Clone, Copy, PartialEq)]
pub enum Statement {
    Claim,
    Fence,
    LiftFence,
    EnsureSlot,
    DropSlot,
    SkipTo(Lsn),
    EnableSubscription,
    StopSubscription,
    SendMarker,
    /// Succeeds when this side has the other's rows.
    AwaitMarker,
}

/// Everything that a link changes in one database, except for the rows.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Catalog {
    pub is_fenced: bool,
    pub subscribes: bool,
    /// The slot holds the changes from this position on.
    pub slot: Option<Lsn>,
    /// The subscription asks for the changes from this position on.
    pub origin: Lsn,
    /// The newest revision that has worked here, and the only worker whose session is alive.
    pub claim: Claim,
}

impl Catalog {
    /// `None` if another session has claimed the database.
    pub fn after(mut self, statement: Statement, by: Claim, wal_end: Lsn) -> Option<Self> {
        match statement {
            Statement::Claim if self.claim.0 <= by.0 => self.claim = by,
            _ if self.claim != by => return None,
            Statement::Fence => self.is_fenced = true,
            Statement::LiftFence => self.is_fenced = false,
            Statement::EnsureSlot => self.slot = self.slot.or(Some(wal_end)),
            Statement::DropSlot => self.slot = None,
            Statement::SkipTo(position) => self.origin = position,
            Statement::EnableSubscription => self.subscribes = true,
            Statement::StopSubscription => self.subscribes = false,
            Statement::Claim | Statement::SendMarker | Statement::AwaitMarker => {}
        }
        Some(self)
    }
}

type Statements = VecDeque<(Side, Statement)>;

fn statements(record: &Record, link: &Link, job: Job) -> Statements {
    use Statement::*;
    let (writer, reader) = (link.writer, link.writer.other());
    let claims = [(writer, Claim), (reader, Claim)].into_iter();
    let maintain = claims.clone().chain(link.streams.then_some((reader, EnableSubscription)));
    let marker = [(writer, SendMarker), (reader, AwaitMarker)];
    match job {
        Job::Publish => [(writer, Claim), (writer, EnsureSlot)].into(),
        Job::Subscribe { after } => {
            claims.chain([(reader, Fence)]).chain(after.map(|to| (reader, SkipTo(to)))).collect()
        }
        Job::Watch => maintain.collect(),
        Job::Prepare { .. } => maintain.chain(marker).collect(),
        Job::CutOver { .. } => {
            claims.chain([(writer, Fence)]).chain(marker).chain([(reader, StopSubscription)]).collect()
        }
        Job::Open => [Claim, StopSubscription, LiftFence].map(|statement| (writer, statement)).into(),
        Job::Remove => {
            let is_active = |id| record.clusters.get(&id).is_some_and(|cluster| cluster.check_active().is_ok());
            let sides = Side::BOTH.into_iter().filter(|side| link.cluster_on(*side).is_none_or(is_active));
            let all = sides.flat_map(|side| [Claim, StopSubscription, LiftFence, DropSlot].map(|it| (side, it)));
            all.filter(|it| link.purpose != Purpose::Import || *it != (reader, LiftFence)).collect()
        }
    }
}

/// One controller's task for one link.
#[derive(Default)]
pub struct Worker {
    /// The link as the job saw it, and the job's remaining statements.
    job: Option<(Link, Job, Statements)>,
    prepared: Option<u64>,
    pub frozen_until: u64,
}

impl Worker {
    /// The link as the running job saw it.
    pub fn works_on(&self) -> Option<&Link> {
        self.job.as_ref().map(|(link, ..)| link)
    }

    /// Begins the next job, or returns a proposal.
    pub fn decide(&mut self, record: &Record, link: &Link) -> Option<LinkChange> {
        match decide_link(record, link, self.prepared.take()) {
            LinkOrder::Run(job) => self.job = Some((link.clone(), job, statements(record, link, job))),
            LinkOrder::Record(change) => return Some(change),
            LinkOrder::Wait => {}
        }
        None
    }

    /// Runs the job's next statement. The end of the job can return a proposal.
    pub fn step(&mut self, execute: impl FnOnce(&Link, Side, Statement) -> Answer) -> Option<LinkChange> {
        let (link, job, left) = self.job.as_mut()?;
        let answer = left.front().map(|(side, statement)| execute(link, *side, *statement));
        let Poll::Ready(catalog) = answer.unwrap_or(Poll::Ready(Some(Catalog::default()))) else { return None };
        left.pop_front();
        let result = match (catalog, *job) {
            (None, _) => Err("no answer".to_string()),
            _ if !left.is_empty() => return None,
            (Some(Catalog { slot: Some(slot_position), .. }), Job::Publish) => {
                Ok(JobDone::Published(Publication { databases: Vec::new(), slot_position }))
            }
            (_, Job::Watch) => Ok(JobDone::Seen(LinkSeen::default())),
            _ => Ok(JobDone::Done),
        };
        let (link, job, _) = self.job.take()?;
        self.prepared = (result.is_ok() && matches!(job, Job::Prepare { .. })).then_some(link.revision);
        on_job_ended(&link, &result)
    }
}
