//! The keys and certificates that a node has loaded, as it reports them to the controller.

use serde::{Deserialize, Serialize};

/// Older daemons report the default.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TrustSeen {
    /// The trust serial for which the node has saved its key list and loaded its API certificate.
    pub serial: u64,
    /// The trust serial of the routes that the running gateway has confirmed.
    pub gateway_serial: u64,
    /// The newest format version of the record whose features the running gateway has. `None` while no gateway is connected.
    pub gateway_form: Option<u32>,
}
