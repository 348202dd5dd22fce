//! Rotates the CA of the deployment or of a cluster: announce, switch, switch back, retire.
//! The record checks the order of the steps. The controller checks beforehand that the hosts have loaded the previous step.

use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::refusal::{conflict, not_found};
use crate::record::state::cluster::ClusterRecord;
use crate::record::{ACCESS, Record, Refusal};
use crate::secret::Secret;
use crate::time::WallTime;
use crate::trust::authority::{Authorities, Rotation, RotationPhase, RotationStep};
use crate::trust::cluster::TrustStage;

/// The recorded fields of one CA.
struct Slot<'a> {
    cert_pem: &'a mut String,
    key_pem: &'a mut Secret,
    rotation: &'a mut Option<Rotation>,
}

impl Record {
    /// The CAs of a cluster, or of the deployment if `cluster` is `None`.
    pub fn authorities_of(&self, cluster: Option<ClusterId>) -> Option<Authorities<'_>> {
        match cluster {
            Some(id) => self.clusters.get(&id).map(|cluster| cluster.secrets.authorities()),
            None => self.authorities(),
        }
    }

    /// Names a CA in a sentence: "the deployment's CA", or "the CA of cluster app".
    pub fn describe_ca(&self, cluster: Option<ClusterId>) -> String {
        match cluster.and_then(|id| self.clusters.get(&id)) {
            Some(cluster) => format!("the CA of cluster {}", cluster.spec.name),
            None => "the deployment's CA".to_string(),
        }
    }

    /// The command line for a step, such as "pgstead ca switch --cluster app".
    pub fn ca_command(&self, cluster: Option<ClusterId>, verb: &str) -> String {
        match cluster.and_then(|id| self.clusters.get(&id)) {
            Some(cluster) => format!("pgstead ca {verb} --cluster {}", cluster.spec.name),
            None => format!("pgstead ca {verb}"),
        }
    }

    /// Refuses every step of a rotation while hosts still depend on the CA for logins, and during a rollback.
    pub fn check_can_rotate(&self, cluster: Option<ClusterId>) -> Result<(), Refusal> {
        if !self.trust.keys_enforced {
            return Err(conflict(
                "the nodes still accept each other by the deployment's CA, so no CA can be rotated yet; upgrade pgstead \
                 on every host, and start or remove the hosts that are off",
            ));
        }
        let Some(id) = cluster else { return Ok(()) };
        let held = self.clusters.get(&id).ok_or_else(|| not_found("cluster", id))?;
        let name = &held.spec.name;
        if held.lifecycle.is_deleting() {
            return Err(conflict(format!("cluster {name} is being deleted")));
        }
        if held.takes_place.is_some() || self.pending_rollback_of(id).is_some() {
            return Err(conflict(format!("cluster {name} is part of a rollback; wait until the rollback has ended")));
        }
        held.check_signs_own_leaves("its CA cannot be rotated")
    }

    /// Returns the rotation that `step` would continue, or says which command comes first.
    pub fn check_ca_step(&self, cluster: Option<ClusterId>, step: RotationStep) -> Result<&Rotation, Refusal> {
        self.check_can_rotate(cluster)?;
        let ca = self.describe_ca(cluster);
        let Some(rotation) = self.authorities_of(cluster).and_then(|held| held.rotation()) else {
            let rotate = self.ca_command(cluster, "rotate");
            return Err(conflict(format!("no rotation of {ca} has begun; begin one with `{rotate}`")));
        };
        let why = match (step, rotation.phase) {
            (RotationStep::Switch, RotationPhase::Switched) => {
                format!("{ca} is switched already; finish with `{}`", self.ca_command(cluster, "retire"))
            }
            (RotationStep::Back, RotationPhase::Announced) => format!("{ca} is not switched: the old CA signs already"),
            (RotationStep::Retire, RotationPhase::Announced) => {
                format!("{ca} is not switched yet; run `{}` first", self.ca_command(cluster, "switch"))
            }
            _ => return Ok(rotation),
        };
        Err(conflict(why))
    }

    pub(super) fn announce_ca(
        &mut self,
        at: WallTime,
        serial: u64,
        cluster: Option<ClusterId>,
        (cert_pem, key_pem): (&str, &Secret),
        replaces: Option<u64>,
    ) -> Result<(), Refusal> {
        self.check_can_rotate(cluster)?;
        let ca = self.describe_ca(cluster);
        let begun = self.authorities_of(cluster).and_then(|held| held.rotation());
        match (begun.map(|rotation| (rotation.phase, rotation.serial)), replaces) {
            (None, None) => {}
            (Some((RotationPhase::Announced, began)), Some(expected)) if began == expected => {}
            (Some((phase, _)), None) => {
                let next =
                    self.ca_command(cluster, if phase == RotationPhase::Announced { "switch" } else { "retire" });
                return Err(conflict(format!("a rotation of {ca} has begun already; continue it with `{next}`")));
            }
            (_, Some(_)) => return Err(self.changed_meanwhile(cluster)),
        }
        let (next_cert_pem, next_key_pem) = (cert_pem.to_string(), key_pem.clone());
        *self.edit_ca(cluster)?.rotation =
            Some(Rotation { phase: RotationPhase::Announced, next_cert_pem, next_key_pem, since: at, serial });
        self.note(at, EventKind::CaAnnounced, format!("a successor of {ca} was announced"), cluster, None);
        Ok(())
    }

    pub(super) fn step_ca(
        &mut self,
        at: WallTime,
        serial: u64,
        cluster: Option<ClusterId>,
        step: RotationStep,
        began: u64,
    ) -> Result<(), Refusal> {
        let rotation = self.check_ca_step(cluster, step)?.clone();
        if rotation.serial != began {
            return Err(self.changed_meanwhile(cluster));
        }
        let ca = self.describe_ca(cluster);
        let slot = self.edit_ca(cluster)?;
        let (kind, message) = match step {
            RotationStep::Switch => {
                *slot.rotation = Some(Rotation { phase: RotationPhase::Switched, since: at, serial, ..rotation });
                (EventKind::CaSwitched, format!("{ca} was switched: the new CA signs"))
            }
            RotationStep::Back => {
                *slot.rotation = Some(Rotation { phase: RotationPhase::Announced, since: at, serial, ..rotation });
                (EventKind::CaSwitchedBack, format!("{ca} was switched back: the old CA signs"))
            }
            RotationStep::Retire => {
                (*slot.cert_pem, *slot.key_pem) = (rotation.next_cert_pem, rotation.next_key_pem);
                *slot.rotation = None;
                (EventKind::CaRetired, format!("{ca} was rotated: the old CA is retired, and its key is deleted"))
            }
        };
        self.note(at, kind, message, cluster, None);
        if cluster.is_none() && step != RotationStep::Retire {
            self.void_pinned_join_tokens(at);
        }
        Ok(())
    }

    /// A join token pins the CA that signed when it was made, so its holder would refuse every node now.
    fn void_pinned_join_tokens(&mut self, at: WallTime) {
        let usable = self.join_tokens.values().filter(|token| token.used_by.is_none() && token.expires_at > at).count();
        self.join_tokens.retain(|_, token| token.used_by.is_some());
        if usable > 0 {
            let message = format!("unused join tokens are void, because they pin the other CA: {usable}");
            self.note(at, EventKind::JoinTokensVoided, message, None, None);
        }
    }

    fn changed_meanwhile(&self, cluster: Option<ClusterId>) -> Refusal {
        let (ca, status) = (self.describe_ca(cluster), self.ca_command(cluster, "status"));
        conflict(format!("the rotation of {ca} changed meanwhile; check `{status}` before you try again"))
    }

    /// Raises the cluster's revision, so that a change that was built from the older secrets is refused.
    fn edit_ca(&mut self, cluster: Option<ClusterId>) -> Result<Slot<'_>, Refusal> {
        let Some(id) = cluster else {
            let held = self.deployment.as_mut().ok_or_else(|| conflict("no deployment is recorded"))?;
            let rotation = &mut self.trust.rotation;
            return Ok(Slot { cert_pem: &mut held.ca_cert_pem, key_pem: &mut held.ca_key_pem, rotation });
        };
        let held = self.clusters.get_mut(&id).ok_or_else(|| not_found("cluster", id))?;
        held.revision += 1;
        let secrets = &mut held.secrets;
        let rotation = &mut secrets.trust.rotation;
        Ok(Slot { cert_pem: &mut secrets.ca_cert_pem, key_pem: &mut secrets.ca_key_pem, rotation })
    }

    /// Clients trust a cluster's name, not its data. So in a rollback the CAs, the server names and the user's certificate follow the name.
    pub(super) fn hand_over_trust(&mut self, old: &mut ClusterRecord, new: &mut ClusterRecord) {
        // A log from before this format must replay to the same record.
        if !self.has_format(ACCESS) {
            return;
        }
        self.trust.serial += 1;
        new.spec.tls.clone_from(&old.spec.tls);
        let (from, to) = (&mut old.secrets, &mut new.secrets);
        let stage = to.trust.stage.max(from.trust.stage);
        // A stage never goes back. The shared certificate belongs to the stage.
        if from.trust.stage >= to.trust.stage {
            to.server_cert_pem.clone_from(&from.server_cert_pem);
            to.server_key_pem.clone_from(&from.server_key_pem);
        }
        to.server_hosts.extend(from.server_hosts.iter().cloned());
        to.ca_cert_pem.clone_from(&from.ca_cert_pem);
        to.ca_key_pem.clone_from(&from.ca_key_pem);
        to.trust.clone_from(&from.trust);
        from.trust.certificate = None;
        // The members of the new cluster have not loaded any of this yet.
        (to.trust.stage, to.trust.stage_serial) = (stage, self.trust.serial);
        if let Some(rotation) = &mut to.trust.rotation {
            rotation.serial = self.trust.serial;
        }
    }
}

impl ClusterRecord {
    /// Refuses a feature until the cluster has left its shared certificate. `consequence` completes "..., so ... yet".
    pub fn check_signs_own_leaves(&self, consequence: &str) -> Result<(), Refusal> {
        if self.secrets.trust.stage == TrustStage::NodeKeys {
            return Ok(());
        }
        Err(conflict(format!(
            "cluster {} still uses the shared certificate of an older pgstead, so {consequence} yet; upgrade every host \
             and restart its gateway, and see `pgstead cluster show {0}`",
            self.spec.name
        )))
    }
}
