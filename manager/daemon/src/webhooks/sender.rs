//! Makes one attempt to post a message. It uses no proxy, follows no redirect, and reads nothing of the answer but its status.

use super::addresses::Resolver;
use super::message::Message;
use crate::tasks;
use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use pgstead_api::webhooks::WebhookTestView;
use pgstead_types::record::Record;
use pgstead_types::webhooks::destination::Allowed;
use pgstead_types::webhooks::recorded::Webhook;
use pgstead_types::webhooks::url::WebhookUrl;
use pgstead_types::{Tick, WallTime};
use rustls::pki_types::ServerName;
use rustls::{CertificateError, RootCertStore};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio_rustls::TlsConnector;

const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(15);
/// An address that does not answer leaves time for the host's next address.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(4);
/// The host's CA certificates are read again after this time.
const ROOTS_KEPT: Duration = Duration::from_secs(60);
const TESTS_MAX: usize = 4;

/// The status of the receiver's answer, or why there was none. The text has nothing from the receiver, and no secret.
pub(super) type Answer = Result<StatusCode, String>;

/// Why an attempt has failed. `None` if it has delivered its message.
pub(super) fn fault_of(answer: &Answer) -> Option<String> {
    match answer {
        Ok(status) if status.is_success() => None,
        Ok(status) if status.is_redirection() => {
            Some(format!("the receiver answered {}, and redirects are not followed", status.as_u16()))
        }
        Ok(status) => Some(format!("the receiver answered {}", status.as_u16())),
        Err(why) => Some(why.clone()),
    }
}

pub struct Sender {
    resolver: Resolver,
    tls: Mutex<Option<(Tick, TlsConnector)>>,
    tests: Semaphore,
}

impl Default for Sender {
    fn default() -> Self {
        Self { resolver: Resolver::default(), tls: Mutex::default(), tests: Semaphore::new(TESTS_MAX) }
    }
}

impl Sender {
    /// Sends a test message. `None` if too many tests are running.
    pub async fn test(&self, record: &Record, webhook: &Webhook) -> Option<WebhookTestView> {
        let _place = self.tests.try_acquire().ok()?;
        let deployment = record.deployment.as_ref().map(|deployment| deployment.id).unwrap_or_default();
        let (message, began) = (Message::of_test(deployment, &webhook.name, WallTime::now()), Tick::now());
        let answer = self.post(record, webhook, &message).await;
        let (error, took_ms) = (fault_of(&answer), Tick::now().as_millis().saturating_sub(began.as_millis()));
        Some(WebhookTestView { delivered: error.is_none(), status: answer.ok().map(u16::from), error, took_ms })
    }

    pub(super) async fn post(&self, record: &Record, webhook: &Webhook, message: &Message) -> Answer {
        let answer = tokio::time::timeout(ATTEMPT_TIME_MAX, self.post_without_limit(record, webhook, message)).await;
        answer.unwrap_or_else(|_| Err(format!("the receiver did not answer within {} s", ATTEMPT_TIME_MAX.as_secs())))
    }

    async fn post_without_limit(&self, record: &Record, webhook: &Webhook, message: &Message) -> Answer {
        let url = WebhookUrl::parse(webhook.url.expose()).map_err(|bad| bad.to_string())?;
        let addresses = self.resolver.resolve(record, &url, Allowed::of(webhook.private)).await?;
        let stream = connect(&addresses).await.map_err(|error| format!("cannot connect to the receiver: {error}"))?;
        let request = request(&url, webhook, message).map_err(|_| "the URL's path is not valid in HTTP".to_string())?;
        if !url.is_https {
            return exchange(stream, request).await;
        }
        let name = ServerName::try_from(url.host).map_err(|_| "the URL's host is not valid in TLS".to_string())?;
        let connector = self.connector().await?;
        let stream = connector.connect(name, stream).await.map_err(|error| describe_tls(&error).to_string())?;
        exchange(stream, request).await
    }

    async fn connector(&self) -> Result<TlsConnector, String> {
        let (mut held, now) = (self.tls.lock().await, Tick::now());
        if let Some((_, connector)) = held.as_ref().filter(|(at, _)| now.since(*at) < ROOTS_KEPT) {
            return Ok(connector.clone());
        }
        let load = || {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        };
        let roots = tasks::spawn_blocking(load).await.ok().filter(|roots| !roots.is_empty());
        let roots = roots.ok_or("the controller's host has no CA certificates; install the package ca-certificates")?;
        Ok(held.insert((now, trusting(roots))).1.clone())
    }
}

fn trusting(roots: RootCertStore) -> TlsConnector {
    crate::network::tls::install_provider();
    Arc::new(pgstead_tls::client_builder().with_root_certificates(roots).with_no_client_auth()).into()
}

async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut last = io::Error::other("its host name has no address");
    for address in addresses {
        match tokio::time::timeout(CONNECT_TIME_MAX, TcpStream::connect(*address)).await {
            Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

fn request(url: &WebhookUrl, webhook: &Webhook, message: &Message) -> http::Result<Request<Full<Bytes>>> {
    let now = WallTime::now();
    let mut request = Request::post(url.target.expose())
        .header(header::HOST, url.authority())
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::USER_AGENT, concat!("pgstead/", env!("CARGO_PKG_VERSION")))
        .header(header::CONNECTION, "close");
    for (name, value) in message.headers(webhook.secrets(now), now) {
        request = request.header(name, value);
    }
    request.body(Full::from(message.body.clone()))
}

async fn exchange<S>(stream: S, request: Request<Full<Bytes>>) -> Answer
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let broken = |_: hyper::Error| "the receiver closed the connection, or did not answer in HTTP".to_string();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broken)?;
    let mut answer = std::pin::pin!(sender.send_request(request));
    let answer = tokio::select! {
        answer = &mut answer => answer,
        _ = connection => answer.await,
    };
    answer.map(|answer| answer.status()).map_err(broken)
}

/// rustls' own texts quote the names in the receiver's certificate.
fn describe_tls(error: &io::Error) -> &'static str {
    use CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext, UnknownIssuer};
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(fault)) => match fault {
            UnknownIssuer => "the controller's host does not trust the CA of the receiver's certificate",
            Expired | ExpiredContext { .. } => "the receiver's certificate has expired",
            NotValidForName | NotValidForNameContext { .. } => "the receiver's certificate is for another name",
            _ => "the receiver's certificate is not valid",
        },
        _ => "the TLS handshake with the receiver failed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Tests a webhook against a TLS listener on loopback. Returns the result, and the request that the listener got.
    async fn test_against(answer: &'static str, is_trusted: bool) -> (WebhookTestView, String) {
        let (ca, listener) = (fake::ca(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let webhook = serde_json::json!({ "id": uuid::Uuid::nil(), "name": "pager", "private": true, "kinds": [],
            "url": format!("https://{}/in?key=hunter2", listener.local_addr().unwrap()), "secret": "whsec_AAAA",
            "token": uuid::Uuid::nil(), "created_at": 0, "disabled": false, "progress": { "round": 0, "next": 0, "skipped": 0 } });
        let webhook: Webhook = serde_json::from_value(webhook).unwrap();
        let mut roots = RootCertStore::empty();
        if is_trusted {
            roots.add(CertificateDer::from_pem_slice(ca.pem.as_bytes()).unwrap()).unwrap();
        }
        let sender = Sender { tls: Mutex::new(Some((Tick::now(), trusting(roots)))), ..Sender::default() };
        let receive = async {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = fake::acceptor(&ca).accept(stream).await else { return String::new() };
            let mut request = Vec::new();
            while !request.ends_with(b"}") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
            String::from_utf8(request).unwrap()
        };
        let record = Record::default();
        let (tested, request) = tokio::join!(sender.test(&record, &webhook), receive);
        (tested.unwrap(), request)
    }

    #[tokio::test]
    async fn a_message_goes_over_tls_and_only_the_status_of_the_answer_counts() {
        let (tested, request) = test_against("HTTP/1.1 200 OK\r\ncontent-length: 999999\r\n\r\nunfinished", true).await;
        assert_eq!((tested.delivered, tested.status), (true, Some(200)), "{tested:?}");
        for part in ["POST /in?key=hunter2 HTTP/1.1\r\n", "webhook-signature: v1,", "\"type\":\"webhook_test\""] {
            assert!(request.contains(part), "{request}");
        }
    }

    #[tokio::test]
    async fn a_redirect_a_broken_answer_and_an_unknown_ca_fail_without_the_receivers_text() {
        for (answer, is_trusted, fault) in [
            ("HTTP/1.1 307 hunter2\r\nlocation: /hunter2\r\ncontent-length: 7\r\n\r\nhunter2", true, "not followed"),
            ("hunter2\r\n\r\n", true, "did not answer in HTTP"),
            ("", false, "does not trust the CA"),
        ] {
            let error = test_against(answer, is_trusted).await.0.error.unwrap();
            assert!(error.contains(fault) && !error.contains("hunter2"), "{error}");
        }
    }
}
