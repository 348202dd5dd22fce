//! Asks the controller for this node's leases, in a task that no report delays.

use crate::controller::ControllerHandle;
use crate::host::pace::next_beat;
use crate::lease::Leases;
use crate::member_state::latest_reports::Reports;
use crate::network::calls::Call;
use crate::network::peers::{Lane, PeerAddress, Peers};
use crate::tasks;
use pgstead_agent::renewal::{self, Renewal};
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::lease::LeaseGrant;
use pgstead_types::record::{Record, SITES};
use pgstead_types::{NodeId, Tick};
use tokio::sync::watch;

/// It shares the connection of the reports, so a new controller needs no further handshake. HTTP/2's flow control holds back only bodies.
pub const RENEW: Call<(), Option<LeaseGrant>> =
    Call::new(renewal::PATH, renewal::ANSWER_TIME_MAX).on(Lane::Report).plus_round_trips(1);

pub struct Renewer {
    pub consensus: Consensus<TokioRuntime>,
    pub controller: ControllerHandle,
    pub peers: Peers,
    pub reports: Reports,
    pub leases: Leases,
}

impl Renewer {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        let (mut records, mut leadership) = (self.consensus.watch_record(), self.consensus.watch_leadership());
        loop {
            let record = self.consensus.record();
            // With an older format, the request travels with a report.
            if let Some(controller) = self.consensus.leadership().leader.filter(|_| record.has_format(SITES)) {
                self.ask_if_due(&record, controller);
            }
            tokio::select! {
                () = crate::stop_signal::stopped(&mut stop) => return,
                changed = records.changed() => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
                () = next_beat(Renewal::calc_check_every(&record)) => {}
            }
        }
    }

    fn ask_if_due(&self, record: &Record, leader: NodeId) {
        let (me, sent) = (self.consensus.node(), Tick::now());
        let Some(address) = record.nodes.get(&leader) else { return };
        let is_counted = |member| self.reports.has_lease(member);
        if !self.leases.renewal().try_ask(record, (me, leader), sent, is_counted) {
            return;
        }
        let to = PeerAddress::from(address);
        let (controller, peers, leases) = (self.controller.clone(), self.peers.clone(), self.leases.clone());
        tasks::spawn(async move {
            let grant = if leader == me {
                controller.lease(me).await
            } else {
                let answer = peers.ask(&to, RENEW, &()).await;
                answer
                    .inspect_err(|error| tracing::debug!(%error, "cannot ask the controller for a lease"))
                    .ok()
                    .flatten()
            };
            leases.on_answer(sent, grant);
        });
    }
}
