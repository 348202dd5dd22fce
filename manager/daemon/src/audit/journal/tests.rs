//! The journal on real files: restarts, torn lines, gaps, expiry and a full disk.

use super::*;

fn open(directory: &Path) -> Journal {
    let limits = Limits { total_bytes: 20_000, file_bytes: 1000, free_bytes: 0 };
    Journal { limits, ..Journal::new(directory.join("journal")) }
}

fn add_at(journal: &Journal, sequences: Range<u64>, at: WallTime) -> io::Result<()> {
    let event = |sequence| EventRecord {
        sequence,
        at,
        kind: "noted".into(),
        message: "two\nlines".into(),
        cluster: None,
        cluster_name: None,
        node: None,
        by: None,
        data: None,
    };
    journal.add(sequences.map(event).collect::<Vec<_>>().iter(), at)
}

fn add(journal: &Journal, sequences: Range<u64>) {
    add_at(journal, sequences, WallTime::now()).unwrap();
}

fn all(journal: &Journal) -> Vec<u64> {
    let mut all: Vec<u64> = Vec::new();
    loop {
        let events = journal.read(all.last().map_or(0, |last| last + 1)..u64::MAX, None).unwrap();
        if events.is_empty() {
            return all;
        }
        all.extend(events.iter().map(|event| event.sequence));
    }
}

#[test]
fn each_event_is_written_once_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    add(&open(dir.path()), 0..25);
    let journal = open(dir.path());
    add(&journal, 10..40);
    assert_eq!(all(&journal), Vec::from_iter(0..40));
    assert!(fs::read_dir(&journal.directory).unwrap().count() > 2);
    assert!(journal.gaps().unwrap().is_empty());
}

#[test]
fn a_file_that_is_cut_at_any_byte_is_continued() {
    let dir = tempfile::tempdir().unwrap();
    let path = open(dir.path()).path(0);
    add(&open(dir.path()), 0..2);
    let whole = fs::read(&path).unwrap();
    let first_line = whole.len() / 2;
    for length in [0, 1, first_line - 1, first_line, first_line + 1, whole.len() - 1] {
        fs::write(&path, &whole[..length]).unwrap();
        let journal = open(dir.path());
        assert_eq!(all(&journal).len(), usize::from(length >= first_line), "{length}");
        add(&journal, 0..2);
        assert_eq!(all(&open(dir.path())), [0, 1], "{length}");
    }
}

#[test]
fn a_damaged_line_hides_no_other_event() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path());
    add(&journal, 0..3);
    let text = fs::read_to_string(journal.path(0)).unwrap();
    fs::write(journal.path(0), text.replace("\"sequence\":1", "\0\0\0")).unwrap();
    fs::write(journal.directory.join("notes.txt"), "not ours").unwrap();
    assert_eq!(all(&open(dir.path())), [0, 2]);
}

#[test]
fn gaps_are_listed_until_they_are_filled() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path());
    add(&journal, 5..8);
    add(&journal, 30..33);
    assert_eq!(open(dir.path()).gaps().unwrap(), [0..5, 8..30]);
    add(&journal, 0..35);
    assert!(journal.gaps().unwrap().is_empty());
    assert_eq!(all(&open(dir.path())), Vec::from_iter(0..35));
}

#[test]
fn files_expire_after_90_days_unless_the_record_still_has_their_events() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, day) = (open(dir.path()), |count: u32| WallTime(0).plus(DAY * count));
    for count in 0..5 {
        add_at(&journal, u64::from(count)..u64::from(count) + 1, day(count)).unwrap();
    }
    assert_eq!(journal.read(0..u64::MAX, Some(day(4))).unwrap()[0].sequence, 2, "older files are skipped");
    journal.expire(day(92), 5).unwrap();
    assert_eq!(all(&journal), [2, 3, 4]);
    journal.expire(day(900), 3).unwrap();
    assert_eq!(all(&open(dir.path())), [3, 4]);
}

#[test]
fn a_full_journal_drops_its_oldest_files_and_does_not_fetch_them_again() {
    let dir = tempfile::tempdir().unwrap();
    let journal = open(dir.path());
    add(&journal, 0..300);
    journal.expire(WallTime::now(), 300).unwrap();
    let bytes: u64 =
        fs::read_dir(&journal.directory).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!((18_000..=20_000).contains(&bytes), "{bytes}");
    assert_eq!(all(&journal).last(), Some(&299));
    assert!(journal.gaps().unwrap().is_empty());
}

#[test]
fn nothing_is_written_to_a_nearly_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = open(dir.path());
    add(&journal, 0..2);
    journal.limits.free_bytes = u64::MAX;
    assert_eq!(add_at(&journal, 2..4, WallTime::now()).unwrap_err().kind(), io::ErrorKind::StorageFull);
    assert_eq!(all(&journal), [0, 1]);
    journal.limits.free_bytes = 0;
    add(&journal, 2..4);
    assert_eq!(all(&journal), [0, 1, 2, 3]);
}
