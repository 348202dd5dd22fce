//! Tests the parsing of backup schedules, times, recovery keys, credentials and repository locations.

use super::*;

#[test]
fn schedules_are_read_in_any_spelling_and_written_so_that_they_read_the_same() {
    let schedule: BackupSchedule = " Daily  keep 14d,weekly keep 8w, every 6h keep 3".parse().unwrap();
    assert_eq!(schedule.rules().iter().map(BackupRule::periods).collect::<Vec<_>>(), [15, 9, 3]);
    assert_eq!(schedule.interval().as_secs(), 6 * 3600);
    assert_eq!(schedule.to_string().parse(), Ok(schedule));
    for bad in ["", "daily", "daily keep 0", "every 1m keep 2", "hourly keep 99w", "daily keep 2,", "daily keep -1"] {
        assert!(bad.parse::<BackupSchedule>().unwrap_err().contains("expected"), "{bad}");
    }
    let longest: RecoveryWindow = "9999w".parse().unwrap();
    assert_eq!(longest.to_string().parse(), Ok(longest));
}

#[test]
fn times_keep_their_microseconds_and_need_an_offset() {
    for text in ["2026-12-15 14:03:20.000007+01", "2026-12-15 13:03:20.000007 UTC", "2026-12-15 08:03:20.000007 -0500"]
    {
        assert_eq!(text.parse::<Moment>().unwrap().to_string(), "2026-12-15T13:03:20.000007Z");
    }
    assert!("2026-12-15 14:03:20".parse::<Moment>().is_err());
}

#[test]
fn a_recovery_key_survives_copying_and_shows_a_typing_error() {
    let key = RecoveryKey([0xab; 20]);
    let text = key.written().expose().to_string();
    assert!(format!("\u{feff}{}\r\n", text.to_uppercase().replace('-', " ")).parse() == Ok(key));
    assert!(text.replacen('a', "b", 1).parse::<RecoveryKey>().err().unwrap().contains("typing error"));
    assert!(text[1..].parse::<RecoveryKey>().is_err());
}

#[test]
fn credentials_are_read_from_the_files_that_people_have() {
    for text in [
        "\u{feff}access_key_id = \"id\" # backups\r\nsecret_access_key = \"a/b=\"\r\n",
        "[default]\naws_access_key_id=id\naws_secret_access_key=a/b=",
        "export AWS_ACCESS_KEY_ID='id'\nexport AWS_SECRET_ACCESS_KEY='a/b='\n",
    ] {
        let read: Credentials = text.parse().unwrap();
        assert_eq!((read.access_key_id.as_str(), read.secret_access_key.expose()), ("id", "a/b="));
    }
    assert!("access_key_id=a\naccess_key_id=b".parse::<Credentials>().unwrap_err().contains("twice"));
}

#[test]
fn a_location_is_an_absolute_path_or_a_bucket_with_a_key() {
    let at = |url: &str| Location { url: url.into(), ..Location::default() };
    assert_eq!(at("file:///mnt/b").place(), Ok(Place::Folder("/mnt/b")));
    for bad in ["backups", "gs://b", "s3://", "s3://id:secret@b/x", "s3://no-key", "/a\nb"] {
        assert!(at(bad).place().is_err(), "{bad}");
    }
}

#[test]
fn months_and_years_are_stored_as_days_and_minutes_are_spelled_out() {
    let schedule: BackupSchedule = "every 30min keep 90m, monthly keep 12mo, weekly keep 1y".parse().unwrap();
    assert_eq!(schedule.to_string(), "every 30m keep 90m, monthly keep 360d, weekly keep 365d");
    assert_eq!(schedule.in_words(), "every 30 minutes keep 90 minutes, monthly keep 360 days, weekly keep 365 days");
    assert_eq!(schedule.check_new(), Ok(()));
    for (text, words) in [("3M", "3 minutes"), ("3mo", "90 days"), ("60min", "1 hour"), ("999y", "364635 days")] {
        let window: RecoveryWindow = text.parse().unwrap();
        assert_eq!((window.in_words().as_str(), window.to_string().parse()), (words, Ok(window)));
    }
}

#[test]
fn a_rule_that_keeps_less_than_its_interval_is_refused_as_input_and_still_loads() {
    let stored: BackupSchedule = serde_json::from_str("\"daily keep 14d, monthly keep 12m\"").unwrap();
    assert_eq!(stored.rules()[1].periods(), 2);
    assert!(stored.check_new().unwrap_err().contains("\"monthly keep 12 minutes\""));
}

#[test]
fn a_session_token_is_read_and_must_fit_into_a_header() {
    let read = |token: &str| {
        format!("aws_access_key_id=id\naws_secret_access_key=s\naws_session_token={token}")
            .parse::<Credentials>()
            .unwrap()
    };
    assert_eq!(read("a/b==").session_token.unwrap().expose(), "a/b==");
    assert_eq!(read("").session_token, None);
    assert!(read("a\u{1}").check().is_err());
}
