//! Turns an error of a repository or a backup job into the API's refusal.

use pgstead_api::backend::Rejected;

/// The message has the whole chain of causes.
pub fn refused(why: impl std::fmt::Display) -> Rejected {
    Rejected::Conflict { why: format!("{why:#}") }
}
