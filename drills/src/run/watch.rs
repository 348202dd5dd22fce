//! Looks at the cluster several times a second, for the timeline of roles and lag.

use crate::measure::millis;
use crate::verdict::record::{Lane, RoleSpan, State};
use pgstead_api::client::Client;
use pgstead_api::view::{ClusterView, Health, MemberState, MemberView};
use pgstead_types::{Bytes, Severity, Tick};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

const EVERY: Duration = Duration::from_millis(150);
/// A node may pass the question on to a controller that has just been frozen.
const ANSWER_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct Watched {
    /// The last answer, and when it was asked for.
    pub last: Option<(Tick, ClusterView)>,
    /// By the member's name.
    pub lanes: BTreeMap<String, Lane>,
    /// Of the standby that is furthest behind.
    pub lag: Vec<(Tick, Bytes)>,
    /// Whether each look found the cluster `healthy`.
    pub said_healthy: Vec<(Tick, bool)>,
    /// The first message of each warning and error.
    pub findings: BTreeMap<String, String>,
}

pub struct Watch {
    api: RefCell<Rc<Client>>,
    pub seen: RefCell<Watched>,
}

impl Watch {
    pub fn new(api: Client) -> Self {
        Self { api: RefCell::new(Rc::new(api)), seen: RefCell::default() }
    }

    pub fn ask_through(&self, api: Client) {
        self.api.replace(Rc::new(api));
    }

    pub async fn run(&self, cluster: &str, begun: Tick) -> ! {
        loop {
            let (api, asked) = (self.api.borrow().clone(), Tick::now());
            let view = tokio::time::timeout(ANSWER_TIME, api.cluster(cluster)).await.ok().and_then(Result::ok);
            self.seen.borrow_mut().note(view.as_ref(), begun);
            self.seen.borrow_mut().last = view.map(|view| (asked, view));
            tokio::time::sleep(EVERY).await;
        }
    }
}

impl Watched {
    fn note(&mut self, view: Option<&ClusterView>, begun: Tick) {
        let now = Tick::now();
        self.said_healthy.push((now, view.is_some_and(|view| view.health == Health::Healthy)));
        let members = || view.iter().flat_map(|view| &view.members);
        for member in members() {
            let lane = || Lane { member: member.name.clone(), node: member.node.name.clone(), roles: Vec::new() };
            self.lanes.entry(member.name.clone()).or_insert_with(lane);
        }
        for lane in self.lanes.values_mut() {
            let state = members().find(|member| member.name == lane.member).map_or(State::Unknown, state);
            if lane.roles.last().is_none_or(|last| last.state != state) {
                lane.roles.push(RoleSpan { from_ms: millis(now.since(begun)), state });
            }
        }
        let lags = members().filter_map(|member| member.observed.as_ref().filter(|seen| !seen.stale)?.lag_bytes);
        self.lag.extend(lags.max().map(|lag| (now, Bytes(lag))));
        for finding in view.iter().flat_map(|view| &view.findings).filter(|found| found.severity >= Severity::Warning) {
            self.findings.entry(finding.code.to_string()).or_insert_with(|| finding.message.clone());
        }
    }
}

fn state(member: &MemberView) -> State {
    let Some(seen) = &member.observed else { return State::Unknown };
    match seen.state {
        _ if seen.stale => State::Down,
        MemberState::Primary => State::Leader,
        MemberState::Streaming => State::Standby,
        MemberState::Down | MemberState::Unresponsive if seen.working.is_none() => State::Down,
        _ => State::Changing,
    }
}
