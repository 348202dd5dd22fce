//! An operator's consent to the risks of a change of runtime or image.

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RuntimeConsent {
    /// The new programs may have another C library or ICU.
    pub collation_change: bool,
    /// Subscriptions and foreign servers may lose their connections.
    pub cut_connections: bool,
}
