//! Who may use the admin API, and who did: tokens with their roles, and the audit.

pub mod audit;
pub mod changed_value;
pub mod expiry;
pub mod privileged;
pub mod project_clusters;
pub mod retries;
mod role;
pub mod sso;
pub mod tokens;
