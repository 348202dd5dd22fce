//! One way in which a cluster would differ from the server that it replaces.

use serde::Serialize;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub name: String,
    pub problem: String,
    pub remedy: String,
}

impl Difference {
    pub(super) fn new(name: impl Into<String>, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { name: name.into(), problem: problem.into(), remedy: remedy.into() }
    }
}
