//! Tells which WAL senders have heard nothing from their standbys. The sender of a far standby outlives a break of its line.

use pgstead_types::{Incarnation, Tick};
use std::collections::BTreeMap;
use std::time::Duration;

/// A standby replies every second. Its WAL sender counts as streaming for this long after the last reply.
const REPLY_TIME_MAX: Duration = Duration::from_secs(10);
/// Longer than any patience.
const KEPT_FOR: Duration = Duration::from_secs(600);

/// The last reply of each WAL sender, by pid, and when the probe first saw it. The time in a reply is the standby's, so it only tells
/// replies apart.
#[derive(Default)]
pub(crate) struct Replies(BTreeMap<i32, (Option<String>, Tick)>, BTreeMap<Incarnation, Tick>);

impl Replies {
    /// Keeps the time of each standby's last reply beyond the end of its sender. It takes the senders that [`Self::note`] has just seen.
    pub(crate) fn note_standbys(&mut self, senders: impl Iterator<Item = (i32, Incarnation)>, now: Tick) {
        self.1.retain(|_, at| now.since(*at) < KEPT_FOR);
        for (pid, standby) in senders {
            if let Some((Some(_), since)) = self.0.get(&pid) {
                let last = self.1.entry(standby).or_default();
                *last = (*last).max(*since);
            }
        }
    }

    pub(crate) fn of_standbys(&self) -> &BTreeMap<Incarnation, Tick> {
        &self.1
    }

    /// Takes the replies of all senders, and returns the pids of those whose standby has fallen silent.
    pub(crate) fn note(&mut self, replies: impl Iterator<Item = (i32, Option<String>)>, now: Tick) -> Vec<i32> {
        let with_time = |(pid, reply): (i32, Option<String>)| {
            let known = self.0.get(&pid).filter(|(known, _)| *known == reply);
            (pid, (reply, known.map_or(now, |(_, since)| *since)))
        };
        self.0 = replies.map(with_time).collect();
        self.0.iter().filter(|(_, (_, since))| now.since(*since) >= REPLY_TIME_MAX).map(|(pid, _)| *pid).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_is_silent_once_its_reply_has_not_changed_for_ten_seconds() {
        let mut replies = Replies::default();
        let mut note = |second: u64, of_two: &str| {
            let all = [(1, Some(second.to_string())), (2, Some(of_two.to_string()))];
            replies.note(all.into_iter(), Tick::from_millis(second * 1000))
        };
        assert_eq!([note(1, "a"), note(10, "a"), note(11, "a"), note(12, "b")], [vec![], vec![], vec![2], vec![]]);
    }
}
