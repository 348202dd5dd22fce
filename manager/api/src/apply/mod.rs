//! The pure parts of replacing a whole spec: the spec that a request means, the secrets that an export hides, and the losses of a change.

pub(crate) mod kept;
pub(crate) mod losses;
pub(crate) mod secrets;
pub(crate) mod wanted;
