//! The daemon's knowledge of this node's gateway processes, and the sum of their reports. Pure.

use pgstead_gateway::processes::{Hello, Stage, Status};
use pgstead_replication::proc::ProcessId;
use pgstead_types::ClusterId;
use pgstead_types::network::dns::DnsSeen;
use pgstead_types::routes::GatewayReport;
use pgstead_types::routes::sessions::ParkReport;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Known {
    /// The number of its open connection to this daemon.
    pub connection: Option<u64>,
    pub hello: Hello,
    /// Its last status. `None` until it has answered the first routes.
    pub status: Option<Status>,
}

impl Known {
    pub fn stage(&self) -> Stage {
        self.status.as_ref().map_or(self.hello.stage, |status| status.stage)
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ProcessTable(pub BTreeMap<ProcessId, Known>);

impl ProcessTable {
    /// The connected process that accepts clients. For an instant of a handover two say so, and the younger one is right.
    pub fn serving(&self) -> Option<(ProcessId, &Known)> {
        let serving = self.in_stage(Stage::Serving).filter(|(_, known)| known.connection.is_some());
        serving.max_by_key(|(process, _)| process.start_time)
    }

    /// The DNS server of the process that accepts clients.
    pub fn dns(&self) -> Option<&DnsSeen> {
        self.serving()?.1.status.as_ref()?.dns.as_ref()
    }

    pub fn in_stage(&self, stage: Stage) -> impl Iterator<Item = (ProcessId, &Known)> {
        self.0.iter().filter(move |(_, known)| known.stage() == stage).map(|(process, known)| (*process, known))
    }

    fn with_clients(&self) -> impl Iterator<Item = &Known> {
        self.0.values().filter(|known| known.stage() != Stage::Starting)
    }

    /// The lowest form and trust serial of all processes that may have clients. `None` while one of them has not reported, or none
    /// serves: new rules and certificates count as loaded only when every process has them.
    pub fn calc_report(&self) -> Option<GatewayReport> {
        let mut sum = self.serving()?.1.status.as_ref()?.report.clone();
        for known in self.with_clients() {
            let report = &known.status.as_ref()?.report;
            sum.form = sum.form.min(report.form);
            sum.trust_serial = sum.trust_serial.min(report.trust_serial);
            for (cluster, clients) in &report.distrusting {
                let list = sum.distrusting.entry(*cluster).or_default();
                for client in clients {
                    match list.iter_mut().find(|listed| listed.address == client.address) {
                        Some(listed) => listed.last_at = listed.last_at.max(client.last_at),
                        None => list.push(*client),
                    }
                }
            }
        }
        Some(sum)
    }

    /// A cluster has a sum only if all connected processes report the same step. Otherwise one of them has not parked for it yet.
    pub fn calc_parking(&self) -> BTreeMap<ClusterId, ParkReport> {
        let connected = self.with_clients().filter(|known| known.connection.is_some());
        let mut reports = connected.map(|known| known.status.as_ref().map(|status| &status.report.parking));
        let mut sums = reports.next().flatten().cloned().unwrap_or_default();
        for parking in reports {
            sums.retain(|cluster, sum| {
                let Some(other) = parking.and_then(|all| all.get(cluster)).filter(|other| other.step == sum.step)
                else {
                    return false;
                };
                sum.long_transactions = sum.long_transactions.saturating_add(other.long_transactions);
                sum.unparked = sum.unparked.saturating_add(other.unparked);
                sum.listeners = sum.listeners.saturating_add(other.listeners);
                sum.on_leaving = sum.on_leaving.saturating_add(other.on_leaving);
                true
            });
        }
        sums
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const APP: ClusterId = ClusterId::from_u128(1);

    pub fn process(pid: i32) -> ProcessId {
        ProcessId { pid, start_time: pid as u64 }
    }

    pub fn table(processes: impl IntoIterator<Item = Known>) -> ProcessTable {
        ProcessTable((1..).map(process).zip(processes).collect())
    }

    pub fn known(stage: Stage, change: impl FnOnce(&mut Status)) -> Known {
        let mut status = Status { stage, ..Status::default() };
        change(&mut status);
        Known { connection: Some(1), hello: Hello::default(), status: Some(status) }
    }

    #[test]
    fn the_oldest_form_and_serial_count() {
        let with = |stage, form, serial| {
            known(stage, |status| (status.report.form, status.report.trust_serial) = (form, serial))
        };
        let (retired, serving) = (with(Stage::Retired, 6, 9), with(Stage::Serving, 7, 8));
        let sum = table([retired.clone(), serving.clone(), with(Stage::Starting, 0, 0)]).calc_report().unwrap();
        assert_eq!((sum.form, sum.trust_serial), (6, 8));
        assert_eq!(table([retired]).calc_report(), None, "no process accepts clients");
        assert_eq!(table([Known::default(), serving]).calc_report(), None, "a running process has not connected yet");
    }

    #[test]
    fn parking_is_summed_only_for_the_same_step() {
        let at = |stage, step, unparked| {
            let report = ParkReport { step, unparked, listeners: 1, ..ParkReport::default() };
            known(stage, |status| status.report.parking = [(APP, report)].into())
        };
        let beside = |other| table([other, at(Stage::Serving, 4, 2)]).calc_parking().remove(&APP);
        let sum = beside(at(Stage::Retired, 4, 3)).unwrap();
        assert_eq!((sum.step, sum.unparked, sum.listeners), (4, 5, 2));
        assert_eq!(beside(at(Stage::Retired, 3, 0)), None);
        assert_eq!(beside(known(Stage::Retired, |_| {})), None);
        assert_eq!(beside(known(Stage::Starting, |_| {})).unwrap().unparked, 2);
        assert_eq!(beside(Known { connection: None, ..at(Stage::Retired, 3, 0) }).unwrap().unparked, 2);
    }
}
