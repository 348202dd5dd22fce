//! The table `[log]` as the API shows it.

use serde::Serialize;
use utoipa::ToSchema;

/// A second form of the server log, for auditors. Mirrors `pgstead_types::spec::log::LogSpec`.
#[derive(Serialize, ToSchema)]
#[schema(as = LogSpec)]
#[serde(deny_unknown_fields)]
pub struct LogSchema {
    /// `json` or `csv`: Postgres' `jsonlog` or `csvlog`. The other keys need it.
    #[schema(required = false, pattern = "^(json|csv)$")]
    format: Option<String>,
    /// The most that a node keeps of each member's log, 64MB to 1TB. The oldest files go first.
    #[schema(required = false, default = "1GB")]
    keep_size: Option<String>,
    /// How long a file is kept after its last line, in `d`, `w`, `mo` or `y`.
    #[schema(required = false, default = "30d")]
    keep_for: Option<String>,
    /// The host and TCP port of a syslog server that gets every line, such as `127.0.0.1:514`. Only an admin may set it.
    #[schema(required = false)]
    syslog: Option<String>,
}
