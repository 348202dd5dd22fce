//! Numbers, sizes, durations and times in the few characters that a table has room for. All times are UTC.

use maud::{Markup, html};
use pgstead_types::{Bytes, WallTime};

pub(crate) const SECOND_MS: u64 = 1000;
pub(crate) const MINUTE_MS: u64 = 60 * SECOND_MS;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
pub(crate) const DAY_MS: u64 = 24 * HOUR_MS;

/// Stands for a figure that is not known. A zero would be a claim.
pub(crate) const UNKNOWN: &str = "–";

/// `6,203`.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 host`, `2 hosts`.
pub(crate) fn plural(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// A measured value: `0.04`, `2.5`, `6,203`.
pub(crate) fn number(value: f64) -> String {
    match value {
        _ if !value.is_finite() => UNKNOWN.to_string(),
        _ if value < 0.0 => format!("-{}", number(-value)),
        _ if value >= 9.95 || value.fract() == 0.0 => count(value.round() as u64),
        _ if value >= 0.095 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// `48 KiB`, `1.4 GiB`: the units of the command line, with a decimal only below 10.
pub(crate) fn bytes(size: u64) -> String {
    let text = Bytes(size).to_string();
    match text.split_once(' ').and_then(|(value, unit)| Some((value.parse::<f64>().ok()?, unit))) {
        Some((value, unit)) if value >= 10.0 || value.fract() == 0.0 => format!("{value:.0} {unit}"),
        _ => text,
    }
}

/// `840 ms`, `2.0 s`, `48 s`, `4 min`, `9 h`, `6 days`. It rounds down.
pub(crate) fn duration(ms: u64) -> String {
    match ms {
        _ if ms < SECOND_MS => format!("{ms} ms"),
        _ if ms < 10 * SECOND_MS => format!("{}.{} s", ms / SECOND_MS, ms % SECOND_MS / 100),
        _ if ms < 2 * MINUTE_MS => format!("{} s", ms / SECOND_MS),
        _ if ms < 2 * HOUR_MS => format!("{} min", ms / MINUTE_MS),
        _ if ms < 2 * DAY_MS => format!("{} h", ms / HOUR_MS),
        _ => plural(ms / DAY_MS, "day"),
    }
}

/// Like [`duration`], in whole seconds at least. An age that is redrawn each second would flicker otherwise.
pub(crate) fn age(ms: u64) -> String {
    if ms < 10 * SECOND_MS { format!("{} s", ms / SECOND_MS) } else { duration(ms) }
}

/// Reads a time of the API.
pub(crate) fn parse(time: &str) -> Option<WallTime> {
    WallTime::parse(time).ok()
}

/// Zero if `until` is the earlier time, since the clocks of two hosts may differ.
pub(crate) fn ms_between(from: WallTime, until: WallTime) -> u64 {
    u64::try_from(until.0.saturating_sub(from.0)).unwrap_or(0)
}

/// `4 min ago`, for a time of the API.
pub(crate) fn ago(time: &str, now: WallTime) -> String {
    parse(time).map_or_else(|| time.to_string(), |at| format!("{} ago", age(ms_between(at, now))))
}

/// Formats with a pattern of `strftime`.
pub(crate) fn formatted(at: WallTime, pattern: &str) -> String {
    jiff::Timestamp::from_millisecond(at.0).map_or_else(|_| at.to_string(), |time| time.strftime(pattern).to_string())
}

/// `03:12:39` within half a day of now, and `Mar 9 03:12` otherwise. The year is added where it could be mistaken.
pub(crate) fn clock(at: WallTime, now: WallTime) -> String {
    let pattern = match at.0.abs_diff(now.0) {
        apart if apart < 12 * HOUR_MS => "%H:%M:%S",
        apart if apart < 180 * DAY_MS => "%b %-d %H:%M",
        _ => "%b %-d %Y",
    };
    formatted(at, pattern)
}

/// A time of the API as [`clock`] gives it. The exact time is its tooltip.
pub(crate) fn time(time: &str, now: WallTime) -> Markup {
    match parse(time) {
        Some(at) => html! { time title=(formatted(at, "%F %T UTC")) datetime=(at) { (clock(at, now)) } },
        None => html! { span { (time) } },
    }
}

/// `a`, `a and b`, `a, b and 7 more`. `total` counts the names that are not in the list too.
pub(crate) fn names(listed: &[impl AsRef<str>], total: u64, shown_max: usize) -> String {
    let mut parts: Vec<String> = listed.iter().take(shown_max).map(|name| name.as_ref().to_string()).collect();
    let left_out = total.saturating_sub(parts.len() as u64);
    if left_out > 0 {
        parts.push(if parts.is_empty() { count(left_out) } else { format!("{} more", count(left_out)) });
    }
    match parts.split_last() {
        None => String::new(),
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn figures_are_short_and_keep_their_unit() {
        assert_eq!([0, 999, 6203, 1_000_000].map(count), ["0", "999", "6,203", "1,000,000"]);
        assert_eq!([0.0, 0.04, 2.54, 9.97, 6203.4, f64::NAN].map(number), ["0", "0.04", "2.5", "10", "6,203", "–"]);
        assert_eq!([0, 8192, 49_500, 1_503_238_554].map(bytes), ["0 B", "8 KiB", "48 KiB", "1.4 GiB"]);
        let durations = [840, 2049, 48_000, 250_000, 9 * HOUR_MS, 6 * DAY_MS].map(duration);
        assert_eq!(durations, ["840 ms", "2.0 s", "48 s", "4 min", "9 h", "6 days"]);
    }

    #[test]
    fn an_old_time_shows_its_date() {
        let now = parse("2026-03-15T03:12:39Z").unwrap();
        let shown = ["2026-03-15T03:08:27Z", "2026-03-09T03:08:27Z", "2025-03-15T03:08:27Z"];
        assert_eq!(shown.map(|at| clock(parse(at).unwrap(), now)), ["03:08:27", "Mar 9 03:08", "Mar 15 2025"]);
        assert_eq!(ago("2026-03-15T03:12:41Z", now), "0 s ago", "another host's clock is ahead");
    }

    #[test]
    fn a_list_of_names_counts_those_left_out() {
        assert_eq!(names(&["a"], 1, 2), "a");
        assert_eq!(names(&["a", "b"], 2, 2), "a and b");
        assert_eq!(names(&["a", "b", "c"], 9, 2), "a, b and 7 more");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
        #[test]
        fn any_value_has_a_text(size: u64, value: f64, at: i64, now: i64) {
            prop_assert_eq!(count(size).replace(',', ""), size.to_string());
            for text in [bytes(size), duration(size), number(value), clock(WallTime(at), WallTime(now))] {
                prop_assert!(!text.is_empty() && text.len() < 32, "{}", text);
            }
        }
    }
}
