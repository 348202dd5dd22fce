//! The daemon's side of the guard protocol: starts a guard or connects to a running one, sends requests, and receives events.

use super::GuardPaths;
use super::protocol::{GuardEvent, GuardStatus, LINE_BYTES_MAX, Reply, ReplyLine, Request, RequestLine, StopMode};
use crate::proc::ProcessId;
use crate::run;
use crate::user::RunAs;
use pgstead_nofollow as fs;
use pgstead_types::Tick;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{broadcast, oneshot};

/// A request costs the guard a few system calls. A guard that takes longer to answer is hung or starved of CPU.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
/// The time from spawning a guard to its first answer. It normally takes a few milliseconds; the margin is for overloaded hosts.
const LAUNCH_TIME_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error("cannot reach the guard at {socket}")]
    Unreachable {
        socket: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error("the process at {socket} (pid {peer}) is not the guard of {state}, so it is not trusted")]
    NotTheGuard { socket: PathBuf, state: PathBuf, peer: i32 },
    #[error("cannot start the guard {program}")]
    Launch {
        program: PathBuf,
        #[source]
        error: io::Error,
    },
    #[error("the guard did not start within {waited:?}; its output: {log}")]
    NotUp { waited: Duration, log: String },
    #[error("the guard did not answer {request} within {waited:?}")]
    NoAnswer { request: &'static str, waited: Duration },
    #[error("the connection to the guard closed, and its Postgres ends with it")]
    Lost,
    #[error("the guard refused to {request}: {why}")]
    Refused { request: &'static str, why: String },
    #[error("the guard speaks version {version} of its protocol, and version {needed} is needed to {request}")]
    TooOld { request: &'static str, version: u32, needed: u32 },
    #[error("the guard gave an unexpected reply to {request}: {reply}")]
    Confused { request: &'static str, reply: String },
}

/// How to start a guard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GuardLaunch {
    /// The pgstead binary.
    pub program: PathBuf,
    /// The arguments before `--run-dir` and `--data-dir`, normally `["guard"]`.
    pub args: Vec<String>,
    /// The cgroup that the guard enters before it starts Postgres. All processes of that Postgres inherit it. The daemon then moves the guard out.
    pub cgroup: Option<PathBuf>,
}

/// A connection to a guard. Clones share the connection.
#[derive(Clone)]
pub struct GuardClient {
    guard: ProcessId,
    shared: Arc<Shared>,
}

struct Shared {
    writer: tokio::sync::Mutex<OwnedWriteHalf>,
    /// The requests that await a reply, by request id. `None` after the connection has closed.
    waiting: Mutex<Option<BTreeMap<u64, oneshot::Sender<Reply>>>>,
    next: AtomicU64,
    /// The newest protocol version that the guard supports.
    version: AtomicU32,
    /// The guard has agreed to quit, so the end of the connection is no event.
    has_quit: AtomicBool,
}

impl GuardClient {
    /// Connects to the guard of this run directory, and checks that the socket's peer is the process named in `guard.json`. The guard's
    /// events then go to `events`. If the connection breaks, the last event is [`GuardEvent::GuardLost`].
    pub async fn connect(run_dir: &Path, events: broadcast::Sender<GuardEvent>) -> Result<Self, GuardError> {
        let paths = GuardPaths::under(run_dir);
        let unreachable = |error| GuardError::Unreachable { socket: paths.socket.clone(), error };
        let socket = fs::Socket::find(&paths.socket).map_err(unreachable)?;
        let connecting = tokio::time::timeout(ANSWER_TIME_MAX, UnixStream::connect(socket.address())).await;
        let stream = connecting.map_err(|_| unreachable(io::ErrorKind::TimedOut.into()))?.map_err(unreachable)?;
        let peer = stream.peer_cred().map_err(unreachable)?.pid().unwrap_or(0);
        let noted: Option<ProcessId> =
            fs::read(&paths.state).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let Some(guard) = noted.filter(|guard| ProcessId::of(peer) == Some(*guard)) else {
            return Err(GuardError::NotTheGuard { socket: paths.socket, state: paths.state, peer });
        };
        let (reader, writer) = stream.into_split();
        let shared = Arc::new(Shared {
            writer: tokio::sync::Mutex::new(writer),
            waiting: Mutex::new(Some(BTreeMap::new())),
            next: AtomicU64::new(1),
            version: AtomicU32::new(1),
            has_quit: AtomicBool::new(false),
        });
        let listener = Arc::clone(&shared);
        tokio::spawn(async move {
            let mut lines = BufReader::new(reader.take(LINE_BYTES_MAX as u64)).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                // Postgres' user can take a guard's place, so an endless line must end the connection.
                lines.get_mut().get_mut().set_limit(LINE_BYTES_MAX as u64);
                match serde_json::from_str::<ReplyLine>(&line) {
                    // An event without subscribers is not an error.
                    Ok(ReplyLine { reply: Reply::Event(event), .. }) => drop(events.send(event)),
                    Ok(ReplyLine { id: Some(id), reply, .. }) => {
                        listener.has_quit.fetch_or(matches!(reply, Reply::Quitting), Ordering::Relaxed);
                        if let Some(asker) = listener.take(id) {
                            drop(asker.send(reply));
                        }
                    }
                    Ok(_) | Err(_) => tracing::warn!(%line, "a guard sent an unknown message"),
                }
            }
            // The connection to the guard has closed. Drop the reply channels, so that every pending request fails at once.
            listener.waiting.lock().unwrap_or_else(PoisonError::into_inner).take();
            if !listener.has_quit.load(Ordering::Relaxed) {
                drop(events.send(GuardEvent::GuardLost));
            }
        });
        let client = Self { guard, shared };
        match client.ask("say hello", Request::Hello, ANSWER_TIME_MAX).await? {
            Reply::Hello { guard: named, version } if named == guard => {
                client.shared.version.store(version, Ordering::Relaxed);
            }
            other => return Err(confused("say hello", &other)),
        }
        match client.ask("subscribe", Request::Subscribe, ANSWER_TIME_MAX).await? {
            Reply::Subscribed => Ok(client),
            other => Err(confused("subscribe", &other)),
        }
    }

    /// Starts a guard as `run_as`, without the daemon's supplementary groups, and connects to it. The guard outlives the daemon. Fails if
    /// another guard holds the lock of the run directory.
    pub async fn spawn(
        launch: &GuardLaunch,
        run_as: &RunAs,
        run_dir: &Path,
        data_dir: &Path,
        events: broadcast::Sender<GuardEvent>,
    ) -> Result<Self, GuardError> {
        let failed = |error| GuardError::Launch { program: launch.program.clone(), error };
        let paths = GuardPaths::under(run_dir);
        let mut args: Vec<std::ffi::OsString> = launch.args.iter().map(Into::into).collect();
        args.extend(["--run-dir".into(), run_dir.into(), "--data-dir".into(), data_dir.into()]);
        let mut child = run::spawn_lasting(&launch.program, &args, run_as, &paths.own_log).map_err(failed)?;
        let begun = Tick::now();
        loop {
            match Self::connect(run_dir, events.clone()).await {
                Ok(client) if i64::from(client.guard.pid) == child.id().map_or(-1, i64::from) => return Ok(client),
                // Keep waiting for the guard just spawned. If an earlier guard of this member answered instead, the new guard will fail to
                // lock the run directory and exit.
                Ok(_) | Err(_) => {}
            }
            let waited = Tick::now().since(begun);
            if child.try_wait().map_err(failed)?.is_some() || waited > LAUNCH_TIME_MAX {
                // Kill the spawned guard, so that a hung one cannot come up after its start was reported as failed. It may have exited
                // already.
                let _ = child.start_kill();
                return Err(GuardError::NotUp { waited, log: run::tail_of(&paths.own_log) });
            }
            crate::slowness::pause(Duration::from_millis(5)).await;
        }
    }

    pub fn process(&self) -> ProcessId {
        self.guard
    }
    /// True if the connection to the guard has closed.
    pub fn is_lost(&self) -> bool {
        self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner).is_none()
    }

    /// Asks the guard to start the postmaster.
    pub async fn start(&self, program: PathBuf, args: Vec<String>) -> Result<ProcessId, GuardError> {
        match self.ask("start", Request::Start { program, args }, ANSWER_TIME_MAX).await? {
            Reply::Started { postmaster } => Ok(postmaster),
            other => Err(confused("start", &other)),
        }
    }
    /// Asks the guard to signal a shutdown to the postmaster. Does not wait for the shutdown.
    pub async fn stop(&self, mode: StopMode) -> Result<(), GuardError> {
        match self.ask("stop", Request::Stop { mode }, ANSWER_TIME_MAX).await? {
            Reply::Stopping => Ok(()),
            other => Err(confused("stop", &other)),
        }
    }
    /// Kills all processes of this Postgres, and returns when none is left. If the deadline passes first, the guard continues killing.
    pub async fn fence(&self, deadline: Duration) -> Result<(), GuardError> {
        match self.ask("fence", Request::Fence, deadline).await? {
            Reply::Fenced => Ok(()),
            other => Err(confused("fence", &other)),
        }
    }
    pub async fn status(&self) -> Result<GuardStatus, GuardError> {
        match self.ask("tell its status", Request::Status, ANSWER_TIME_MAX).await? {
            Reply::Status(status) => Ok(status),
            other => Err(confused("tell its status", &other)),
        }
    }
    /// Tells the guard to kill Postgres at `end`; `None` cancels the lease. With `strict`, a forward jump of the wall clock also kills it.
    pub async fn set_lease(&self, end: Option<Tick>, strict: bool) -> Result<(), GuardError> {
        let request = Request::Lease { end_boottime_ns: end.map(Tick::as_nanos), strict };
        match self.ask("count a lease", request, ANSWER_TIME_MAX).await? {
            Reply::LeaseCounted => Ok(()),
            other => Err(confused("count a lease", &other)),
        }
    }
    /// Makes the guard exit, and returns when it has: until then it holds the lock that the next guard needs. The guard refuses while
    /// any Postgres process is left.
    pub async fn quit(&self) -> Result<(), GuardError> {
        match self.ask("quit", Request::Quit, ANSWER_TIME_MAX).await? {
            Reply::Quitting => {}
            other => return Err(confused("quit", &other)),
        }
        let begun = Tick::now();
        while self.guard.is_alive() {
            if Tick::now().since(begun) > LAUNCH_TIME_MAX {
                return Err(GuardError::NoAnswer { request: "quit", waited: LAUNCH_TIME_MAX });
            }
            crate::slowness::pause(Duration::from_millis(2)).await;
        }
        Ok(())
    }

    async fn ask(&self, what: &'static str, request: Request, deadline: Duration) -> Result<Reply, GuardError> {
        let (needed, version) = (request.version(), self.shared.version.load(Ordering::Relaxed));
        if version < needed {
            return Err(GuardError::TooOld { request: what, version, needed });
        }
        let id = self.shared.next.fetch_add(1, Ordering::Relaxed);
        let (asker, answer) = oneshot::channel();
        match self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            Some(waiting) => waiting.insert(id, asker),
            None => return Err(GuardError::Lost),
        };
        let mut line = serde_json::to_vec(&RequestLine { v: needed, id, request }).expect("requests are plain data");
        line.push(b'\n');
        let exchange = async {
            self.shared.writer.lock().await.write_all(&line).await.map_err(|_| GuardError::Lost)?;
            answer.await.map_err(|_| GuardError::Lost)
        };
        let reply = tokio::time::timeout(deadline, exchange).await;
        self.shared.take(id);
        match reply {
            Ok(Ok(Reply::Refused { why })) => Err(GuardError::Refused { request: what, why }),
            Ok(Err(GuardError::Lost)) => {
                // Mark the connection as lost now. The reader task may not have noticed yet, and the next caller must not reuse it.
                self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner).take();
                Err(GuardError::Lost)
            }
            Ok(reply) => reply,
            Err(_) => Err(GuardError::NoAnswer { request: what, waited: deadline }),
        }
    }
}

impl Shared {
    fn take(&self, id: u64) -> Option<oneshot::Sender<Reply>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).as_mut().and_then(|waiting| waiting.remove(&id))
    }
}

fn confused(request: &'static str, reply: &Reply) -> GuardError {
    GuardError::Confused { request, reply: format!("{reply:?}") }
}
