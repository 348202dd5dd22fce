//! The kind of processor that wrote a cluster's files. Postgres streams between kinds without complaint, but some indexes then miss rows:
//! before Postgres 18, `pg_trgm` orders its keys by C's `char`, which is signed on x86-64 and unsigned on arm64.

use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::fmt;

/// As Rust names it, such as `x86_64` or `aarch64`. The default stands for all that earlier releases stored: they were built only for x86-64.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Processor(Cow<'static, str>);

impl Processor {
    pub const X86_64: Self = Self(Cow::Borrowed("x86_64"));
    pub const AARCH64: Self = Self(Cow::Borrowed("aarch64"));
    /// The processor that this program was built for.
    pub const OWN: Self = Self(Cow::Borrowed(std::env::consts::ARCH));

    pub fn is_default(&self) -> bool {
        *self == Self::X86_64
    }

    /// Whether a name from another host is fit for the record.
    pub fn is_plain(&self) -> bool {
        (1..=32).contains(&self.0.len()) && self.0.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    }
}

impl Default for Processor {
    fn default() -> Self {
        Self::X86_64
    }
}

impl fmt::Display for Processor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
