//! Clients that share backends. Most tests give the pool one backend, so that every leak would show.

mod contract;
mod defaults;
mod forwarding;
mod judged;
mod large_schema;
mod limits;
mod migrations;
mod moves;
mod renames;
mod socket;
mod state;
mod statements;

use crate::own_leaves::OwnLeaves;
use crate::raw::{Message, Raw};
use crate::world::{World, eventually};
use pgstead_types::spec::gateway::PoolMode;

const PID: &str = "select pg_backend_pid()";

async fn set_pool(world: &mut World, size: u32) {
    world.push(|route| (route.sessions.spec.pool, route.sessions.spec.pool_size) = (PoolMode::Transaction, size)).await;
}

/// A cluster with pools of this size, after `app` has run `sql`.
async fn pooled(size: u32, sql: &str) -> OwnLeaves {
    let mut cluster = OwnLeaves::start_with(&["shared_buffers=16MB"], |_| {}).await;
    cluster.postgres.sql(&format!("grant all on schema public to app; set role app; {sql}")).await;
    set_pool(&mut cluster.world, size).await;
    cluster
}

async fn client(cluster: &OwnLeaves) -> Raw {
    client_with(cluster, &[]).await
}

/// Later parameters win.
async fn client_with(cluster: &OwnLeaves, parameters: &[(&str, &str)]) -> Raw {
    let parameters = [&[("user", "app"), ("database", "postgres")], parameters].concat();
    Raw::log_in(&cluster.world, &cluster.world.read_write(), &parameters).await
}

async fn until(cluster: &OwnLeaves, sql: &str, expected: &str) {
    eventually(&format!("{sql} gives {expected}"), async || cluster.postgres.sql(sql).await == expected).await;
}

/// The SQLSTATE of the first error, or an empty text.
fn failure(heard: &[Message]) -> String {
    heard.iter().find(|message| message.kind == b'E').map(|error| error.field(b'C')).unwrap_or_default()
}

/// Sends a query without waiting for its answer.
async fn send(raw: &mut Raw, sql: &str) {
    raw.say(&[(b'Q', format!("{sql}\0").as_bytes())]).await;
}
