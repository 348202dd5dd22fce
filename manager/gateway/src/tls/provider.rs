//! The cryptographic provider, and random bytes from it.

pub use pgstead_tls::PROVIDER;

/// Cryptographically strong random bytes.
pub fn fill_random(bytes: &mut [u8]) {
    PROVIDER.secure_random.fill(bytes).expect("the kernel's random source does not fail after boot");
}
