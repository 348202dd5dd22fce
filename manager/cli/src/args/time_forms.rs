//! Times as Postgres' log, `date` and people write them: with a zone's name or abbreviation, or relative to now.

use jiff::civil::{DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp};
use pgstead_types::WallTime;
use pgstead_types::backups::Moment;

/// Abbreviations that mean one offset, in hours. Others, such as CST and IST, count only if the local zone uses them.
const FIXED: [(&str, i8); 17] = [
    ("UTC", 0),
    ("GMT", 0),
    ("WET", 0),
    ("WEST", 1),
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("MSK", 3),
    ("HKT", 8),
    ("JST", 9),
    ("KST", 9),
    ("EDT", -4),
    ("EST", -5),
    ("MDT", -6),
    ("MST", -7),
    ("PDT", -7),
];

/// The output of `date` in the locales C, en_US and en_GB, without the zone.
const DATE_FORMATS: [&str; 4] =
    ["%a %b %d %H:%M:%S %Y", "%a %b %d %I:%M:%S %p %Y", "%a %d %b %Y %I:%M:%S %p", "%a %d %b %H:%M:%S %Y"];

/// A local time that a change of the clocks repeats or skips is refused.
pub(super) fn moment(text: &str, now: WallTime, zone: &TimeZone) -> Result<Moment, String> {
    text.parse().or_else(|why: String| {
        if let Some(time) = parse(text, now, zone) {
            return time;
        }
        let today = Timestamp::from_millisecond(now.0).map(|now| zone.to_datetime(now).date());
        // jiff would ignore an offset or a zone here.
        let is_plain = text.split_once(':').is_some_and(|(_, rest)| !rest.contains(['+', '-', '[']));
        let local =
            text.parse::<DateTime>().or_else(|_| Ok::<_, jiff::Error>(today?.to_datetime(text.parse::<Time>()?)));
        let time = zone.to_ambiguous_timestamp(local.ok().filter(|_| is_plain).ok_or(why)?).unambiguous();
        time.map(|time| Moment(time.as_microsecond()))
            .map_err(|_| "the clocks were changed at that time; add the offset, such as +01".into())
    })
}

/// `None` if the text has none of these forms.
fn parse(text: &str, now: WallTime, local: &TimeZone) -> Option<Result<Moment, String>> {
    let now = Timestamp::from_millisecond(now.0).ok()?;
    let words: Vec<&str> = text.split_whitespace().collect();
    let time = match words.split_last()? {
        (&"ago", span) => {
            let span = span.join(" ").parse::<Span>().ok().filter(|span| !span.is_negative())?;
            Ok(now.to_zoned_datetime(local.clone()).checked_sub(span).ok()?.timestamp())
        }
        // The zone is the last word, or the one before the year.
        _ => (1..words.len()).rev().take(2).find_map(|at| {
            let rest = [&words[..at], &words[at + 1..]].concat().join(" ");
            in_zone(&rest, words[at], now, local)
        })?,
    };
    Some(time.map(|time| Moment(time.as_microsecond())))
}

fn in_zone(text: &str, zone: &str, now: Timestamp, local: &TimeZone) -> Option<Result<Timestamp, String>> {
    if zone.contains('/') {
        let Ok(named) = TimeZone::get(zone) else {
            return Some(Err("this host does not know that time zone; give an offset, such as +01".into()));
        };
        let time = named.to_ambiguous_timestamp(civil(text, now, &named)?).unambiguous();
        return Some(time.map_err(|_| "the clocks were changed at that time; give the offset, such as +01".into()));
    }
    if !(3..=5).contains(&zone.len()) || !zone.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        return None;
    }
    let both = local.to_ambiguous_timestamp(civil(text, now, local)?);
    let is_meant = |time: &Timestamp| local.to_offset_info(*time).abbreviation().eq_ignore_ascii_case(zone);
    if let Some(time) = [both.earlier(), both.later()].into_iter().flatten().find(is_meant) {
        return Some(Ok(time));
    }
    let Some((_, hours)) = FIXED.iter().find(|(name, _)| name.eq_ignore_ascii_case(zone)) else {
        return Some(Err(format!(
            "{zone} is unknown or has several meanings; give an offset, or a zone such as Europe/Berlin"
        )));
    };
    let offset = Offset::from_hours(*hours).ok()?;
    offset.to_timestamp(civil(text, now, &offset.to_time_zone())?).ok().map(Ok)
}

/// A time without a date is today in `zone`.
fn civil(text: &str, now: Timestamp, zone: &TimeZone) -> Option<DateTime> {
    // jiff would ignore an offset here.
    text.split_once(':').filter(|(_, rest)| !rest.contains(['+', '-', '[']))?;
    let today = || Some(zone.to_datetime(now).date().to_datetime(text.parse::<Time>().ok()?));
    let of_date = || DATE_FORMATS.iter().find_map(|format| DateTime::strptime(format, text).ok());
    text.parse().ok().or_else(today).or_else(of_date)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<Result<String, String>> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        Some(parse(text, WallTime::parse("2026-12-05T13:04:00Z").unwrap(), &zone)?.map(|time| time.to_string()))
    }

    #[test]
    fn every_form_gives_the_same_time() {
        for text in [
            "2026-12-05 14:03:00.000 CET",
            "2026-12-05 15:03:00 CEST",
            "2026-12-05 13:03:00 GMT",
            "2026-12-05 13:03 utc",
            "13:03:00 UTC",
            "08:03 EST",
            "2026-12-05 22:03:00 Asia/Tokyo",
            "Sat Dec  5 14:03:00 CET 2026",
            "Sat Dec  5 01:03:00 PM UTC 2026",
            "Sat 05 Dec 2026 02:03:00 PM CET",
            "Sat  5 Dec 13:03:00 GMT 2026",
            "1 minute ago",
            "60s ago",
        ] {
            assert_eq!(read(text), Some(Ok("2026-12-05T13:03:00Z".into())), "{text}");
        }
    }

    #[test]
    fn an_abbreviation_tells_a_repeated_hour_apart_and_nothing_is_guessed() {
        assert_eq!(read("2026-10-25 02:30 CEST"), Some(Ok("2026-10-25T00:30:00Z".into())));
        assert_eq!(read("2026-10-25 02:30 CET"), Some(Ok("2026-10-25T01:30:00Z".into())));
        for text in ["2026-10-25 02:30 Europe/Berlin", "14:03 CST", "14:03 Mars/Olympus"] {
            assert!(read(text).unwrap().is_err(), "{text}");
        }
        for text in ["14:03+05 UTC", "2026-12-05 UTC", "-1h ago", "ago", "", "2026-12-05 14:03"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
