//! Tests the lines of `pg_hba.conf` for clients on a real Postgres: their verdicts, bad lines, and changes of the rules.

use crate::support::*;
use pgstead_replication::InstanceConfig;
use pgstead_replication::instance::EarlierLogins;
use pgstead_types::spec::clients::{Client, ClientRules, Method, Verdict};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};

pub async fn enforce(member: &Member, rules: Value) -> ClientRules {
    let clients: ClientRules = serde_json::from_value(rules).unwrap();
    member.instance.set_config(InstanceConfig { clients: clients.clone(), ..(*member.instance.config()).clone() });
    member.instance.reload().await.unwrap();
    let mut earlier = EarlierLogins::default();
    while !member.instance.end_refused_sessions(&mut earlier).await.unwrap() {}
    clients
}

/// Sends a start-up packet from `address`. Returns the method that Postgres asks for, or `None` if it refuses the client.
async fn asked_method(member: &Member, address: Ipv4Addr, role: &str, database: &str) -> Option<Method> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((address, 0))).unwrap();
    let mut stream = socket.connect((Ipv4Addr::LOCALHOST, member.port()).into()).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let ssl_request = [0, 0, 0, 8, 4, 210, 22, 47];
    stream.write_all(&ssl_request).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), b'S');
    let tls = MakeTlsConnect::<TcpStream>::make_tls_connect(&mut member.tls_client(), "127.0.0.1").unwrap();
    let mut stream = tls.connect(stream).await.unwrap();
    let body = format!("\0\x03\0\0user\0{role}\0database\0{database}\0\0");
    stream.write_all(&[&(body.len() as u32 + 4).to_be_bytes()[..], body.as_bytes()].concat()).await.unwrap();
    stream.flush().await.unwrap();
    let kind = stream.read_u8().await.unwrap();
    let mut message = vec![0; stream.read_u32().await.unwrap() as usize - 4];
    stream.read_exact(&mut message).await.unwrap();
    match (kind, message[3]) {
        (b'R', 3) => Some(Method::Ldap),
        (b'R', 5) => Some(Method::Md5),
        (b'R', 10) => Some(Method::Scram),
        (b'E', _) if message.windows(6).any(|field| field == b"C28000") => None,
        _ => panic!("unexpected answer: {}", String::from_utf8_lossy(&message)),
    }
}

/// A xorshift generator with a fixed seed, so that a failure repeats.
struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as usize % count
    }
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }
    /// An omitted key, or a list of up to five items.
    fn key(&mut self, items: &[&str]) -> Value {
        if self.below(3) == 0 { Value::Null } else { (0..self.below(6)).map(|_| self.pick(items)).collect() }
    }
}

#[tokio::test]
async fn postgres_and_the_gateways_judge_random_rules_alike() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let (longest, nearly) = ("r".repeat(63), "r".repeat(62));
    let names = ["all", "+all", "@all", "replication", "sameuser", "#a \"b\" ü\\", &longest, &nearly];
    let admin = leader.admin().await;
    for role in names {
        // With an MD5 hash, Postgres asks for the method of the matching line. With a SCRAM verifier it never asks for md5.
        let create =
            format!("SET password_encryption = md5; CREATE ROLE \"{}\" LOGIN PASSWORD 'x'", role.replace('"', "\"\""));
        admin.batch_execute(&create).await.unwrap();
    }
    let (longer, split) = (format!("{longest}more"), format!("{nearly}ü"));
    let roles = [&names[..], &[longer.as_str(), split.as_str(), "pgstead_rewind"][..]].concat();
    let databases = [&names[..], &[longer.as_str(), "", ""][..]].concat();
    let networks =
        ["0.0.0.0/0", "::/0", "127.0.0.0/8", "127.1.0.0/16", "127.1.2.128/25", "127.1.2.127", "127.2.0.0/15"];
    let addresses = [[127, 0, 0, 1], [127, 1, 2, 127], [127, 1, 2, 128], [127, 3, 255, 254], [127, 4, 0, 1]];
    let ca = leader.instance.config().tls.ca_pem.clone();
    // No test client sends a password, so Postgres never contacts this directory.
    let ldap = json!({ "url": format!("ldap://127.0.0.1:{}", ports::reserved()), "ca": ca, "dn": "uid=%u,o=\"a b\"" });
    let (mut random, mut seen) = (Random(0x9e37_79b9_7f4a_7c15), Vec::new());
    for round in 0..16 {
        let rule =
            |_| json!({ "from": random.key(&networks), "roles": random.key(&names), "databases": random.key(&names) });
        let allow = if round == 5 { Value::Null } else { (0..round % 5).map(rule).collect() };
        let mut table = json!({ "allow": allow, "methods": {}, "client_ca": ca, "ldap": ldap });
        for role in names {
            let method = random.pick(&["scram", "md5", "cert", "ldap"]);
            table["methods"][role] = json!(if method == "ldap" && role.contains(['+', '"']) { "md5" } else { method });
        }
        let rules = enforce(&leader, table).await;
        rules.check().unwrap();
        assert!(leader.instance.client_rule_errors().is_empty());
        for _ in 0..20 {
            let (address, role, database) =
                (Ipv4Addr::from(random.pick(&addresses)), random.pick(&roles), random.pick(&databases));
            // A gateway on an IPv6 socket sees the same client with a mapped address.
            let client = Client { address: address.to_ipv6_mapped().into(), role, database, uses_tls: true };
            let expected = match rules.judge_direct(&client) {
                Verdict::Admitted { method, .. } => Some(method),
                Verdict::Refused { .. } => None,
            };
            assert_eq!(
                asked_method(&leader, address, role, database).await,
                expected,
                "{client:?} {:?}",
                rules.in_words()
            );
            seen.push(expected);
        }
    }
    for verdict in [None, Some(Method::Scram), Some(Method::Md5), Some(Method::Ldap)] {
        assert!(seen.iter().filter(|one| **one == verdict).count() >= 10, "too few cases of {verdict:?}");
    }
}

#[tokio::test]
async fn a_stalled_login_is_ended_without_a_wait_for_it() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let mut stalled = TcpStream::connect((Ipv4Addr::LOCALHOST, leader.port())).await.unwrap();
    let ssl_request = [0, 0, 0, 8, 4, 210, 22, 47];
    stalled.write_all(&ssl_request).await.unwrap();
    assert_eq!(stalled.read_u8().await.unwrap(), b'S');
    let (instance, mut earlier) = (&leader.instance, EarlierLogins::default());
    let denied = [Ipv4Addr::new(127, 0, 0, 9).into()].into();
    instance.set_config(InstanceConfig { denied, ..(*instance.config()).clone() });
    instance.reload().await.unwrap();
    assert!(!instance.end_refused_sessions(&mut earlier).await.unwrap());
    assert!(instance.has_loaded_certificates() && !instance.has_loaded_config());
    while !instance.end_refused_sessions(&mut earlier).await.unwrap() {}
    assert!(instance.has_loaded_config());
    let closed = tokio::time::timeout(std::time::Duration::from_secs(30), stalled.read_u8()).await;
    assert!(closed.expect("the login is ended").is_err());
}

#[tokio::test]
async fn a_line_that_postgres_refuses_rejects_clients_and_the_other_lines_are_loaded() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    // Validation would refuse this name. Postgres 15 cannot parse a word of that length.
    let allow = json!([{ "from": ["127.0.0.1"] }, { "roles": ["r".repeat(20_000)] }]);
    enforce(&leader, json!({ "allow": allow })).await;
    assert!(leader.instance.client_rule_errors().iter().any(|error| error.contains("too long")));
    assert_eq!(asked_method(&leader, Ipv4Addr::LOCALHOST, "app", "app").await, Some(Method::Scram));
    assert_eq!(asked_method(&leader, Ipv4Addr::new(127, 0, 0, 2), "app", "app").await, None);
    enforce(&leader, json!({})).await;
    assert!(leader.instance.client_rule_errors().is_empty() && leader.instance.has_loaded_config());
}

#[tokio::test]
async fn a_login_that_waits_for_a_hung_directory_does_not_delay_a_hold() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let directory = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("ldaps://{}", directory.local_addr().unwrap());
    let ldap = json!({ "url": url, "ca": leader.instance.config().tls.ca_pem, "dn": "uid=%u" });
    enforce(&leader, json!({ "methods": { "ann": "ldap" }, "ldap": ldap })).await;
    let member = leader.clone();
    let login = tokio::spawn(async move { member.login("ann", "x", "app").await.is_ok() });
    let (mut silent, _) = tokio::time::timeout(PATIENCE, directory.accept()).await.unwrap().unwrap();
    silent.read_u8().await.unwrap();
    leader.app().await.unwrap();
    leader.instance.hold_clients().await.unwrap();
    assert!(!login.is_finished(), "libldap ignores the signal");
    drop(silent);
    assert!(!login.await.unwrap());
}
