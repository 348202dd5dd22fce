//! Keeps the leader's hot blocks in the cache of each standby that may lead. Replay alone reads only the blocks that change.
//! Every member also saves its last list on the node's disk, and loads those blocks after a start of its Postgres or its daemon.

use crate::host::files;
use crate::member::context::NodeContext;
use crate::member::is_steady;
use crate::member::periodic::{Periodic, Turn};
use crate::member_state::ordered_upkeep::RunEnded;
use crate::network::calls::{Call, FOR_OPERATOR};
use crate::network::peers::PeerAddress;
use crate::tasks;
use anyhow::Context;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::RANGES_PER_BATCH;
use pgstead_types::hot_blocks::{BlockRange, HotBlocks};
use pgstead_types::record::{Duty, Standing};
use pgstead_types::{MemberId, Tick};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub const HOT_BLOCKS: Call<(MemberId, Option<u64>), HotBlocks> = Call::new("/internal/hot-blocks", FOR_OPERATOR);

/// A round takes at most a fiftieth of the time, within these limits for the rest after it.
const REST_PER_ROUND: u32 = 50;
const REST_MIN: Duration = Duration::from_secs(30);
const REST_MAX: Duration = Duration::from_secs(1800);
/// A load rests this many times as long as each batch took, so it has a quarter of the disk's time at most.
const REST_PER_BATCH: u32 = 3;
/// A standby reads an unchanged list again after this time, because a backup or a copy may have pushed the blocks out.
const READ_AGAIN: Duration = Duration::from_secs(1800);

#[derive(Default)]
pub struct CacheWatch {
    round: Periodic<Round>,
    rest: Duration,
    /// [`HotBlocks::reads`] of the last list.
    known: Option<u64>,
    /// `None` until the saved list has been loaded into this run of Postgres.
    loaded_at: Option<Tick>,
    problem: Option<String>,
}

/// One round, with its results.
struct Round {
    context: Arc<NodeContext>,
    instance: Arc<AnyInstance>,
    cluster: String,
    member: MemberId,
    known: Option<u64>,
    has_loaded: bool,
    /// The time in which Postgres worked.
    busy: Duration,
    problem: Option<String>,
}

enum Lister {
    Own,
    Leader(PeerAddress, MemberId),
}

pub fn file_of(dir: &Path, member: MemberId) -> PathBuf {
    dir.join(format!("{member}.hot-blocks"))
}

impl CacheWatch {
    pub fn look(&mut self, turn: &Turn) {
        let Turn { context, cluster, seen, .. } = *turn;
        if let Some(round) = self.round.take() {
            (self.known, self.rest) = (round.known, (round.busy * REST_PER_ROUND).clamp(REST_MIN, REST_MAX));
            if round.has_loaded {
                self.loaded_at = Some(Tick::now());
            }
            if let Some(why) = round.problem.as_ref().filter(|_| round.problem != self.problem) {
                tracing::info!(cluster = %cluster.spec.name, member = %seen.member, %why, "cannot keep the cache warm");
            }
            self.problem = round.problem;
            self.round.postpone();
        }
        let is_settled = cluster.members.get(&seen.member).is_some_and(|member| member.standing == Standing::Settled);
        let serves = is_settled && is_steady(seen) && cluster.is_confirmed() && cluster.check_active().is_ok();
        if !serves || !turn.may_start || !self.round.is_due(self.rest) {
            return;
        }
        let Some(leader) = cluster.leader() else { return };
        // A member that will not lead loads the blocks only once. After that, its own clients decide what is hot.
        let follows = cluster.duty(seen.member) != Duty::Reader && !cluster.never_leads(seen.member);
        let lister = match leader.id == seen.member {
            true => Some(Lister::Own),
            false => (context.consensus.record().nodes.get(&leader.node))
                .filter(|_| follows || self.known.is_none())
                .map(|node| Lister::Leader(node.into(), leader.id)),
        };
        let reads_again = follows && leader.id != seen.member;
        let loads_saved = self.loaded_at.is_none_or(|at| reads_again && Tick::now().since(at) >= READ_AGAIN);
        let mut round = Round {
            context: context.clone(),
            instance: turn.instance.clone(),
            cluster: cluster.spec.name.clone(),
            member: seen.member,
            // An extra standby was asked for to be warm, however little its leader has read.
            known: self.known.or((!cluster.is_extra(seen.member)).then_some(0)),
            has_loaded: false,
            busy: Duration::ZERO,
            problem: None,
        };
        self.round.start(None, async move {
            round.problem = round.run(loads_saved, lister).await.err().map(|error| format!("{error:#}"));
            round
        });
    }

    /// Call it before each start of Postgres.
    pub fn forget_cache(&mut self) {
        *self = Self::default();
    }

    pub fn run_now(&mut self, ended: RunEnded) {
        self.round.run_now(ended);
    }
}

impl Round {
    async fn run(&mut self, loads_saved: bool, lister: Option<Lister>) -> anyhow::Result<()> {
        let path = file_of(&self.context.layout.members(), self.member);
        if loads_saved {
            let path = path.clone();
            // An unreadable list counts as none.
            let saved =
                tasks::spawn_blocking(move || files::read_json::<Vec<BlockRange>>(&path).ok().flatten()).await?;
            self.load(saved.as_deref().unwrap_or_default(), "the saved").await?;
            // A leader that has just started would replace the list by that of its cold buffers.
            if saved.is_some() {
                return Ok(());
            }
        }
        let begun = Tick::now();
        let hot = match &lister {
            None => return Ok(()),
            Some(Lister::Own) => self.instance.hot_blocks(self.known).await?,
            Some(Lister::Leader(to, leader)) => self.context.peers.ask(to, HOT_BLOCKS, &(*leader, self.known)).await?,
        };
        self.busy += Tick::now().since(begun);
        if !hot.ranges.is_empty() {
            if !matches!(lister, Some(Lister::Own)) {
                self.load(&hot.ranges, "the leader's").await?;
            }
            let ranges = hot.ranges;
            tasks::spawn_blocking(move || files::write_json(&path, &ranges)).await?.context("cannot save the list")?;
        }
        self.known = Some(hot.reads);
        Ok(())
    }

    async fn load(&mut self, ranges: &[BlockRange], whose: &str) -> anyhow::Result<()> {
        let (mut bytes, mut rest) = (0, Duration::ZERO);
        for batch in ranges.chunks(RANGES_PER_BATCH) {
            tokio::time::sleep(rest).await;
            let begun = Tick::now();
            bytes += self.instance.load_blocks(batch).await?.0;
            let took = Tick::now().since(begun);
            (self.busy, rest) = (self.busy + took, took * REST_PER_BATCH);
        }
        self.has_loaded = true;
        if !ranges.is_empty() {
            tracing::info!(cluster = %self.cluster, member = %self.member, bytes, "loaded {whose} hot blocks");
        }
        Ok(())
    }
}
