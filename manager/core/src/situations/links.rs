//! Chooses a link's next job, and turns the job's result into a change of the record.

use pgstead_types::links::{Job, JobDone, Link, LinkChange, LinkState, Side};
use pgstead_types::record::Record;

/// The record keeps this many characters of a failure.
const FAILURE_CHARS_MAX: usize = 4000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LinkOrder {
    Run(Job),
    Record(LinkChange),
    Wait,
}

/// `prepared` is the revision for which the caller's last job was a successful [`Job::Prepare`].
pub fn decide_link(record: &Record, link: &Link, prepared: Option<u64>) -> LinkOrder {
    let is_ready = |side| {
        let cluster = link.cluster_on(side).and_then(|id| record.clusters.get(&id));
        cluster.is_none_or(|cluster| cluster.is_confirmed())
    };
    LinkOrder::Run(match link.state {
        LinkState::Removing { .. } => Job::Remove,
        // A slot without a subscriber would fill the publisher's disk.
        _ if record.has_deleted_side(link) => return LinkOrder::Record(LinkChange::Remove { id: link.id }),
        LinkState::Publishing if is_ready(Side::From) => Job::Publish,
        LinkState::Subscribing { after } if is_ready(Side::To) => Job::Subscribe { after },
        LinkState::Publishing | LinkState::Published | LinkState::Subscribing { .. } => return LinkOrder::Wait,
        LinkState::Copying | LinkState::Following | LinkState::Promoted => Job::Watch,
        LinkState::Preparing { way_back } => Job::Prepare { way_back },
        LinkState::Fenced { way_back } if prepared == Some(link.revision - 1) => Job::CutOver { way_back },
        // Clients are locked out, and the state of the earlier attempt is unknown.
        LinkState::Fenced { .. } => {
            let why = "the cutover was interrupted by a change of the controller or of a leader".to_string();
            return LinkOrder::Record(LinkChange::Fail { id: link.id, revision: link.revision, why });
        }
        LinkState::Opening => Job::Open,
    })
}

/// `None` if the same job is to run again.
pub fn on_job_ended(link: &Link, result: &Result<JobDone, String>) -> Option<LinkChange> {
    let (id, revision) = (link.id, link.revision);
    let advance = |published| Some(LinkChange::Advance { id, revision, published });
    match (result, link.state) {
        (Ok(JobDone::Published(publication)), _) => advance(Some(publication.clone())),
        (Ok(JobDone::Seen(seen)), LinkState::Copying)
            if seen.tables_ready == seen.tables && seen.stopped.is_none() && !seen.is_disconnected =>
        {
            advance(None)
        }
        (Ok(JobDone::Seen(_)), _) => None,
        (Ok(JobDone::Done), _) | (Err(_), LinkState::Removing { forced: true }) => advance(None),
        (Err(_), LinkState::Copying | LinkState::Following | LinkState::Promoted | LinkState::Opening) => None,
        (Err(why), _) => {
            let why: String = why.chars().take(FAILURE_CHARS_MAX).collect();
            (link.failure.as_ref() != Some(&why)).then_some(LinkChange::Fail { id, revision, why })
        }
    }
}
