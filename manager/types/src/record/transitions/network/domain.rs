//! Sets the domain under which clusters have names, and raises the trust serial when certificates get new names.

use crate::codes::EventKind;
use crate::record::{ClusterChange, REGIONS, Record};
use crate::time::WallTime;

impl Record {
    /// A renewed shared certificate may have new names. Gateways repeat the serial once they present it.
    pub(in crate::record::transitions) fn note_shared_certificate(&mut self, change: &ClusterChange) {
        // Entries of older formats must replay to the same record.
        if self.has_format(REGIONS) && matches!(change, ClusterChange::ReplaceSecrets { .. }) {
            self.trust.serial += 1;
        }
    }

    pub(super) fn set_domain(&mut self, at: WallTime, domain: Option<&str>) {
        if self.network.domain.as_deref() == domain {
            return;
        }
        self.network.domain = domain.map(str::to_string);
        // Gateways repeat the serial once their certificates have the new names.
        self.trust.serial += 1;
        let message = match domain {
            Some(domain) => format!("clusters have names under {domain}"),
            None => "clusters have no names under a domain any more".to_string(),
        };
        self.note(at, EventKind::DomainChanged, message, None, None);
    }
}
