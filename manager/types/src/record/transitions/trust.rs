//! Applies a change of keys, CAs or certificates. Each subject has its own file beside this one.

use crate::record::{Record, Refusal};
use crate::time::WallTime;
use crate::trust::change::TrustChange;
use crate::trust::deployment::NodeKey;

impl Record {
    /// Applies the change under the next trust serial. A refusal must leave the record unchanged.
    pub(super) fn change_trust(&mut self, at: WallTime, change: &TrustChange) -> Result<(), Refusal> {
        let serial = self.trust.serial + 1;
        match change {
            TrustChange::AnnounceCa { cluster, cert_pem, key_pem, replaces } => {
                self.announce_ca(at, serial, *cluster, (cert_pem, key_pem), *replaces)?;
            }
            TrustChange::StepCa { cluster, step, serial: began } => {
                self.step_ca(at, serial, *cluster, *step, *began)?
            }
            TrustChange::SetOwnCertificate { cluster, certificate } => {
                self.set_own_certificate(at, *cluster, certificate.as_ref())?;
            }
            TrustChange::Begin => return Ok(()),
            TrustChange::RecordKey { node, root_pem } => {
                self.trust.node_keys.insert(*node, NodeKey { root_pem: root_pem.clone(), serial });
                self.note(at, "node_key_recorded", format!("the key of node {node} was recorded"), None, Some(*node));
            }
        }
        self.trust.serial = serial;
        Ok(())
    }
}
