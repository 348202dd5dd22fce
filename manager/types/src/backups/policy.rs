//! The backup options of a spec: the schedule with its retention, the recovery window, and the interval of restore drills.

use super::moment::Moment;
use crate::spec_values::{from_text, snapshot_schedule};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

const DAY: Duration = Duration::from_hours(24);
const NAMED: [(&str, Duration); 4] = [
    ("hourly", Duration::from_hours(1)),
    ("daily", DAY),
    ("weekly", Duration::from_hours(7 * 24)),
    ("monthly", Duration::from_hours(30 * 24)),
];
/// The shortest interval between backups. Each backup costs a checkpoint on the leader.
const EVERY_MIN: Duration = Duration::from_mins(5);
/// The most backups that one rule may keep. Every listing reads the manifest of each backup.
const KEPT_MAX: u64 = 1000;
const RULES_MAX: usize = 5;
/// In the order of the days since 1970-01-01.
const WEEKDAYS: [&str; 7] = ["thursday", "friday", "saturday", "sunday", "monday", "tuesday", "wednesday"];

/// Rules such as `daily keep 14d, weekly keep 8`. There is at least one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupSchedule(Vec<BackupRule>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BackupRule {
    pub every: Duration,
    /// For a rule with a time of day: how long after midnight UTC its periods begin. A week is counted from Thursday.
    at: Option<Duration>,
    keep: Keep,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Keep {
    Count(u64),
    Age(Duration),
}

/// The recent period in which every moment must stay restorable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecoveryWindow(pub Duration);

/// The time between two restore drills; `None` is `off`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DrillSchedule(pub Option<Duration>);

impl BackupRule {
    /// The number of this rule's intervals (days, for `daily`) that each keep one backup. A retention that is given as an age is counted
    /// in intervals too, so a jump of the clock expires only one interval's backup.
    pub fn periods(&self) -> u64 {
        match self.keep {
            Keep::Count(count) => count,
            Keep::Age(age) => age.as_secs().div_ceil(self.every.as_secs()) + 1,
        }
    }

    /// The number of the period that holds this moment.
    pub fn period_of(&self, moment: Moment) -> u64 {
        (moment.since(Moment(0)) + self.every).saturating_sub(self.at.unwrap_or_default()).as_secs()
            / self.every.as_secs()
    }

    /// The time until this rule wants a backup, if the newest one began at `last`. `None` if it wants one now.
    fn time_left(&self, last: Moment, now: Moment) -> Option<Duration> {
        let Some(at) = self.at else { return self.every.checked_sub(last.distance(now)) };
        // A clock that was set back a little must not repeat a period. One that was far ahead must not stop the backups.
        if last.since(now) > self.every {
            return None;
        }
        let next = Duration::from_secs(self.period_of(last) * self.every.as_secs()) + at;
        next.checked_sub(now.since(Moment(0))).filter(|left| !left.is_zero())
    }

    /// Such as ` on sunday at 02:00 UTC`. It is empty for a rule without a time of day.
    fn when(&self) -> String {
        let Some(minutes) = self.at.map(|at| at.as_secs() / 60) else { return String::new() };
        let weekday = WEEKDAYS[(minutes / (24 * 60)) as usize % WEEKDAYS.len()];
        let day = if self.every == DAY { String::new() } else { format!(" on {weekday}") };
        format!("{day} at {:02}:{:02} UTC", minutes / 60 % 24, minutes % 60)
    }

    fn in_words(&self) -> String {
        let every = match NAMED.iter().find(|(_, time)| *time == self.every) {
            Some((name, _)) => format!("{name}{}", self.when()),
            None => format!("every {}", in_words(self.every)),
        };
        match self.keep {
            Keep::Count(count) => format!("{every} keep {count}"),
            Keep::Age(age) => format!("{every} keep {}", in_words(age)),
        }
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let (every, keep) = text.trim().split_once(" keep ").ok_or("a rule does not say what it keeps")?;
        let keep = keep.parse().ok().map(Keep::Count).or(time(keep).map(Keep::Age));
        let (every, at) = match every.split_once(" at ") {
            Some((days, time)) => timed(days, time).map(|(every, at)| (every, Some(at)))?,
            None => (interval(every)?, None),
        };
        let rule = Self { every, at, keep: keep.ok_or("keep needs a count, or a time in min, h, d, w, mo or y")? };
        if (1..=KEPT_MAX).contains(&rule.periods()) { Ok(rule) } else { Err("a rule keeps 1 to 1000 backups") }
    }
}

impl BackupSchedule {
    pub fn rules(&self) -> &[BackupRule] {
        &self.0
    }

    /// The time between two scheduled backups: the shortest interval of all rules.
    pub fn interval(&self) -> Duration {
        self.0.iter().map(|rule| rule.every).min().unwrap_or(DAY)
    }

    /// The time until the next backup is due, if the newest one began at `last`. `None` if one is due now.
    ///
    /// It depends on nothing else, so a time that was missed is made up once, and a new leader continues the schedule.
    pub fn time_left(&self, last: Moment, now: Moment) -> Option<Duration> {
        self.0.iter().map(|rule| rule.time_left(last, now)).min().flatten()
    }

    pub fn has_time_of_day(&self) -> bool {
        self.0.iter().any(|rule| rule.at.is_some())
    }

    /// The backup schedule as text for users, with its time units spelled out. `Display` gives the form that the record stores.
    pub fn in_words(&self) -> String {
        self.0.iter().map(BackupRule::in_words).collect::<Vec<_>>().join(", ")
    }

    /// Refuses a rule that keeps backups for less than its own interval. Call it for new input only: stored specs may have such rules.
    pub fn check_new(&self) -> Result<(), String> {
        match self.0.iter().find(|rule| matches!(rule.keep, Keep::Age(age) if age < rule.every)) {
            Some(rule) => Err(format!(
                "the rule \"{}\" keeps backups for less than its own interval; expected a count such as 12, or a longer time such as 12mo or 1y (m means minutes)",
                rule.in_words()
            )),
            None => Ok(()),
        }
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        if text.split(',').count() > RULES_MAX {
            return Err("it has more than 5 rules");
        }
        text.split(',').map(BackupRule::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl RecoveryWindow {
    /// The recovery window as text for users, with its time unit spelled out. `Display` gives the form that the record stores.
    pub fn in_words(&self) -> String {
        in_words(self.0)
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        time(text).map(Self).ok_or("it is not a time in min, h, d, w, mo or y")
    }
}

impl DrillSchedule {
    fn parse(text: &str) -> Result<Self, &'static str> {
        (text != "off").then(|| interval(text)).transpose().map(Self)
    }
}

/// Parses a duration, in which `m` is a minute. A month has 30 days and a year 365; both are stored as days, which every version reads.
fn time(text: &str) -> Option<Duration> {
    // Weeks, months and years may have only so many digits that the result in days fits the six digits of `snapshot_schedule::time`.
    for (unit, days, digits_max) in [("w", 7, 4), ("mo", 30, 4), ("y", 365, 3)] {
        if let Some(count) = text.strip_suffix(unit).filter(|count| count.len() <= digits_max) {
            return snapshot_schedule::time(&format!("{count}d")).map(|time| time * days);
        }
    }
    snapshot_schedule::time(&text.strip_suffix("min").map_or_else(|| text.to_string(), |count| format!("{count}m")))
}

/// Formats a duration with its unit spelled out, because other backup tools read `12m` as months.
fn in_words(time: Duration) -> String {
    let written = snapshot_schedule::written(time);
    let (count, unit) = match written.split_at(written.len() - 1) {
        (count, "d") => (count, "day"),
        (count, "h") => (count, "hour"),
        (count, _) => (count, "minute"),
    };
    format!("{count} {unit}{}", if count == "1" { "" } else { "s" })
}

fn interval(text: &str) -> Result<Duration, &'static str> {
    let named = NAMED.iter().find(|(name, _)| *name == text).map(|(_, every)| *every);
    let every = named.or_else(|| time(text.strip_prefix("every ")?));
    let every = every.ok_or("the interval must be hourly, daily, weekly, monthly, or of the form every 6h")?;
    if every < EVERY_MIN { Err("the shortest interval is 5 minutes") } else { Ok(every) }
}

/// Parses the two halves of `daily at 02:00` or `weekly on sunday at 02:00`. Returns the interval, and the offset of its periods.
fn timed(days: &str, time: &str) -> Result<(Duration, Duration), &'static str> {
    let is_named = |asked: &str, name: &str| asked == name || asked == &name[..3];
    let weekday = days.strip_prefix("weekly on ").and_then(|day| WEEKDAYS.iter().position(|name| is_named(day, name)));
    let (every, day) = match weekday {
        Some(day) => (7 * DAY, DAY * day as u32),
        None if days == "daily" => (DAY, Duration::ZERO),
        None => return Err("a time of day needs the form daily at 02:00, or weekly on sunday at 02:00"),
    };
    let number = |text: &str, bound: u64| {
        text.parse::<u64>().ok().filter(|number| *number < bound && text.bytes().all(|byte| byte.is_ascii_digit()))
    };
    let parts = time.trim_end_matches(" utc").split_once(':').filter(|(_, minute)| minute.len() == 2);
    let minutes = parts.and_then(|(hour, minute)| Some(60 * number(hour, 24)? + number(minute, 60)?));
    let minutes = minutes.ok_or("a time of day is from 00:00 to 23:59, and in UTC; no other time zone is supported")?;
    Ok((every, day + Duration::from_mins(minutes)))
}

fn how_often(every: Duration) -> String {
    let named = NAMED.iter().find(|(_, time)| *time == every);
    named.map_or_else(|| format!("every {}", snapshot_schedule::written(every)), |(name, _)| (*name).to_string())
}

impl Default for BackupSchedule {
    fn default() -> Self {
        Self(vec![BackupRule { every: DAY, at: None, keep: Keep::Age(14 * DAY) }])
    }
}

impl Default for RecoveryWindow {
    fn default() -> Self {
        Self(7 * DAY)
    }
}

impl fmt::Display for BackupSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = |rule: &BackupRule| match rule.keep {
            Keep::Count(count) => format!("{}{} keep {count}", how_often(rule.every), rule.when()),
            Keep::Age(age) => {
                format!("{}{} keep {}", how_often(rule.every), rule.when(), snapshot_schedule::written(age))
            }
        };
        f.write_str(&self.0.iter().map(rule).collect::<Vec<_>>().join(", "))
    }
}

impl fmt::Display for RecoveryWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&snapshot_schedule::written(self.0))
    }
}

impl fmt::Display for DrillSchedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.map_or_else(|| "off".to_string(), how_often))
    }
}

/// Implements parsing and serde for a value that is stored as text. Parsing ignores case and extra spaces.
macro_rules! as_text {
    ($name:ident, $expected:literal) => {
        impl $name {
            pub fn is_default(&self) -> bool {
                *self == Self::default()
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                let plain = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
                let shown: String = text.chars().take(80).collect();
                Self::parse(&plain).map_err(|why| format!("{shown:?} is not valid ({why}); expected {}", $expected))
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                from_text::read(from, $expected)?.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

as_text!(BackupSchedule, "a schedule such as \"daily keep 14d, weekly keep 8w\" or \"daily at 02:00 keep 14d\"");
as_text!(RecoveryWindow, "a time such as \"7d\"");
as_text!(DrillSchedule, "\"off\", or an interval such as \"weekly\"");
