//! Sets the domain under which clusters have names.

use crate::record::Record;
use crate::time::WallTime;

impl Record {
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
        self.note(at, "domain_changed", message, None, None);
    }
}
