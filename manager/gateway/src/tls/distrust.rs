//! Lists the clients that refuse the gateway's certificate. During the rotation of a CA, these clients still have the old `ca.pem`.

use pgstead_types::routes::{DISTRUSTING_MAX, Distrusting};
use rustls::AlertDescription::{BadCertificate, CertificateUnknown, DecryptError, UnknownCA};

/// Whether the peer ended the connection because it does not trust our certificate. Java sends `certificate_unknown` for that.
/// OpenSSL sends `decrypt_error` if it has a CA of the same name with another key.
pub fn is_distrust(error: &std::io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()),
        Some(rustls::Error::AlertReceived(UnknownCA | BadCertificate | CertificateUnknown | DecryptError))
    )
}

/// Keeps each address once, with the newest last.
pub fn note_distrust(list: &mut Vec<Distrusting>, client: Distrusting) {
    list.retain(|listed| listed.address != client.address);
    if list.len() >= DISTRUSTING_MAX {
        list.remove(0);
    }
    list.push(client);
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::WallTime;

    #[test]
    fn a_new_address_replaces_the_one_that_was_silent_longest() {
        let client = |last: u8, at| Distrusting { address: [10, 0, 0, last].into(), last_at: WallTime(at) };
        let mut list = Vec::new();
        for (at, last) in (0..).zip((0..32).chain([0, 32])) {
            note_distrust(&mut list, client(last, at));
        }
        assert_eq!(list.len(), DISTRUSTING_MAX);
        assert_eq!((list[0], list[30], list[31]), (client(2, 2), client(0, 32), client(32, 33)));
    }
}
