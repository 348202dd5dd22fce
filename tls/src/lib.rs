//! Chooses the cryptographic provider for TLS, its curves, and the kind of new keys. These choices stand here and nowhere else.

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use std::sync::{Arc, LazyLock};

const HAS_SUITES: &str = "the provider has cipher suites for TLS 1.2 and 1.3";

/// A client sends its key share for the first curve. Nearly every server accepts X25519.
#[expect(deprecated, reason = "ring has no post-quantum algorithms; docs/decisions/0003 says why it stays")]
pub static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    Arc::new(CryptoProvider {
        kx_groups: vec![X25519, SECP256R1, SECP384R1],
        ..rustls::crypto::ring::default_provider()
    })
});

/// A rustls server chooses P-384 whenever both sides have it, whatever their order. That curve is slow, and costs a round trip if the client
/// has sent its key share for another one. One side with this provider prevents that.
pub static WITHOUT_P384: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    Arc::new(CryptoProvider { kx_groups: vec![X25519, SECP256R1], ..CryptoProvider::clone(&PROVIDER) })
});

/// Offers P-256 first. Postgres before 18 accepts no other curve by default, and a wrong first offer costs each login a round trip.
pub static FOR_POSTGRES: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    Arc::new(CryptoProvider { kx_groups: vec![SECP256R1, X25519, SECP384R1], ..CryptoProvider::clone(&PROVIDER) })
});

/// Makes a P-256 key. rcgen's default is P-384, which would slow down every handshake for as long as the key lives.
pub fn generate_key() -> Result<rcgen::KeyPair, rcgen::Error> {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Makes [`PROVIDER`] the default of this process, for libraries that build their own configuration.
pub fn install_provider() {
    // The only error is that a provider is installed already.
    let _ = CryptoProvider::clone(&PROVIDER).install_default();
}

/// Begins a client's configuration, with TLS 1.2 and 1.3.
pub fn client_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions().expect(HAS_SUITES)
}

/// Begins a server's configuration, with TLS 1.2 and 1.3.
pub fn server_builder() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions().expect(HAS_SUITES)
}
