//! Reads a cluster's changes of leader from its events. Pure.
//!
//! One change lasts from the first `epoch_began` to the next `leader_confirmed`. It has several epochs if a chosen leader failed.

use crate::widgets::units::{self, HOUR_MS};
use pgstead_api::view::{EventDataView, EventView};
use pgstead_types::record::event_data::Outage;
use pgstead_types::{EventKind, WallTime};

pub(super) const KINDS: &str = "epoch_began,may_have_lost,leader_chosen,leader_promoted,leader_confirmed";

/// Few people watch a failover while it happens, so its steps stay on the page.
const SHOWN_MS: u64 = HOUR_MS;

/// The detection of a fault takes less time than this. A longer gap has another cause, such as a lost quorum.
const DETECTION_MS: u64 = 5000;

/// How the time from [`LeaderChange::start`] relates to the real outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Exact,
    /// The controller did not see the writes stop.
    AtLeast,
    /// The leader's host was silent for long, and its Postgres may have served for a part of that time.
    UpTo,
}

/// One event of a change. Its data is empty if an older version recorded it.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub at: WallTime,
    pub message: String,
    pub data: EventDataView,
}

#[derive(Clone, Debug)]
pub(super) struct LeaderChange {
    /// The start of the first epoch.
    pub began: Step,
    /// The starts of the later epochs.
    pub retries: Vec<Step>,
    /// These three belong to the last epoch.
    pub chosen: Option<Step>,
    pub promoted: Option<Step>,
    pub confirmed: Option<Step>,
    pub loss: Loss,
}

/// The acknowledged commits that the new leader may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Unknown,
    None,
    /// With the WAL that it is known to lack.
    Possible(Option<u64>),
}

impl Loss {
    /// A possible loss is never taken back.
    fn with(self, kind: &EventKind, data: &EventDataView) -> Self {
        match (self, data.may_have_lost.or((*kind == EventKind::MayHaveLost).then_some(true))) {
            (Self::Possible(bytes), _) => Self::Possible(bytes.max(data.lost_bytes)),
            (_, Some(true)) => Self::Possible(data.lost_bytes),
            (_, Some(false)) => Self::None,
            (_, None) if *kind == EventKind::EpochBegan => Self::Unknown,
            (known, None) => known,
        }
    }
}

/// The changes whose start is among the events, oldest first. The creation of a cluster is none, and neither is a promotion.
pub(super) fn changes(events: &[EventView]) -> Vec<LeaderChange> {
    let mut all: Vec<LeaderChange> = Vec::new();
    for event in events {
        let Some(at) = units::parse(&event.at) else { continue };
        let step = Step { at, message: event.message.clone(), data: event.data.clone().unwrap_or_default() };
        let kind = &event.kind;
        let open = all.last_mut().filter(|change| change.confirmed.is_none() || *kind == EventKind::MayHaveLost);
        let Some(change) = open else {
            if *kind == EventKind::EpochBegan {
                let (retries, loss) = (Vec::new(), Loss::Unknown);
                all.push(LeaderChange { began: step, retries, chosen: None, promoted: None, confirmed: None, loss });
            }
            continue;
        };
        change.loss = change.loss.with(kind, &step.data);
        match kind {
            EventKind::EpochBegan => {
                (change.chosen, change.promoted) = (None, None);
                change.retries.push(step);
            }
            EventKind::LeaderChosen => change.chosen = Some(step),
            EventKind::LeaderPromoted => change.promoted = Some(step),
            EventKind::LeaderConfirmed => change.confirmed = Some(step),
            _ => {}
        }
    }
    all.retain(|change| !matches!(change.reason(), "created" | "undeleted" | "following_ended" | "unsealed" | "woken"));
    all
}

impl LeaderChange {
    /// Empty if it was not recorded.
    pub fn reason(&self) -> &str {
        self.began.data.reason.as_deref().unwrap_or_default()
    }

    pub fn is_planned(&self) -> bool {
        self.began.data.planned == Some(true)
    }

    pub fn noun(&self) -> &'static str {
        match (self.reason(), self.began.data.planned) {
            ("forced", _) => "forced failover",
            ("switchover" | "restart", _) => "switchover",
            (_, Some(false)) if self.new_leader().is_some_and(|new| self.old_leader() == Some(new)) => "recovery",
            (_, Some(false)) => "failover",
            _ => "change of leader",
        }
    }

    pub fn old_leader(&self) -> Option<&str> {
        self.began.data.member_name.as_deref()
    }

    pub fn new_leader(&self) -> Option<&str> {
        self.chosen.as_ref()?.data.member_name.as_deref()
    }

    pub fn outage(&self) -> Outage {
        let (data, time) = (&self.began.data, |text: &Option<String>| text.as_deref().and_then(units::parse));
        Outage {
            last_served_at: time(&data.last_served_at),
            stopped_at: time(&data.stopped_at),
            lease_expired_at: time(&data.lease_expired_at),
        }
    }

    pub fn start(&self) -> WallTime {
        self.outage().start(self.began.at)
    }

    pub fn bound(&self) -> Bound {
        let outage = self.outage();
        match outage.last_served_at {
            None => Bound::AtLeast,
            Some(at) if units::ms_between(at, outage.stopped_at.unwrap_or(self.began.at)) > DETECTION_MS => Bound::UpTo,
            Some(_) => Bound::Exact,
        }
    }

    /// Whether the election began long after the outage.
    pub fn began_late(&self) -> bool {
        units::ms_between(self.start(), self.began.at) > DETECTION_MS
    }

    pub fn took_ms(&self, now: WallTime) -> u64 {
        units::ms_between(self.start(), self.confirmed.as_ref().map_or(now, |step| step.at))
    }

    pub fn is_shown(&self, now: WallTime) -> bool {
        self.confirmed.as_ref().is_none_or(|step| units::ms_between(step.at, now) < SHOWN_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    fn events(list: &[(i64, &str, Value)]) -> Vec<EventView> {
        let event = |(at_ms, kind, data): &(i64, &str, Value)| {
            let at = WallTime(*at_ms).to_string();
            json!({ "sequence": at_ms, "at": at, "kind": kind, "message": "", "data": data })
        };
        list.iter().map(|line| serde_json::from_value(event(line)).unwrap()).collect()
    }

    #[test]
    fn a_failed_promotion_is_part_of_one_change_and_its_loss_stays() {
        let last_served_at = WallTime(400).to_string();
        let all = changes(&events(&[
            (10, "leader_confirmed", json!({ "member_name": "a" })),
            (
                2000,
                "epoch_began",
                json!({ "reason": "node_silent", "member_name": "a", "last_served_at": last_served_at }),
            ),
            (2100, "leader_chosen", json!({ "member_name": "b", "may_have_lost": true, "lost_bytes": 512 })),
            (5000, "epoch_began", json!({ "reason": "promotion_failed", "member_name": "b" })),
            (5100, "leader_chosen", json!({ "member_name": "c", "may_have_lost": false })),
            (5200, "leader_promoted", json!({})),
            (5400, "leader_confirmed", json!({ "may_have_lost": false })),
        ]));
        let [change] = &all[..] else { panic!("{all:?}") };
        assert_eq!((change.old_leader(), change.new_leader(), change.retries.len()), (Some("a"), Some("c"), 1));
        assert_eq!((change.loss, change.took_ms(WallTime(9000))), (Loss::Possible(Some(512)), 5000));
        assert!(change.is_shown(WallTime(5399 + HOUR_MS as i64)) && !change.is_shown(WallTime(5400 + HOUR_MS as i64)));
    }

    #[test]
    fn events_without_data_prove_nothing_and_an_open_change_never_expires() {
        let all = changes(&events(&[(1, "epoch_began", Value::Null), (2, "leader_chosen", Value::Null)]));
        assert_eq!((all[0].loss, all[0].noun()), (Loss::Unknown, "change of leader"));
        assert!(all[0].is_shown(WallTime(9 * HOUR_MS as i64)));
        let all = changes(&events(&[(1, "epoch_began", Value::Null), (2, "may_have_lost", Value::Null)]));
        assert_eq!(all[0].loss, Loss::Possible(None));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn only_the_last_change_is_open_and_no_loss_is_dropped(picks in prop::collection::vec(0..5_usize, 0..30)) {
            let kinds = Vec::from_iter(KINDS.split(','));
            let list = Vec::from_iter((0..).zip(&picks).map(|(at, pick)| (at, kinds[*pick], Value::Null)));
            let all = changes(&events(&list));
            prop_assert!(all.iter().rev().skip(1).all(|change| change.confirmed.is_some()));
            let is_told = list.iter().skip_while(|line| line.1 != "epoch_began").any(|line| line.1 == "may_have_lost");
            prop_assert_eq!(all.iter().any(|change| change.loss == Loss::Possible(None)), is_told);
        }
    }
}
