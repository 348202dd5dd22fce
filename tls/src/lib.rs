//! Chooses the cryptographic provider for TLS. The choice stands here and nowhere else.

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};
use std::sync::{Arc, LazyLock};

const HAS_SUITES: &str = "the provider has cipher suites for TLS 1.2 and 1.3";

#[expect(deprecated, reason = "ring has no post-quantum algorithms; docs/decisions/0003 says why it stays")]
pub static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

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
