//! Lets a test run a chore or a member's upkeep now, and await its end. The daemon listens only if the environment names a socket.
//!
//! A connection carries one line: `chore <name>` or `upkeep <name> <member id>`. The answer is `done`, `refused: <why>`, or
//! `not now: <why>` if another attempt or another node may succeed.

use crate::chores::ChoreOrder;
use crate::member::upkeep_names;
use crate::member_state::latest_reports::Reports;
use crate::member_state::ordered_upkeep::OrderedUpkeep;
use crate::tasks;
use pgstead_core::chores::ChoreKind;
use pgstead_types::MemberId;
use std::io;
use std::path::PathBuf;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

const VARIABLE: &str = "PGSTEAD_TEST_ORDERS";
const LINE_BYTES_MAX: u64 = 256;

#[derive(Clone)]
pub struct TestOrders {
    pub chores: mpsc::Sender<ChoreOrder>,
    pub upkeep: OrderedUpkeep,
    pub reports: Reports,
}

pub fn socket() -> Option<PathBuf> {
    std::env::var_os(VARIABLE).map(PathBuf::from)
}

impl TestOrders {
    pub async fn serve(self, socket: PathBuf) {
        if let Err(error) = self.listen(socket).await {
            tracing::error!(%error, "cannot take orders at the socket that {VARIABLE} names");
        }
    }

    async fn listen(self, socket: PathBuf) -> io::Result<()> {
        // A killed daemon leaves its socket behind.
        let _ = std::fs::remove_file(&socket);
        let listener = UnixListener::bind(socket)?;
        loop {
            tasks::spawn(self.clone().answer(listener.accept().await?.0));
        }
    }

    async fn answer(self, mut stream: UnixStream) -> io::Result<()> {
        let mut line = String::new();
        BufReader::new((&mut stream).take(LINE_BYTES_MAX)).read_line(&mut line).await?;
        let ended = match Vec::from_iter(line.split_whitespace())[..] {
            ["chore", name] => self.run_chore(name).await,
            ["upkeep", name, member] => self.run_upkeep(name, member).await,
            _ => Err(format!("refused: {:?} is no order", line.trim())),
        };
        stream.write_all(ended.err().as_deref().unwrap_or("done").as_bytes()).await
    }

    async fn run_chore(&self, name: &str) -> Result<(), String> {
        let names = || ChoreKind::ALL.iter().map(|kind| kind.name());
        let kind = ChoreKind::ALL.iter().find(|kind| kind.name() == name);
        let (kind, (sender, ended)) = (*kind.ok_or_else(|| unknown("chore", name, names()))?, oneshot::channel());
        // If the runner has stopped, the order is dropped, and `ended` fails.
        let _ = self.chores.send((kind, sender)).await;
        ended.await.map_err(|_| "not now: this node is not the controller".into())
    }

    async fn run_upkeep(&self, name: &str, member: &str) -> Result<(), String> {
        if !upkeep_names().any(|known| known == name) {
            return Err(unknown("upkeep", name, upkeep_names()));
        }
        let member = member.parse().map(MemberId::from_uuid).map_err(|_| format!("refused: {member:?} is no id"))?;
        self.reports.get(member).ok_or("not now: this node has not observed that member")?;
        let ended = self.upkeep.add(member, name);
        self.reports.look_again(member);
        ended.await.map_err(|_| format!("not now: the member has cancelled {name}, or does not run it in its role"))
    }
}

fn unknown(what: &str, name: &str, known: impl Iterator<Item = &'static str>) -> String {
    format!("refused: there is no {what} {name:?}; the names are {}", Vec::from_iter(known).join(", "))
}
