//! The way back: stops the cluster, and returns this host's data directory to Patroni or to its plain server.

use super::context::{Adoption, Note, cannot, follows, refused, state_of};
use super::directory::{self, Control};
use super::old_servers;
use crate::member::killpoint::pass_named;
use pgstead_api::view::{ClusterView, MemberState};
use pgstead_cli::{Failure, Screen, type_the_name};
use pgstead_replication::instance::HANDED_OVER;
use pgstead_replication::tablespaces;
use pgstead_types::Position;
use std::path::Path;

impl Adoption<'_> {
    pub async fn give_back(&self, note: &Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let is_adopted =
            |view: &ClusterView| view.imported.as_ref().is_some_and(|it| it.hosts == self.address.to_string());
        let view = self.cluster().await?.filter(|view| note.cluster.is_some() || is_adopted(view));
        if let Some(view) = &view {
            self.check_way_back(view, note, screen)?;
        }
        let volume = view.as_ref().and_then(|view| self.volume(view)).filter(|_| !self.place.has_data());
        // The daemon takes the directory by a rename too, so exactly one of the two succeeds.
        if let Some(handed) = volume.as_ref().map(|volume| volume.join(HANDED_OVER)) {
            self.place.take_back(&handed).map_err(cannot("move", &handed))?;
        }
        let in_volume = volume.map(|volume| volume.join("pgdata")).filter(|data| directory::is_directory(data));
        let in_volume = in_volume.filter(|_| self.place.held().is_none());
        let sealed_at = match &view {
            Some(view) => self.stop_cluster(view, screen).await?,
            None => None,
        };
        self.close_old_ports().await?;
        if let Some(data) = &in_volume {
            let is_down = async || match directory::runs(data).map_err(cannot("look for processes in", data))? {
                true => Err(refused("this host's daemon has not stopped Postgres yet")),
                false => Ok(()),
            };
            self.until(screen, is_down).await?;
            self.check_has_every_commit(data, sealed_at).await?;
            self.place.take_back(data).map_err(cannot("move", data))?;
            pass_named("adopt:taken_back");
        }
        if let Some(held) = self.place.held() {
            self.check_has_every_commit(&held, sealed_at).await?;
            if note.is_handed_over {
                tablespaces::unfold(&held, &note.tablespaces).map_err(cannot("move the tablespaces out of", &held))?;
                directory::drop_slots(&held, &Default::default()).map_err(cannot("drop the slots in", &held))?;
            }
            self.place.restore_files().map_err(cannot("restore the configuration in", &held))?;
            self.place.put_back().map_err(cannot("put back", &self.place.path))?;
        }
        if !self.place.has_data() {
            let path = self.place.path.display();
            return Err(refused(format!(
                "this host has no data to give back; remove the file {path}, and copy the old primary"
            )));
        }
        self.place.clear_beside().map_err(cannot("clean up beside", &self.place.path))?;
        self.announce(false)?;
        self.start_old_server(note, screen).await
    }

    /// Refuses, while the cluster still serves, what would leave it stopped without a successor.
    fn check_way_back(&self, view: &ClusterView, note: &Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let name = self.name;
        if note.cluster.is_some_and(|adopted| adopted != view.id) || view.spec.is_isolated() {
            return Err(refused(format!(
                "{name} has been upgraded, rolled back or moved into containers since its adoption; go back through a follower"
            )));
        }
        if view.deleted_until.is_some() {
            return Ok(());
        }
        let state = self.own_member(view).and_then(state_of);
        if view.standby.is_none() && !matches!(state, Some(MemberState::Streaming | MemberState::Primary)) {
            return Err(refused(format!(
                "this host has no healthy member of {name}; wait until it has one, or begin on a host that has one"
            )));
        }
        // With a synchronous mode or `failsafe_mode`, Patroni promotes no other host by itself.
        if view.standby.is_none() && self.patroni.is_some() && !note.moves_writes && !self.accepts("other-host") {
            return Err(refused(
                "Patroni may not promote this host, and then no server would take writes; begin on the former primary's host. \
                 If that host is lost, give --accept other-host, and promote this one with `patronictl failover`",
            ));
        }
        let text = format!("{name} stops on all hosts, and its gateways serve no client any more.");
        if self.args.yes { Ok(()) } else { type_the_name(name, &text, "giving back", screen) }
    }

    /// Returns the cluster's seal, if it has taken writes.
    async fn stop_cluster(&self, view: &ClusterView, screen: &mut Screen<'_>) -> Result<Option<Position>, Failure> {
        let (id, is_alone) = (view.id.to_string(), view.members.len() == 1 && self.own_member(view).is_some());
        // A cluster without any data cannot be kept, and has nothing to lose.
        let is_empty = self.volume(view).is_none_or(|volume| !pgstead_nofollow::exists(volume.join("pgdata")));
        let is_outside = self.place.has_data() || self.place.held().is_some();
        if is_alone && is_empty && is_outside && follows(view) && view.deleted_until.is_none() {
            self.client.delete_cluster(&id, None).await?;
            return Ok(None);
        }
        if view.deleted_until.is_none() {
            screen.note(&format!("{} stops", self.name))?;
        }
        Ok(self.client.give_back(&id).await?.sealed_at)
    }

    /// Patroni may promote the first directory that it gets. A later one catches up from that primary.
    async fn check_has_every_commit(&self, data: &Path, sealed_at: Option<Position>) -> Result<(), Failure> {
        let control = Control::read(data).map_err(cannot("read the control file in", data))?;
        if sealed_at.is_none_or(|seal| control.checkpoint >= seal) || old_servers::primary(&self.address).await.is_ok()
        {
            return Ok(());
        }
        Err(refused(
            "this host may lack the last commits; give back the last leader's host and start it, then repeat this",
        ))
    }

    async fn start_old_server(&self, note: &Note, screen: &mut Screen<'_>) -> Result<(), Failure> {
        if let Some(patroni) = &self.patroni {
            patroni.set(&format!("slots.{}", note.slot), "null").await?;
            if note.moves_writes || old_servers::primary(&self.address).await.is_err() {
                patroni.set("pause", "null").await?;
            }
        }
        let data = &self.place.path;
        let runs = directory::runs(data).map_err(cannot("look for processes in", data))?;
        if let Some(command) = self.args.start_source.as_deref().filter(|_| !runs) {
            self.run_command("--start-source", command).await?;
        }
        let advice = match self.patroni {
            Some(_) if self.args.start_source.is_some() => {
                "Patroni has yet to promote. With a synchronous mode or failsafe_mode, it promotes only its last leader"
            }
            Some(_) => "start Patroni here. With a synchronous mode or failsafe_mode, it promotes only its last leader",
            None => "start the server here, and run `SELECT pg_promote()` on one server",
        };
        let restore = async || -> Result<(), Failure> {
            let primary = old_servers::primary(&self.address).await;
            let primary = primary
                .map_err(|_| refused(format!("the directory is back, and no old server takes writes; {advice}")))?;
            old_servers::allow_replication(&primary, &note.replication_roles).await?;
            let is_own =
                old_servers::running_in(&self.address, data).await.is_some_and(|own| own.host() == primary.host());
            match note.own_slot.as_deref().filter(|_| !is_own) {
                Some(slot) => old_servers::ensure_slot(&primary, slot).await,
                None => Ok(()),
            }
        };
        self.until(screen, restore).await?;
        self.forget_note()
    }
}
