//! Keeps the routes on disk, in a task of its own: a stalled disk must not delay the next routes.
//! The file has all routes in its first line. A large file gets changes appended, until they outweigh that line.

use crate::state_dir::{StateDir, StateDirError};
use pgstead_types::routes::changes::RouteSet;
use std::fs::File;
use std::sync::Arc;
use tokio::sync::watch;

/// A file of up to this size is replaced at each change. That costs no more than the sync, and gateways of earlier builds can read it.
const REPLACED_BYTES_MAX: usize = 64 << 10;

struct Saved {
    routes: RouteSet,
    file: File,
    /// The bytes that may still be appended.
    room_bytes: usize,
}

/// After an error the next save replaces the file, because it may end in half a line.
fn save(state_dir: &StateDir, saved: Option<Saved>, mut routes: RouteSet) -> Result<Option<Saved>, StateDirError> {
    if !state_dir.is_locked() {
        return Ok(None);
    }
    // A line that is down now may have healed when the routes are loaded.
    routes.network.lines = Default::default();
    if let Some(mut saved) = saved {
        if saved.routes == routes {
            return Ok(Some(Saved { routes, ..saved }));
        }
        if let Some(line) = routes.change_line(&saved.routes).filter(|line| line.len() <= saved.room_bytes) {
            state_dir.append(&mut saved.file, &line)?;
            return Ok(Some(Saved { routes, file: saved.file, room_bytes: saved.room_bytes - line.len() }));
        }
    }
    let line = routes.whole_line();
    let room_bytes = if line.len() > REPLACED_BYTES_MAX { line.len() } else { 0 };
    Ok(state_dir.save(&line)?.map(|file| Saved { routes, file, room_bytes }))
}

/// Saves the newest routes whenever there are newer ones, and the last ones before it ends.
pub async fn save_each(state_dir: Arc<StateDir>, mut newest: watch::Receiver<Option<RouteSet>>) {
    let mut saved = None;
    while newest.changed().await.is_ok() {
        let Some(routes) = newest.borrow_and_update().clone() else { continue };
        let (state_dir, before) = (state_dir.clone(), saved.take());
        match tokio::task::spawn_blocking(move || save(&state_dir, before, routes)).await {
            Ok(Ok(next)) => saved = next,
            Ok(Err(why)) => {
                let cause = std::error::Error::source(&why).map(ToString::to_string);
                tracing::error!(%why, cause, "cannot save the routes; a restart without the daemon would serve older routes");
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::network::directory::DirectoryCluster;
    use pgstead_types::{ClusterId, Epoch};

    #[test]
    fn changes_are_appended_until_they_outweigh_the_routes_and_half_a_line_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let (state, path) = (StateDir::open(dir.path()).unwrap(), dir.path().join("routes.json"));
        let (mut routes, mut saved) = (RouteSet::default(), None);
        let mut change = |count: u128| {
            routes.revision += 1;
            let cluster = DirectoryCluster { epoch: Epoch(routes.revision), ..Default::default() };
            routes.network.directory.clusters.extend((0..count).map(|id| (ClusterId::from_u128(id), cluster.clone())));
            saved = save(&state, saved.take(), routes.clone()).unwrap();
            assert_eq!(state.load().as_ref(), Some(&routes));
            std::fs::read(&path).unwrap()
        };
        let [whole, one_more, many_more, replaced] = [1000, 1, 600, 600].map(&mut change);
        assert!(one_more.starts_with(&whole) && one_more.len() < whole.len() + 500);
        assert!(many_more.starts_with(&one_more) && replaced.len() == whole.len());
        std::fs::write(&path, &many_more[..many_more.len() - 9]).unwrap();
        assert_eq!(state.load().unwrap().revision, 2);
    }
}
