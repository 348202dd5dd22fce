//! Drill files that are read, and those that are refused.

use super::check::{check_drill, check_throwaway};
use super::file::parse;
use super::library::{LIBRARY, find};
use super::parts::{Drill, Mistake, Origin};

fn checked(text: &str) -> Result<Drill, Mistake> {
    let drill = parse("mine", text)?;
    check_drill(&drill).and(check_throwaway(&drill)).map(|()| drill)
}

#[test]
fn every_drill_of_the_library_can_pass() {
    for (name, text) in LIBRARY {
        assert_eq!(checked(text).err(), None, "{name}");
    }
    assert_eq!(std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/library")).unwrap().count(), LIBRARY.len());
}

#[test]
fn a_mistake_is_refused_with_its_line_and_reason() {
    // `;` ends a line, and `F` stands for the two lines of a fault. `R` gives three regions.
    for (text, line, reason) in [
        ("", 1, "it has 0 faults"),
        ("colour = 1;F", 1, "unknown field `colour`"),
        ("F;length = '1s'", 3, "unknown field `length`"),
        ("[[fault]];do = 'burn'", 2, "kill-postmaster"),
        ("description = 'one';[fault];do = 'restart'", 2, "write [[fault]]"),
        ("F;on = 'primary'", 3, "leader-zone"),
        ("F;on = []", 3, "targets"),
        ("F;on = 'address-holder'", 2, "needs an address"),
        ("F;on = ['address-holder', 'standby'];[load];through = 'floating-address'", 2, "the only target"),
        ("F;[load];through = 'anycast'", 4, "floating-address"),
        ("F;for = 10", 3, "with a unit"),
        ("F;for = '1h'", 3, "too long"),
        ("F;times = -1", 3, "expected 1 to 100"),
        ("F;delay = '1s'", 3, "takes no `delay`"),
        ("F;[load];per_second = 0", 4, "expected 10 to 500"),
        ("F;[timing];ttl = 20", 4, "suspicion_ms"),
        ("F;[timing];suspicion_ms = 200", 4, "at least 1500"),
        ("timing.lease_ms = 0;F", 1, "lease_ms must be"),
        ("[[fault]];do = 'slow-disk';delay = '0s'", 3, "at least 1ms"),
        ("[[fault]];do = 'slow-disk';delay = '10m';on = ['standby', 'standby']", 2, "cannot survive"),
        ("F;[cluster];members = 3;sync = 1", 5, "unknown field `sync`"),
        ("F;[cluster];members = 9", 4, "in [cluster]"),
        ("F;[cluster];survive = 'region'", 4, "needs members in 3 regions"),
        ("hosts = ['a', 'b'];F", 1, "one for each member"),
        ("hosts = ['a', 'b', 'c\"'];F", 1, "zone"),
        ("F;[expect];gap = '1s'", 4, "write_gap"),
        ("F;[expect];rows_lost = -1", 4, "whole number"),
        ("F;[expect];recovery = '0s'", 4, "takes some time"),
        ("F;[expect];write_gap = '900ms'", 4, "silent leader"),
        ("[[fault]];do = 'restart';[expect];write_gap = '5ms'", 4, "writes only every 20ms"),
        ("F;times = 2;[expect];leader_changes = 1", 5, "at least 2"),
        ("F;[expect];errors = 0", 4, "ends the busy clients' sessions"),
        ("F;for = '10m';times = 16;F;for = '10m'", 6, "reaches the limit of 2000000 statements after 10000s"),
        ("F;[expect];restore = '1m'", 4, "no fault is a restore"),
        ("F;[cluster];durability = 'asynchronous'", 2, "rows_lost"),
        ("F;on = ['leader', 'standby']", 2, "may lack commits"),
        ("F;on = 'quorum'", 2, "too few voters"),
        ("F;on = 'leader-region'", 2, "no member is left"),
        ("F;[cluster];members = 2", 2, "writes wait"),
        ("hosts = ['a', 'a', 'b', 'b', 'c'];F;on = 'leader-zone';[cluster];members = 5", 3, "may lack commits"),
        ("[[fault]];do = 'switchover';[cluster];members = 1", 2, "too few standbys"),
        ("F;[[line]];rtt = '10ms'", 3, "needs two regions"),
        ("R;[line];rtt = '10ms';F", 2, "write [[line]]"),
        ("R;F;[[line]];between = ['a', 'x'];rtt = '10ms'", 5, "two of the hosts' regions"),
        ("R;F;[[line]];between = ['a', 'a'];rtt = '10ms'", 5, "two of the hosts' regions"),
        ("R;F;[[line]];between = ['a', 'b']", 4, "changes nothing"),
        ("R;F;[[line]];rtt = '3s'", 5, "at most 2s"),
        ("R;F;[[line]];rate = '20MB'", 5, "\"1Mbit\" to \"1Gbit\""),
        ("R;F;[[line]];breaks = '10ms'", 5, "at least 1s"),
        ("[[fault]];do = 'wait'", 2, "needs a time"),
        ("[[fault]];do = 'add-member'", 2, "add one to `hosts`"),
        ("F;meanwhile = 'add-member'", 2, "add one to `hosts`"),
        ("F;meanwhile = 'restart'", 3, "expected \"add-member\""),
        ("[[fault]];do = 'restart';meanwhile = 'add-member'", 3, "takes no `meanwhile`"),
        ("R;F;[[line]];loss = 0.01", 5, "\"0%\" to \"20%\""),
        ("R;F;[[line]];loss = 'nan%'", 5, "no share"),
        ("[[fault]];do = 'line-cut'", 2, "outside of the leader's region"),
        ("R;[[fault]];do = 'line-cut';on = 'leader'", 4, "takes no `on`"),
        ("R;[[fault]];do = 'line-cut';between = ['a', 'b']", 4, "standby-region"),
        ("F;on = 'home-region'", 2, "has no home region"),
        ("F;after = '1s'", 3, "has none before it"),
        ("F;F;after = '1s';times = 2", 6, "move `times`"),
        ("F;F;after = '1s'", 4, "killed or frozen"),
        ("F;F;on = 'standby';after = '31s'", 4, "add up to more than 30s"),
        ("F;[[fault]];do = 'switchover';after = '1s'", 4, "cannot overlap"),
        ("[[fault]];do = 'hang-disk';[[fault]];do = 'fail-disk';after = '0s'", 4, "of this kind already"),
        ("[[fault]];do = 'signal'", 2, "needs a name"),
        ("[[fault]];do = 'signal';signal = 'term'", 3, "is no signal"),
        ("[[fault]];do = 'signal';signal = 'HUP';process = 'cron'", 4, "wal-receiver"),
        ("[[fault]];do = 'signal';signal = 'HUP';process = 'startup'", 2, "needs a standby"),
        ("[[fault]];do = 'signal';signal = 'HUP';process = 'backend';on = 'all'", 2, "needs the leader"),
        ("[[fault]];do = 'block-replay';on = 'leader'", 2, "needs a standby"),
        ("[[fault]];do = 'lock-catalog';catalog = 'pg_class, t'", 3, "system catalog"),
        ("[[fault]];do = 'large-transaction';size_mb = 0", 3, "expected 1 to 1024"),
        ("[[fault]];do = 'older-disk'", 2, "needs a host that is down"),
        ("[[fault]];do = 'damage-wal';on = ['leader', 'standby']", 2, "every copy of a commit"),
        ("R;[[fault]];do = 'switchover';to = 'x'", 3, "region x has no member"),
    ] {
        let text = &text.replace('R', "hosts = ['a/z', 'b/z', 'c/z']");
        let refused = checked(&text.replace('F', "[[fault]];do = 'freeze-host'").replace(';', "\n")).expect_err(text);
        assert!(refused.origin == Origin::Line(line) && refused.why.contains(reason), "{text}: {refused}");
    }
}

#[test]
fn a_file_from_windows_is_read_and_a_huge_one_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("Mine.TOML").display().to_string();
    let text = "\u{feff}[cluster.settings]\r\nmax_connections = 50\r\n[[fault]]\r\ndo = 'restart'\r\n";
    for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        std::fs::write(&path, bytes).unwrap();
        let (name, text) = find(&path).unwrap();
        assert_eq!((name.as_str(), checked(&text).unwrap().spec.setting("max_connections")), ("Mine", Some("50")));
    }
    assert!(find("/dev/zero").unwrap_err().contains("larger than"));
}

#[test]
fn a_later_line_changes_an_earlier_one() {
    let text = "hosts = ['a/z', 'b/z', 'c/z'];[[fault]];do = 'restart';[[line]];rtt = '80ms';\
                [[line]];between = ['c', 'a'];loss = '0.5%';[[line]];between = ['b', 'c'];rtt = '0ms'";
    let drill = checked(&text.replace(';', "\n")).unwrap();
    assert_eq!(drill.lines.to_string(), "a to b 80 ms, a to c 80 ms with 0.5 % loss");
    assert!(drill.needs_root());
}
