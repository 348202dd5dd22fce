//! Serves the host's connections.

use super::answers::Guest;
use super::turns::Turns;
use crate::instance::{BackupSession, InstanceError};
use crate::vm::wire::{self, Ask, Keys, Reply, Request, to_value};
use rustix::time::{ClockId, Timespec, clock_gettime, clock_settime};
use serde_json::Value;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::sync::{Semaphore, watch};

/// Anybody on the host can connect, so a connection without the key may take only this much.
const KEY_TIME_MAX: Duration = Duration::from_secs(10);
const STRANGERS_MAX: usize = 256;
/// A heartbeat is delayed on its way, so the guest's clock is set only if it is further off than this.
const CLOCK_TOLERANCE_NS: i64 = 200_000_000;

pub struct Server {
    pub guest: Guest,
    pub keys: Keys,
    pub turns: Turns,
}

/// What lasts from one request on a connection to the next.
#[derive(Default)]
struct Connection<'a> {
    backup: Option<BackupSession<'a>>,
    clock_offset_ns: Option<i64>,
}

impl Server {
    pub async fn serve(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        let strangers = Arc::new(Semaphore::new(STRANGERS_MAX));
        loop {
            let stranger = Arc::clone(&strangers).acquire_owned().await.map_err(io::Error::other)?;
            let (Ok((mut stream, _)), server) = (listener.accept().await, Arc::clone(&self)) else { continue };
            tokio::spawn(async move {
                tokio::time::timeout(KEY_TIME_MAX, wire::expect_key(&mut stream, &server.keys.of_host)).await??;
                drop(stranger);
                stream.set_nodelay(true)?;
                stream.write_all(&server.keys.of_guest).await?;
                server.converse(stream).await
            });
        }
    }

    async fn converse(&self, mut stream: TcpStream) -> io::Result<()> {
        let (mut connection, mut events) = (Connection::default(), self.guest.instance.guard_events());
        loop {
            let (message, mut blob) = wire::receive(&mut stream).await?;
            let reply = match serde_json::from_slice(&message) {
                Err(_) => Err("it is too old for the request; restart the member once".to_string()),
                Ok(Request { ask: Ask::Heartbeat { wall_ns, wait }, .. }) => {
                    follow_clock(wall_ns, &mut connection.clock_offset_ns)?;
                    Ok(Value::Bool(tokio::time::timeout(wait, events.recv()).await.is_ok()))
                }
                Ok(Request { ask: Ask::Tunnel, .. }) => {
                    let mut postgres = UnixStream::connect(self.guest.instance.config().socket()).await?;
                    wire::send(&mut stream, &Reply::Done(Value::Null), &[]).await?;
                    return tokio::io::copy_bidirectional(&mut stream, &mut postgres).await.map(drop);
                }
                Ok(request) => self.run(&mut stream, &mut connection, request, &mut blob).await?,
            };
            wire::send(&mut stream, &reply.map_or_else(Reply::Refused, Reply::Done), &blob).await?;
        }
    }

    /// Fails if the host closes the connection. That cancels the request, unless it must finish.
    async fn run<'a>(
        &'a self,
        stream: &mut TcpStream,
        connection: &mut Connection<'a>,
        Request { order, ask }: Request,
        blob: &mut Vec<u8>,
    ) -> io::Result<Result<Value, String>> {
        let (percent, mut changes) = watch::channel(0);
        let progress = |now: u8| percent.send_modify(|held| *held = now);
        let mut work = Box::pin(async {
            let _turn = self.turns.take(order).await.ok_or("a later request has overtaken it")?;
            match (ask, connection.backup.take()) {
                (Ask::BeginBackup { after }, _) => {
                    let begun = self.guest.instance.begin_backup(after).await;
                    to_value(&begun.map(|session| connection.backup.insert(session).start))
                }
                (Ask::EndBackup, Some(session)) => to_value::<Result<_, InstanceError>>(&session.end().await),
                (ask, _) => self.guest.answer(ask, blob, &progress).await,
            }
        });
        loop {
            tokio::select! {
                reply = &mut work => return Ok(reply),
                _ = stream.read_u8(), if !order.finishes => return Err(io::ErrorKind::ConnectionAborted.into()),
                _ = changes.changed(), if !order.finishes => {
                    let now = *changes.borrow_and_update();
                    wire::send(stream, &Reply::Progress(now), &[]).await?;
                }
            }
        }
    }
}

/// A heartbeat that has waited in a frozen guest tells a time long past. So two in a row must agree, except before the first setting.
fn follow_clock(wall_ns: i64, last_offset_ns: &mut Option<i64>) -> io::Result<()> {
    static IS_SET: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
    let now = clock_gettime(ClockId::Realtime);
    let offset_ns = wall_ns - (now.tv_sec * 1_000_000_000 + now.tv_nsec);
    let is_confirmed =
        last_offset_ns.replace(offset_ns).is_some_and(|last| (offset_ns - last).abs() < CLOCK_TOLERANCE_NS / 4);
    if !IS_SET.swap(true, std::sync::atomic::Ordering::Relaxed)
        || (is_confirmed && offset_ns.abs() > CLOCK_TOLERANCE_NS)
    {
        clock_settime(
            ClockId::Realtime,
            Timespec { tv_sec: wall_ns / 1_000_000_000, tv_nsec: wall_ns % 1_000_000_000 },
        )?;
    }
    Ok(())
}
