//! An HTTPS server on loopback. A test's function answers each request, and the server records them all.

use crate::support::{Image, Node};
use pgstead_images::{Contents, Deadlines, Digest, Login, Progress, PullError, pull_with_deadlines};
use rustls::pki_types::PrivateKeyDer;
use std::sync::{Arc, LazyLock, Mutex};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

static TLS: LazyLock<(Arc<rustls::ServerConfig>, rustls::ClientConfig)> = LazyLock::new(|| {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key) =
        (issued.cert.der().clone(), PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into()));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let server = pgstead_tls::server_builder().with_no_client_auth().with_single_cert(vec![certificate], key).unwrap();
    (Arc::new(server), pgstead_tls::client_builder().with_root_certificates(roots).with_no_client_auth())
});

#[derive(Debug, Clone, Default)]
pub struct Request {
    pub host: String,
    pub path: String,
    pub authorization: Option<String>,
}

pub fn reply(status: u16, header: &str, body: &[u8]) -> Vec<u8> {
    let header = if header.is_empty() { String::new() } else { format!("{header}\r\n") };
    let head = format!("HTTP/1.1 {status} X\r\n{header}connection: close\r\ncontent-length: {}\r\n\r\n", body.len());
    [head.as_bytes(), body].concat()
}

/// Serves the image's parts by digest, and its manifest under the tag `17`.
pub fn serve(image: &Image, request: &Request) -> Vec<u8> {
    let by_tag = request.path.ends_with("/manifests/17").then_some(&image.manifest);
    let part = by_tag.or(image.parts().find(|part| request.path.ends_with(&Digest::of(part).hex())));
    part.map_or_else(|| reply(404, "", b""), |part| reply(200, "", part))
}

pub struct Registry {
    pub address: String,
    pub requests: Arc<Mutex<Vec<Request>>>,
}

impl Registry {
    /// A connection stays open until the client closes it, so an incomplete answer is a stall.
    pub async fn start(answer: impl Fn(&Request) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let registry = Self { address: listener.local_addr().unwrap().to_string(), requests: Arc::default() };
        let (requests, answer) = (registry.requests.clone(), Arc::new(answer));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let (requests, answer) = (requests.clone(), answer.clone());
                tokio::spawn(async move {
                    socket.set_nodelay(true)?;
                    let stream = tokio_rustls::TlsAcceptor::from(TLS.0.clone()).accept(socket).await?;
                    let (mut lines, mut request) = (BufReader::new(stream).lines(), Request::default());
                    while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
                        match line.split_once(' ') {
                            Some(("GET", rest)) => request.path = rest.trim_end_matches(" HTTP/1.1").into(),
                            Some(("host:", host)) => request.host = host.into(),
                            Some(("authorization:", value)) => request.authorization = Some(value.into()),
                            _ => {}
                        }
                    }
                    requests.lock().unwrap().push(request.clone());
                    lines.get_mut().write_all(&answer(&request)).await?;
                    lines.get_mut().flush().await?;
                    lines.next_line().await
                });
            }
        });
        registry
    }

    pub async fn pull(&self, node: &Node, password: Option<&str>) -> Result<Contents, PullError> {
        self.pull_with(node, password, &Progress::new(), Deadlines::default()).await
    }

    pub async fn pull_with(
        &self,
        node: &Node,
        password: Option<&str>,
        progress: &Progress,
        deadlines: Deadlines,
    ) -> Result<Contents, PullError> {
        let reference = format!("{}/team/pg:17", self.address).parse().unwrap();
        let login = password.map(|password| Login { user: "user".into(), password: password.into() });
        let (store, progress) = (node.store.clone(), progress.clone());
        // Spawned, because the daemon needs the future to be `Send`.
        let pull = async move {
            pull_with_deadlines(&store, &reference, login.as_ref(), TLS.1.clone(), &progress, deadlines).await
        };
        tokio::spawn(pull).await.unwrap()
    }

    pub fn count(&self, path_end: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.path.ends_with(path_end)).count()
    }
}
