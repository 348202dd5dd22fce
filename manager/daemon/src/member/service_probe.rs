//! The task that finds out whether a member could serve a new client. It shares nothing with the member's loop but the latest report, so
//! it goes on while that loop hangs on a disk or runs a long step.

use super::checks::flushes::FlushWatch;
use super::checks::logins::LoginWatch;
use super::context::NodeContext;
use crate::member_state::latest_reports::{Reports, Service};
use pgstead_replication::AnyInstance;
use pgstead_types::report::PostgresSeen;
use pgstead_types::report::service::ServiceSeen;
use pgstead_types::{ClusterId, MemberId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

const LOOK_EVERY: Duration = Duration::from_secs(1);

pub struct ServiceProbe {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub context: Arc<NodeContext>,
    pub instance: Arc<AnyInstance>,
    pub reports: Reports,
}

impl ServiceProbe {
    /// Runs until the record no longer has the member, or until `stop`.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let (mut logins, mut flushes) = (LoginWatch::default(), FlushWatch::default());
        let wake = Arc::new(Notify::new());
        loop {
            let record = self.context.consensus.record();
            let Some(cluster) = record.clusters.get(&self.cluster).filter(|it| it.held(self.member).is_some()) else {
                return;
            };
            let seen = self.reports.get(self.member);
            match seen.filter(|seen| !matches!(seen.postgres, PostgresSeen::Down { .. } | PostgresSeen::Starting)) {
                Some(seen) => {
                    let (logins, finding) = logins.look(&self.context, &self.instance, cluster, &seen, &wake).await;
                    let pause_max = self.context.silence_allowed(&record);
                    let (flush, trouble) = flushes.look(&self.instance, cluster, &seen, pause_max, &wake);
                    let flush_us = flush.map(|flush| u64::try_from(flush.as_micros()).unwrap_or(u64::MAX));
                    self.reports.put_service(
                        self.member,
                        Service { seen: ServiceSeen { logins, flush_us, is_cut_off: false }, trouble, finding },
                    );
                }
                None => {
                    logins = LoginWatch::default();
                    flushes.forget_times();
                    self.reports.put_service(self.member, Service::default());
                }
            }
            drop(record);
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                () = wake.notified() => {}
                () = crate::host::pace::next_beat(LOOK_EVERY) => {}
            }
        }
    }
}
