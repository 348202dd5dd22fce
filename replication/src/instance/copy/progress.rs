//! Reads the progress that `pg_basebackup` and `pg_rewind` print.

/// Parses the percentage from a progress line such as `12345/67890 kB (18%), 0/1 tablespace`.
pub fn percent_in(line: &str) -> Option<u8> {
    let before = line.split_once("%)")?.0;
    before.rsplit_once('(')?.1.trim().parse().ok().filter(|percent| *percent <= 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_progress_that_the_programs_print() {
        assert_eq!(percent_in("  4567/22789 kB (20%), 0/1 tablespace"), Some(20));
        assert_eq!(percent_in("56123/56123 kB (100%) copied"), Some(100));
        assert_eq!(percent_in("waiting for checkpoint"), None);
    }
}
