//! Raises a cluster's stage on its way from one shared certificate to certificates that each host signs.
//! The record checks the order of the stages. The controller checks beforehand that the hosts have loaded the previous one.

use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::record::refusal::{conflict, not_found};
use crate::record::{Record, Refusal};
use crate::secret::Secret;
use crate::time::WallTime;
use crate::trust::cluster::TrustStage;

impl Record {
    pub(super) fn raise_stage(
        &mut self,
        at: WallTime,
        serial: u64,
        cluster: ClusterId,
        revision: u64,
        stage: TrustStage,
    ) -> Result<(), Refusal> {
        if !self.trust.allows_own_leaves() {
            return Err(conflict("not every node and gateway is known to support node keys"));
        }
        let held = self.clusters.get_mut(&cluster).ok_or_else(|| not_found("cluster", cluster))?;
        if held.revision != revision {
            return Err(Refusal::StaleRevision { expected: revision, found: held.revision });
        }
        if held.secrets.trust.stage.next() != Some(stage) {
            return Err(conflict("a cluster's certificates advance by one stage at a time"));
        }
        // A renewal of the shared certificate replaces all secrets. The new revision refuses one that was built before this change.
        held.revision += 1;
        (held.secrets.trust.stage, held.secrets.trust.stage_serial) = (stage, serial);
        let name = &held.spec.name;
        let message = match stage {
            TrustStage::Shared | TrustStage::BothTrusted => format!("the members of {name} trust the node keys too"),
            TrustStage::OwnLeaves => format!("each host signs its own certificates for {name}"),
            TrustStage::NodeKeys => {
                (held.secrets.server_cert_pem, held.secrets.server_key_pem) = (String::new(), Secret::default());
                format!("the members of {name} trust only the node keys, and the shared certificate is erased")
            }
        };
        self.note(at, EventKind::CertificatesAdvanced, message, Some(cluster), None);
        Ok(())
    }
}
