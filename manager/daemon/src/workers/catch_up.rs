//! On a keeper: the frames that bring a new subscriber's common part up to date. Subscribers share them.
//!
//! The workers of a lost keeper resume from hundreds of revisions. An encoding for each would hold up the open streams until their workers
//! gave up and subscribed too. So a worker gets the last 1, 2, 4, 8 or more changes: at most twice as many as it lacks.

use bytes::Bytes;
use pgstead_types::record::excerpt::{CommonChange, Feed, FrameKind, frame};
use serde::Serialize;
use std::collections::BTreeMap;

/// A frame is encoded again when one entry for this many of its own has changed. Until then, a second frame has those entries.
const ENTRIES_PER_OUTDATED: usize = 8;

/// The last encoding for each number of changes. `None` stands for the whole common part.
#[derive(Default)]
pub(super) struct CatchUps(BTreeMap<Option<usize>, Encoded>);

struct Encoded {
    /// The first frame has the changes between these two revisions, and the second one those up to `newest`.
    since: Option<u64>,
    revision: u64,
    newest: u64,
    frames: Vec<Bytes>,
}

impl CatchUps {
    /// At most two frames, for a worker that has the revision `since` or no excerpt.
    pub fn frames(&mut self, feed: &Feed, since: Option<u64>) -> Vec<Bytes> {
        let (record, revision) = (feed.record(), feed.record().revision);
        let size = since.and_then(|since| feed.count_since(since)).map(usize::next_power_of_two);
        let outdated_max = size.unwrap_or(record.nodes.len() + record.clusters.len()) / ENTRIES_PER_OUTDATED;
        if let Some(kept) = self.0.get_mut(&size)
            && kept.since <= since
            && feed.count_since(kept.revision).is_some_and(|outdated| outdated <= outdated_max)
        {
            if kept.newest != revision {
                kept.frames.truncate(1);
                kept.frames.extend(feed.common_since(kept.revision).as_ref().map(common_frame));
                kept.newest = revision;
            }
            return kept.frames.clone();
        }
        let since = size.map(|size| feed.revision_before(size)).min(since);
        let change = since.and_then(|since| feed.common_since(since)).unwrap_or_else(|| feed.whole_common());
        let frames = vec![common_frame(&change)];
        self.0.insert(size, Encoded { since, revision, newest: revision, frames: frames.clone() });
        frames
    }
}

pub(super) fn json(of: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(of).expect("our types have string keys and serializers that cannot fail")
}

pub(super) fn common_frame(change: &CommonChange) -> Bytes {
    frame(FrameKind::Common, &zstd::bulk::compress(&json(change), 1).expect("zstd sizes its buffer for any input"))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::NodeId;
    use pgstead_types::record::excerpt::{FrameReader, Subscription, Update};
    use pgstead_types::record::{NodeRecord, Record};
    use std::sync::Arc;

    /// Adds a node in the next revision.
    fn grow(feed: &mut Feed) {
        let mut record = Record::clone(feed.record());
        record.revision += 1;
        let id = NodeId::from_u128(1000 + u128::from(record.revision));
        let node = NodeRecord { id, ..record.nodes.values().next().unwrap().clone() };
        record.nodes.insert(id, node);
        feed.advance(&Arc::new(record));
    }

    fn decode(frame: &Bytes) -> CommonChange {
        let mut reader = FrameReader::default();
        reader.push(frame);
        let (_, payload) = reader.next_frame().unwrap().unwrap();
        serde_json::from_slice(&zstd::decode_all(payload).unwrap()).unwrap()
    }

    fn updated(held: &Record, feed: &Feed, common: Vec<CommonChange>) -> Record {
        let (_, own) = feed.subscribe(NodeId::from_u128(1), &Subscription::after(held, None));
        held.updated(&Update { common, own: Some(own), mark: feed.mark(Default::default()) }).unwrap()
    }

    #[test]
    fn workers_at_many_revisions_share_a_few_encodings_while_the_record_changes() {
        let mut feed = Feed::new(Arc::new(pgstead_api::fake::record()));
        let mut workers = vec![Record::default(); 8];
        for _ in 0..128 {
            workers.push(updated(&Record::default(), &feed, vec![feed.whole_common()]));
            grow(&mut feed);
        }
        // The map holds the frames, so that no address is used twice.
        let (mut catch_ups, mut encoded) = (CatchUps::default(), BTreeMap::new());
        for (number, held) in workers.iter().enumerate() {
            if number % 4 == 0 {
                grow(&mut feed);
            }
            let frames = catch_ups.frames(&feed, held.is_excerpt().then_some(held.revision));
            let common = Vec::from_iter(frames.iter().map(decode));
            let sent: usize = common.iter().map(|change| change.nodes.len()).sum();
            let lacking = feed.record().nodes.len() - held.nodes.len();
            assert!(frames.len() <= 2 && sent <= 3 * lacking, "{sent} entries for {lacking}");
            assert_eq!(common[0].is_whole, !held.is_excerpt());
            assert!(updated(held, &feed, common).nodes == feed.record().nodes, "worker {number}");
            encoded.extend(frames.into_iter().map(|frame| (frame.as_ptr().addr(), frame)));
        }
        let entries: usize = encoded.values().map(|frame| decode(frame).nodes.len()).sum();
        // An encoding for each revision would have about 10,000.
        assert!(entries < 2000, "{entries}");
    }
}
