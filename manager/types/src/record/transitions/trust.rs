//! Applies a change of keys, CAs or certificates. Each subject has its own file beside this one.

use crate::record::{Record, Refusal};
use crate::time::WallTime;
use crate::trust::change::TrustChange;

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
            TrustChange::LockOut { node, denied } => self.lock_out(at, serial, *node, denied)?,
            TrustChange::CloseFollowUps { done } => self.close_follow_ups(at, done)?,
            TrustChange::NoteGatewaysRebind if self.trust.gateways_rebind => return Ok(()),
            TrustChange::NoteGatewaysRebind => self.trust.gateways_rebind = true,
            TrustChange::RaiseStage { cluster, revision, stage } => {
                self.raise_stage(at, serial, *cluster, *revision, *stage)?;
            }
            TrustChange::SetOwnCertificate { cluster, certificate } => {
                self.set_own_certificate(at, *cluster, certificate.as_ref())?;
            }
            TrustChange::Begin => return Ok(()),
            // The changes of the key list raise the serial themselves, and only if they change something.
            TrustChange::RecordKey { node, root_pem } => return self.record_key(at, *node, root_pem),
            TrustChange::EnforceKeys => return self.enforce_keys(at),
            TrustChange::RepeatRemoval { node } => {
                self.repeat_removal(at, *node);
                return Ok(());
            }
        }
        self.trust.serial = serial;
        Ok(())
    }
}
