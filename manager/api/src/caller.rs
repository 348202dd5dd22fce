//! The sender of a request, as the check of its token found it. The checks of roles and the audit both read it.

use pgstead_types::AccessTokenId;
use pgstead_types::access::tokens::{Role, Scope};

/// A request with a valid token has this extension.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    pub token: AccessTokenId,
    pub name: String,
    pub role: Role,
    pub scope: Scope,
}

/// An answer has this extension if it refuses a known token: the token has expired, its role is too low, or the target is outside its scope.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RefusedToken {
    pub token: AccessTokenId,
    pub name: String,
    pub why: String,
}
