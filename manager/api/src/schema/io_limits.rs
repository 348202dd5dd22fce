//! Limits of reads and writes as the API shows them.

use pgstead_types::io_limits::IoRate;
use serde::Serialize;
use utoipa::ToSchema;

/// I/O limits for each member. An omitted field means no limit. Mirrors `pgstead_types::io_limits::IoLimits`.
#[derive(Serialize, ToSchema)]
#[schema(as = IoLimits)]
#[serde(deny_unknown_fields)]
pub struct IoLimitsSchema {
    /// Reads per second.
    #[schema(required = false, minimum = 100)]
    read_iops: Option<u32>,
    /// Writes per second.
    #[schema(required = false, minimum = 100)]
    write_iops: Option<u32>,
    /// Bytes read per second, such as `200MB`; 1MB to 1TB.
    #[schema(required = false, value_type = Option<String>)]
    read_rate: Option<IoRate>,
    /// Bytes written per second.
    #[schema(required = false, value_type = Option<String>)]
    write_rate: Option<IoRate>,
}
