//! The connections to the guest of one boot. Every answer has a bound on its size, and every wait ends when the guest falls silent or ends.

use crate::instance::{CloneProgress, InstanceError};
use crate::vm::wire::{self, Ask, Keys, Order, Reply, Request, failed};
use pgstead_types::Tick;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// The monitor accepts connections before its guest has a network, and repeats a lost attempt only after seconds.
const FIRST_ATTEMPT: Duration = Duration::from_millis(100);
const UNUSED_AFTER: Duration = Duration::from_secs(60);
const IDLE_MAX: usize = 8;

/// How a request is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// It reads, or changes nothing that replication depends on.
    Asks,
    /// Like `Asks`, and takes as long as the data makes it.
    Lasts,
    /// Like `Asks`, and boots the guest if necessary.
    Boots,
    /// It changes a running Postgres. Once the guest has begun it, no later request overtakes it.
    Steers,
    /// It works on the data directory, and so boots the guest if necessary. A short silence does not end it.
    Works,
}

impl Lane {
    fn time_max(self) -> Duration {
        match self {
            Self::Asks | Self::Boots => Duration::from_secs(60),
            Self::Steers => Duration::from_secs(900),
            Self::Lasts | Self::Works => Duration::from_hours(7 * 24),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contact {
    /// This daemon has had no answer yet.
    Awaited,
    Answers,
    Silent,
    Ended,
}

pub struct Link {
    address: SocketAddr,
    keys: Keys,
    /// A guest counts as silent when a heartbeat is this late.
    silent_after: Duration,
    idle: Mutex<Vec<TcpStream>>,
    /// See [`Order`]. Numbers are readings of the host's clock, so they also grow from one daemon to the next.
    floor: AtomicU64,
    contact: watch::Sender<Contact>,
    /// The requests that need the guest and do not only observe it: how many run, and when the last ended.
    work: Mutex<(usize, Tick)>,
}

/// Counts as work for as long as it exists.
pub struct Work<'a>(&'a Link);

impl Drop for Work<'_> {
    fn drop(&mut self) {
        let mut work = self.0.work.lock().unwrap_or_else(PoisonError::into_inner);
        *work = (work.0 - 1, Tick::now());
    }
}

/// One request with its extras.
pub struct Call<'a> {
    pub lane: Lane,
    pub ask: Ask,
    pub blob: &'a [u8],
    pub progress: Option<CloneProgress<'a>>,
}

impl Call<'_> {
    pub fn new(lane: Lane, ask: Ask) -> Self {
        Self { lane, ask, blob: &[], progress: None }
    }
}

pub struct Answer {
    pub value: Value,
    pub blob: Vec<u8>,
}

impl Answer {
    pub fn read<T: DeserializeOwned>(&mut self) -> Result<T, InstanceError> {
        wire::from_value(self.value.take()).map_err(|why| failed(format!("gives a wrong answer: {why}")))
    }
}

/// Raises the floor above a numbered request, unless its answer has arrived.
struct Outstanding<'a>(&'a AtomicU64, Option<u64>);

impl Drop for Outstanding<'_> {
    fn drop(&mut self) {
        self.0.fetch_max(self.1.map_or(0, |number| number + 1), Ordering::SeqCst);
    }
}

impl Link {
    pub fn new(address: SocketAddr, keys: Keys, silent_after: Duration) -> Self {
        let (floor, work) = (AtomicU64::new(Tick::now().as_nanos()), Mutex::new((0, Tick::now())));
        Self {
            address,
            keys,
            silent_after,
            idle: Mutex::default(),
            floor,
            contact: watch::Sender::new(Contact::Awaited),
            work,
        }
    }

    pub fn begin_work(&self) -> Work<'_> {
        self.work.lock().unwrap_or_else(PoisonError::into_inner).0 += 1;
        Work(self)
    }

    /// A guest without Postgres is ended when this is true.
    pub fn is_unused(&self) -> bool {
        let (running, ended_at) = *self.work.lock().unwrap_or_else(PoisonError::into_inner);
        running == 0 && Tick::now().since(ended_at) >= UNUSED_AFTER
    }

    pub fn contact(&self) -> Contact {
        *self.contact.borrow()
    }

    pub fn note_ended(&self) {
        self.contact.send_replace(Contact::Ended);
    }

    pub async fn await_contact(&self, is_wanted: impl Fn(Contact) -> bool) -> Contact {
        self.contact
            .subscribe()
            .wait_for(|contact| is_wanted(*contact))
            .await
            .map_or(Contact::Ended, |contact| *contact)
    }

    pub async fn call(&self, call: Call<'_>) -> Result<Answer, InstanceError> {
        let mut stream = None;
        let answer = self.call_on(&mut stream, call).await?;
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < IDLE_MAX {
            idle.extend(stream);
        }
        Ok(answer)
    }

    /// Uses the connection in `stream`, or puts one there. After an error it has none.
    pub async fn call_on(&self, stream: &mut Option<TcpStream>, call: Call<'_>) -> Result<Answer, InstanceError> {
        let Call { lane, ask, blob, progress } = call;
        let _work =
            (!matches!(lane, Lane::Asks | Lane::Lasts) || matches!(ask, Ask::File(_))).then(|| self.begin_work());
        let number = matches!(lane, Lane::Steers | Lane::Works).then(|| Tick::now().as_nanos());
        let order = Order { number, floor: self.floor.load(Ordering::SeqCst), finishes: lane == Lane::Steers };
        let mut outstanding = Outstanding(&self.floor, number);
        let given = stream.take().or_else(|| self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop());
        let is_lost = |contact| contact == Contact::Ended || (contact != Contact::Answers && lane != Lane::Works);
        let exchange =
            tokio::time::timeout(lane.time_max(), self.exchange(given, Request { order, ask }, blob, progress));
        let (used, answer) = tokio::select! {
            biased;
            contact = self.await_contact(is_lost) => {
                return Err(failed(if contact == Contact::Ended { "has ended" } else { "does not answer" }));
            }
            exchanged = exchange => exchanged
                .map_err(|_| failed(format!("gave no answer within {:?}", lane.time_max())))?
                .map_err(|error| failed(format!("gave no answer: {error}")))?,
        };
        (outstanding.1, *stream) = (None, Some(used));
        Ok(answer)
    }

    async fn exchange(
        &self,
        stream: Option<TcpStream>,
        request: Request,
        blob: &[u8],
        progress: Option<CloneProgress<'_>>,
    ) -> io::Result<(TcpStream, Answer)> {
        let mut stream = match stream {
            Some(stream) => stream,
            None => self.connect().await?,
        };
        wire::send(&mut stream, &request, blob).await?;
        loop {
            let (message, blob) = wire::receive(&mut stream).await?;
            match (serde_json::from_slice(&message), progress) {
                (Ok(Reply::Done(value)), _) => return Ok((stream, Answer { value, blob })),
                (Ok(Reply::Refused(why)), _) => return Err(io::Error::other(why)),
                (Ok(Reply::Progress(percent)), Some(progress)) => progress(percent.min(100)),
                (Ok(Reply::Progress(_)), None) | (Err(_), _) => return Err(io::Error::other("it sent garbage")),
            }
        }
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        stream.write_all(&self.keys.of_host).await?;
        wire::expect_key(&mut stream, &self.keys.of_guest).await?;
        Ok(stream)
    }

    /// Sends heartbeats until `has_ended`, or until they have failed for `patience`. `wake` is called whenever the member should be looked at.
    pub async fn keep_in_touch(&self, patience: Duration, has_ended: impl Fn() -> bool, wake: impl Fn()) {
        // Only attempts count, so a daemon that was frozen itself does not blame its guest.
        let (mut stream, mut failed_for) = (None, Duration::ZERO);
        while !has_ended() && failed_for < patience {
            let wait = if stream.is_some() { HEARTBEAT_EVERY } else { Duration::ZERO };
            let time_max = match self.contact() {
                Contact::Awaited => (FIRST_ATTEMPT + failed_for / 32).min(self.silent_after),
                _ => wait + self.silent_after,
            };
            let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
            let ask = Ask::Heartbeat { wall_ns: now.tv_sec * 1_000_000_000 + now.tv_nsec, wait };
            // A guest that answers at once, or refuses at once, must not keep the daemon busy.
            let pause = tokio::time::sleep(FIRST_ATTEMPT);
            let beat = self.exchange(stream.take(), Request { order: Order::default(), ask }, &[], None);
            let begun = Tick::now();
            let (contact, has_news) = match tokio::time::timeout(time_max, beat).await {
                Ok(Ok((used, answer))) => {
                    (stream, failed_for) = (Some(used), Duration::ZERO);
                    (Contact::Answers, answer.value == Value::Bool(true))
                }
                _ => {
                    failed_for += Tick::now().since(begun).clamp(FIRST_ATTEMPT, time_max);
                    (if self.contact() == Contact::Awaited { Contact::Awaited } else { Contact::Silent }, false)
                }
            };
            let change = |held: &mut Contact| *held != Contact::Ended && std::mem::replace(held, contact) != contact;
            if self.contact.send_if_modified(change) || has_news {
                wake();
            }
            pause.await;
        }
        self.note_ended();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    const KEYS: Keys = Keys { of_host: [1; 32], of_guest: [2; 32] };

    /// A guest that sends `key`, and then `answer` to the first request of each connection.
    async fn guest(key: [u8; 32], answer: Vec<u8>) -> (Arc<Link>, tokio::task::JoinSet<io::Result<()>>) {
        let (listener, mut tasks) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), tokio::task::JoinSet::new());
        let link = Arc::new(Link::new(listener.local_addr().unwrap(), KEYS, FIRST_ATTEMPT));
        link.contact.send_replace(Contact::Answers);
        tasks.spawn(async move {
            let mut open = Vec::new();
            loop {
                let (mut stream, _) = listener.accept().await?;
                wire::expect_key(&mut stream, &KEYS.of_host).await?;
                stream.write_all(&key).await?;
                wire::receive(&mut stream).await?;
                stream.write_all(&answer).await?;
                open.push(stream);
            }
        });
        (link, tasks)
    }

    fn frame(message: &str) -> Vec<u8> {
        [&(message.len() as u32).to_be_bytes()[..], &[0; 4], message.as_bytes()].concat()
    }

    async fn runs(link: &Link) -> Result<bool, String> {
        let answer = link.call(Call::new(Lane::Asks, Ask::Runs)).await;
        answer.and_then(|mut answer| answer.read()).map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn garbage_is_an_error_of_that_request() {
        let (link, _guest) = guest(KEYS.of_guest, frame(r#"{"done":true}"#)).await;
        assert_eq!(runs(&link).await, Ok(true));
        for (answer, expected) in [
            (vec![0xff; 64], "expected at most"),
            (frame("\0\u{1b}[2J"), "garbage"),
            (frame(&"[".repeat(100_000)), "garbage"),
            (frame(r#"{"progress":1}"#), "garbage"),
            (frame(r#"{"done":"a secret"}"#), "is no bool"),
            (frame(&format!(r#"{{"refused":"{}"}}"#, "x".repeat(1 << 20))), "xxx"),
        ] {
            let (link, _guest) = guest(KEYS.of_guest, answer).await;
            let said = runs(&link).await.unwrap_err();
            assert!(said.contains(expected) && said.len() < 10_000 && !said.contains("secret"), "{said}");
        }
    }

    #[tokio::test]
    async fn another_program_on_the_port_is_not_taken_for_the_guest() {
        let (link, _guest) = guest([3; 32], frame(r#"{"done":true}"#)).await;
        assert!(runs(&link).await.unwrap_err().contains("key of this boot"));
    }

    #[tokio::test]
    async fn a_guest_that_hangs_fails_its_requests_and_is_given_up() {
        let (link, _guest) = guest(KEYS.of_guest, Vec::new()).await;
        let (floor, beating) = (link.floor.load(Ordering::SeqCst), Arc::clone(&link));
        let steer = link.call(Call::new(Lane::Steers, Ask::Runs));
        let (steered, ()) = tokio::join!(steer, beating.keep_in_touch(FIRST_ATTEMPT * 2, || false, || ()));
        assert!(steered.is_err());
        assert_eq!(link.contact(), Contact::Ended);
        assert!(link.floor.load(Ordering::SeqCst) > floor, "the guest could still run the request after a later one");
    }
}
