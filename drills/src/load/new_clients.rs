//! Clients that log in, commit once and leave. The load's open sessions go on writing while a Postgres refuses every login.

use super::client::{Target, TargetError};
use anyhow::Context;
use futures::future::select_ok;
use pgstead_types::Tick;
use std::cell::RefCell;
use std::time::Duration;

/// A login and a commit that take longer have failed. They take a few dozen milliseconds on a healthy cluster.
const USUAL_TIME: Duration = Duration::from_secs(4);
/// Without an answer, the next gateway is tried as well: a frozen one accepts connections.
const NEXT_GATEWAY_AFTER: Duration = Duration::from_millis(700);
/// Each login costs a backend and two handshakes.
const EVERY: Duration = Duration::from_millis(400);

/// One new client.
#[derive(Clone, Copy, Debug)]
pub struct Visit {
    pub begun: Tick,
    pub ended: Tick,
    pub committed: bool,
}

#[derive(Default)]
pub struct NewClients {
    pub visits: RefCell<Vec<Visit>>,
    last_error: RefCell<Option<String>>,
}

impl NewClients {
    pub async fn prepare(target: &Target) -> anyhow::Result<()> {
        let text = "create table if not exists visits (at timestamptz default now())";
        target.in_a_session(async |client| client.batch_execute(text).await).await.context("cannot create a table")
    }

    pub async fn run(&self, target: &Target) -> ! {
        loop {
            let begun = Tick::now();
            let done = visit(target).await;
            self.visits.borrow_mut().push(Visit { begun, ended: Tick::now(), committed: done.is_ok() });
            self.last_error.replace(done.err().map(|error| error.to_string()));
            tokio::time::sleep(EVERY).await;
        }
    }

    /// Whether the latest client came after `since` and has committed; otherwise its error.
    pub fn commit_since(&self, since: Tick) -> Result<(), String> {
        match self.visits.borrow().last() {
            Some(last) if last.committed && last.begun > since => Ok(()),
            _ => Err(self.last_error.borrow().clone().unwrap_or_else(|| "it waits for an answer".to_string())),
        }
    }
}

async fn visit(target: &Target) -> Result<(), TargetError> {
    let through = |(number, turn): (usize, u32)| {
        Box::pin(async move {
            tokio::time::sleep(NEXT_GATEWAY_AFTER * turn).await;
            let client = target.only(number).connect().await?;
            Ok(client.batch_execute("insert into visits default values").await?)
        })
    };
    let any = select_ok((0..target.host_count().max(1)).zip(0..).map(through));
    tokio::time::timeout(USUAL_TIME, any).await.unwrap_or(Err(TargetError::Timeout(USUAL_TIME))).map(drop)
}
