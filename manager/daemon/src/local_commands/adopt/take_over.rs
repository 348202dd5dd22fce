//! Stops this host's server and hands its directory to a new member. On the primary's host, it also moves the writes.
//!
//! The promotion is requested only after the primary's directory has left its place, so nothing can start it beside the new leader.

use super::context::{Adoption, Before, Note, cannot, follows, refused, state_of, within};
use super::directory::{self, Control};
use super::old_servers;
use super::survey::{Survey, refuse_obstacles};
use crate::member::killpoint::pass_named;
use pgstead_api::imports::PromoteBody;
use pgstead_api::view::{DataState, MemberState, Phase};
use pgstead_cli::{Exit, Failure, Screen};
use pgstead_replication::import::{drop_slot, observe_hosts};
use pgstead_replication::instance::HANDED_OVER;
use pgstead_replication::remote::Remote;
use pgstead_replication::{proc, tablespaces};
use pgstead_types::source_facts::HostState;
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::{FindingCode, Position, Tick};
use std::path::PathBuf;
use std::time::Duration;

/// After this long, the cluster is promoted without the old primary's member, unless commits need it.
const PROMOTION_PATIENCE: Duration = Duration::from_secs(15);

/// A consumer has this long to fetch the last WAL, while no server takes writes.
const CONSUMER_PATIENCE: Duration = Duration::from_secs(2);

impl Adoption<'_> {
    /// Runs the steps up to the one that takes the directory from its place.
    pub async fn begin(&self, mut survey: Survey, screen: &mut Screen<'_>) -> Result<Note, Failure> {
        let data = &self.place.path;
        let mut note = Note {
            cluster: self.cluster().await?.map(|view| view.id),
            data_dir: self.place.path.clone(),
            hosts: survey.spec.hosts.clone(),
            sync_replicas: survey.spec.sync_replicas,
            replication_roles: survey.facts.replication_roles.clone(),
            slot: survey.plan.slot.clone(),
            own_slot: survey.own_slot.clone().or(self.note()?.and_then(|earlier| earlier.own_slot)),
            linked_wal: self.place.linked_wal().map_err(cannot("find the WAL of", data))?,
            ..Note::default()
        };
        self.save(&note)?;
        if let Some(linked) = &note.linked_wal {
            screen.note(&format!("copying the WAL from {}", linked.display()))?;
            self.place.prepare_wal(linked).map_err(cannot("copy the WAL from", linked))?;
        }
        match survey.is_primary {
            true => {
                let accepted = survey.differences.iter().map(|difference| difference.name.clone()).collect();
                note.before =
                    Some(Before { running: std::mem::take(&mut survey.running), accepted, ports: survey.old_ports });
                self.stop_primary(&survey, &mut note, screen).await?;
            }
            false => self.stop_standby(&survey, &mut note, screen).await?,
        }
        self.fence()?;
        Ok(note)
    }

    /// The member is recorded first, so that a slot keeps the WAL which it will need.
    async fn stop_standby(&self, survey: &Survey, note: &mut Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        if let Some(patroni) = &self.patroni {
            patroni.set(&format!("slots.{}.type", note.slot), "physical").await?;
        }
        self.join(&survey.spec, note, screen).await?;
        old_servers::ensure_slot(&survey.primary, &note.slot).await?;
        if survey.runs {
            let own = old_servers::running_in(&self.address, &self.place.path).await;
            self.check_role(own.as_ref(), true).await?;
        }
        self.run_stop_command(survey.runs).await?;
        self.await_stop(screen).await?;
        // The old cluster may be in a failover.
        let look = async || self.why_cannot_follow(&old_servers::primary(&self.address).await?).await;
        match self.until(screen, look).await? {
            None => Ok(()),
            Some(why) => Err(refused(format!("this host is not adopted: {} ({})", why.problem, why.remedy))),
        }
    }

    async fn stop_primary(&self, survey: &Survey, note: &mut Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let (primary, body) = (&survey.primary, self.body(&survey.spec, true));
        // The old cluster still has its last standby during this wait.
        self.until(screen, async || self.check_archived(primary).await).await?;
        old_servers::announce_last_step(primary).await?;
        if let Err(waiting) = self.check_others_adopted(primary).await {
            screen.note(&format!("the last step has begun, and waits: {}", waiting.message))?;
        }
        let is_ready = async || {
            self.check_role(Some(primary), false).await.map_err(|failure| Failure::usage(failure.message))?;
            self.check_others_adopted(primary).await
        };
        self.until(screen, is_ready).await.map_err(|failure| match failure.exit {
            Exit::Usage => refused(failure.message),
            _ => failure,
        })?;
        if let Some(view) = self.cluster().await? {
            note.cluster = Some(view.id);
            // The promotion asks the recorded hosts, so a host that is no longer listed must be forgotten.
            self.client.import_cluster(&body.as_import()).await?;
        }
        // A stream can break for a moment.
        let is_free = async || refuse_obstacles(&self.client.check_adoption(&body).await?);
        within(PROMOTION_PATIENCE, screen, is_free)
            .await
            .map_err(|failure| Failure { exit: Exit::Refused, ..failure })?;
        // This member is to lead. It has the logical slots, a warm cache, and the address that clients use.
        self.join(&survey.spec, note, screen).await?;
        self.await_volume(screen).await?;
        if let Some(linked) = &note.linked_wal {
            self.place.prepare_wal(linked).map_err(cannot("copy the WAL from", linked))?;
        }
        if let Some(before) = note.before.as_mut().filter(|_| survey.plan.spec.logical_replication) {
            before.running.kept_slots = old_servers::describe(primary).await?.logical_slots;
        }
        note.moves_writes = true;
        self.save(note)?;
        if let Some(patroni) = &self.patroni {
            within(Duration::from_secs(60), screen, async || patroni.pause(&self.place.path).await).await?;
        }
        // It shortens the shutdown, and may take long itself.
        let checkpoint = primary.rows_within("write a checkpoint", "CHECKPOINT", self.args.create.wait.timeout);
        checkpoint.await.map_err(old_servers::unusable)?;
        self.check_role(Some(primary), false).await?;
        screen.note(
            "the primary stops now. If this command is interrupted, no server takes writes until you run it again",
        )?;
        let senders = old_servers::senders_of_consumers(primary).await?;
        let stop = async {
            self.run_stop_command(true).await?;
            if self.patroni.is_some() {
                self.stop_postgres()?;
            }
            self.await_stop(screen).await
        };
        tokio::select! {
            stopped = stop => stopped,
            failure = self.end_late_senders(&senders) => Err(failure),
        }
    }

    /// A stopping primary archives all waiting segments, while it takes no writes.
    async fn check_archived(&self, primary: &Remote) -> Result<(), Failure> {
        match old_servers::archive_backlog(primary).await? {
            count if count == "0" || self.accepts("archive-backlog") => Ok(()),
            count => Err(refused(format!(
                "{count} WAL segments wait for archive_command, and would lengthen the pause; repair the command if it fails, \
                 or give --accept archive-backlog"
            ))),
        }
    }

    /// A stopping primary waits for every WAL sender, also for that of a frozen consumer. This returns only if it fails.
    async fn end_late_senders(&self, senders: &[i32]) -> Failure {
        let data = &self.place.path;
        let is_stopping = || {
            let pid_file = pgstead_nofollow::read_to_string(data.join("postmaster.pid"));
            pid_file.is_ok_and(|text| text.lines().any(|line| line.trim() == "stopping"))
        };
        let mut since = Tick::now();
        while Tick::now().since(since) < CONSUMER_PATIENCE {
            // The shutdown checkpoint is the last WAL, and waits for no consumer.
            if !is_stopping() || Control::read(data).is_ok_and(|control| control.is_in_last_checkpoint) {
                since = Tick::now();
            }
            tokio::time::sleep(CONSUMER_PATIENCE / 20).await;
        }
        // A sender with a full socket blocks again while it reports the first signal.
        loop {
            let ended = proc::postgres_in(data).and_then(|all| {
                let mut late = all.iter().filter(|process| senders.contains(&process.pid));
                late.try_for_each(|sender| sender.id().signal(rustix::process::Signal::TERM).map(drop))
            });
            if let Err(why) = ended {
                return cannot("end the WAL senders of consumers in", data)(why);
            }
            tokio::time::sleep(CONSUMER_PATIENCE / 20).await;
        }
    }

    /// Goes on after the primary has stopped. No other server may have taken its place meanwhile.
    pub async fn resume_stopped_primary(&self) -> Result<bool, Failure> {
        let data = &self.place.path;
        let is_stopped = !directory::runs(data).map_err(cannot("look for processes in", data))?
            && Control::read(data).is_ok_and(|control| control.was_primary)
            && self.cluster().await?.is_some_and(|view| follows(&view) && view.deleted_until.is_none())
            && observe_hosts(&self.address).await.values().all(|state| *state == HostState::Stopped);
        if is_stopped {
            self.fence()?;
        }
        Ok(is_stopped)
    }

    async fn check_role(&self, own: Option<&Remote>, was_standby: bool) -> Result<(), Failure> {
        match own {
            Some(own) if own.is_in_recovery().await.is_ok_and(|is_standby| is_standby == was_standby) => Ok(()),
            _ => Err(refused(
                "this host's server has stopped or changed its role, as in a failover. Its directory is untouched; run the command again",
            )),
        }
    }

    /// No old standby may be left that could be promoted beside the new leader.
    async fn check_others_adopted(&self, primary: &Remote) -> Result<(), Failure> {
        let mut states = observe_hosts(&self.address).await;
        states.remove(primary.host());
        if let Some((host, _)) = states.iter().find(|(_, state)| **state != HostState::Stopped) {
            return Err(refused(format!("{host} is not adopted yet; run the command on that host now")));
        }
        let members = self.cluster().await?.map(|view| view.members).unwrap_or_default();
        let others = members.iter().filter(|member| member.node.name != self.node.name);
        let streaming = others.filter(|member| state_of(member) == Some(MemberState::Streaming)).count();
        if streaming < states.len() {
            return Err(refused(format!(
                "{streaming} of the {} other listed hosts have a member that streams; adopt each, and list no host that is gone for good",
                states.len()
            )));
        }
        let Some(patroni) = &self.patroni else { return Ok(()) };
        match patroni.members().await?.iter().find(|it| it.member != patroni.name() && it.has_postgres()) {
            Some(other) => Err(refused(format!("Patroni's member {} still runs; adopt it, or stop it", other.member))),
            None => Ok(()),
        }
    }

    /// Whether commits need the old primary's member, so that none is ever on fewer disks than the spec asks for.
    async fn is_member_needed(&self, note: &Note) -> Result<bool, Failure> {
        let view = self.client.cluster(self.name).await?;
        let needed = if view.spec.durability == Durability::Asynchronous { 0 } else { note.sync_replicas.unwrap_or(1) };
        Ok(view.members.len() <= usize::from(needed) + 1)
    }

    async fn await_volume(&self, screen: &mut Screen<'_>) -> Result<PathBuf, Failure> {
        let has_volume = async || {
            let volume = self.cluster().await?.and_then(|view| self.volume(&view));
            volume.ok_or_else(|| refused("this host's daemon has not created the member's volume"))
        };
        self.until(screen, has_volume).await
    }

    async fn run_stop_command(&self, runs: bool) -> Result<(), Failure> {
        let Some(command) = self.args.stop_source.as_deref().filter(|_| runs) else { return Ok(()) };
        self.run_command("--stop-source", command).await
    }

    /// A paused Patroni leaves Postgres running. SIGINT begins a fast shutdown.
    fn stop_postgres(&self) -> Result<(), Failure> {
        let data = &self.place.path;
        let all = proc::postgres_in(data).map_err(cannot("look for processes in", data))?;
        for postmaster in all.iter().filter(|one| all.iter().all(|other| other.pid != one.parent)) {
            postmaster.id().signal(rustix::process::Signal::INT).map_err(cannot("stop Postgres in", data))?;
        }
        Ok(())
    }

    async fn await_stop(&self, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let data = &self.place.path;
        let is_down = async || match directory::runs(data).map_err(cannot("look for processes in", data))? {
            true => Err(refused(format!("Postgres still runs in {}", data.display()))),
            false => Ok(()),
        };
        self.until(screen, is_down).await?;
        pass_named("adopt:stopped");
        Ok(())
    }

    fn fence(&self) -> Result<(), Failure> {
        let text = format!(
            "pgstead has adopted this data directory for its cluster {0}. This file keeps other programs from making a new one.\n\
             `pgstead cluster adopt {0} --undo` gives the directory back.\n",
            self.name
        );
        self.place.fence(&text).map_err(cannot("move", &self.place.path))?;
        pass_named("adopt:fenced");
        Ok(())
    }

    /// Runs the steps after the directory has left its place. Each is skipped if it is done.
    pub async fn finish(&self, note: &mut Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let stopped_at = self.check_held(note)?;
        let view = self.until(screen, async || self.cluster().await).await?;
        if view.is_none_or(|view| Some(view.id) != note.cluster || view.deleted_until.is_some()) {
            return Err(refused(format!("the adopted cluster {} is gone; run the command with --undo", self.name)));
        }
        // The cluster may have become a standby cluster since, and must not be promoted by a repetition.
        if note.is_handed_over && !self.is_announced() && self.place.held().is_none() {
            return self.release_old_cluster(note, screen).await;
        }
        if let Some(held) = self.place.held() {
            let (hosts, sync_replicas) = (note.hosts.clone(), note.sync_replicas.filter(|needed| *needed > 0));
            let members = sync_replicas.map_or(3, |needed| needed.saturating_add(1));
            self.join(&ClusterSpec { hosts, sync_replicas, members, ..ClusterSpec::named(self.name) }, note, screen)
                .await?;
            let volume = self.await_volume(screen).await?;
            if !note.is_handed_over {
                note.tablespaces = tablespaces::linked(&held).map_err(cannot("list the tablespaces of", &held))?;
                note.is_handed_over = true;
                self.save(note)?;
            }
            tablespaces::fold(&held, &note.tablespaces).map_err(cannot("move the tablespaces into", &held))?;
            if let Some(linked) = &note.linked_wal {
                self.place.take_wal_in(linked).map_err(cannot("copy the WAL from", linked))?;
            }
            let kept = note.before.as_ref().map(|before| before.running.kept_slots.clone()).unwrap_or_default();
            self.place.hand_over(&volume.join(HANDED_OVER), &kept).map_err(cannot("move", &held))?;
            pass_named("adopt:handed_over");
        }
        if note.moves_writes {
            // A member that does not run at the promotion would be copied. Without a source, it may not stream.
            let runs = async || self.check_member(false).await;
            if let Err(why) = within(PROMOTION_PATIENCE, screen, runs).await {
                match self.until(screen, async || self.is_member_needed(note).await).await? {
                    true => self.until(screen, runs).await?,
                    false => {
                        screen.warn(&format!("another member will lead, without logical slots: {}", why.message))?
                    }
                }
            }
            self.until(screen, async || self.promote(stopped_at).await).await?;
            pass_named("adopt:promoted");
            if let Some(ports) = note.before.as_ref().and_then(|before| before.ports) {
                self.open_old_ports(ports, screen).await?;
            }
        }
        self.until(screen, async || self.check_member(true).await).await?;
        self.announce(false)?;
        self.release_old_cluster(note, screen).await
    }

    /// Returns the shutdown checkpoint of a primary's directory. A server that was started just before the fence gets its directory back.
    fn check_held(&self, note: &mut Note) -> Result<Option<Position>, Failure> {
        let Some(held) = self.place.held().filter(|_| !note.is_handed_over) else { return Ok(note.stopped_at) };
        let runs = directory::runs(&held).map_err(cannot("look for processes in", &held))?;
        let control = Control::read(&held).map_err(cannot("read the control file in", &held))?;
        if runs || !control.is_shut_down || (note.moves_writes && !control.was_primary) {
            self.place.put_back().map_err(cannot("put back", &self.place.path))?;
            return Err(refused(format!(
                "Postgres in {} runs again, or has not stopped cleanly. The directory is in its place; start Patroni or the server, \
                 end a pause with `patronictl resume`, and repeat the command",
                self.place.path.display()
            )));
        }
        note.stopped_at = note.moves_writes.then_some(control.checkpoint);
        self.save(note).map(|()| note.stopped_at)
    }

    async fn join(&self, spec: &ClusterSpec, note: &mut Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        self.announce(true)?;
        let body = self.body(spec, false);
        let has_member = async || -> Result<_, Failure> {
            if let Some(view) = self.cluster().await?.filter(|view| self.own_member(view).is_some()) {
                return Ok(view.id);
            }
            self.client.adopt(&body).await?;
            Ok(self.client.cluster(self.name).await?.id)
        };
        note.cluster = Some(self.until(screen, has_member).await?);
        self.save(note)?;
        pass_named("adopt:joined");
        Ok(())
    }

    /// Requests the promotion if that is still to do. Succeeds when the cluster has a confirmed leader.
    async fn promote(&self, stopped_at: Option<Position>) -> Result<(), Failure> {
        let view = self.client.cluster(self.name).await?;
        if view.standby.is_none() && view.phase == Phase::Confirmed {
            return Ok(());
        }
        if follows(&view) && view.standby.as_ref().is_some_and(|standby| standby.promotion.is_none()) {
            let body = PromoteBody { accept_data_loss: false, source_stopped_at: stopped_at };
            self.client.promote_cluster(self.name, body).await?;
        }
        let waits = view.findings.iter().find(|finding| finding.code == FindingCode::PromotionWaits);
        Err(refused(waits.map_or(view.why.as_str(), |finding| finding.message.as_str())))
    }

    async fn check_member(&self, must_stream: bool) -> Result<(), Failure> {
        let view = self.client.cluster(self.name).await?;
        let member = self.own_member(&view).ok_or_else(|| refused("this host has no member"))?;
        let seen = member.observed.as_ref().filter(|seen| seen.data == DataState::Present);
        let has_wal = seen.is_some_and(|seen| seen.flushed_lsn.is_some());
        match state_of(member) {
            Some(MemberState::Streaming | MemberState::Primary) if seen.is_some() => Ok(()),
            Some(MemberState::Waiting) if has_wal && !must_stream => Ok(()),
            _ => {
                let error = member.observed.as_ref().and_then(|seen| seen.working.as_ref()?.error.as_deref());
                Err(refused(format!("{} does not stream: {}", member.name, error.unwrap_or(&view.why))))
            }
        }
    }

    /// Drops the slot of a plain standby, which would fill the primary's disk. After the last step, forgets the old cluster's password.
    async fn release_old_cluster(&self, note: &Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        if let Some(slot) = note.own_slot.as_deref().filter(|_| !note.moves_writes)
            && let Ok(primary) = old_servers::primary(&self.address).await
            && let Err(why) = drop_slot(&primary, slot).await
        {
            screen.warn(&format!("the standby's slot {slot} stays on the primary, and keeps WAL: {why}"))?;
        }
        let forget = async || -> Result<(), Failure> {
            if note.moves_writes && self.client.cluster(self.name).await?.imported.is_some() {
                self.client.finish_import(self.name).await?;
            }
            Ok(())
        };
        self.until(screen, forget).await
    }
}
