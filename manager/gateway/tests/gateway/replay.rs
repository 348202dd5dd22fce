//! The replay of HTTP requests, with backends that behave like an application's middleware.

use crate::world::{Daemon, World, eventually, free_port, soon};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use pgstead_gateway::{Gateway, GatewayOptions};
use pgstead_types::network::directory::{DirectoryCluster, DirectoryNode};
use pgstead_types::network::replays::Replay;
use pgstead_types::{MemberId, NodeId};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

const REGIONS: [&str; 3] = ["us", "eu", "ap"];

/// What the backends share with the test.
#[derive(Default)]
struct Seen {
    /// The region of each request, in order.
    visits: Mutex<Vec<&'static str>>,
    arrived: Notify,
    released: Notify,
}

/// Answers like fly-ruby: 409 with `fly-replay` for a write outside the leader's region. The path asks for other behaviour.
async fn middleware(
    region: &'static str,
    seen: Arc<Seen>,
    mut request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, String> {
    seen.visits.lock().unwrap().push(region);
    let header = |name: &str| request.headers().get(name).map_or("-", |value| value.to_str().unwrap()).to_string();
    let (leader, source, path) =
        (header("pgstead-leader-region"), header("fly-replay-src"), request.uri().path().to_string());
    let replay = |to: &str| Ok(Response::builder().status(409).header("fly-replay", to).body(Full::default()).unwrap());
    match path.as_str() {
        "/crash" => return Err("the connection ends without an answer".into()),
        "/loop" => return replay("region=eu"),
        "/mars" => return replay("region=mars"),
        "/echo" => {
            let upgrade = hyper::upgrade::on(&mut request);
            tokio::spawn(async move {
                let (mut from, mut to) = tokio::io::split(TokioIo::new(upgrade.await.unwrap()));
                tokio::io::copy(&mut from, &mut to).await
            });
            let switching = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "echo");
            return Ok(switching.body(Full::default()).unwrap());
        }
        "/held" if source == "-" => {
            seen.arrived.notify_one();
            seen.released.notified().await;
        }
        _ => {}
    }
    let is_write = request.method() == "POST";
    let bytes = request.into_body().collect().await.unwrap().to_bytes().len();
    if is_write && leader != region {
        return replay("region=leader;state=http_method");
    }
    Ok(Response::new(format!("<{region} got {bytes} from {source}>").into()))
}

async fn backend(region: &'static str, seen: Arc<Seen>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let seen = seen.clone();
            let service = hyper::service::service_fn(move |request| middleware(region, seen.clone(), request));
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .with_upgrades(),
            );
        }
    });
    address
}

/// A gateway in `us`, with a backend in each region. The leader is in `eu`, and `ap` is the farthest region.
struct Web {
    world: World,
    port: u16,
    seen: Arc<Seen>,
}

impl Web {
    async fn start() -> Self {
        let mut web = Self { world: World::new().await, port: free_port(), seen: Arc::default() };
        let mut replay = Replay { cluster: "app".into(), port: web.port, backends: Default::default() };
        let mut cluster = DirectoryCluster { name: "app".into(), ..DirectoryCluster::default() };
        let (id, network) = (web.world.routes.clusters[0].cluster, &mut web.world.routes.network);
        (network.here, network.listen_host) = (NodeId::from_u128(0), "127.0.0.1".into());
        for (number, region) in (0..).zip(REGIONS) {
            let node = DirectoryNode { region: region.into(), ..DirectoryNode::default() };
            network.directory.nodes.insert(NodeId::from_u128(number), node);
            cluster.members.insert(MemberId::from_u128(number), NodeId::from_u128(number));
            replay.backends.insert(region.into(), vec![backend(region, web.seen.clone()).await]);
        }
        network.lines.region_round_trips_us.insert("us".into(), [("eu".into(), 80_000), ("ap".into(), 150_000)].into());
        network.directory.clusters.insert(id, cluster);
        network.directory.settings.replays.insert("web".into(), replay);
        web.lead_from(1).await;
        web
    }

    async fn lead_from(&mut self, member: u128) {
        let clusters = &mut self.world.routes.network.directory.clusters;
        clusters.values_mut().for_each(|cluster| cluster.last_leader = Some(MemberId::from_u128(member)));
        self.world.push(|_| {}).await;
    }

    async fn set_backend(&mut self, region: &str, port: u16) {
        let replay = self.world.routes.network.directory.settings.replays.get_mut("web").unwrap();
        replay.backends.insert(region.into(), vec![([127, 0, 0, 1], port).into()]);
        self.world.push(|_| {}).await;
    }

    /// Returns the whole answer, and the regions that the request has visited.
    async fn ask(&self, start: &str, headers: &str, body: &str) -> (String, String) {
        let answer = ask(self.port, start, headers, body).await;
        (answer, std::mem::take(&mut *self.seen.visits.lock().unwrap()).join(" "))
    }
}

async fn ask(port: u16, start: &str, headers: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = format!("{start} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{headers}\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    soon("the answer arrives", stream.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test]
async fn a_read_stays_near_and_a_write_is_replayed_once_in_the_leaders_region() {
    let mut web = Web::start().await;
    let (answer, visits) = web.ask("GET /", "fly-replay-src: forged\r\npgstead-leader-region: us\r\n", "").await;
    assert!(answer.ends_with("<us got 0 from ->") && visits == "us", "{answer}");

    let chunked = |bytes: usize| {
        ("transfer-encoding: chunked\r\n".to_string(), format!("{bytes:x}\r\n{}\r\n0\r\n\r\n", "x".repeat(bytes)))
    };
    let sized = |bytes: usize| (format!("content-length: {bytes}\r\n"), "x".repeat(bytes));
    for (bytes, expected) in [(5, "us eu"), (1 << 20, "us eu"), ((1 << 20) + 1, "eu")] {
        for (headers, body) in [sized(bytes), chunked(bytes)] {
            let (answer, visits) = web.ask("POST /", &headers, &body).await;
            assert!(
                answer.starts_with("HTTP/1.1 200") && answer.contains(&format!("<eu got {bytes} from")),
                "{answer}"
            );
            assert_eq!(visits, expected, "{headers}");
            assert_eq!(
                answer.contains(";region=us;t=") && answer.contains(";state=http_method>"),
                visits != "eu",
                "{answer}"
            );
        }
    }

    // The leader changes between the two hops.
    let held = tokio::spawn(ask(web.port, "POST /held", "content-length: 1\r\n", "x"));
    soon("the request is at the first backend", web.seen.arrived.notified()).await;
    web.lead_from(2).await;
    web.seen.released.notify_one();
    assert!(held.await.unwrap().contains("<ap got 1 from"));

    let mut stream = TcpStream::connect(("127.0.0.1", web.port)).await.unwrap();
    stream
        .write_all(b"GET /echo HTTP/1.1\r\nhost: shop\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n")
        .await
        .unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(soon("the head arrives", stream.read_u8()).await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    stream.write_u8(7).await.unwrap();
    assert_eq!(soon("the echo arrives", stream.read_u8()).await.unwrap(), 7);
}

#[tokio::test]
async fn a_write_that_a_backend_may_have_run_is_never_sent_again() {
    let mut web = Web::start().await;
    for (path, status, why, expected) in [
        ("/", "200", "<us got", "us"),
        ("/loop", "508", "replayed only once", "us eu"),
        ("/mars", "502", "in mars, which has no other backend", "us"),
    ] {
        let (answer, visits) = web.ask(&format!("GET {path}"), "", "").await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(why), "{answer}");
        assert!(visits == expected && !answer.contains("fly-replay:"), "{visits}: {answer}");
    }
    let (answer, visits) = web.ask("POST /crash", "content-length: 0\r\n", "").await;
    assert!(
        answer.starts_with("HTTP/1.1 502") && answer.contains("may have run the request") && visits == "us",
        "{answer}"
    );
    assert!(web.ask("GET / /", "", "").await.0.starts_with("HTTP/1.1 400"));

    // A backend that refuses the connection has run nothing, so the next region takes the request.
    web.set_backend("us", free_port()).await;
    assert_eq!(web.ask("POST /", "content-length: 1\r\n", "x").await.1, "eu");
    web.set_backend("us", web.port).await;
    let (answer, visits) = web.ask("GET /", "", "").await;
    assert!(answer.starts_with("HTTP/1.1 508") && visits.is_empty(), "{answer}");

    web.world.routes.network.directory.settings.replays.clear();
    web.world.push(|_| {}).await;
    assert!(TcpStream::connect(("127.0.0.1", web.port)).await.is_err());
}

/// Sends a request that leaves the connection open, and returns the answer.
async fn ask_and_stay(stream: &mut TcpStream) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\nhost: shop\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b">") {
        answer.push(soon("the answer arrives", stream.read_u8()).await.unwrap());
    }
    String::from_utf8(answer).unwrap()
}

#[tokio::test]
async fn an_edge_ends_open_connections_when_the_cluster_takes_its_consent_back() {
    let mut web = Web::start().await;
    let mut stream = TcpStream::connect(("127.0.0.1", web.port)).await.unwrap();
    assert!(ask_and_stay(&mut stream).await.starts_with("HTTP/1.1 200"));
    let network = &mut web.world.routes.network;
    network.directory.nodes.get_mut(&network.here).unwrap().is_edge = true;
    web.world.push(|_| {}).await;
    assert!(soon("the connection ends", stream.read_u8()).await.is_err());
}

#[tokio::test]
async fn a_busy_connection_leaves_a_replaced_gateway_after_its_next_answer() {
    let web = Web::start().await;
    let mut stream = TcpStream::connect(("127.0.0.1", web.port)).await.unwrap();
    assert!(!ask_and_stay(&mut stream).await.contains("connection: close"));

    let routes_socket = web.world.dir.path().join("next.sock");
    let daemon = Daemon::listen(&routes_socket);
    daemon.send(web.world.routes.clone());
    let options = GatewayOptions { routes_socket, take_over: Some(Default::default()), ..web.world.options.clone() };
    let _successor = Gateway::start(options).await.unwrap();
    let first = web.world.daemon.as_ref().unwrap();
    eventually("the first process has retired", async || first.last_heard()["stage"] == "retired").await;

    let answer = ask_and_stay(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("connection: close"), "{answer}");
    assert!(soon("the connection ends", stream.read_u8()).await.is_err());
    assert!(web.ask("GET /", "", "").await.0.starts_with("HTTP/1.1 200"));
}

/// The backend ends each connection when a second request arrives on it, like a server whose idle timeout crosses that request.
#[tokio::test]
async fn only_an_idempotent_request_is_repeated_when_a_reused_connection_ends() {
    let (mut web, listener) = (Web::start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    web.set_backend("us", listener.local_addr().unwrap().port()).await;
    let ended = Arc::new(Mutex::new(0));
    let counted = ended.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let counted = counted.clone();
            tokio::spawn(async move {
                let mut request = [0; 4096];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.unwrap();
                let is_reused = stream.read(&mut request).await.is_ok_and(|bytes| bytes > 0);
                *counted.lock().unwrap() += usize::from(is_reused);
            });
        }
    });
    for (start, status) in [("GET /", "200"), ("POST /", "502")] {
        let before = *ended.lock().unwrap();
        let meets_the_end = async || {
            let answer = ask(web.port, start, "content-length: 0\r\n", "").await;
            let has_met = *ended.lock().unwrap() > before;
            assert!(answer.starts_with(&format!("HTTP/1.1 {}", if has_met { status } else { "200" })), "{answer}");
            has_met
        };
        eventually("a request goes over a reused connection", meets_the_end).await;
    }
}
