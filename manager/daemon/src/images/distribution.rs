//! The task that makes this node's store follow the record. It fetches every image ahead of need, so that no failover waits for one.

use super::fetching::{Fetch, Fetched, is_complete, rank_sources};
use super::handle::Images;
use super::sweeping::{self, AGAIN_LATER, AGAIN_SOON};
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::network::peers::Peers;
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::Tick;
use pgstead_types::images::Image;
use pgstead_types::record::Record;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// A restarted daemon's record may be older than its images. It has caught up this long after it has found a controller.
const CATCH_UP: Duration = Duration::from_secs(60);
/// The first failures are common while a node restarts. This many are reported.
const FAILURES_REPORTED: u32 = 3;
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_LONGEST: Duration = Duration::from_secs(60);

pub struct Distribution {
    pub images: Images,
    pub consensus: Consensus<TokioRuntime>,
    pub peers: Peers,
    pub instances: Instances,
    pub reports: Reports,
    /// The directory of the members' notes.
    pub notes: PathBuf,
}

/// The tries for one missing image.
struct Tries {
    failed: u32,
    next: Tick,
}

impl Distribution {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => {}
            () = self.follow_record() => {}
        }
    }

    async fn follow_record(&self) {
        let mut watched = self.consensus.watch_record();
        let mut tries = BTreeMap::new();
        // A store that begins empty has nothing that a stale record could miss.
        let (mut is_current, mut controller_since) = (!self.images.directory.exists(), None);
        let mut record = watched.get();
        loop {
            let now = Tick::now();
            controller_since = self.consensus.leadership().leader.map(|_| controller_since.unwrap_or(now));
            is_current |= controller_since.is_some_and(|since| now.since(since) >= CATCH_UP);
            // The sweep comes first, because it makes room.
            let sweep_in = if is_current { self.sweep().await } else { Some(CATCH_UP / 6) };
            let fetch_in = self.fetch_next(&record, &mut tries).await;
            let wait = sweep_in.into_iter().chain(fetch_in).min();
            let differs = |next: &Record| !next.images.same_as(&record.images) && next.images != record.images;
            tokio::select! {
                changed = watched.wait_until(|next| differs(next)) => if changed.is_err() { return },
                () = self.images.look_again.notified() => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
            }
            // An operator who removes an image wants the space now.
            let latest = watched.get();
            if record.images.keys().any(|name| !latest.images.contains_key(name)) {
                self.images.spare_for(None);
            }
            record = latest;
        }
    }

    async fn sweep(&self) -> Option<Duration> {
        let (images, consensus) = (self.images.clone(), self.consensus.clone());
        let (notes, instances) = (self.notes.clone(), self.instances.clone());
        let sweep = move || sweeping::sweep(&images, || consensus.record(), consensus.node(), &notes, &instances);
        let swept = tasks::spawn_blocking(sweep).await.map_err(anyhow::Error::from).flatten();
        swept.unwrap_or_else(|error| {
            tracing::warn!(error = format!("{error:#}"), "cannot remove unused images");
            Some(AGAIN_LATER)
        })
    }

    /// Tries the most urgent image that is due. Returns the time until the next try, if an image was missing.
    async fn fetch_next(&self, record: &Record, tries: &mut BTreeMap<String, Tries>) -> Option<Duration> {
        let missing = self.list_missing(record);
        tries.retain(|digest, _| missing.iter().any(|image| image.digest == *digest));
        self.images.failures.send_if_modified(|failures| {
            failures
                .extract_if(.., |digest, _| !tries.contains_key(digest) || self.images.runtimes.has_image(digest))
                .count()
                > 0
        });
        if missing.is_empty() {
            return None;
        }
        if self.images.runtimes.refusal().await.is_some() {
            return Some(RETRY_LONGEST);
        }
        let now = Tick::now();
        let Some(image) =
            missing.into_iter().find(|image| tries.get(&image.digest).is_none_or(|tries| tries.next <= now))
        else {
            return tries.values().map(|tries| tries.next.since(now)).min();
        };
        let Some(me) = record.nodes.get(&self.consensus.node()) else { return Some(AGAIN_SOON) };
        let likely = Vec::from_iter([image.added_on].into_iter().chain(self.consensus.leadership().leader));
        let sources = rank_sources(record.nodes.values(), me, &likely, now.as_millis());
        let fetch = Fetch { images: &self.images, peers: &self.peers, record, sources };
        let mut watched = self.consensus.watch_record();
        tokio::select! {
            fetched = fetch.run(image) => {
                self.note_try(record, image, fetched, tries.entry(image.digest.clone()).or_insert(Tries { failed: 0, next: now }));
            }
            Ok(_) = watched.wait_until(|next| !next.images.contains_key(&image.name)) => {}
        }
        Some(Duration::ZERO)
    }

    fn note_try(&self, record: &Record, image: &Image, fetched: anyhow::Result<Fetched>, tries: &mut Tries) {
        tries.next = Tick::now() + RETRY_FIRST;
        let why = match fetched {
            Ok(Fetched::SourcesBusy) => return,
            Ok(Fetched::Complete) => {
                tracing::info!(image = %image.name, digest = %image.digest, "the image has arrived");
                self.images.failures.send_modify(|failures| drop(failures.remove(&image.digest)));
                return record
                    .held_on(self.consensus.node())
                    .for_each(|(_, member)| self.reports.look_again(member.id));
            }
            Err(error) => format!("{error:#}"),
        };
        tries.next = Tick::now() + calc_pause(tries.failed);
        tries.failed += 1;
        if tries.failed.is_power_of_two() {
            tracing::warn!(image = %image.name, attempt = tries.failed, error = why, "cannot fetch the image");
        }
        // With its root in place, the image lacks only a layer that was found damaged. Members do not need that.
        if tries.failed >= FAILURES_REPORTED && !self.images.runtimes.has_image(&image.digest) {
            self.images.failures.send_if_modified(|all| all.insert(image.digest.clone(), why.clone()) != Some(why));
        }
    }

    /// The images of this node's members come first. Then the older come first, because they are the bases of deltas.
    fn list_missing<'a>(&self, record: &'a Record) -> Vec<&'a Image> {
        let node = self.consensus.node();
        let fitting = record.images.values().filter(|image| image.architecture == pgstead_images::host_architecture());
        let mut missing = Vec::from_iter(fitting.filter(|image| !is_complete(self.images.store(), image)));
        missing.sort_by_cached_key(|image| {
            let mut users = record.users_of_image(&image.name);
            let is_needed = users.any(|cluster| cluster.members.values().any(|member| member.node == node));
            (self.images.runtimes.has_image(&image.digest), !is_needed, image.added_at)
        });
        missing
    }
}

fn calc_pause(failed_before: u32) -> Duration {
    RETRY_FIRST.saturating_mul(2_u32.saturating_pow(failed_before)).min(RETRY_LONGEST)
}
