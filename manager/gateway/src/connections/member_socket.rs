//! Connects to the Unix socket of a member on this host. Postgres owns the socket's directory, so no link in it is followed.
//! Otherwise one cluster could point the gateway at the socket of another cluster, or of any other program.

use super::quiet_socket::QuietSocket;
use rustix::fs::{FileType, Mode, OFlags};
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use tokio::net::UnixStream;

pub async fn connect(path: &Path) -> io::Result<QuietSocket> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = rustix::fs::open(directory, flags | OFlags::DIRECTORY, Mode::empty())?;
    let socket = rustix::fs::openat(&directory, name, flags, Mode::empty())?;
    if FileType::from_raw_mode(rustix::fs::fstat(&socket)?.st_mode) != FileType::Socket {
        return Err(io::Error::other("the path is a link or a file, not a socket"));
    }
    // The descriptor names the file that was checked, whatever happens to its path meanwhile.
    QuietSocket::new(UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[tokio::test]
    async fn a_link_in_place_of_the_socket_or_its_directory_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        std::fs::create_dir(at("run")).unwrap();
        let _listener = tokio::net::UnixListener::bind(at("run/socket")).unwrap();
        symlink(at("run/socket"), at("run/link")).unwrap();
        symlink(at("run"), at("linked")).unwrap();
        assert!(connect(&at("run/socket")).await.is_ok());
        assert!(connect(&at("run/link")).await.is_err());
        assert!(connect(&at("linked/socket")).await.is_err());
    }
}
