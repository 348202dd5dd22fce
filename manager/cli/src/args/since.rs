//! The start of `events --since`: an age, a date, `today`, `yesterday`, or any time that a restore takes.

use super::time_forms::moment;
use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use pgstead_types::WallTime;

pub(super) fn parse(text: &str) -> Result<WallTime, String> {
    since(text, WallTime::now(), &TimeZone::system())
}

/// Like [`parse`], but a time of day that is still to come is yesterday's.
pub(super) fn parse_past(text: &str) -> Result<WallTime, String> {
    past(text, WallTime::now(), &TimeZone::system())
}

fn past(text: &str, now: WallTime, zone: &TimeZone) -> Result<WallTime, String> {
    match since(text, now, zone)? {
        at if at.0 > now.0 + CLOCKS_DIFFER_MS && time_of_day(text).is_some() => {
            since(text, since("yesterday", now, zone)?, zone)
        }
        at => Ok(at),
    }
}

/// A person who asks for the present minute by another clock does not mean yesterday.
const CLOCKS_DIFFER_MS: i64 = 5 * 60_000;

/// Such as `9:05` or `14:30:10`.
fn time_of_day(text: &str) -> Option<Time> {
    let parts = text.split(':').map(|part| part.parse::<u8>().ok().filter(|_| !part.starts_with('+'))?.try_into().ok());
    match parts.collect::<Option<Vec<i8>>>()?[..] {
        [hour, minute] => Time::new(hour, minute, 0, 0).ok(),
        [hour, minute, second] => Time::new(hour, minute, second, 0).ok(),
        _ => None,
    }
}

/// A date means the start of that day in `zone`.
fn since(text: &str, now: WallTime, zone: &TimeZone) -> Result<WallTime, String> {
    let today = Timestamp::from_millisecond(now.0).unwrap_or_default().to_zoned_datetime(zone.clone()).date();
    let date = match text {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        // jiff would also take the date out of a text with a time.
        _ => text.parse::<Date>().ok().filter(|_| text.len() <= "2026-11-29".len()),
    };
    if let Some(start) = date.and_then(|date| date.to_zoned_datetime(zone.clone()).ok()) {
        return Ok(WallTime(start.timestamp().as_millisecond()));
    }
    // As an age, `02:22:30` would be over two hours.
    if let Some(time) = time_of_day(text) {
        return moment(&time.to_string(), now, zone).map(|time| WallTime(time.0.div_euclid(1000)));
    }
    pgstead_api::parse_since(text, now)
        .or_else(|_| moment(text, now, zone).map(|time| WallTime(time.0.div_euclid(1000))))
        .map_err(|why| {
            format!("{why}; an age such as 7d, a time such as 14:30, or a date such as 2026-11-29 works too")
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_dates_and_the_times_of_a_restore_are_taken() {
        let (zone, now) = (TimeZone::posix("CET-1").unwrap(), WallTime::parse("2026-12-26T11:00:00Z").unwrap());
        let midnight = WallTime::parse("2026-12-25T23:00:00Z").unwrap();
        for text in ["2026-12-26", "12h", "12 hours ago", "00:00", "2026-12-26 00:00", "2026-12-25 23:00 UTC"] {
            assert_eq!(since(text, now, &zone), Ok(midnight), "{text}");
        }
        let at = |text| past(text, now, &zone).unwrap().to_string();
        assert_eq!(["02:22:30", "2:22:30"].map(at), ["2026-12-26T01:22:30.000Z"; 2]);
        assert_eq!(["12:02", "23:50"].map(at), ["2026-12-26T11:02:00.000Z", "2026-12-25T22:50:00.000Z"]);
        assert!(since("23:50", now, &zone).unwrap() > now);
        assert_eq!(since("today", midnight, &zone), Ok(midnight));
        assert_eq!(since("yesterday", now, &zone), since("2026-12-25", now, &zone));
        assert!(since("2026-13-01", now, &zone).unwrap_err().contains("a date such as"));
    }
}
