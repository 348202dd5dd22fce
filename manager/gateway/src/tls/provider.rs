//! The cryptographic providers for clients and for members, and random bytes.

use rustls::crypto::{CryptoProvider, ring};
use std::sync::{Arc, LazyLock};

pub use pgstead_tls::PROVIDER;

/// Offers P-256 first. Postgres before 18 accepts no other curve by default, and a wrong first offer costs each login a round trip.
pub static MEMBER_PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    let kx_groups = vec![ring::kx_group::SECP256R1, ring::kx_group::X25519, ring::kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..CryptoProvider::clone(&PROVIDER) })
});

/// Cryptographically strong random bytes.
pub fn fill_random(bytes: &mut [u8]) {
    PROVIDER.secure_random.fill(bytes).expect("the kernel's random source does not fail after boot");
}
