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

#[test]
fn a_time_of_day_is_stored_with_its_zone_and_other_zones_are_refused() {
    let schedule: BackupSchedule = "Daily at 2:00 keep 14d, weekly on SUN at 23:59 utc keep 8".parse().unwrap();
    assert_eq!(schedule.to_string(), "daily at 02:00 UTC keep 14d, weekly on sunday at 23:59 UTC keep 8");
    assert!(schedule.in_words().starts_with("daily at 02:00 UTC keep 14 days, "));
    assert_eq!(schedule.to_string().parse(), Ok(schedule));
    for (bad, why) in [
        ("daily at 24:00", "23:59"),
        ("daily at 2", "23:59"),
        ("daily at 02:+5", "23:59"),
        ("daily at 02:00 CET", "time zone"),
        ("daily at 02:00+01", "time zone"),
        ("weekly at 02:00", "on sunday"),
        ("weekly on ä at 02:00", "on sunday"),
        ("hourly at 00:30", "daily at"),
    ] {
        assert!(format!("{bad} keep 3").parse::<BackupSchedule>().unwrap_err().contains(why), "{bad}");
    }
}

/// Returns the times of the backups. The clock shows each minute of each stretch, and the last backup is from noon of Friday the 1st.
fn backups_during(schedule: &str, stretches: &[(&str, i64)]) -> Vec<String> {
    let time = |text: &str| format!("2027-01-{text}:00Z").parse::<Moment>().unwrap();
    let (schedule, mut last, mut taken) = (schedule.parse::<BackupSchedule>().unwrap(), time("01T12:00"), Vec::new());
    for (from, hours) in stretches {
        for now in (0..hours * 60).map(|minute| Moment(time(from).0 + minute * 60_000_000)) {
            match schedule.time_left(last, now) {
                Some(left) => assert!(schedule.time_left(last, Moment(now.0 + left.as_micros() as i64 + 1)).is_none()),
                None => {
                    taken.push(now.to_string()[8..16].to_string());
                    last = now;
                }
            }
        }
    }
    taken
}

#[test]
fn a_time_of_day_is_neither_skipped_nor_doubled_by_an_outage_or_a_clock() {
    let daily = |stretches: &[(&str, i64)]| backups_during("daily at 02:00 keep 7, weekly keep 4", stretches);
    assert_eq!(daily(&[("01T12:00", 48)]), ["02T02:00", "03T02:00"]);
    // An outage, or a clock that steps forward.
    assert_eq!(daily(&[("01T12:00", 13), ("05T09:30", 24)]), ["05T09:30", "06T02:00"]);
    // The clock steps back over 02:00, or the next leader's clock is behind.
    assert_eq!(daily(&[("01T12:00", 15), ("01T23:00", 30)]), ["02T02:00", "03T02:00"]);
    // The clock was weeks ahead.
    assert_eq!(daily(&[("25T10:00", 1), ("01T13:00", 24)]), ["25T10:00", "01T13:00", "02T02:00"]);
    assert_eq!(backups_during("weekly on sunday at 03:15 keep 4", &[("01T12:00", 240)]), ["03T03:15", "10T03:15"]);
}

#[test]
fn keys_of_azure_and_google_are_read_from_their_files_and_fit_only_their_urls() {
    let place = |url: &str, file: &str| {
        let location = Location { url: url.into(), credentials: Some(file.parse()?), ..Location::default() };
        match location.place()? {
            Place::Bucket { bucket, prefix, key: AccessKey::Recorded(key), .. } => {
                Ok::<_, String>(format!("{bucket} {prefix} {}", key.secret_access_key.expose()))
            }
            other => panic!("{other:?}"),
        }
    };
    for (file, secret) in [
        ("\u{feff}account_name = \"acme\"\r\naccount_key = \"a/b==\"\r\n", "a/b=="),
        ("DefaultEndpointsProtocol=https;AccountName=acme;AccountKey=a/b==;EndpointSuffix=x\n", "a/b=="),
        ("export AZURE_STORAGE_ACCOUNT=acme\nexport AZURE_STORAGE_SAS_TOKEN='sp=r&sig=a%3D'", "sp=r&sig=a%3D"),
    ] {
        assert_eq!(place("azure://acme/backups/a/b/", file), Ok(format!("backups a/b {secret}")));
    }
    let azure = "account_name=acme\naccount_key=very-secret";
    let google = r#"{"type": "service_account", "client_email": "a@b.c", "private_key": "very-secret"}"#;
    assert_eq!(place("gs://backups", google), Ok(format!("backups  {google}")));
    for (url, file, why) in [
        ("azure://backups/prod", azure, "not for the account"),
        ("azure://acme", azure, "azure://account/container"),
        ("az://backups/prod", azure, "azure://account/container"),
        ("azure://acme/backups/prod?sig=very-secret", azure, "prefix"),
        ("azure://acme/backups", "account_key=very-secret", "account_name"),
        ("gs://backups", azure, "service account"),
        ("gs://backups", r#"{"type": "authorized_user", "refresh_token": "very-secret"}"#, "service account"),
        ("s3://backups", google, "gs://"),
    ] {
        let refusal = place(url, file).unwrap_err();
        assert!(refusal.contains(why) && !refusal.contains("very-secret"), "{url}: {refusal}");
    }
}
