//! Passes the listening sockets and the directory's lock to the next process, by `SCM_RIGHTS`. The sockets stay open throughout, so the
//! kernel refuses no connection.
//!
//! 1. The old process sends the addresses, one descriptor for each, and the lock. It still accepts.
//! 2. The new process says `READY`.
//! 3. The old process says `YOURS`.
//!
//! The successful write of `YOURS` decides. Before it, the old process has changed nothing, and the new one has accepted nothing.

use crate::processes::{read_message, write_message};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, UnixStream};
use tokio::time::timeout;

const READY: u8 = b'R';
const YOURS: u8 = b'Y';

/// The old process's part. After `Ok` it must stop accepting. After an error it serves on.
pub async fn give(
    stream: &mut UnixStream,
    sockets: BTreeMap<String, OwnedFd>,
    lock: OwnedFd,
    deadline: Duration,
) -> io::Result<()> {
    let offer = async {
        write_message(stream, &Vec::from_iter(sockets.keys())).await?;
        for descriptor in sockets.values().chain([&lock]) {
            send_descriptor(stream, descriptor.as_fd()).await?;
        }
        stream.read_u8().await
    };
    if timeout(deadline, offer).await?? != READY {
        return Err(ErrorKind::InvalidData.into());
    }
    // The other process has read everything, so this write cannot block.
    stream.write_all(&[YOURS]).await
}

/// The new process's part. Returns the sockets by address, and the lock.
pub async fn take(stream: &mut UnixStream, deadline: Duration) -> io::Result<(BTreeMap<String, TcpListener>, OwnedFd)> {
    let taken = timeout(deadline, receive_offer(stream)).await??;
    stream.write_all(&[READY]).await?;
    let answer = match timeout(deadline, stream.read_u8()).await {
        Ok(answer) => answer?,
        Err(elapsed) => {
            // After this shutdown the other process's write fails. A write that came just before it can still be read.
            rustix::net::shutdown(&*stream, rustix::net::Shutdown::Read)?;
            let mut byte = [0];
            if rustix::io::read(&*stream, &mut byte) != Ok(1) {
                return Err(elapsed.into());
            }
            byte[0]
        }
    };
    if answer == YOURS { Ok(taken) } else { Err(ErrorKind::InvalidData.into()) }
}

async fn receive_offer(stream: &mut UnixStream) -> io::Result<(BTreeMap<String, TcpListener>, OwnedFd)> {
    let addresses: Vec<String> = read_message(stream).await?;
    let mut sockets = BTreeMap::new();
    for address in addresses {
        // The socket is non-blocking already, because both processes share that flag.
        sockets.insert(address, TcpListener::from_std(receive_descriptor(stream).await?.into())?);
    }
    Ok((sockets, receive_descriptor(stream).await?))
}

/// Each descriptor travels with one byte, so the number of clusters meets no limit of a message.
async fn send_descriptor(stream: &UnixStream, descriptor: BorrowedFd<'_>) -> io::Result<()> {
    let send = || {
        let descriptors = [descriptor];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        rustix::net::sendmsg(stream, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    };
    stream.async_io(Interest::WRITABLE, send).await
}

async fn receive_descriptor(stream: &UnixStream) -> io::Result<OwnedFd> {
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        rustix::net::recvmsg(stream, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let descriptor = control.drain().find_map(|message| match message {
            RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
            _ => None,
        });
        descriptor.ok_or_else(|| io::Error::other("a socket did not arrive"))
    };
    stream.async_io(Interest::READABLE, receive).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    const LONG: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(50);

    fn listening(count: usize) -> (BTreeMap<String, OwnedFd>, OwnedFd) {
        let bind = |_| {
            let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            (socket.local_addr().unwrap().to_string(), socket.into())
        };
        ((0..count).map(bind).collect(), tempfile::tempfile().unwrap().into())
    }

    #[tokio::test]
    async fn a_queued_connection_reaches_the_new_process() {
        // More than the 253 descriptors that one message can carry.
        let (sockets, lock) = listening(300);
        let address = sockets.keys().next_back().unwrap().clone();
        let client = TcpStream::connect(&address).await.unwrap();
        let (mut old, mut new) = UnixStream::pair().unwrap();
        let (given, taken) = tokio::join!(give(&mut old, sockets, lock, LONG), take(&mut new, LONG));
        given.unwrap();
        let (sockets, _) = taken.unwrap();
        assert_eq!(sockets.len(), 300);
        assert_eq!(sockets[&address].accept().await.unwrap().1, client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn the_old_process_serves_on_if_the_new_one_dies_or_hangs() {
        for (says_ready, hangs) in [(false, false), (true, false), (false, true)] {
            let (sockets, lock) = listening(2);
            let (mut old, mut new) = UnixStream::pair().unwrap();
            let successor = async move {
                receive_offer(&mut new).await.unwrap();
                if says_ready {
                    new.write_all(&[READY]).await.unwrap();
                    rustix::net::shutdown(&new, rustix::net::Shutdown::Both).unwrap();
                }
                hangs.then_some(new)
            };
            let (given, _open) = tokio::join!(give(&mut old, sockets, lock, SHORT), successor);
            assert!(given.is_err(), "{says_ready} {hangs}");
        }
    }

    #[tokio::test]
    async fn a_late_decision_fails_after_the_new_process_has_given_up() {
        let (mut old, mut new) = UnixStream::pair().unwrap();
        write_message(&mut old, &Vec::<String>::new()).await.unwrap();
        send_descriptor(&old, tempfile::tempfile().unwrap().as_fd()).await.unwrap();
        assert_eq!(take(&mut new, SHORT).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(old.write_all(&[YOURS]).await.is_err());
    }

    #[tokio::test]
    async fn the_new_process_takes_nothing_from_one_that_dies_midway() {
        let (mut old, mut new) = UnixStream::pair().unwrap();
        write_message(&mut old, &["127.0.0.1:1"]).await.unwrap();
        drop(old);
        assert!(take(&mut new, LONG).await.is_err());
    }
}
