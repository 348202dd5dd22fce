//! Reads queries from UDP and TCP, within limits that keep a flood away from the sessions on the same thread.

use super::hosts::Hosts;
use super::message::{PAYLOAD_MAX, Transport, Zone, respond};
use crate::addresses::Board;
use crate::routing_table::RouteTable;
use pgstead_types::Tick;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// Rates are counted in windows of this length, which is far below a resolver's timeout.
const WINDOW: Duration = Duration::from_millis(20);
/// 5,000 datagrams and 250 connections a second. A resolver asks for a name once in 5 s. The kernel queues or drops the excess.
const DATAGRAMS_PER_WINDOW: u32 = 100;
const CONNECTIONS_PER_WINDOW: u32 = 5;
/// A further connection ends the oldest one, so idle clients cannot lock a resolver out.
const CONNECTIONS_MAX: usize = 64;
/// A resolver opens another connection after this many queries.
const QUERIES_PER_CONNECTION: usize = 32;
/// The time to send a whole query and read its answer.
const EXCHANGE_DEADLINE: Duration = Duration::from_secs(5);
/// Without file descriptors or memory, a socket fails at once; a loop without pause would burn a core.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// The newest routes and addresses. It does not hold `Shared`, so an open connection delays no shutdown.
#[derive(Clone)]
pub struct Source {
    pub routes: watch::Receiver<Arc<RouteTable>>,
    pub hosts: watch::Receiver<Hosts>,
    pub board: Arc<Board>,
}

impl Source {
    fn respond(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let (table, hosts) = (self.routes.borrow().clone(), self.hosts.borrow());
        let (network, revision) = (&*table.network, table.revision);
        respond(
            query,
            transport,
            &Zone { network, hosts: &hosts, revision, is_isolated: self.board.is_isolated(network) },
        )
    }
}

/// Lets a loop take a limited number of turns in each window.
struct Pace {
    turns_max: u32,
    turns: u32,
    began: Tick,
}

impl Pace {
    fn new(turns_max: u32) -> Self {
        Self { turns_max, turns: 0, began: Tick::now() }
    }

    async fn turn(&mut self) {
        if self.turns == self.turns_max {
            sleep(WINDOW.saturating_sub(Tick::now().since(self.began))).await;
            (self.turns, self.began) = (0, Tick::now());
        }
        self.turns += 1;
    }
}

pub async fn serve_udp(socket: &UdpSocket, source: &Source) -> ! {
    let mut pace = Pace::new(DATAGRAMS_PER_WINDOW);
    // The kernel cuts a longer datagram off.
    let mut query = vec![0; PAYLOAD_MAX.into()];
    loop {
        pace.turn().await;
        let Ok((length, from)) = socket.recv_from(&mut query).await else {
            sleep(ERROR_PAUSE).await;
            continue;
        };
        if let Some(answer) = source.respond(&query[..length], Transport::Udp) {
            // The resolver repeats a query whose answer is lost.
            let _ = socket.send_to(&answer, from).await;
        }
    }
}

/// Open connections go on after this future is dropped, so that a handover cuts no query.
pub async fn serve_tcp(listener: &TcpListener, source: &Source) -> ! {
    let mut pace = Pace::new(CONNECTIONS_PER_WINDOW);
    let mut open: VecDeque<JoinHandle<io::Result<()>>> = VecDeque::new();
    loop {
        pace.turn().await;
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ERROR_PAUSE).await;
            continue;
        };
        open.retain(|task| !task.is_finished());
        open.push_back(tokio::spawn(converse(stream, source.clone())));
        if open.len() > CONNECTIONS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
    }
}

async fn converse(mut stream: TcpStream, source: Source) -> io::Result<()> {
    stream.set_nodelay(true)?;
    for _ in 0..QUERIES_PER_CONNECTION {
        timeout(EXCHANGE_DEADLINE, exchange(&mut stream, &source)).await??;
    }
    Ok(())
}

/// Over TCP, two bytes with its length precede each message.
async fn exchange(stream: &mut TcpStream, source: &Source) -> io::Result<()> {
    let length = stream.read_u16().await?;
    if length > PAYLOAD_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut query = vec![0; length.into()];
    stream.read_exact(&mut query).await?;
    let answer = source.respond(&query, Transport::Tcp).ok_or(io::ErrorKind::InvalidData)?;
    let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes()[..], &answer[..]].concat()).await
}
