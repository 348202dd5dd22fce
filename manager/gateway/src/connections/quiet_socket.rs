//! A Unix socket that wakes the gateway only for bytes to read. Linux reports room to write each time the peer reads from such a
//! socket, and tokio's `UnixStream` always asks for that report. It would wake the gateway once more for each request.

use rustix::io::Errno;
use rustix::net::{SendFlags, Shutdown};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::pipe::Receiver;

/// One task must do both the reads and the writes.
pub enum QuietSocket {
    /// Writes go straight to the kernel. A pipe's end is tokio's only safe type that waits for reads alone.
    HasRoom(Receiver),
    /// A write waits for room.
    Full(UnixStream),
    /// The runtime could not watch the socket, so it was closed.
    Closed,
}

impl QuietSocket {
    pub fn new(stream: UnixStream) -> io::Result<Self> {
        Receiver::from_owned_fd_unchecked(stream.into_std()?.into()).map(Self::HasRoom)
    }

    /// Changes between `HasRoom` and `Full`.
    fn switch(&mut self, context: &Context<'_>) -> io::Result<()> {
        // The runtime forgets a waiting read together with the old registration, so the task must poll it again.
        context.waker().wake_by_ref();
        *self = match std::mem::replace(self, Self::Closed) {
            Self::HasRoom(socket) => Self::Full(UnixStream::from_std(socket.into_nonblocking_fd()?.into())?),
            Self::Full(stream) => Self::new(stream)?,
            Self::Closed => Self::Closed,
        };
        Ok(())
    }
}

fn closed<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::NotConnected.into()))
}

impl AsyncRead for QuietSocket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::HasRoom(socket) => Pin::new(socket).poll_read(context, buffer),
            Self::Full(stream) => Pin::new(stream).poll_read(context, buffer),
            Self::Closed => closed(),
        }
    }
}

impl AsyncWrite for QuietSocket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if let Self::HasRoom(socket) = &*this {
            let sent = rustix::net::send(socket, bytes, SendFlags::NOSIGNAL);
            if sent != Err(Errno::AGAIN) {
                return Poll::Ready(sent.map_err(io::Error::from));
            }
            this.switch(context)?;
        }
        let Self::Full(stream) = &mut *this else { return closed() };
        let sent = ready!(Pin::new(stream).poll_write(context, bytes))?;
        Poll::Ready(this.switch(context).map(|()| sent))
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::HasRoom(socket) => Poll::Ready(rustix::net::shutdown(&*socket, Shutdown::Write).map_err(Into::into)),
            Self::Full(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Closed => closed(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// The events that this process's epoll sets watch on the socket.
    fn watched_events(socket: &QuietSocket) -> Vec<u32> {
        let QuietSocket::HasRoom(socket) = socket else { panic!("the socket still waits for room") };
        let inode = format!("ino:{:x}", rustix::fs::fstat(socket).unwrap().st_ino);
        let files = std::fs::read_dir("/proc/self/fdinfo").unwrap().flatten();
        let text: String = files.filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect();
        let watches = text.lines().filter(|line| line.starts_with("tfd:") && line.split(' ').any(|word| word == inode));
        watches.map(|line| u32::from_str_radix(line.split_whitespace().nth(3).unwrap(), 16).unwrap()).collect()
    }

    #[tokio::test]
    async fn it_asks_for_room_only_while_a_write_waits() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let mut ours = QuietSocket::new(ours).unwrap();
        let sent: Vec<u8> = (0..4_000_000_u32).map(|number| (number % 251) as u8).collect();
        let member = async {
            let mut received = Vec::new();
            theirs.read_to_end(&mut received).await.unwrap();
            theirs.write_all(b"done").await.unwrap();
            drop(theirs);
            received
        };
        let gateway = async {
            let mut answer = Vec::new();
            ours.write_all(&sent).await.unwrap();
            ours.shutdown().await.unwrap();
            ours.read_to_end(&mut answer).await.unwrap();
            answer
        };
        let (answer, received) = tokio::join!(gateway, member);
        assert!(answer == b"done" && received == sent);
        let (events, for_room) = (watched_events(&ours), rustix::event::epoll::EventFlags::OUT.bits());
        assert!(!events.is_empty() && events.iter().all(|events| events & for_room == 0), "{events:x?}");
        assert!(ours.write_all(b"late").await.is_err());
    }
}
