//! Records the steps that move a cluster's writes to another deployment and back.

use super::outcome::Outcome;
use crate::codes::EventKind;
use crate::handover::{DataLoss, Published, PublishedSeal};
use crate::record::refusal::{Refusal, conflict};
use crate::record::state::cluster::ClusterRecord;
use crate::record::state::follower_change::HandoverStep;
use crate::record::state::following::{ServerSource, Source, Successor};
use crate::record::state::operations::OperationKind;

impl ClusterRecord {
    /// The follower for which the cluster is sealed, or is being sealed.
    pub fn demoted_to(&self) -> Option<&str> {
        match &self.seal.as_ref()?.successor {
            Successor::Follower(name) => Some(name),
            Successor::Cluster(_) => None,
        }
    }

    /// The source of a standby cluster, if that is a cluster in another deployment.
    pub fn outside_source(&self) -> Option<&ServerSource> {
        match self.source()? {
            Source::Server(server) if server.is_pgstead => Some(server),
            _ => None,
        }
    }

    /// The caller adds the processor, which the record of the nodes has.
    pub fn published(&self) -> Published {
        let position = self.demoted_to().and(self.sealed_at());
        Published {
            cluster: self.id,
            name: self.spec.name.clone(),
            revision: self.revision,
            system_identifier: self.system_identifier.clone(),
            writes_on: self.config().filter(|_| self.is_confirmed()).map(|config| config.timeline),
            last_timeline: self.last_timeline,
            seal: position.map(|position| PublishedSeal { position, successor: self.followers.successor }),
            processor: Default::default(),
        }
    }

    pub(super) fn take_handover_step(&mut self, step: &HandoverStep, outcome: &mut Outcome) -> Result<(), Refusal> {
        self.check_active()?;
        match step {
            HandoverStep::Demote { operation, to, successor } => {
                self.begin_seal(*operation, &Successor::Follower(to.clone()), outcome)?;
                self.followers.successor = *successor;
                outcome.start = Some((*operation, OperationKind::DemoteCluster));
            }
            HandoverStep::TakeBack { operation } => {
                if self.demoted_to().is_none() || self.is_sealing() {
                    return Err(conflict(format!("cluster {} is not demoted", self.spec.name)));
                }
                self.unseal("an operator took the demotion back", outcome)?;
                self.followers.taking_back = Some(*operation);
                outcome.start = Some((*operation, OperationKind::PromoteCluster));
            }
            HandoverStep::Follow { source, loss } => {
                self.follow(&Source::Server(source.clone()), outcome)?;
                if let (Some(following), DataLoss::Accepted) = (&mut self.following, loss) {
                    following.own_seal = None;
                    let message = format!("cluster {} gives up the commits that its source lacks", self.spec.name);
                    outcome.event(EventKind::CommitsGivenUp, message);
                }
            }
        }
        Ok(())
    }
}
