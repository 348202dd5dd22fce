//! Runs each built-in drill with `--short`. The drill must pass, and its report must show that the fault had an effect.

use super::{ANY_SPEED, commits_take_at_least, has_root, measured};
use crate::support::Bed;
use anyhow::{Error, ensure};
use pgstead_cluster_tests::fixtures::Pinned;
use pgstead_cluster_tests::{test_image, test_runtime, vm_kernel_and_modules};
use pgstead_types::spec::Runtime;
use serde_json::Value;

async fn passes(name: &str, had_effect: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    let (bed, name) = (Bed::empty().await?, name.replace('_', "-"));
    let listed: Value =
        serde_json::from_str(&bed.pgstead(&["drill", "show", &name, "--output=json"]).await?.output()?)?;
    if listed["needs_root"] == true && !has_root()? {
        return Ok(());
    }
    // A limit on this gap also makes the fault last until each client has written, so only drills that have one get a longer one.
    let per_client = if name == "line-cut" { " --expect=client_gap=1m" } else { "" };
    let mut options = Vec::from_iter(test_runtime().map(|runtime| format!("--runtime={runtime}")));
    if test_runtime() == Some(Runtime::Vm) {
        let ([kernel, modules], image) = (vm_kernel_and_modules(), test_image("official"));
        let files = [("vm-kernel", kernel), ("vm-modules", modules), ("image-file", image)];
        options.extend(files.map(|(option, path)| format!("--{option}={}", path.display())));
        // An emulated guest needs minutes for a rewind or a restore.
        options.extend(["write_gap=5m", "recovery=20m", "restore=20m"].map(|limit| format!("--expect={limit}")));
    }
    if name == "major-upgrade" {
        for version in [Pinned::V15, Pinned::V17] {
            options.push(format!("--postgres-bin={}", version.bin()?.display()));
        }
    }
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let said = bed.drill(&format!("{name} --short {ANY_SPEED}{per_client}"), &options, 0).await?;
    ensure!(said.stdout.starts_with(&format!("PASSED {name}: ")) && said.stdout.lines().count() == 1, "{said:?}");
    let verdict = bed.verdict()?;
    ensure!(verdict["rows_acknowledged"].as_u64() > Some(0) && measured(&verdict, "rows_lost") == Some(0), "{verdict}");
    ensure!(had_effect(&verdict), "the fault had no effect: {verdict}");
    bed.has_nothing_left().map_err(Error::msg)
}

fn changes_leader(times: u64) -> impl Fn(&Value) -> bool {
    move |verdict| measured(verdict, "leader_changes") >= Some(times)
}

/// A planned change causes no error, although `ANY_SPEED` allows some.
fn changes_leader_unnoticed(times: u64) -> impl Fn(&Value) -> bool {
    move |verdict| {
        changes_leader(times)(verdict) && (measured(verdict, "errors") == Some(0) || is_too_slow_to_move(verdict))
    }
}

/// An emulated guest under load cannot report a session's state within the gateway's limit of 1 s, so that session ends at a switchover. A
/// client that is idle at that moment only finds its connection closed. The tests of microVMs move a session of a guest without load.
fn is_too_slow_to_move(verdict: &Value) -> bool {
    let is_emulated = test_runtime() == Some(Runtime::Vm) && pgstead_drills::check_kvm().is_err();
    let has_ended =
        |error: &String| error.contains("could not read the session's state") || error == "connection closed";
    is_emulated && verdict["errors"].as_object().is_some_and(|errors| errors.keys().all(has_ended))
}

fn loses_two_hosts(verdict: &Value) -> bool {
    changes_leader(1)(verdict) && verdict["timeline"]["faults"][0]["nodes"] == serde_json::json!(["n1", "n2"])
}

/// The second fault hits the home region too, although the leader has left it.
fn leaves_home_once(verdict: &Value) -> bool {
    measured(verdict, "leader_changes") == Some(1)
        && verdict["timeline"]["faults"][1]["nodes"] == serde_json::json!(["n1"])
}

/// Checks that commits took at least the simulated network delay. Without root, `region-lost` runs without delay, so the check is skipped.
fn has_real_delay(verdict: &Value, nearest_ms: u64) -> bool {
    commits_take_at_least(verdict, nearest_ms) || matches!(has_root(), Ok(false))
}

/// Drops the later points. With durability `available`, commits cross no line while the other site is lost.
fn before_fault(verdict: &Value) -> Value {
    let timeline = &verdict["timeline"];
    let (from_ms, step_ms) = (timeline["faults"][0]["from_ms"].as_u64(), timeline["step_ms"].as_u64());
    let count = from_ms.zip(step_ms).and_then(|(from_ms, step_ms)| from_ms.checked_div(step_ms)).unwrap_or(0);
    let points = timeline["points"].as_array().into_iter().flatten();
    let points: Vec<_> = points.zip(0..count).map(|(point, _)| point).collect();
    serde_json::json!({ "timeline": { "points": points } })
}

/// The cut lasts until every client has written, and the one beyond the cut line can only do so through the third region.
fn takes_detour(verdict: &Value) -> bool {
    println!("the longest gap of one region's client: {:?} ms", measured(verdict, "client_gap"));
    verdict["timeline"]["faults"][0]["other_end"].is_array() && verdict["errors"].to_string().contains("take a detour")
}

fn slows_commits(verdict: &Value) -> bool {
    verdict["timeline"]["points"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|point| point["latency_ms_max"].as_u64() >= Some(200))
}

fn restores(verdict: &Value) -> bool {
    measured(verdict, "restore").is_some()
}

macro_rules! library {
    ($($name:ident: $had_effect:expr,)*) => {
        const TESTED: &[&str] = &[$(stringify!($name)),*];
        $(#[tokio::test]
        async fn $name() -> anyhow::Result<()> {
            passes(stringify!($name), $had_effect).await
        })*
    };
}

library! {
    postmaster_killed: changes_leader(2),
    host_lost: changes_leader(1),
    host_frozen: changes_leader(1),
    host_cut_off: changes_leader(1),
    host_cut_one_way: changes_leader(2),
    slow_disk: slows_commits,
    full_disk: changes_leader(1),
    control_plane_lost: |verdict| verdict["findings"]["no_quorum"].is_string(),
    zone_lost: loses_two_hosts,
    region_lost: |verdict| loses_two_hosts(verdict) && has_real_delay(verdict, 80),
    site_lost: |verdict| loses_two_hosts(verdict) && has_real_delay(&before_fault(verdict), 80),
    line_cut: |verdict| takes_detour(verdict) && has_real_delay(verdict, 40),
    region_flapping: leaves_home_once,
    address_moves: |verdict| verdict["timeline"]["faults"][0]["nodes"] != verdict["timeline"]["faults"][1]["nodes"],
    rolling_restart: changes_leader_unnoticed(1),
    ten_switchovers: changes_leader_unnoticed(2),
    import: changes_leader(1),
    repository_lost: restores,
    restore_to_moment: restores,
    major_upgrade: changes_leader(1),
}

mod quick {
    use super::*;

    #[tokio::test]
    async fn every_listed_drill_is_tested() -> anyhow::Result<()> {
        let listed = Bed::empty().await?.pgstead(&["drill", "list"]).await?.output()?;
        let names: Vec<String> =
            listed.lines().skip(1).filter_map(|line| Some(line.split(' ').next()?.replace('-', "_"))).collect();
        let (long, names): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.starts_with("bad_lines"));
        ensure!(
            names == [TESTED, crate::drills::sick_hosts::TESTED].concat()
                && long == ["bad_lines", "bad_lines_two_sites"],
            "{listed}"
        );
        Ok(())
    }
}

/// These run whole and with their own limits, because a short form would meet only one break.
mod long {
    use super::*;

    async fn passes_whole(name: &str) -> anyhow::Result<()> {
        let bed = Bed::empty().await?;
        let said = bed.drill(name, &[], 0).await?;
        let verdict = bed.verdict()?;
        ensure!(said.stdout.starts_with("PASSED") && measured(&verdict, "rows_lost") == Some(0), "{said:?}");
        ensure!(measured(&verdict, "write_gap") > Some(1000), "no break had an effect: {verdict}");
        bed.has_nothing_left().map_err(Error::msg)
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn bad_lines() -> anyhow::Result<()> {
        passes_whole("bad-lines").await
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn bad_lines_between_two_sites() -> anyhow::Result<()> {
        passes_whole("bad-lines-two-sites").await
    }
}
