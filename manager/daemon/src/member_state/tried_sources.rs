//! The standbys from which this node's members were copied lately. A restarted daemon forgets them.

use pgstead_types::{MemberId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A member copies from each standby once in this time. A second copy means that the first one failed, or did not help.
const TRIED_FOR: Duration = Duration::from_secs(3600);

/// When each member last copied from each standby. Clones share the times.
#[derive(Clone, Default)]
pub struct TriedSources(Arc<Mutex<BTreeMap<(MemberId, MemberId), Tick>>>);

impl TriedSources {
    pub fn note(&self, member: MemberId, source: MemberId) {
        self.0.lock().expect("nothing panics while it holds the sources").insert((member, source), Tick::now());
    }

    pub fn contains(&self, member: MemberId, source: MemberId) -> bool {
        let mut tried = self.0.lock().expect("nothing panics while it holds the sources");
        tried.retain(|_, at| Tick::now().since(*at) < TRIED_FOR);
        tried.contains_key(&(member, source))
    }
}
