//! One group of faults on a throwaway cluster. They begin in order. While they leave no safe way to write, each ends when its time is
//! over. The others stay until old and new clients write again, so a cluster cannot pass by waiting for their end.

use super::damage::Damage;
use super::held::Held;
use super::log::Log;
use super::reaction::has_reacted;
use super::sessions::{OpenTransaction, Sessions};
use super::site::{Site, say};
use super::watch::Watch;
use crate::drill::groups::{Aimed, has_safe_way, hit_by};
use crate::drill::parts::Action;
use crate::load::{Appends, NewClients};
use crate::measure::{Measure, millis};
use crate::stage::deployment::{Scene, spread, wait_for};
use crate::verdict::record::FaultSpan;
use futures::future::select_all;
use pgstead_types::Tick;
use std::time::Duration;

pub struct Overlap<'a> {
    pub site: &'a Site<'a>,
    pub load: &'a Appends,
    pub new_clients: &'a NewClients,
    pub watch: &'a Watch,
    /// The cluster before the first fault.
    pub scene: &'a Scene,
    pub begun: Tick,
}

/// A fault that has begun. Dropping it takes it back too, but does not wait for that.
struct Begun<'a> {
    aimed: &'a Aimed<'a>,
    /// The index of this fault in the drill's log of faults.
    place: usize,
    held: Held,
    _transactions: Vec<OpenTransaction>,
}

#[derive(Default)]
struct Standing<'a>(Vec<Begun<'a>>);

impl<'a> Standing<'a> {
    fn aimed(&self) -> Vec<&'a Aimed<'a>> {
        self.0.iter().map(|one| one.aimed).collect()
    }

    fn times(&self) -> impl Iterator<Item = Duration> {
        self.0.iter().map(|one| one.aimed.0).filter(|fault| fault.action.lasts()).map(|fault| fault.lasts)
    }

    /// The nodes keep their faults while `work` is done.
    async fn during<T>(&mut self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        if self.0.is_empty() {
            return work.await;
        }
        let kept = select_all(self.0.iter_mut().map(|one| Box::pin(one.held.keep())));
        tokio::select! {
            done = work => done,
            (lost, ..) = kept => Err(lost),
        }
    }

    async fn until(&mut self, end: Tick) -> anyhow::Result<()> {
        let sleep = async {
            tokio::time::sleep(end.since(Tick::now())).await;
            Ok(())
        };
        self.during(sleep).await
    }
}

impl<'a> Overlap<'a> {
    pub async fn go_through(&self, group: &'a [Aimed<'a>], log: &mut Log) -> anyhow::Result<()> {
        let spread = spread(&self.scene.cluster, &self.scene.nodes);
        let sessions = Sessions { site: self.site, cluster: &self.scene.cluster };
        let mut damage = Damage::prepare(&sessions, group).await?;
        let mut standing = Standing::default();
        for (number, (aimed, mut held)) in group.iter().zip(self.prepare(group).await?).enumerate() {
            let (fault, hit) = aimed;
            standing.until(Tick::now() + fault.after.unwrap_or_default()).await?;
            if !has_safe_way(&[standing.aimed(), vec![aimed]].concat(), &group[..=number], &spread) {
                log.no_safe_way_since.get_or_insert_with(Tick::now);
            }
            let span = log.faults.push_mut(FaultSpan::begin(fault, hit, &self.scene.nodes, self.now_ms()));
            say(self.site.drill, &span.to_string());
            let begin = async {
                match fault.action {
                    action if action.is_injected() => held.begin().await.map(|()| Vec::new()),
                    action if action.damages_data() => damage.apply(action, hit).await.map(|()| Vec::new()),
                    _ => sessions.begin(fault, hit).await,
                }
            };
            let _transactions = standing.during(begin).await?;
            standing.0.push(Begun { aimed, place: log.faults.len() - 1, held, _transactions });
            if fault.action == Action::BlockReplay {
                // Later damage then lies in WAL that the standby has confirmed, and has yet to read.
                standing.during(damage.aim_at_next_record(&sessions)).await?;
            }
        }
        let since = Tick::now();
        while !has_safe_way(&standing.aimed(), group, &spread) {
            let shortest = standing.times().min().unwrap_or_default();
            standing.until(since + shortest).await?;
            let is_over = |one: &mut Begun<'_>| one.aimed.0.action.lasts() && one.aimed.0.lasts == shortest;
            let over = standing.0.extract_if(.., is_over).collect();
            standing.during(self.take_back(over, log)).await?;
        }
        log.no_safe_way.extend(log.no_safe_way_since.take().map(|from| (from, Tick::now())));
        let (aimed, longest) = (standing.aimed(), standing.times().max().unwrap_or_default());
        standing.during(self.outlast(&aimed, since + longest)).await?;
        self.take_back(standing.0, log).await
    }

    fn now_ms(&self) -> u64 {
        millis(Tick::now().since(self.begun))
    }

    /// Every node checks its orders while it is still well.
    async fn prepare(&self, group: &[Aimed<'_>]) -> anyhow::Result<Vec<Held>> {
        let mut avoided = hit_by(group, |fault| fault.action.is_injected());
        if self.scene.nodes.iter().all(|node| node.witness || avoided.contains(&node.name)) {
            avoided.clear();
        }
        self.watch.ask_through(self.site.deployment.api_beside(&self.scene.nodes, &avoided)?);
        let mut all = Vec::new();
        for (fault, hit) in group {
            let held = all.push_mut(Held::default());
            if fault.action.is_injected() {
                held.prepare(self.site, self.scene, fault, hit).await?;
            }
        }
        Ok(all)
    }

    async fn outlast(&self, standing: &[&Aimed<'_>], at_least_until: Tick) -> anyhow::Result<()> {
        let (since, patience) = (Tick::now(), self.site.drill.patience(Measure::WriteGap));
        let reacts = async || {
            let seen = self.watch.seen.borrow();
            let (_, now) = seen.last.as_ref().filter(|(asked, _)| *asked > since).ok_or("no node answers")?;
            let has_reacted = |(fault, hit): &&Aimed<'_>| has_reacted(fault, &self.scene.cluster, now, hit);
            if standing.iter().all(has_reacted) { Ok(()) } else { Err(now.why.clone()) }
        };
        wait_for("the cluster reacts to the faults", patience, reacts).await?;
        tokio::time::sleep(at_least_until.since(Tick::now())).await;
        let since = Tick::now();
        let write = async || self.load.appends_since(since).and_then(|()| self.new_clients.commit_since(since));
        wait_for("old and new clients write", patience, write).await
    }

    async fn take_back(&self, over: Vec<Begun<'_>>, log: &mut Log) -> anyhow::Result<()> {
        for mut one in over {
            log.faults[one.place].until_ms = Some(self.now_ms());
            one.held.end().await?;
        }
        Ok(())
    }
}
