//! Transaction pooling: backends that clients share between transactions, and the limits of roles.

mod rate_limit;

pub use rate_limit::{RateLimit, RateLimits, Turn};
