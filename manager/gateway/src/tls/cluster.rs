//! Loads one cluster's certificates from its route. A part that cannot be used does not take the other parts with it.

use super::client_ca::ClientCa;
use super::member_check::client_config;
use super::pem::{TlsError, Unusable};
use super::server::{Identity, Own, ServerTls};
use pgstead_types::routes::ClusterRoute;
use pgstead_types::spec::clients::Method;
use rustls::ClientConfig;
use std::sync::Arc;

/// Ready for use, made once per change of the certificates.
#[derive(Clone)]
pub struct ClusterTls {
    pub server: Arc<ServerTls>,
    pub client: Arc<ClientConfig>,
}

impl ClusterTls {
    /// Takes a part from `before` if the new one cannot be used. Returns `None` if that leaves no certificate or no bundle.
    pub fn load(route: &ClusterRoute, before: Option<&Self>) -> (Option<Self>, Vec<TlsError>) {
        let mut errors = Vec::new();
        let mut note = |what: &str, why: Unusable| {
            errors.push(TlsError { what: format!("{what} of cluster {}", route.name), why });
        };
        let leaf = Identity::new(&route.certificate_pem, &route.key_pem).map_err(|why| note("the certificate", why));
        let leaf = leaf.ok().or_else(|| before.map(|tls| tls.server.leaf.clone()));
        let client = client_config(&route.ca_pem).map(Arc::new).map_err(|why| note("the CA", why));
        let client = client.ok().or_else(|| before.map(|tls| tls.client.clone()));

        let own = route.access.own_certificate.as_ref().and_then(|own| {
            let identity =
                Identity::new(&own.chain_pem, &own.key_pem).map_err(|why| note("the user's certificate", why));
            let identity = identity.ok().or_else(|| before?.server.own.as_ref().map(|own| own.identity.clone()))?;
            Some(Own { identity, names: route.access.names.clone(), without_sni: own.without_sni })
        });
        // The previous CAs of clients are never kept, because the change may have removed one on purpose.
        let rules = &route.access.clients;
        let client_ca = rules
            .client_ca
            .as_deref()
            .filter(|_| rules.methods.values().any(|method| *method == Method::Cert))
            .and_then(|pem| ClientCa::new(pem).map_err(|why| note("clients.client_ca", why)).ok());

        let has_followers = !route.access.followers.is_empty();
        let tls = leaf
            .zip(client)
            .map(|(leaf, client)| Self { server: Arc::new(ServerTls { leaf, own, client_ca, has_followers }), client });
        (tls, errors)
    }
}

/// Whether [`ClusterTls::load`] would give the same for both routes.
pub fn is_same_tls(a: &ClusterRoute, b: &ClusterRoute) -> bool {
    a.certificate_pem == b.certificate_pem && a.key_pem == b.key_pem && a.ca_pem == b.ca_pem && a.access == b.access
}
