//! Our TLS stream against tokio-rustls, over in-memory connections that cut records at any byte.

use super::*;
use crate::tls::distrust::is_distrust;
use crate::tls::provider::PROVIDER;
use rustls::pki_types::PrivateKeyDer;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};

const NAME: &str = "db.example.com";

/// The certificate is so large that its handshake message spans records.
fn configs(version: &'static SupportedProtocolVersion) -> (Arc<ServerConfig>, Arc<ClientConfig>) {
    let names: Vec<String> = (0..1000).map(|n| format!("other-{n}.example.com")).chain([NAME.into()]).collect();
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let server = ServerConfig::builder_with_provider(PROVIDER.clone()).with_protocol_versions(&[version]).unwrap();
    let mut server = server.with_no_client_auth().with_single_cert(vec![made.cert.der().clone()], key).unwrap();
    server.send_tls13_tickets = 0;
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions().unwrap();
    (Arc::new(server), Arc::new(client.with_root_certificates(roots).with_no_client_auth()))
}

async fn accept(socket: DuplexStream, config: Arc<ServerConfig>) -> io::Result<TlsStream<DuplexStream>> {
    let mut hello = Hello::new(socket);
    assert_eq!(hello.read_offer().await?.server_name.as_deref(), Some(NAME));
    hello.accept(config).await
}

/// Writes and reads at once, until both sides have said farewell.
async fn exchange(stream: impl AsyncRead + AsyncWrite, read_bytes: usize) {
    let bytes: Vec<u8> = (0..70_000u32).map(|n| (n % 251) as u8).collect();
    let (mut reads, mut writes) = tokio::io::split(stream);
    let write = async {
        writes.write_all(&bytes).await.unwrap();
        writes.shutdown().await.unwrap();
    };
    let read = async {
        let (mut seen, mut piece) = (Vec::new(), vec![0; read_bytes]);
        while let length @ 1.. = reads.read(&mut piece).await.unwrap() {
            seen.extend_from_slice(&piece[..length]);
        }
        assert!(seen == bytes);
    };
    tokio::join!(write, read);
}

#[tokio::test]
async fn both_roles_carry_bytes_both_ways_however_the_records_are_cut() {
    for version in [&TLS12, &TLS13] {
        let (server, client) = configs(version);
        for (socket_bytes, read_bytes) in [(13, 40_000), (1000, 100), (200_000, 5000)] {
            let (near, far) = duplex(socket_bytes);
            let theirs = TlsConnector::from(client.clone()).connect(NAME.try_into().unwrap(), far);
            let (ours, theirs) = tokio::join!(accept(near, server.clone()), theirs);
            let (mut ours, mut theirs) = (ours.unwrap(), theirs.unwrap());
            if version == &TLS13 {
                theirs.get_mut().1.refresh_traffic_keys().unwrap();
            }
            tokio::join!(exchange(&mut ours, read_bytes), exchange(theirs, 4096));
            let Records { incoming, outgoing, plain, .. } = &*ours.records;
            assert_eq!(incoming.capacity() + outgoing.capacity() + plain.capacity(), 0, "an idle stream has no buffer");

            let (near, far) = duplex(socket_bytes);
            let ours = TlsStream::connect(near, client.clone(), NAME.try_into().unwrap());
            let (ours, theirs) = tokio::join!(ours, TlsAcceptor::from(server.clone()).accept(far));
            tokio::join!(exchange(ours.unwrap(), read_bytes), exchange(theirs.unwrap(), 4096));
        }
    }
}

#[tokio::test]
async fn a_refused_certificate_is_reported_to_its_owner() {
    let ((server, _), (_, stranger)) = (configs(&TLS13), configs(&TLS13));
    let (near, far) = duplex(100_000);
    let (accepted, connected) =
        tokio::join!(accept(near, server), TlsStream::connect(far, stranger, NAME.try_into().unwrap()));
    assert!(connected.is_err());
    assert!(is_distrust(&accepted.err().unwrap()));
}

#[tokio::test]
async fn a_bad_record_or_a_bare_close_is_an_error_after_the_good_bytes() {
    let (server, client) = configs(&TLS13);
    let forged = [&[23, 3, 3, 0, 30][..], &[7; 30]].concat();
    for (last, kind) in [(forged, io::ErrorKind::InvalidData), (vec![23, 3], io::ErrorKind::UnexpectedEof)] {
        let (near, far) = duplex(100_000);
        let theirs = TlsStream::connect(far, client.clone(), NAME.try_into().unwrap());
        let (ours, theirs) = tokio::join!(accept(near, server.clone()), theirs);
        let (mut ours, mut theirs, mut seen) = (ours.unwrap(), theirs.unwrap(), Vec::new());
        theirs.write_all(b"good").await.unwrap();
        theirs.into_socket().write_all(&last).await.unwrap();
        for _ in 0..2 {
            assert_eq!(ours.read_to_end(&mut seen).await.unwrap_err().kind(), kind);
            assert_eq!(seen, b"good");
        }
    }
}

#[tokio::test]
async fn a_client_that_speaks_no_tls_gets_an_alert() {
    let (near, mut far) = duplex(1000);
    far.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
    let mut hello = Hello::new(near);
    assert_eq!(hello.read_offer().await.unwrap().server_name, None);
    assert!(hello.accept(configs(&TLS13).0).await.is_err());
    assert_eq!(far.read_u8().await.unwrap(), 21);
}
