//! One way in which a cluster would differ from the server that it replaces.

use serde::Serialize;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub name: String,
    pub problem: String,
    pub remedy: String,
}

impl Difference {
    pub fn new(name: impl Into<String>, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { name: name.into(), problem: problem.into(), remedy: remedy.into() }
    }
}

/// The names that `--accept` takes. Those with a colon go on with a setting, a role, a slot or the number of a line.
const NAMES: &str = "archive archive-backlog certificate client: consumers https-checks let-in: locked-out: loopback method: other-host \
    port postgres setting: slot: tablespaces tls unknown:";

/// A misspelled name would leave its obstacle in place, without a hint.
pub fn check_name(name: &str) -> Result<String, String> {
    let kind = name.split_inclusive(':').next().unwrap_or_default();
    match NAMES.split_whitespace().any(|known| known == kind) {
        true => Ok(name.to_string()),
        false => Err(format!("no difference has this name; expected one of {NAMES}")),
    }
}
