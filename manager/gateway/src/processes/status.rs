//! The lines that a gateway process sends to its daemon. Gateways that cannot hand over send only some of the fields.

use super::slot::Slot;
use pgstead_types::ClusterId;
use pgstead_types::network::dns::DnsSeen;
use pgstead_types::routes::GatewayReport;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// A process goes through these stages in order. The first gateway of a node begins with `Serving`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The process waits for routes, and then for the listening sockets of its predecessor.
    Starting,
    /// The process accepts connections.
    #[default]
    Serving,
    /// The process has handed its listening sockets over. It exits when its last client has left.
    Retired,
}

/// The first line of a connection.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Hello {
    pub v: u32,
    pub pid: u32,
    pub version: String,
    /// `None` for a gateway that can neither hand over nor answer requests.
    pub slot: Option<Slot>,
    pub stage: Stage,
    pub hold_ms: u64,
    pub connections_max: usize,
    /// If false, the gateway needs all routes at every change.
    pub takes_changes: bool,
}

/// Sent after each `Routes`, and whenever one of its fields changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Status {
    /// The revision of the routes in force. Only this field is required, which tells a status from a hello.
    pub applied: u64,
    #[serde(default)]
    pub stage: Stage,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns: Option<DnsSeen>,
    /// The first few addresses that accept connections.
    #[serde(default)]
    pub listening: Vec<String>,
    #[serde(default)]
    pub errors: Vec<AddressError>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden_state: Vec<HiddenState>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub computed_names: Vec<CodeAtLimit>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keyed_by_backend: Vec<CodeAtLimit>,
    #[serde(flatten)]
    pub report: GatewayReport,
}

/// A problem to report to the operator. `address` is empty if it concerns the routes as a whole.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AddressError {
    pub address: String,
    pub why: String,
}

/// A pool whose audit found session state that no statement explained.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HiddenState {
    pub cluster: ClusterId,
    pub role: String,
    pub database: String,
}

/// A database whose routines set custom settings under computed names, or use the process id of a shared backend.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CodeAtLimit {
    pub cluster: ClusterId,
    pub database: String,
    /// A few of these routines.
    pub routines: Vec<String>,
}

/// The daemon's socket for processes that do not accept connections. An older daemon feeds only the first process that connects to
/// `routes_socket`, and after a downgrade that must be the serving one.
pub fn socket_for_retired(routes_socket: &Path) -> PathBuf {
    routes_socket.with_extension("old")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_released_gateways_are_read() {
        let hello = r#"{"v":1,"pid":7,"version":"0.2.0"}"#;
        assert!(serde_json::from_str::<Status>(hello).is_err());
        let hello: Hello = serde_json::from_str(hello).unwrap();
        assert_eq!((hello.slot, hello.stage), (None, Stage::Serving));
        let status: Status = serde_json::from_str(r#"{"applied":3,"listening":["a:1"],"errors":[]}"#).unwrap();
        assert_eq!((status.stage, status.report.form), (Stage::Serving, 0));
    }

    #[test]
    fn a_status_reads_back_with_its_report() {
        let mut status = Status { applied: 3, stage: Stage::Retired, ..Status::default() };
        status.report.parking.insert(ClusterId::from_u128(1), Default::default());
        assert_eq!(serde_json::from_str::<Status>(&serde_json::to_string(&status).unwrap()).unwrap(), status);
    }
}
