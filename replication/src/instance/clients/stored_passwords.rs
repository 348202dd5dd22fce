//! Chooses the form in which a role's password is stored. With a SCRAM verifier, Postgres asks for SCRAM even on a line that says `md5`.
//! So a role with the method `md5` needs an MD5 hash, and every other role needs a SCRAM verifier.

use super::scram_verifiers;
use crate::instance::{InstanceConfig, InstanceError};
use pgstead_types::Secret;
use pgstead_types::spec::clients::Method;

pub fn uses_md5(config: &InstanceConfig, role: &str) -> bool {
    config.clients.method_of(role) == Method::Md5
}

pub fn is_md5(stored: &str) -> bool {
    stored.starts_with("md5")
}

fn md5(role: &str, password: &Secret) -> String {
    postgres_protocol::password::md5(password.expose().as_bytes(), role)
}

/// The text for `ALTER ROLE ... PASSWORD`.
pub async fn make(config: &InstanceConfig, role: &str, password: &Secret) -> Result<String, InstanceError> {
    if uses_md5(config, role) { Ok(md5(role, password)) } else { scram_verifiers::verifier(config, password).await }
}

/// Whether `stored` was made from this password, in either form.
pub async fn fits(role: &str, password: &Secret, stored: &str) -> bool {
    if is_md5(stored) { stored == md5(role, password) } else { scram_verifiers::fits(password, stored).await }
}
