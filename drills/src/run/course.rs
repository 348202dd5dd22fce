//! The faults, one after the other. Each begins on a healthy cluster, is held until the cluster has reacted to it, and is taken back.
//! A group of faults that overlap counts as one.

use super::application::{Application, Faults};
use super::bystanders::Bystanders;
use super::held::Held;
use super::log::Log;
use super::overlap::Overlap;
use super::reaction::has_reacted;
use super::restore::restore_to_now;
use super::sessions::Sessions;
use super::site::{Site, Stage, say};
use super::upgrade::upgrade;
use super::watch::Watch;
use crate::drill::aim::{Hit, aim, other_end};
use crate::drill::groups::{aim_group, groups, hit_by, plain};
use crate::drill::parts::{Action, Aim, Fault};
use crate::load::{Appends, NewClients, Target};
use crate::measure::{Amount, Measure, millis};
use crate::stage::address;
use crate::stage::deployment::{STEP_TIME, Scene, is_reachable, spread, wait_for};
use crate::stage::real::{Terms, needs_confirmation};
use crate::verdict::record::FaultSpan;
use crate::wait::POLL;
use anyhow::{Context, Error, bail, ensure};
use pgstead_api::SpecChange;
use pgstead_api::view::{ClusterView, MemberView, Role};
use pgstead_types::{Lsn, Tick, WallTime};
use std::cell::Cell;
use std::time::Duration;

/// The load goes on after the last fault, so that the timeline ends with the cluster at rest.
const COOL_DOWN: Duration = Duration::from_secs(1);

pub struct Course<'a> {
    pub site: &'a Site<'a>,
    pub target: &'a Target,
    pub load: &'a Appends,
    pub new_clients: &'a NewClients,
    pub application: &'a Application<'a>,
    pub watch: &'a Watch,
    pub faults: &'a Cell<Faults>,
    pub begun: Tick,
}

impl Course<'_> {
    /// May be dropped at any point. The caller then takes back what is `held`.
    pub async fn run(&self, held: &mut Held, log: &mut Log) -> anyhow::Result<()> {
        self.load.all_append_again(self.begun, STEP_TIME).await?;
        self.application.has_begun(self.target).await;
        tokio::time::sleep(self.site.drill.warm_up).await;
        let mut all =
            groups(&self.site.drill.faults).flat_map(|group| std::iter::repeat_n(group, group[0].times)).peekable();
        while let Some(group) = all.next() {
            let then = if all.peek().is_some() { Faults::Begun } else { Faults::Felt };
            match plain(group) {
                Some(fault) => self.go_through(fault, then, held, log).await?,
                None => self.go_through_group(group, then, log).await?,
            }
            if self.is_loss_reported() {
                break;
            }
            if then == Faults::Begun && group.iter().any(|fault| fault.action.takes_host()) {
                self.load.spread_again(STEP_TIME).await?;
            }
        }
        tokio::time::sleep(COOL_DOWN).await;
        self.faults.set(Faults::Over);
        Ok(())
    }

    fn now_ms(&self) -> u64 {
        millis(Tick::now().since(self.begun))
    }

    /// `then` is how far the faults are once the cluster has reacted to this one.
    async fn go_through(&self, fault: &Fault, then: Faults, held: &mut Held, log: &mut Log) -> anyhow::Result<()> {
        let Site { drill, deployment, .. } = *self.site;
        let (scene, hit, terms) = self.prepare(fault, held).await?;
        let in_region = |member: &&MemberView| {
            scene.nodes.iter().any(|node| node.id == member.node.id && Some(&node.region) == fault.to_region.as_ref())
        };
        let mut targets = scene.cluster.members.iter().filter(in_region);
        if targets.clone().any(|member| member.role == Role::Leader) {
            say(drill, "no switchover is needed: the leader is in that region");
            self.faults.set(then);
            return Ok(());
        }
        let bystanders = Bystanders::of(self.site, &scene, fault, &hit)?;
        self.faults.set(Faults::Begun);
        let span = log.faults.push_mut(FaultSpan {
            other_end: other_end(fault, &spread(&scene.cluster, &scene.nodes), &hit).map_err(Error::msg)?,
            ..FaultSpan::begin(fault, &hit, &scene.nodes, self.now_ms())
        });
        say(drill, &span.to_string());
        let hold = async || self.hold(fault, &scene.cluster, &hit, then).await;
        match fault.action {
            Action::Switchover => deployment.switch_over(targets.next().map(|member| member.name.clone())).await?,
            Action::Restart => {
                let accepted = deployment.api.restart_cluster(&deployment.cluster, None).await?;
                deployment.finish(accepted, STEP_TIME * u32::from(scene.cluster.spec.members)).await?;
            }
            Action::AddMember => {
                let change = SpecChange { members: Some(scene.cluster.spec.members + 1), ..SpecChange::default() };
                let accepted = deployment.api.update_cluster(&deployment.cluster, &change, None).await?;
                deployment.finish(accepted, drill.patience(Measure::Recovery)).await?;
            }
            Action::Wait => hold().await?,
            Action::Upgrade => upgrade(deployment, &scene).await?,
            Action::Restore => log.restores.push(restore_to_now(self.site).await?),
            Action::LoseRepository => {
                self.site.throwaway()?.swap_repository()?;
                hold().await?;
            }
            Action::Import => self.site.source().context("the cluster has no source")?.cut_over(deployment).await?,
            Action::FillDisk => {
                hit.iter().try_for_each(|node| self.site.throwaway()?.disk(node)?.fill())?;
                hold().await?;
            }
            Action::KillPostmaster => held.begin().await?,
            _ => {
                let most = terms.held_max.unwrap_or(Duration::MAX);
                let too_long = tokio::time::sleep(most);
                held.begin().await?;
                let both = async { tokio::try_join!(hold(), self.add_member_meanwhile(fault, &scene, &hit)) };
                tokio::select! {
                    over = both => over.map(drop)?,
                    lost = held.keep() => return Err(lost),
                    harmed = bystanders.watch() => return Err(harmed),
                    () = too_long => bail!("the fault has lasted {most:?}, and a member would soon be replaced; raise replace_after"),
                }
            }
        }
        let until_ms = *span.until_ms.insert(self.now_ms());
        held.take_back(self.site).await?;
        if fault.action == Action::KillPostmaster {
            hold().await?;
        }
        self.faults.set(then);
        self.recover(fault, &hit).await?;
        let recovered_ms = *span.recovered_ms.insert(self.now_ms());
        say(drill, &format!("all members are back {} after its end", Amount::Ms(recovered_ms - until_ms)));
        Ok(())
    }

    async fn go_through_group(&self, group: &[Fault], then: Faults, log: &mut Log) -> anyhow::Result<()> {
        let Self { site, load, new_clients, watch, begun, .. } = *self;
        let (deployment, patience) = (site.deployment, site.drill.patience(Measure::Recovery));
        deployment.let_controller_settle().await;
        let scene = &wait_for("the next fault is safe", patience, async || deployment.healthy_scene().await).await?;
        let aimed = aim_group(group, &spread(&scene.cluster, &scene.nodes)).map_err(Error::msg)?;
        let first = log.faults.len();
        self.faults.set(Faults::Begun);
        Overlap { site, load, new_clients, watch, scene, begun }.go_through(&aimed, log).await?;
        self.faults.set(then);
        let until_ms = log.faults[first..].iter().filter_map(|span| span.until_ms).max().unwrap_or_default();
        let hit = hit_by(&aimed, |_| true);
        let reported = async {
            while !self.is_loss_reported() {
                tokio::time::sleep(POLL).await;
            }
        };
        let is_whole = tokio::select! {
            back = self.recover(&group[0], &hit) => back.map(|()| true)?,
            // A cluster that keeps the evidence of a loss waits for its operator.
            () = reported => false,
        };
        if is_whole {
            self.on_members("every member takes logins", async |sessions| sessions.check_members().await).await?;
        }
        let recovered_ms = self.now_ms();
        log.faults[first..].iter_mut().for_each(|span| span.recovered_ms = Some(recovered_ms));
        let what = if is_whole { "all members are back" } else { "the cluster reports a loss" };
        say(site.drill, &format!("{what} {} after its end", Amount::Ms(recovered_ms - until_ms)));
        if is_whole && group.iter().any(|fault| fault.action.damages_data() || fault.action == Action::LargeTransaction)
        {
            self.on_members("every member has a checkpoint", async |sessions| sessions.leave_wal_behind().await)
                .await?;
        }
        Ok(())
    }

    fn is_loss_reported(&self) -> bool {
        self.site.drill.loss_finding.as_ref().is_some_and(|code| self.watch.seen.borrow().findings.contains_key(code))
    }

    /// Repeats `work` until it succeeds on a healthy cluster. A late reaction to the faults may still change the roles.
    async fn on_members(
        &self,
        what: &str,
        work: impl AsyncFn(Sessions<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        wait_for(what, self.site.drill.patience(Measure::Recovery), async || {
            let cluster = &self.site.deployment.healthy_scene().await?.cluster;
            work(Sessions { site: self.site, cluster }).await.map_err(|error| format!("{error:#}"))
        })
        .await
    }

    /// Adds the member that the fault asks for, and waits until it streams. So the whole copy falls within the fault.
    async fn add_member_meanwhile(&self, fault: &Fault, scene: &Scene, hit: &Hit) -> anyhow::Result<()> {
        if !fault.adds_member {
            return Ok(());
        }
        let (deployment, before, since) = (self.site.deployment, &scene.cluster, Tick::now());
        let (api, members) = (deployment.api_beside(&scene.nodes, hit)?, before.spec.members + 1);
        let is_new = |member: &&MemberView| before.members.iter().all(|old| old.id != member.id);
        let streams = async || {
            let seen = self.watch.seen.borrow().last.clone().filter(|(asked, _)| *asked > since);
            let (_, now) = seen.ok_or("no node answers")?;
            if now.members.iter().filter(is_new).any(MemberView::is_well) {
                return Ok(());
            }
            // Until the controller has noticed the fault, it could place the member on a host that is hit.
            if now.spec.members < members && has_reacted(fault, before, &now, hit) {
                let change = SpecChange { members: Some(members), ..SpecChange::default() };
                api.update_cluster(&deployment.cluster, &change, None).await.map_err(|error| error.to_string())?;
                say(self.site.drill, "a member is added meanwhile");
            }
            Err(now.why)
        };
        wait_for("the new member streams", self.site.drill.patience(Measure::Recovery), streams).await
    }

    async fn prepare(&self, fault: &Fault, held: &mut Held) -> anyhow::Result<(Scene, Hit, Terms)> {
        let deployment = self.site.deployment;
        deployment.let_controller_settle().await;
        let (scene, hit, terms) = self.guarded(fault).await?;
        // Either end of a cut line may have lost the controller.
        let ends = &hit | &other_end(fault, &spread(&scene.cluster, &scene.nodes), &hit).map_err(Error::msg)?;
        let avoided = if ends.len() < scene.nodes.len() { &ends } else { &hit };
        self.watch.ask_through(deployment.api_beside(&scene.nodes, avoided)?);
        if let Stage::Real(real) = self.site.stage {
            // Since the start, the setup command may have made such data, or another cluster's leader may have come here.
            real.check_losses(deployment, &scene, fault, &hit).await.map_err(Error::msg)?;
        }
        if fault.action.is_injected() {
            held.prepare(self.site, &scene, fault, &hit).await?;
        }
        if let Stage::Throwaway(_) = self.site.stage {
            return Ok((scene, hit, terms));
        }
        // Logging in to the nodes takes time, in which a real fault may have come.
        let (scene, still, terms) = self.guarded(fault).await?;
        ensure!(still == hit, "the cluster changed its leader just before the fault; run the drill again");
        Ok((scene, hit, terms))
    }

    async fn guarded(&self, fault: &Fault) -> anyhow::Result<(Scene, Hit, Terms)> {
        let deployment = self.site.deployment;
        // Other clusters of the same hosts may still be recovering from the fault before.
        let allowed = wait_for("the next fault is safe", self.site.drill.patience(Measure::Recovery), async || {
            let scene = deployment.healthy_scene().await?;
            let mut hit = aim(fault, &spread(&scene.cluster, &scene.nodes))?;
            if fault.on.contains(&Aim::AddressHolder) {
                hit = address::holder(deployment).await?;
            }
            let terms = match self.site.stage {
                Stage::Real(real) => real.terms(deployment, &scene, fault, &hit).await?,
                Stage::Throwaway(_) => Terms::default(),
            };
            Ok((scene, hit, terms))
        });
        let (scene, hit, terms) = allowed.await?;
        ensure!(terms.unconfirmed.is_empty(), needs_confirmation(&terms.unconfirmed));
        Ok((scene, hit, terms))
    }

    /// A fault that ended before the cluster had got over it would let a cluster pass that cannot fail over.
    async fn hold(&self, fault: &Fault, before: &ClusterView, hit: &Hit, then: Faults) -> anyhow::Result<()> {
        let (since, patience) = (Tick::now(), self.site.drill.patience(Measure::WriteGap));
        let reacts = async || match &self.watch.seen.borrow().last {
            Some((asked, now)) if *asked > since && has_reacted(fault, before, now, hit) => Ok(()),
            Some((_, now)) => Err(now.why.clone()),
            None => Err("no node answers".to_string()),
        };
        wait_for("the cluster reacts to the fault", patience, reacts).await?;
        self.faults.set(then);
        // A session on a silent host goes on when the host is back. A real host is not kept away for an application that hangs.
        if fault.action.is_silent() && matches!(self.site.stage, Stage::Throwaway(_)) {
            self.application.gets_through(then).await?;
        }
        if self.site.drill.limits.contains_key(&Measure::ClientGap) {
            self.load.all_append_again(Tick::now(), self.site.drill.patience(Measure::ClientGap)).await?;
        }
        tokio::time::sleep((since + fault.lasts).since(Tick::now())).await;
        let since = Tick::now();
        wait_for("clients write again", patience, async || self.load.appends_since(since)).await
    }

    async fn recover(&self, fault: &Fault, hit: &Hit) -> anyhow::Result<()> {
        let (deployment, patience) = (self.site.deployment, self.site.drill.patience(Measure::Recovery));
        if fault.action == Action::LoseRepository {
            deployment.wait_restorable(WallTime::now(), patience).await?;
        }
        // A report from before the fault would say "streaming" too, but cannot name this position.
        let since = Tick::now();
        wait_for("clients write again", patience, async || self.load.appends_since(since)).await?;
        let position = self
            .target
            .in_a_session(async |client| client.query_one("select pg_current_wal_flush_lsn()::text", &[]).await);
        let position: Lsn = position.await?.get::<_, &str>(0).parse().map_err(Error::msg)?;
        let is_behind =
            |member: &&MemberView| member.observed.as_ref().and_then(|seen| seen.flushed_lsn) < Some(position);
        let are_back = async || {
            let Scene { cluster, nodes } = deployment.healthy_scene().await?;
            let away = nodes.iter().find(|node| hit.contains(&node.name) && !is_reachable(node)).map(|node| &node.name);
            let late = away.or(cluster.members.iter().find(is_behind).map(|member| &member.name));
            late.map_or(Ok(()), |name| Err(format!("{name} has not caught up")))
        };
        wait_for("all members are back", patience, are_back).await
    }
}
