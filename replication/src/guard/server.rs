//! The guard's main loop: one thread polls the postmaster's pidfd, the lease timer, the listening socket and its clients.
//!
//! It deliberately has no async runtime and no second thread. A node runs one guard per member, and the postmaster's parent-death signal is
//! tied to the thread that spawned it.

use super::GuardPaths;
use super::lease::LeaseTimer;
use super::log::ServerLog;
use super::protocol::{
    ExitSeen, GuardEvent, GuardStatus, LINE_BYTES_MAX, LastStop, Reply, ReplyLine, Request, RequestLine, VERSION,
};
use super::tree::Tree;
use crate::proc::ProcessId;
use pgstead_types::Tick;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The options of `pgstead guard --run-dir <run_dir> --data-dir <data_dir>`, which runs as Postgres' OS user.
#[derive(Clone, Debug)]
pub struct GuardOptions {
    /// The member's run directory, outside its volume. It holds the guard's socket, lock and logs.
    pub run_dir: PathBuf,
    /// The postmaster's data directory. A fence also kills processes that an earlier guard has left there.
    pub data_dir: PathBuf,
    /// The description of a container. The guard then starts as root, and enters it before anything else.
    pub container: Option<String>,
}

/// The poll interval while processes are being killed. It is short because a failover waits for the last process.
const FENCING_PAUSE: Duration = Duration::from_millis(4);
/// The poll interval when idle, for reaping orphans and checking the size of the log. All urgent events wake the loop at once.
const RESTING_PAUSE: Duration = Duration::from_secs(2);
/// After the postmaster's own exit, its logging collector has this long to write the last messages. It normally exits within
/// milliseconds of the last backend, and a failover waits for it.
const COLLECTOR_GRACE: Duration = Duration::from_millis(250);
/// The guard disconnects a client that leaves more than this many bytes of replies unread.
const UNREAD_BYTES_MAX: usize = 1 << 20;

/// Runs the guard until it is told to quit. It must be the only thread of its process.
pub fn guard_main(options: GuardOptions) -> ExitCode {
    match Guard::begin(options).and_then(|mut guard| guard.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("pgstead guard: {error}");
            ExitCode::FAILURE
        }
    }
}

/// An error that makes the guard exit.
#[derive(Debug, thiserror::Error)]
enum GuardFailure {
    #[error("refusing to run as root; expected the user that Postgres runs as (run_as in the node's configuration)")]
    Root,
    #[error("another guard holds {lock}; one member can have only one guard")]
    AlreadyGuarded { lock: PathBuf },
    #[error("{0}")]
    Container(String),
    #[error("cannot {what}: {error}")]
    System { what: &'static str, error: io::Error },
}

fn cannot(what: &'static str) -> impl Fn(io::Error) -> GuardFailure {
    move |error| GuardFailure::System { what, error }
}

/// By its title. The collector has no shared memory and no client, so it can acknowledge nothing.
fn is_collector(pid: i32) -> bool {
    crate::proc::command_line(pid).first().is_some_and(|title| title.trim_end().ends_with(": logger"))
}

struct Guard {
    paths: GuardPaths,
    tree: Tree,
    log: ServerLog,
    lease: LeaseTimer,
    listener: UnixListener,
    clients: Vec<Client>,
    /// The fence requests to answer when no Postgres process is left, as client id and request id.
    fencing: Vec<(u64, u64)>,
    /// While true, the guard kills Postgres processes until none is left, even if the client that requested the fence has disconnected.
    killing: bool,
    /// True from the expiry of the lease until the postmaster has exited.
    ends_by_lease: bool,
    has_collector: bool,
    spares_collector_until: Option<Tick>,
    last_stop: Option<LastStop>,
    next_client: u64,
    quit: bool,
    _lock: File,
}

struct Client {
    id: u64,
    stream: UnixStream,
    unread: Vec<u8>,
    unsent: Vec<u8>,
    subscribed: bool,
    gone: bool,
}

impl Guard {
    fn begin(options: GuardOptions) -> Result<Self, GuardFailure> {
        let entered = options.container.as_deref().map(crate::container::enter).transpose();
        let entered = entered.map_err(|error| GuardFailure::Container(error.to_string()))?;
        let variables = entered.map(|confinement| confinement.variables()).unwrap_or_default();
        if rustix::process::geteuid().is_root() {
            return Err(GuardFailure::Root);
        }
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
        // Leave the daemon's session, so that signals to that session do not kill the guard. This fails for a session leader.
        let _ = rustix::process::setsid();
        let paths = GuardPaths::under(&options.run_dir);
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(&paths.lock)
            .map_err(cannot("open the lock file"))?;
        match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(GuardFailure::AlreadyGuarded { lock: paths.lock }),
            Err(error) => return Err(cannot("lock the lock file")(error.into())),
        }
        let tree = Tree::new(&options.data_dir, variables).map_err(cannot("become the reaper of orphans"))?;
        // This guard holds the lock, so an existing socket belongs to an earlier guard and has no listener.
        match fs::remove_file(&paths.socket) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(cannot("remove the old socket")(error)),
            _ => {}
        }
        let me = serde_json::to_vec(&ProcessId::of_self()).expect("two numbers are always JSON");
        let fresh = paths.state.with_extension("json.new");
        // Write the state file before binding the socket, so that every client that can connect can also verify its peer.
        fs::write(&fresh, me)
            .and_then(|()| fs::rename(&fresh, &paths.state))
            .map_err(cannot("write the state file"))?;
        let listener = UnixListener::bind(&paths.socket).map_err(cannot("listen on the socket"))?;
        listener.set_nonblocking(true).map_err(cannot("set up the socket"))?;
        Ok(Self {
            log: ServerLog::at(&paths.server_log),
            paths,
            tree,
            lease: LeaseTimer::new().map_err(cannot("make a timer"))?,
            listener,
            clients: Vec::new(),
            fencing: Vec::new(),
            killing: false,
            ends_by_lease: false,
            has_collector: false,
            spares_collector_until: None,
            last_stop: None,
            next_client: 1,
            quit: false,
            _lock: lock,
        })
    }

    fn run(&mut self) -> Result<(), GuardFailure> {
        loop {
            self.supervise_processes().map_err(cannot("supervise the processes"))?;
            self.clients.iter_mut().for_each(Client::send);
            self.clients.retain(|client| !client.gone);
            if self.quit && self.clients.iter().all(|client| client.unsent.is_empty()) {
                let _ = fs::remove_file(&self.paths.socket);
                return Ok(());
            }
            self.wait().map_err(cannot("wait for events"))?;
            self.accept();
            for at in 0..self.clients.len() {
                for request in self.clients[at].receive() {
                    let client = self.clients[at].id;
                    if let Some(reply) = self.answer(client, &request) {
                        self.clients[at].push(Some(request.id), reply);
                    }
                }
            }
        }
    }

    /// Reaps exited children, reports the postmaster's exit, enforces the lease, and continues a fence that is in progress.
    fn supervise_processes(&mut self) -> io::Result<()> {
        if let Some(exit) = self.tree.reap()? {
            self.publish_exit(exit);
        }
        self.enforce_lease()?;
        if self.killing && !self.tree.is_empty() {
            let has_grace = self.spares_collector_until.is_some_and(|until| Tick::now() < until);
            self.tree.kill_all(&|pid| has_grace && is_collector(pid))?;
            if let Some(exit) = self.tree.reap()? {
                self.publish_exit(exit);
            }
        }
        if self.killing && self.tree.is_empty() {
            self.killing = false;
            self.spares_collector_until = None;
            self.publish(GuardEvent::Emptied);
            for (client, request) in std::mem::take(&mut self.fencing) {
                if let Some(client) = self.clients.iter_mut().find(|one| one.id == client) {
                    client.push(Some(request), Reply::Fenced);
                }
            }
        }
        if let Err(error) = self.log.rotate_if_large() {
            eprintln!("pgstead guard: cannot rotate the server log: {error}");
        }
        if self.has_collector && self.log.bound_uncollected().is_ok_and(|is_lost| is_lost) {
            eprintln!("pgstead guard: emptied the JSON or CSV log, because no daemon has collected it");
        }
        Ok(())
    }

    /// Kills Postgres if its lease has expired. The guard does not consult the daemon, which may be frozen or dead.
    fn enforce_lease(&mut self) -> io::Result<()> {
        if self.tree.is_empty() {
            return self.lease.forget();
        }
        if let Some(why) = self.lease.over(Tick::now())? {
            self.lease.forget()?;
            self.tree.look_for_strays()?;
            self.killing = true;
            self.spares_collector_until = None;
            self.ends_by_lease = self.tree.postmaster().is_some();
            eprintln!("pgstead guard: ending Postgres: {why}");
            self.publish(GuardEvent::LeaseOver { why: why.to_string() });
        }
        Ok(())
    }

    fn publish_exit(&mut self, exit: ExitSeen) {
        let by_lease = std::mem::take(&mut self.ends_by_lease);
        self.last_stop = Some(LastStop { at_boottime_ns: Tick::now().as_nanos(), by_lease });
        let tree_empty = self.tree.is_empty();
        if self.has_collector && !self.killing && !tree_empty {
            self.spares_collector_until = Some(Tick::now() + COLLECTOR_GRACE);
        }
        // Backends that outlive their postmaster can still acknowledge commits, so the guard kills them without a request.
        self.killing |= !tree_empty;
        self.publish(GuardEvent::Exited { exit, tree_empty });
    }

    fn publish(&mut self, event: GuardEvent) {
        for client in self.clients.iter_mut().filter(|client| client.subscribed) {
            client.push(None, Reply::Event(event.clone()));
        }
    }

    fn wait(&self) -> io::Result<()> {
        let pause = if self.killing { FENCING_PAUSE } else { RESTING_PAUSE };
        let mut fds = vec![PollFd::new(&self.listener, PollFlags::IN)];
        if let Some(postmaster) = self.tree.postmaster_fd() {
            fds.push(PollFd::from_borrowed_fd(postmaster, PollFlags::IN));
        }
        fds.extend(self.lease.fds().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        for client in &self.clients {
            let writable = if client.unsent.is_empty() { PollFlags::empty() } else { PollFlags::OUT };
            fds.push(PollFd::from_borrowed_fd(client.stream.as_fd(), PollFlags::IN | writable));
        }
        let pause = Timespec::try_from(pause).expect("a few seconds fit");
        match poll(&mut fds, Some(&pause)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn accept(&mut self) {
        while let Ok((stream, _)) = self.listener.accept() {
            let me = rustix::process::geteuid();
            let allowed =
                rustix::net::sockopt::socket_peercred(&stream).is_ok_and(|peer| peer.uid == me || peer.uid.is_root());
            if !allowed || stream.set_nonblocking(true).is_err() {
                continue;
            }
            let id = self.next_client;
            self.next_client += 1;
            let (unread, unsent) = (Vec::new(), Vec::new());
            self.clients.push(Client { id, stream, unread, unsent, subscribed: false, gone: false });
        }
    }

    /// Handles one request. Returns `None` for a fence, which is answered when the last process is gone.
    fn answer(&mut self, client: u64, line: &RequestLine) -> Option<Reply> {
        let refused = |why: String| Some(Reply::Refused { why });
        if line.v > VERSION {
            return refused(format!("version {} of the protocol is not supported; expected {VERSION} at most", line.v));
        }
        match &line.request {
            Request::Hello => Some(Reply::Hello { guard: ProcessId::of_self(), version: VERSION }),
            Request::Status => Some(Reply::Status(GuardStatus {
                postmaster: self.tree.postmaster(),
                tree_empty: self.tree.is_empty(),
                last_exit: self.tree.last_exit.clone(),
                lease_end_boottime_ns: self.lease.end().map(Tick::as_nanos),
                last_stop: self.last_stop,
            })),
            Request::Lease { end_boottime_ns, strict } => match end_boottime_ns.map(Tick::from_nanos) {
                None if matches!(self.lease.over(Tick::now()), Ok(Some(_))) => refused("its lease is over".to_string()),
                Some(end) if end <= Tick::now() => refused("that lease has expired".to_string()),
                Some(_) if self.killing => refused("its processes are being terminated".to_string()),
                Some(_) if self.tree.postmaster().is_none() => refused("no postmaster runs".to_string()),
                end => {
                    let done = match end {
                        Some(end) => self.lease.try_set(end, *strict, Tick::now()),
                        None => self.lease.forget().map(|()| true),
                    };
                    match done {
                        Ok(true) => Some(Reply::LeaseCounted),
                        Ok(false) => refused("the previous lease has expired".to_string()),
                        Err(error) => refused(format!("cannot set a timer: {error}")),
                    }
                }
            },
            Request::Start { program, args } => {
                if let Err(error) = self.tree.look_for_strays() {
                    return refused(format!("cannot look for processes of an earlier Postgres: {error}"));
                }
                if let Some(postmaster) = self.tree.postmaster() {
                    return refused(format!("a postmaster runs already, pid {}", postmaster.pid));
                }
                if !self.tree.is_empty() {
                    return refused("processes of an earlier postmaster are left; fence first".to_string());
                }
                self.has_collector = self.log.has_collector();
                match self.log.open().and_then(|log| self.tree.start(program, args, log)) {
                    Ok(postmaster) => Some(Reply::Started { postmaster }),
                    Err(error) => {
                        self.killing |= !self.tree.is_empty();
                        refused(format!("cannot start {}: {error}", program.display()))
                    }
                }
            }
            Request::Stop { mode } => match self.tree.stop(*mode) {
                Ok(true) => Some(Reply::Stopping),
                Ok(false) => refused("no postmaster runs".to_string()),
                Err(error) => refused(format!("cannot signal the postmaster: {error}")),
            },
            Request::Fence => {
                if let Err(error) = self.tree.look_for_strays() {
                    return refused(format!("cannot look for processes of an earlier Postgres: {error}"));
                }
                self.killing = true;
                self.fencing.push((client, line.id));
                None
            }
            Request::Subscribe => {
                if let Some(client) = self.clients.iter_mut().find(|one| one.id == client) {
                    client.subscribed = true;
                }
                Some(Reply::Subscribed)
            }
            Request::Quit if self.tree.is_empty() => {
                self.quit = true;
                Some(Reply::Quitting)
            }
            Request::Quit => refused("processes are left, and they would end with the guard".to_string()),
        }
    }
}

impl Client {
    fn push(&mut self, id: Option<u64>, reply: Reply) {
        let line = ReplyLine { v: VERSION, id, reply };
        self.unsent.extend(serde_json::to_vec(&line).expect("replies are plain data"));
        self.unsent.push(b'\n');
        self.gone |= self.unsent.len() > UNREAD_BYTES_MAX;
        self.send();
    }

    fn send(&mut self) {
        while !self.unsent.is_empty() && !self.gone {
            match self.stream.write(&self.unsent) {
                Ok(count) => {
                    self.unsent.drain(..count);
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => self.gone = true,
            }
        }
    }

    /// Reads the available bytes from the client, and returns the requests of all complete lines.
    fn receive(&mut self) -> Vec<RequestLine> {
        let mut chunk = [0; 8192];
        loop {
            match self.stream.read(&mut chunk) {
                Ok(0) => {
                    self.gone = true;
                    break;
                }
                Ok(count) => self.unread.extend(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(_) => {
                    self.gone = true;
                    break;
                }
            }
        }
        let mut requests = Vec::new();
        while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.unread.drain(..=end).collect();
            match serde_json::from_slice::<RequestLine>(&line) {
                Ok(request) => requests.push(request),
                Err(error) => {
                    let id =
                        serde_json::from_slice::<serde_json::Value>(&line).ok().and_then(|line| line["id"].as_u64());
                    self.push(id, Reply::Refused { why: format!("unknown request: {error}") });
                }
            }
        }
        self.gone |= self.unread.len() > LINE_BYTES_MAX;
        requests
    }
}
