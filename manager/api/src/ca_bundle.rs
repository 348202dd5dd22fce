//! Sends the deployment's CAs in a header of every answer, and merges them into a client's CAs.
//! A profile thus learns a new CA while the old one still proves the server, and drops the old one when it is retired.

use http::{HeaderMap, HeaderName, HeaderValue};
use pgstead_types::record::Record;
use pgstead_types::trust::authority::{CLUSTER_CA_PREFIX, DEPLOYMENT_CA_PREFIX};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

/// The certificates in base64, the older one first, with a comma between them.
const HEADER: HeaderName = HeaderName::from_static("pgstead-ca");
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// One certificate: the base64 of its PEM, without line breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Encoded(String);

impl Encoded {
    fn all_in(pem: &str) -> Vec<Self> {
        let bodies = pem.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
        bodies.map(|(body, _)| Self(body.split_whitespace().collect())).collect()
    }

    fn pem(&self) -> String {
        let lines = self.0.as_bytes().chunks(64).map(|line| format!("{}\n", String::from_utf8_lossy(line)));
        format!("{BEGIN}\n{}{END}\n", lines.collect::<String>())
    }

    /// Whether pgstead made this CA for a deployment. All other CAs of a profile are the user's, and stay.
    fn is_of_deployment(&self) -> bool {
        self.name_after(DEPLOYMENT_CA_PREFIX).is_some()
    }

    /// The rest of the subject's name that begins with `prefix`.
    fn name_after(&self, prefix: &str) -> Option<String> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(CertificateDer::from_pem_slice(self.pem().as_bytes()));
        let subject: &[u8] = &store.roots.first()?.subject;
        let start = subject.windows(prefix.len()).position(|part| part == prefix.as_bytes())?;
        // In DER, the byte before a text of under 128 bytes is its length.
        let length = usize::from(*subject.get(start.checked_sub(1)?)?);
        Some(String::from_utf8_lossy(subject.get(start + prefix.len()..start + length)?).into_owned())
    }
}

/// Keeps the header of a forwarded answer, because the controller's record is the newest.
pub(crate) fn add_header(record: &Record, headers: &mut HeaderMap) {
    let Some(authorities) = record.authorities() else { return };
    let all: Vec<String> = Encoded::all_in(&authorities.bundle()).into_iter().map(|one| one.0).collect();
    if let Some(value) = HeaderValue::try_from(all.join(",")).ok().filter(|value| !value.is_empty()) {
        headers.entry(HEADER).or_insert(value);
    }
}

/// The CAs that a client with `trusted_pem` must trust after this answer. Returns `None` if they stay the same.
pub(crate) fn learn(trusted_pem: &str, headers: &HeaderMap) -> Option<String> {
    let header = headers.get(HEADER)?.to_str().ok()?;
    let served: Vec<Encoded> = header.split(',').map(|one| Encoded(one.to_string())).collect();
    let trusted = Encoded::all_in(trusted_pem);
    if served == trusted || served.len() > 2 || !served.iter().all(Encoded::is_of_deployment) {
        return None;
    }
    let (ours, users): (Vec<Encoded>, Vec<Encoded>) = trusted.into_iter().partition(Encoded::is_of_deployment);
    let place = |one: &Encoded| ours.iter().position(|known| known == one);
    // A node can be behind the profile. It must neither bring back a retired CA, nor remove an announced one.
    let kept = match served.as_slice() {
        [only] => place(only).map_or(served.as_slice(), |place| &ours[place..]),
        [old, new] if place(old).is_none() && place(new).is_some() => return None,
        _ => served.as_slice(),
    };
    (kept != ours.as_slice()).then(|| kept.iter().chain(&users).map(Encoded::pem).collect())
}

/// Refuses the CAs that pgstead made for a cluster or for another deployment. Their keys must never prove this deployment's API.
pub fn check_for_profile(trusted_pem: &str, more_pem: &str) -> Result<(), String> {
    let deployment = |one: &Encoded| one.name_after(DEPLOYMENT_CA_PREFIX);
    let own: Vec<String> = Encoded::all_in(trusted_pem).iter().filter_map(deployment).collect();
    for one in Encoded::all_in(more_pem) {
        if let Some(cluster) = one.name_after(CLUSTER_CA_PREFIX) {
            return Err(format!(
                "it holds the CA of cluster {cluster:?}, which proves Postgres and not the API; expected the root of \
                 your own CA, or the deployment's bundle from `pgstead ca status --pem` without --cluster"
            ));
        }
        if let (Some(other), Some(expected)) = (deployment(&one).filter(|id| !own.contains(id)), own.first()) {
            return Err(format!(
                "it holds the CA of deployment {other:?}, but this profile is for deployment {expected:?}; get the \
                 bundle from this deployment, or name another profile with --profile"
            ));
        }
    }
    Ok(())
}

/// Adds the certificates of `more_pem` that `trusted_pem` lacks. Returns the result and their number.
pub fn add(trusted_pem: &str, more_pem: &str) -> (String, usize) {
    let mut all = Encoded::all_in(trusted_pem);
    let before = all.len();
    for one in Encoded::all_in(more_pem) {
        if !all.contains(&one) {
            all.push(one);
        }
    }
    (all.iter().map(Encoded::pem).collect(), all.len() - before)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ca(name: &str) -> String {
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(rcgen::DnType::CommonName, name);
        params.self_signed(&pgstead_tls::generate_key().unwrap()).unwrap().pem()
    }

    fn after(trusted: &[&str], served: &[&str]) -> Option<String> {
        let all: Vec<String> = Encoded::all_in(&served.concat()).into_iter().map(|one| one.0).collect();
        let headers = HeaderMap::from_iter([(HEADER, HeaderValue::try_from(all.join(",")).unwrap())]);
        learn(&trusted.concat(), &headers)
    }

    #[test]
    fn a_profile_learns_the_new_ca_drops_the_retired_one_and_keeps_the_users() {
        let [old, new, other, corp] =
            ["pgstead deployment 1", "pgstead deployment 1", "pgstead deployment 1", "corp"].map(ca);
        let (old, new, other, corp) = (old.as_str(), new.as_str(), other.as_str(), corp.as_str());
        assert_eq!(after(&[old], &[old]), None);
        assert_eq!(after(&[corp, old], &[old]), None);
        assert_eq!(after(&[corp, old], &[old, new]), Some([old, new, corp].concat()));
        assert_eq!(after(&[old, new, corp], &[new]), Some([new, corp].concat()));
        assert_eq!(after(&[old, new], &[old, other]), Some([old, other].concat()), "the announcement was replaced");
        assert_eq!(after(&[corp], &[new]), Some([new, corp].concat()), "the other nodes become usable");
    }

    #[test]
    fn a_node_that_is_behind_or_older_changes_nothing() {
        let [old, new] = ["pgstead deployment 1"; 2].map(ca);
        let (old, new) = (old.as_str(), new.as_str());
        assert_eq!(after(&[old, new], &[old]), None);
        assert_eq!(after(&[new], &[old, new]), None);
        assert_eq!(learn(old, &HeaderMap::new()), None);
        assert_eq!(learn(old, &HeaderMap::from_iter([(HEADER, HeaderValue::from_static("AAAA"))])), None);
    }

    #[test]
    fn a_ca_is_added_once_however_its_file_was_saved() {
        let [one, other] = ["one", "other"].map(ca);
        let file = format!("\u{feff}{one}{other}").replace('\n', "\r\n");
        assert_eq!(add(&one, &file), (format!("{one}{other}"), 1));
    }

    #[test]
    fn a_profile_takes_no_ca_of_a_cluster_or_of_another_deployment() {
        let [old, new, other, cluster, corp] =
            ["pgstead deployment 1", "pgstead deployment 1", "pgstead deployment 2", "pgstead cluster app", "corp"]
                .map(ca);
        assert_eq!(check_for_profile(&old, &format!("{new}{corp}")), Ok(()));
        assert_eq!(check_for_profile(&corp, &new), Ok(()), "this profile names no deployment yet");
        let refusal = |file: &str| check_for_profile(&old, file).unwrap_err();
        assert!(refusal(&format!("{corp}{cluster}")).contains(r#"cluster "app", which"#));
        assert!(refusal(&other).contains(r#"deployment "2", but this profile is for deployment "1""#));
    }
}
