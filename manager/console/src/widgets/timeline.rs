//! The moments that can be restored, as bars on a common time axis, with backups, drills, losses and gaps in the WAL.

use super::states::Tone;
use super::units::{self, DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS, ms_between, parse};
use maud::{Markup, html};
use pgstead_api::view::{ArchiveView, ProtectionView, RangeView};
use pgstead_types::WallTime;
use std::collections::BTreeSet;

/// A repository whose newest restorable moment is older than this is shown as behind.
const BEHIND_MS: u64 = 15 * MINUTE_MS;
/// The distances between the labels of the axis. The first one that gives at most seven labels is used.
const TICKS_MS: [u64; 12] = [
    10 * SECOND_MS,
    MINUTE_MS,
    5 * MINUTE_MS,
    15 * MINUTE_MS,
    HOUR_MS,
    3 * HOUR_MS,
    6 * HOUR_MS,
    DAY_MS,
    2 * DAY_MS,
    7 * DAY_MS,
    30 * DAY_MS,
    365 * DAY_MS,
];

/// One bar: a cluster in one repository.
pub(crate) struct Track {
    label: Markup,
    ranges: Vec<(WallTime, WallTime)>,
    backups: Vec<WallTime>,
    drill: Option<WallTime>,
    losses: Vec<WallTime>,
    tone: Tone,
    note: String,
}

impl Track {
    /// `archive` comes from the repository, and may be slow to read. Without it the bar shows only the newest range, which
    /// `protection` has from the leader's report.
    pub(crate) fn new(
        label: Markup,
        archive: Option<&ArchiveView>,
        protection: Option<&ProtectionView>,
        now: WallTime,
    ) -> Self {
        let read = |range: &RangeView| Some((parse(&range.from)?, parse(&range.until)?));
        let mut ranges: Vec<_> = archive.iter().flat_map(|archive| &archive.restorable).filter_map(read).collect();
        // The report is newer than a listing that was kept for some seconds.
        if let Some(reported) = protection.and_then(|protection| protection.restorable.as_ref()).and_then(read) {
            match ranges.last_mut() {
                Some(last) if reported.0 <= last.1 => last.1 = last.1.max(reported.1),
                _ => ranges.push(reported),
            }
        }
        let sound = archive.iter().flat_map(|archive| &archive.backups).filter(|backup| backup.flaw.is_none());
        let (tone, note) = judge(&ranges, archive, protection, now);
        if archive.is_some_and(|archive| archive.failure.is_some()) {
            ranges.clear();
        }
        Self {
            label,
            backups: sound.filter_map(|backup| parse(&backup.finished_at)).collect(),
            drill: protection.and_then(|protection| parse(protection.proven_at.as_deref()?)),
            losses: Vec::new(),
            ranges,
            tone,
            note,
        }
    }

    /// Marks the times of transactions that have destroyed data.
    pub(crate) fn with_losses(self, losses: &[WallTime]) -> Self {
        Self { losses: losses.to_vec(), ..self }
    }
}

fn gaps(ranges: &[(WallTime, WallTime)]) -> impl Iterator<Item = (WallTime, WallTime)> {
    ranges.windows(2).map(|pair| (pair[0].1, pair[1].0)).filter(|(from, until)| from < until)
}

/// The note beside a bar.
fn judge(
    ranges: &[(WallTime, WallTime)],
    archive: Option<&ArchiveView>,
    protection: Option<&ProtectionView>,
    now: WallTime,
) -> (Tone, String) {
    if archive.is_some_and(|archive| archive.failure.is_some()) {
        return (Tone::Bad, "the repository cannot be read".into());
    }
    let wal_age_ms = protection.and_then(|protection| protection.wal_age_ms);
    let Some((_, newest)) = ranges.last() else {
        return match archive.is_some() || wal_age_ms.is_some() {
            true => (Tone::Warn, "nothing can be restored yet".into()),
            false => (Tone::Unknown, "not known now".into()),
        };
    };
    let age_ms = ms_between(*newest, now);
    // An idle cluster writes no WAL. Its range ends early, although the repository lacks nothing.
    let is_behind = wal_age_ms.unwrap_or(age_ms) > BEHIND_MS;
    let mut tone = if is_behind { Tone::Warn } else { Tone::Plain };
    let mut parts = vec![format!("up to {} ago", units::age(age_ms))];
    if let Some(longest) = gaps(ranges).map(|(from, until)| ms_between(from, until)).max() {
        // Retention also leaves gaps, between old backups. Only the repository knows whether a gap is a fault.
        if archive.is_some_and(|archive| archive.has_gap) {
            tone = Tone::Warn;
            parts.push(format!("gap of {}", units::duration(longest)));
        }
    }
    if let Some(damaged) = archive.map(|archive| archive.damaged.len() as u64).filter(|damaged| *damaged > 0) {
        tone = Tone::Bad;
        parts.push(units::plural(damaged, "damaged object"));
    }
    match protection.map(|protection| protection.restore_took_ms) {
        Some(Some(took_ms)) => parts.push(format!("restores in {}", units::duration(took_ms))),
        Some(None) => parts.push("never drilled".into()),
        None => {}
    }
    (tone, parts.join(" · "))
}

#[derive(Clone, Copy)]
struct Axis {
    from: WallTime,
    until: WallTime,
}

impl Axis {
    /// Reaches from shortly before the oldest restorable moment until now, and over a minute at least.
    fn around(tracks: &[Track], now: WallTime) -> Self {
        let oldest = tracks.iter().flat_map(|track| &track.ranges).map(|(from, _)| *from).min();
        let span_ms = oldest.map_or(DAY_MS, |oldest| ms_between(oldest, now)).max(MINUTE_MS);
        Self { from: WallTime(now.0.saturating_sub_unsigned(span_ms + span_ms / 50)), until: now }
    }

    fn span_ms(self) -> u64 {
        ms_between(self.from, self.until).max(1)
    }

    /// The position in tenths of a percent.
    fn place(self, at: WallTime) -> u64 {
        (ms_between(self.from, at).saturating_mul(1000) / self.span_ms()).min(1000)
    }

    /// The start and the width of a range. The shortest range stays visible.
    fn stretch(self, (from, until): (WallTime, WallTime)) -> (String, String) {
        let start = self.place(from).min(996);
        (percent(start), percent(self.place(until).saturating_sub(start).max(4)))
    }

    fn ticks(self) -> Vec<(u64, String)> {
        let Some(step_ms) = TICKS_MS.into_iter().find(|step_ms| self.span_ms() / step_ms <= 7) else {
            return Vec::new();
        };
        let pattern = match step_ms {
            _ if step_ms < MINUTE_MS => "%H:%M:%S",
            _ if step_ms < DAY_MS => "%H:%M",
            _ if step_ms < 7 * DAY_MS => "%a %-d",
            _ => "%b %-d",
        };
        let step_ms = step_ms as i64;
        let times = (1..=8).map(|index| WallTime((self.from.0.div_euclid(step_ms) + index) * step_ms));
        let ticks = times.map(|at| (self.place(at), units::formatted(at, pattern)));
        // The right end belongs to the label "now".
        ticks.filter(|(place, _)| (30..=895).contains(place)).collect()
    }
}

fn percent(tenths: u64) -> String {
    format!("{}.{}%", tenths / 10, tenths % 10)
}

/// Draws the tracks. With `pick`, a click on a bar writes its moment into the input that has this id.
pub(crate) fn timeline(tracks: &[Track], now: WallTime, pick: Option<&str>) -> Markup {
    let axis = Axis::around(tracks, now);
    html! {
        div.timeline {
            @for track in tracks {
                div.name { (track.label) }
                div.bar data-pick=[pick] data-from-ms=[pick.map(|_| axis.from.0)] data-to-ms=[pick.map(|_| axis.until.0)] {
                    (bar(track, axis))
                }
                small.(track.tone.class()) { (track.note) }
            }
            svg.axis aria-hidden="true" {
                @for (place, label) in axis.ticks() { text x=(percent(place)) y="12" { (label) } }
                text.now x="100%" y="12" { "now" }
            }
        }
    }
}

fn bar(track: &Track, axis: Axis) -> Markup {
    let full = |at: WallTime| units::formatted(at, "%F %T");
    let label = match (track.ranges.first(), track.ranges.last()) {
        (Some((from, _)), Some((_, until))) => {
            let gaps = units::plural(gaps(&track.ranges).count() as u64, "gap");
            format!("From {} to {} UTC, with {gaps}", full(*from), full(*until))
        }
        _ => "No restorable moment is known".to_string(),
    };
    // Hourly backups of a month would be one block. One mark for each percent is enough.
    let backups: BTreeSet<u64> = track.backups.iter().map(|at| axis.place(*at).clamp(5, 995) / 10).collect();
    let backups: String = backups.into_iter().map(|place| format!("M{place}.5 5v8")).collect();
    html! {
        svg role="img" aria-label=(label) {
            @for (x, width) in track.ranges.iter().map(|range| axis.stretch(*range)) {
                rect.range x=(x) width=(width) height="18" rx="4" {}
            }
            @for (x, width) in gaps(&track.ranges).map(|gap| axis.stretch(gap)) {
                rect.gap x=(x) y="1" width=(width) height="16" rx="3" {}
            }
            svg viewBox="0 0 100 18" preserveAspectRatio="none" { path.backup d=(backups) {} }
            @for at in track.losses.iter().filter(|at| **at >= axis.from) {
                rect.loss x=(percent(axis.place(*at).min(995))) width="3" height="18" { title { "Loss at " (full(*at)) " UTC" } }
            }
            @if let Some(at) = track.drill.filter(|at| *at >= axis.from) {
                circle.drill cx=(percent(axis.place(at).clamp(10, 990))) cy="9" r="4" {}
            }
        }
    }
}

pub(crate) fn timeline_legend() -> Markup {
    html! {
        ul.legend {
            li { svg aria-hidden="true" { rect.range width="14" height="12" rx="3" {} } "any moment" }
            li { svg aria-hidden="true" { path.backup d="M10 2v8" {} } "backup" }
            li { svg aria-hidden="true" { circle.drill cx="7" cy="6" r="4" {} } "restore drill" }
            li { svg aria-hidden="true" { rect.gap x="1" y="1" width="12" height="10" rx="2" {} } "no WAL" }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_800_000_000_000);

    fn hours_ago(from: i64, until: i64) -> RangeView {
        let at = |hours: i64| WallTime(NOW.0 - hours * HOUR_MS as i64).to_string();
        RangeView { from: at(from), until: at(until) }
    }

    fn reported(restorable: Option<RangeView>, wal_age_ms: Option<u64>) -> ProtectionView {
        let repository = "near".to_string();
        ProtectionView {
            repository,
            restorable,
            wal_age_ms,
            proven_at: None,
            restore_took_ms: None,
            append_only: false,
        }
    }

    fn judged(archive: Option<&ArchiveView>, protection: &ProtectionView) -> (Tone, String) {
        let track = Track::new(html! {}, archive, Some(protection), NOW);
        (track.tone, track.note)
    }

    #[test]
    fn a_gap_is_a_warning_and_the_report_extends_an_older_listing() {
        let restorable = vec![hours_ago(100, 50), hours_ago(41, 3)];
        let archive = ArchiveView { restorable, has_gap: true, ..ArchiveView::default() };
        let note = "up to 0 s ago · gap of 9 h · never drilled".to_string();
        assert_eq!(judged(Some(&archive), &reported(Some(hours_ago(41, 0)), Some(0))), (Tone::Warn, note));
    }

    #[test]
    fn an_idle_cluster_is_not_behind_but_a_silent_one_is() {
        assert_eq!(judged(None, &reported(Some(hours_ago(9, 3)), Some(500))).0, Tone::Plain);
        assert_eq!(judged(None, &reported(Some(hours_ago(9, 3)), None)).0, Tone::Warn);
        assert_eq!(judged(None, &reported(None, None)).0, Tone::Unknown);
    }

    #[test]
    fn an_unreadable_repository_has_no_green_bar() {
        let archive = ArchiveView { failure: Some("access denied".into()), ..ArchiveView::default() };
        let track = Track::new(html! {}, Some(&archive), Some(&reported(Some(hours_ago(9, 0)), Some(0))), NOW);
        assert_eq!((track.tone, track.ranges.len()), (Tone::Bad, 0));
    }

    #[test]
    fn every_axis_has_a_few_labels() {
        for hours in [0, 1, 5, 30, 170, 800, 4000] {
            let track = Track::new(html! {}, None, Some(&reported(Some(hours_ago(hours, 0)), None)), NOW);
            let ticks = Axis::around(&[track], NOW).ticks();
            assert!((1..=8).contains(&ticks.len()), "{hours} hours: {ticks:?}");
        }
    }
}
