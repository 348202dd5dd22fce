//! Cancel keys. A client gets a key of the gateway's own making, which names its session. The session sends a CancelRequest on to
//! its current backend, with that backend's key. A key of another gateway process on this node is passed to that process.
//! The key's process id has 3 bits for that process, 8 bits for the node, and 20 random bits.

use super::member::{self, Member};
use super::signals::Signals;
use crate::checks::commit_watch::Delivery;
use crate::processes::Siblings;
use crate::protocol::messages::backend_key_data;
use crate::protocol::startup::CancelKey;
use crate::protocol::wire::CANCEL_REQUEST;
use crate::tls::provider::fill_random;
use pgstead_types::NodeId;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A member that does not take a cancel within this is as good as gone.
const DELIVERY_DEADLINE: Duration = Duration::from_secs(5);
/// How long a client's cancel connection waits for its session. It covers connecting to the member, and the delivery.
pub const SESSION_DEADLINE: Duration = Duration::from_secs(12);

/// A backend ignores a cancel that arrives before it has read its statement, so a second one follows after this time.
const SECOND_CANCEL_AFTER: Duration = Duration::from_millis(300);

const TAG_SHIFT: u32 = 20;

/// The bits of a cancel key that name its node. They come from the node's id, so no number has to be agreed. Two nodes may share a tag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NodeTag(u8);

impl NodeTag {
    pub fn of(node: NodeId) -> Self {
        Self(Sha256::digest(node.as_uuid().as_bytes())[0])
    }

    pub fn of_session(id: u32) -> Self {
        Self((id >> TAG_SHIFT) as u8)
    }

    fn put_into(self, random: u32) -> u32 {
        (u32::from(self.0) << TAG_SHIFT) | (random & ((1 << TAG_SHIFT) - 1))
    }
}

/// All keys in use.
#[derive(Clone, Default)]
pub struct CancelKeys {
    issued: Arc<Mutex<HashMap<u32, Issued>>>,
    siblings: Arc<Siblings>,
}

struct Issued {
    secret: Vec<u8>,
    session: Arc<Signals>,
}

/// Keeps a session's key valid.
pub struct KeyLease {
    keys: CancelKeys,
    key: CancelKey,
}

impl CancelKeys {
    pub fn new(siblings: Siblings) -> Self {
        Self { issued: Arc::default(), siblings: Arc::new(siblings) }
    }

    fn issued(&self) -> std::sync::MutexGuard<'_, HashMap<u32, Issued>> {
        self.issued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a key for a session. The secret must be as long as a member's, because the protocol version demands that.
    pub fn issue(&self, node: NodeId, secret_bytes: usize, session: Arc<Signals>) -> KeyLease {
        let tag = NodeTag::of(node);
        let mut secret = vec![0; secret_bytes];
        fill_random(&mut secret);
        let mut issued = self.issued();
        let pid = loop {
            let pid = self.random_pid(tag);
            if pid != 0 && !issued.contains_key(&pid) {
                break pid;
            }
        };
        issued.insert(pid, Issued { secret: secret.clone(), session });
        KeyLease { keys: self.clone(), key: CancelKey { pid, secret } }
    }

    fn random_pid(&self, tag: NodeTag) -> u32 {
        let mut bytes = [0; 4];
        fill_random(&mut bytes);
        self.siblings.own.session_id(tag.put_into(u32::from_be_bytes(bytes)))
    }

    fn session(&self, key: &CancelKey) -> Option<Arc<Signals>> {
        let issued = self.issued();
        issued.get(&key.pid).filter(|found| is_equal(&found.secret, &key.secret)).map(|found| found.session.clone())
    }

    /// Whether the key is of a session of this process.
    pub fn has(&self, key: &CancelKey) -> bool {
        self.session(key).is_some()
    }

    /// Hands a client's cancel to its session, and returns when the session has dealt with it. The protocol has no answer to it.
    pub async fn forward(&self, key: CancelKey) {
        if !self.siblings.is_own(key.pid) {
            // Boxed, because this future is part of every session's.
            return Box::pin(self.siblings.pass_cancel(key.pid, key.secret)).await;
        }
        let Some(done) = self.session(&key).map(|session| session.ask_cancel()) else {
            tracing::info!("a cancel request names no session of this gateway");
            return;
        };
        let _ = tokio::time::timeout(SESSION_DEADLINE, done).await;
    }
}

impl KeyLease {
    pub fn key(&self) -> &CancelKey {
        &self.key
    }

    /// The BackendKeyData message for the client.
    pub fn message(&self) -> Vec<u8> {
        backend_key_data(self.key())
    }
}

impl Drop for KeyLease {
    fn drop(&mut self) {
        let issued = self.keys.issued().remove(&self.key.pid);
        // Closes the cancel connections that still wait.
        drop(issued.map(|issued| issued.session.take_cancels()));
    }
}

/// Connects to a member for a cancel request. `None` if that fails.
pub type Connecting = Pin<Box<dyn Future<Output = Option<Delivering>> + Send + Sync>>;
/// Sends the cancel request. No byte leaves before the first poll.
pub type Delivering = Pin<Box<dyn Future<Output = Delivery> + Send + Sync>>;

pub fn connect(member: Member, key: CancelKey) -> Connecting {
    Box::pin(async move {
        let name = member.endpoint.member;
        let mut stream = match member::connect(&member).await {
            Ok(stream) => stream,
            Err(why) => {
                tracing::warn!(member = %name, %why, "a cancel request could not be forwarded");
                return None;
            }
        };
        let delivering: Delivering = Box::pin(async move {
            match tokio::time::timeout(DELIVERY_DEADLINE, deliver(&mut stream, &key)).await {
                Ok(Ok(())) => return Delivery::Delivered,
                Ok(Err(why)) => {
                    tracing::warn!(member = %name, %why, "a cancel request was forwarded, but may not have arrived");
                }
                Err(_) => tracing::warn!(member = %name, "a cancel request timed out"),
            }
            Delivery::Unknown
        });
        Some(delivering)
    })
}

/// Cancels the statement of a backend that no client listens to any more.
pub async fn send_twice(member: Member, key: CancelKey) {
    for pause in [Duration::ZERO, SECOND_CANCEL_AFTER] {
        tokio::time::sleep(pause).await;
        if let Some(delivering) = connect(member.clone(), key.clone()).await {
            delivering.await;
        }
    }
}

/// Returns once the member has closed the connection, which it does after it has signalled the backend.
async fn deliver(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), key: &CancelKey) -> std::io::Result<()> {
    let length = u32::try_from(12 + key.secret.len()).expect("secrets have 256 bytes at most");
    let mut packet = length.to_be_bytes().to_vec();
    packet.extend(CANCEL_REQUEST.to_be_bytes());
    packet.extend(key.pid.to_be_bytes());
    packet.extend(&key.secret);
    stream.write_all(&packet).await?;
    stream.flush().await?;
    match stream.read(&mut [0; 64]).await {
        // Postgres closes without a TLS farewell.
        Err(why) if why.kind() != std::io::ErrorKind::UnexpectedEof => Err(why),
        _ => Ok(()),
    }
}

/// Does not tell by its time how much of a guess was right.
fn is_equal(ours: &[u8], guess: &[u8]) -> bool {
    ours.len() == guess.len() && ours.iter().zip(guess).fold(0, |differs, (a, b)| differs | (a ^ b)) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_names_its_session_until_the_lease_ends() {
        for length in [4, 32, 256] {
            let (keys, session) = (CancelKeys::default(), Arc::new(Signals::default()));
            let lease = keys.issue(NodeId::from_u128(7), length, session.clone());
            let key = lease.key().clone();
            assert_eq!(NodeTag::of_session(key.pid), NodeTag::of(NodeId::from_u128(7)));
            assert_eq!(key.secret.len(), length);
            assert!(Arc::ptr_eq(&keys.session(&key).unwrap(), &session));
            let mut wrong = key.clone();
            wrong.secret[length - 1] ^= 1;
            assert!(keys.session(&wrong).is_none());
            let mut done = session.ask_cancel();
            drop(lease);
            assert!(keys.issued().is_empty());
            assert_eq!(done.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
        }
    }

    #[test]
    fn a_cancel_request_that_has_given_up_hits_nothing() {
        let session = Signals::default();
        drop(session.ask_cancel());
        assert!(session.take_cancels().is_empty());
    }
}
