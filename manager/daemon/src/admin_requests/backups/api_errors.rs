//! Turns an error of a repository or a backup job into the API's refusal.

use pgstead_api::backend::Rejected;

/// Returns a conflict whose message has the error's whole chain of causes.
pub fn refused(why: impl std::fmt::Display) -> Rejected {
    Rejected::Conflict { why: format!("{why:#}") }
}
