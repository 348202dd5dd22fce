//! The certificate of a follower. It is its own root, so no member or node trusts it.

use super::error::PkiError;
use super::parts::{Pair, named};
use super::validity::undated;
use pgstead_types::Secret;
use rcgen::{ExtendedKeyUsagePurpose, IsCa};

pub fn make(follower: &str) -> Result<Pair, PkiError> {
    let mut params = named(&format!("pgstead follower {follower}"))?;
    undated(&mut params);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.is_ca = IsCa::ExplicitNoCa;
    let key = pgstead_tls::generate_key()?;
    Ok(Pair { cert_pem: params.self_signed(&key)?.pem(), key_pem: Secret::new(key.serialize_pem()) })
}
