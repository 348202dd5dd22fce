//! The start of `events --since`: an age, a date, `today`, `yesterday`, or any time that a restore takes.

use super::time_forms::moment;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use pgstead_types::WallTime;

pub(super) fn parse(text: &str) -> Result<WallTime, String> {
    since(text, WallTime::now(), &TimeZone::system())
}

/// A date means the start of that day in `zone`.
fn since(text: &str, now: WallTime, zone: &TimeZone) -> Result<WallTime, String> {
    let today = Timestamp::from_millisecond(now.0).unwrap_or_default().to_zoned(zone.clone()).date();
    let date = match text {
        "today" => Some(today),
        "yesterday" => today.yesterday().ok(),
        // jiff would also take the date out of a text with a time.
        _ => text.parse::<Date>().ok().filter(|_| text.len() <= "2026-11-29".len()),
    };
    if let Some(start) = date.and_then(|date| date.to_zoned(zone.clone()).ok()) {
        return Ok(WallTime(start.timestamp().as_millisecond()));
    }
    pgstead_api::parse_since(text, now)
        .or_else(|_| moment(text, now, zone).map(|time| WallTime(time.0.div_euclid(1000))))
        .map_err(|why| format!("{why}; an age such as 7d or a date such as 2026-11-29 works too"))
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
        assert_eq!(since("today", midnight, &zone), Ok(midnight));
        assert_eq!(since("yesterday", now, &zone), since("2026-12-25", now, &zone));
        assert!(since("2026-13-01", now, &zone).unwrap_err().contains("a date such as"));
    }
}
