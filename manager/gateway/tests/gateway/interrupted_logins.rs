//! A login whose member leaves goes on at the next leader, however long the client takes for each step.

use crate::pair::Pair;
use crate::postgres::PASSWORD;
use crate::raw::{PROTOCOL_3_0, PROTOCOL_3_2, Raw};
use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};

/// A client in the middle of its SCRAM exchange.
struct Slow {
    raw: Raw,
    scram: ScramSha256,
    has_sent_first: bool,
}

impl Slow {
    /// Returns when the client has been asked for its password.
    async fn begin(pair: &Pair, user: &str, password: &str, options: &str) -> Self {
        let parameters = [("user", user), ("database", "postgres"), ("options", options), ("_pq_.unknown", "")];
        let mut raw = Raw::start(&pair.world, &pair.world.read_write(), PROTOCOL_3_2, &parameters).await;
        assert_eq!(raw.hear().await.unwrap().kind, b'v');
        raw.hear_authentication().await;
        Self { raw, scram: ScramSha256::new(password.as_bytes(), ChannelBinding::unsupported()), has_sent_first: false }
    }

    async fn get_salt(&mut self) {
        if !std::mem::replace(&mut self.has_sent_first, true) {
            let length = u32::try_from(self.scram.message().len()).unwrap().to_be_bytes();
            self.raw.say(&[(b'p', &[&b"SCRAM-SHA-256\0"[..], &length, self.scram.message()].concat())]).await;
            self.scram.update(&self.raw.hear_authentication().await).unwrap();
        }
    }

    async fn prove(&mut self) {
        self.get_salt().await;
        self.raw.say(&[(b'p', self.scram.message())]).await;
    }

    /// The client checks the server's signature too.
    async fn finish(mut self) -> Raw {
        self.scram.finish(&self.raw.hear_authentication().await).unwrap();
        self.raw.hear_until_ready().await;
        self.raw
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scram_login_outlasts_a_switchover_and_a_failover_at_each_step() {
    let mut pair = Pair::start().await;
    for is_planned in [true, false] {
        let role = format!("pooled_{is_planned}");
        pair.leader.sql(&format!("create role {role} login password '{PASSWORD}'")).await;
        let mut clients = Vec::new();
        for (user, options) in [("app", ""), (role.as_str(), "-c pgstead.pool=transaction")] {
            clients.push(Slow::begin(&pair, user, PASSWORD, options).await);
            clients.push(Slow::begin(&pair, user, PASSWORD, options).await);
            clients.last_mut().unwrap().get_salt().await;
        }
        let mut guesser = Slow::begin(&pair, "app", "guess", "").await;
        guesser.get_salt().await;
        if is_planned {
            pair.switch_over().await;
        } else {
            pair.fail_over().await;
        }
        for mut client in clients {
            client.prove().await;
            let port = client.finish().await.value("show port").await;
            assert_eq!(port, pair.leader.port.to_string());
        }
        guesser.prove().await;
        assert_eq!(guesser.raw.hear_end().await, "28P01: password authentication failed for user \"app\"");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_that_ends_after_the_parking_gets_the_next_leader() {
    let mut pair = Pair::start().await;
    let mut late = Slow::begin(&pair, "app", PASSWORD, "").await;
    late.get_salt().await;
    pair.announce().await;
    let parked = pair.park().await;
    late.prove().await;
    late.scram.finish(&late.raw.hear_authentication().await).unwrap();
    pair.finish_switchover(parked).await;
    late.raw.hear_until_ready().await;
    assert_eq!(late.raw.value("show port").await, pair.leader.port.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_md5_login_is_told_why_it_cannot_go_on() {
    let mut pair = Pair::start().await;
    let parameters = [("user", "erp"), ("database", "postgres")];
    let mut raw = Raw::start(&pair.world, &pair.world.read_write(), PROTOCOL_3_0, &parameters).await;
    assert_eq!(raw.hear_authentication().await.len(), 4, "the salt");
    pair.move_sessions().await;
    let end = raw.hear_end().await;
    assert!(end.starts_with("57P01: the member left during this login"), "{end}");
}
