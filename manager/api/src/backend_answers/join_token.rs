//! A join token that was just made.

use pgstead_types::{Secret, TokenId, WallTime};

/// A join token as it is shown, once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewJoinToken {
    pub id: TokenId,
    /// The complete token to pass to `pgstead node join`.
    pub token: Secret,
    pub expires_at: WallTime,
}
