//! The spec's table `[tls]`: the names under which clients reach a cluster, besides the names of the hosts.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsSpec {
    /// DNS names or addresses, such as that of a load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
}

impl TlsSpec {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
