//! Tests when a change of image goes back, and which members are then restarted.

use super::*;
use pgstead_types::MemberId;
use pgstead_types::record::{PreviousEnvironment, Unproven};
use pgstead_types::settings::{ENVIRONMENT, SettingsSeen};

fn seen(is_behind: bool, refused: Option<&str>) -> Option<SettingsSeen> {
    let waiting = is_behind.then(|| ENVIRONMENT.to_string()).into_iter().collect();
    Some(SettingsSeen { loaded: true, waiting, refused: refused.map(str::to_string), ..SettingsSeen::default() })
}

/// The standby b runs with the new image, and c is being restarted.
fn changing(of_c: Option<SettingsSeen>) -> World {
    let world = three().restart(&["a", "c"], Some("c")).recorded(|record| {
        let previous =
            PreviousEnvironment { environment: Default::default(), egress: Default::default(), operation: OPERATION };
        let (before, revision) = (Default::default(), record.revision);
        record.unproven = Some(Unproven { before, memory: None, tuning: None, revision, environment: Some(previous) });
    });
    let revision = world.record.revision;
    [("a", seen(true, None)), ("b", seen(false, None)), ("c", of_c)].into_iter().fold(
        world,
        |world, (name, settings)| {
            world.report(name, |report| (report.settings, report.revision) = (settings, revision))
        },
    )
}

fn restarted(change: Option<ClusterChange>) -> Vec<MemberId> {
    match change {
        Some(ClusterChange::RevertEnvironment { switched, .. }) => switched.into_iter().collect(),
        other => panic!("expected a way back, found {other:?}"),
    }
}

#[test]
fn a_member_that_has_gone_back_by_itself_is_not_restarted_again() {
    assert_eq!(restarted(changing(seen(true, Some("it exits"))).decide().change), [member("b")]);
}

#[test]
fn a_member_that_does_not_stream_with_the_new_image_goes_back_at_the_deadline() {
    let mut world = changing(None);
    assert_eq!(world.decide().change, None);
    let deadline = Policy::default().restart_deadline;
    assert_eq!(restarted(world.later(deadline).decide().change), [member("b"), member("c")]);
}

#[test]
fn the_settings_are_not_blamed_for_an_image_that_has_gone_back() {
    let mut world = changing(seen(true, Some("it exits")));
    world.decide_and_apply().unwrap();
    assert!(!world.findings().contains(&"settings_refused".to_string()));
}
