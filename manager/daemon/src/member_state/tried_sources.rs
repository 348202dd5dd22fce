//! The standbys from which this node's members were copied lately. A restarted daemon forgets them.

use pgstead_types::{MemberId, Tick};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A member's sources are forgotten this long after its last copy. A second copy means that the first one failed, or did not help.
const TRIED_FOR: Duration = Duration::from_secs(3600);
/// Longer than any copy. The sources of a removed member are forgotten after this time.
const KEPT_MAX: Duration = Duration::from_secs(8 * 24 * 3600);

/// For each member and standby, the end of the member's last copy from any standby. Clones share the times.
#[derive(Clone, Default)]
pub struct TriedSources(Arc<Mutex<BTreeMap<(MemberId, MemberId), Tick>>>);

impl TriedSources {
    /// Notes the end of a copy. The earlier sources stay tried however long it took, so the member finally copies from the leader.
    pub fn note(&self, member: MemberId, source: MemberId, now: Tick) {
        let mut tried = self.0.lock().expect("nothing panics while it holds the sources");
        tried.iter_mut().filter(|((copier, _), _)| *copier == member).for_each(|(_, at)| *at = now);
        tried.insert((member, source), now);
    }

    pub fn contains(&self, member: MemberId, source: MemberId, now: Tick) -> bool {
        let mut tried = self.0.lock().expect("nothing panics while it holds the sources");
        // Another member's times stay for as long as its copy may be running.
        tried.retain(|(copier, _), at| now.since(*at) < if *copier == member { TRIED_FOR } else { KEPT_MAX });
        tried.contains_key(&(member, source))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_copy_does_not_make_an_earlier_source_untried() {
        let ([member, other, first, second], tried) = ([1, 2, 3, 4].map(MemberId::from_u128), TriedSources::default());
        let (begun, ended) = (Tick::from_millis(0), Tick::from_millis(0) + 3 * TRIED_FOR);
        tried.note(member, first, begun);
        assert!(!tried.contains(other, first, ended));
        tried.note(member, second, ended);
        let are_tried = |now| [first, second].map(|source| tried.contains(member, source, now));
        assert_eq!([are_tried(ended), are_tried(ended + TRIED_FOR)], [[true; 2], [false; 2]]);
    }
}
