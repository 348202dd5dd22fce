//! Offers the Unix socket of a guest's Postgres in the member's run directory, so that `pgstead psql --superuser` works as in a container.

use super::link::{Call, Lane, Link};
use crate::instance::InstanceConfig;
use crate::vm::wire::Ask;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::task::JoinSet;

const SESSIONS_MAX: usize = 16;

/// Only root is let in, because Postgres sees root as the peer. The sessions end with this future.
pub async fn serve(config: &InstanceConfig, link: Arc<Link>) -> io::Result<()> {
    crate::atomic_files::remove(&config.socket())?;
    let run_dir = pgstead_nofollow::open_dir(&config.run_dir)?;
    let listener = UnixListener::bind(format!("/proc/self/fd/{}/.s.PGSQL.{}", run_dir.as_raw_fd(), config.port))?;
    let mut sessions = JoinSet::new();
    loop {
        let (mut client, _) = listener.accept().await?;
        while sessions.try_join_next().is_some() {}
        if sessions.len() >= SESSIONS_MAX || !client.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
            continue;
        }
        let link = Arc::clone(&link);
        sessions.spawn(async move {
            let mut stream = None;
            if let (Ok(_), Some(mut guest)) =
                (link.call_on(&mut stream, Call::new(Lane::Asks, Ask::Tunnel)).await, stream)
            {
                let _closed = tokio::io::copy_bidirectional(&mut client, &mut guest).await;
            }
        });
    }
}
