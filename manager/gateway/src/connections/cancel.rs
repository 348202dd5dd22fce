//! Cancel keys. A client gets a key of the gateway's own making; a CancelRequest that names it is sent on to the
//! session's member with the member's key. Keys are known to the gateway that issued them and to no other.

use super::member::{self, Member};
use super::sockets;
use crate::checks::commit_watch::{CommitWatch, Delivery};
use crate::protocol::startup::CancelKey;
use crate::protocol::wire::CANCEL_REQUEST;
use crate::tls::provider::fill_random;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

/// A member that does not take a cancel within this is as good as gone.
const DELIVERY_DEADLINE: Duration = Duration::from_secs(5);

/// A backend ignores a cancel that arrives before it has read its statement, so a second one follows after this time.
const SECOND_CANCEL_AFTER: Duration = Duration::from_millis(300);

/// All keys in use.
#[derive(Clone, Default)]
pub struct CancelKeys(Arc<Mutex<HashMap<u32, Issued>>>);

struct Issued {
    secret: Vec<u8>,
    theirs: CancelKey,
    member: Member,
    watch: Arc<CommitWatch>,
}

impl CancelKeys {
    fn issued(&self) -> std::sync::MutexGuard<'_, HashMap<u32, Issued>> {
        self.0.lock().expect("no code panics while it holds this lock")
    }

    /// Sends a client's cancel on, if the key is one of ours. The protocol has no answer to it, so neither has this.
    pub async fn forward(&self, key: CancelKey) {
        let (member, theirs, watch) = {
            let issued = self.issued();
            let Some(found) = issued.get(&key.pid).filter(|found| is_equal(&found.secret, &key.secret)) else {
                tracing::info!("a cancel request names no session of this gateway; ignored");
                return;
            };
            (found.member.clone(), found.theirs.clone(), found.watch.clone())
        };
        watch.on_cancel_begins();
        watch.on_cancel_ends(forward(&member, &theirs, || watch.try_cancel_leaves()).await);
    }

    #[cfg(test)]
    fn in_use(&self) -> usize {
        self.issued().len()
    }
}

/// `may_leave` is asked when the connection is ready.
async fn forward(member: &Member, key: &CancelKey, may_leave: impl FnOnce() -> bool) -> Delivery {
    let name = &member.endpoint.member;
    let mut stream = match member::connect(member).await {
        Ok(stream) => stream,
        Err(why) => {
            tracing::warn!(member = %name, %why, "a cancel request could not be forwarded");
            return Delivery::NotSent;
        }
    };
    // Before the first byte leaves: from here on a success may be that of a cancelled wait.
    if !may_leave() {
        return Delivery::NotSent;
    }
    match tokio::time::timeout(DELIVERY_DEADLINE, deliver(&mut stream, key)).await {
        Ok(Ok(())) => Delivery::Delivered,
        Ok(Err(why)) => {
            tracing::warn!(member = %name, %why, "a cancel request was forwarded, but may not have arrived");
            Delivery::Unknown
        }
        Err(_) => {
            tracing::warn!(member = %name, "a cancel request timed out");
            Delivery::Unknown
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

/// Replaces the member's cancel key by the gateway's own, once per session.
pub struct KeySwap {
    keys: CancelKeys,
    member: Member,
    watch: Arc<CommitWatch>,
    lease: KeyLease,
}

impl std::fmt::Debug for KeySwap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "KeySwap for {}", self.member.endpoint.member)
    }
}

/// Keeps a session's key valid; held by the session.
#[derive(Clone, Default)]
pub struct KeyLease(Arc<Mutex<Option<(CancelKeys, u32)>>>);

impl KeyLease {
    /// The session is over: its key names nothing any more. Returns its backend, if the login had finished.
    pub fn end(&self) -> Option<Backend> {
        let (keys, pid) = self.0.lock().expect("no code panics while it holds this lock").take()?;
        let Issued { member, theirs, .. } = keys.issued().remove(&pid)?;
        Some(Backend { member, key: theirs })
    }
}

/// The Postgres process of a session whose relay has ended.
pub struct Backend {
    member: Member,
    key: CancelKey,
}

impl Backend {
    /// Makes a busy backend exit. Postgres notices a lost client only when it writes, and would commit first.
    /// The cancel makes it write an error. After a reset that write fails, so it runs none of the statements that it has queued.
    pub async fn stop(self, connection: TcpStream) {
        sockets::reset(connection);
        forward(&self.member, &self.key, || true).await;
        tokio::time::sleep(SECOND_CANCEL_AFTER).await;
        forward(&self.member, &self.key, || true).await;
    }
}

impl KeySwap {
    pub fn new(keys: &CancelKeys, member: Member, watch: Arc<CommitWatch>, lease: KeyLease) -> Self {
        Self { keys: keys.clone(), member, watch, lease }
    }

    /// Rewrites a BackendKeyData body in place: our key is as long as the member's, as the protocol version demands.
    pub fn replace(self, body: &mut [u8]) -> Result<(), ()> {
        let (pid, secret) = body.split_first_chunk_mut::<4>().ok_or(())?;
        if !(4..=crate::protocol::startup::CANCEL_SECRET_BYTES_MAX).contains(&secret.len()) {
            return Err(());
        }
        let theirs = CancelKey { pid: u32::from_be_bytes(*pid), secret: secret.to_vec() };
        fill_random(secret);
        let mut issued = self.keys.issued();
        let ours = loop {
            let mut candidate = [0; 4];
            fill_random(&mut candidate);
            // Process numbers are positive; some clients read them as signed.
            let candidate = u32::from_be_bytes(candidate) & 0x7fff_ffff;
            if candidate != 0 && !issued.contains_key(&candidate) {
                break candidate;
            }
        };
        *pid = ours.to_be_bytes();
        issued.insert(ours, Issued { secret: secret.to_vec(), theirs, member: self.member, watch: self.watch });
        drop(issued);
        *self.lease.0.lock().expect("no code panics while it holds this lock") = Some((self.keys, ours));
        Ok(())
    }

    #[cfg(test)]
    pub fn for_tests(keys: &CancelKeys) -> Self {
        Self::new(keys, Member::for_tests(), Arc::default(), KeyLease::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_never_sees_the_members_key() {
        for length in [4, 32, 256] {
            let keys = CancelKeys::default();
            let theirs = [vec![0, 0, 0, 9], vec![7; length]].concat();
            let mut body = theirs.clone();
            let swap = KeySwap::for_tests(&keys);
            let lease = swap.lease.clone();
            swap.replace(&mut body).unwrap();
            assert_ne!(body, theirs);
            assert_eq!(body.len(), theirs.len());
            let ours = u32::from_be_bytes(body[..4].try_into().unwrap());
            assert_eq!(keys.issued()[&ours].theirs, CancelKey { pid: 9, secret: vec![7; length] });
            assert!(is_equal(&keys.issued()[&ours].secret, &body[4..]));
            lease.end();
            assert_eq!(keys.in_use(), 0);
        }
    }

    #[test]
    fn a_key_of_an_impossible_length_is_refused() {
        for length in [0, 3, 7, 261] {
            assert_eq!(KeySwap::for_tests(&CancelKeys::default()).replace(&mut vec![1; length]), Err(()));
        }
    }
}
