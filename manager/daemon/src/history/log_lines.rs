//! Reads the time and the severity from a line of a server log, and masks passwords. Any client can put text into a line.

use pgstead_api::history::messages::LogLine;
use pgstead_replication::instance::password_start;
use pgstead_types::WallTime;

pub const LINE_BYTES_MAX: usize = 4000;

const PASSWORD: &[u8] = b"password";
const SEVERITIES: &str = "DEBUG LOG INFO NOTICE WARNING ERROR FATAL PANIC DETAIL HINT QUERY CONTEXT LOCATION STATEMENT";

/// `at_before` is the time of the previous line. Postgres starts the further lines of a message with a tab.
pub fn parse(bytes: &[u8], end: u64, at_before: Option<WallTime>) -> LogLine {
    let text = String::from_utf8_lossy(bytes);
    let text = mask_passwords(text.trim_end_matches('\n'));
    let (at, severity) = if text.starts_with('\t') { (None, None) } else { (time_of(&text), severity_of(&text)) };
    LogLine { end, at: at.or(at_before), severity, text, gap_before: false }
}

/// The prefix `%m` or `%t`, if its zone is UTC or a number. An abbreviation such as `CST` is ambiguous.
fn time_of(text: &str) -> Option<WallTime> {
    let mut words = text.splitn(4, ' ');
    let (date, clock, zone) = (words.next().filter(|date| date.len() == 10)?, words.next()?, words.next()?);
    let zone = if zone.starts_with("UTC") || zone.starts_with("GMT") { "Z" } else { zone };
    WallTime::parse(&format!("{date}T{clock}{zone}")).ok()
}

fn severity_of(text: &str) -> Option<String> {
    let (before, _) = text.split_once(":  ")?;
    SEVERITIES.split(' ').find(|severity| before.ends_with(*severity)).map(str::to_string)
}

/// Cuts the text where a password or a SCRAM verifier begins. An operator may read logs, but not passwords. The rest of the text goes
/// too, because quoting can be nested.
pub fn mask_passwords(text: &str) -> String {
    match secret_setting_start(text).into_iter().chain(password_start(text.as_bytes())).min() {
        Some(end) => format!("{} [masked]", text[..end].trim_end()),
        None => text.to_string(),
    }
}

/// Where the value begins, if Postgres reports the new value of a setting that is a secret. The name is the first quoted text.
fn secret_setting_start(text: &str) -> Option<usize> {
    let (name, rest) = text.split_once('"')?.1.split_once('"')?;
    let value = rest.find('"').filter(|_| name.contains('.') && pgstead_api::is_secret(name, rest))?;
    Some(text.len() - rest.len() + value)
}

/// Whether the text ends with the line that a standby without an upstream logs 20 times a second.
pub fn ends_with_wal_wait(text: &[u8]) -> bool {
    let text = text.strip_suffix(b"\n").unwrap_or(text);
    let is_of_position = |byte: &&u8| byte.is_ascii_hexdigit() || **byte == b'/';
    let end = text.len() - text.iter().rev().take_while(is_of_position).count();
    text[..end].ends_with(b"LOG:  waiting for WAL to become available at ")
}

/// Whether a further line of a message is a password, if the message so far ends with the word `password`.
pub fn may_be_password(line: &[u8]) -> bool {
    line.starts_with(b"\t") && password_start(&[PASSWORD, line].concat()) == Some(PASSWORD.len())
}

pub fn ends_before_password(text: &[u8]) -> bool {
    let text = text.trim_ascii_end();
    text.strip_suffix(b"=").unwrap_or(text).trim_ascii_end().to_ascii_lowercase().ends_with(PASSWORD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_gives_its_time_and_severity() {
        let noon = WallTime::parse("2026-12-26T12:00:00.250Z").ok();
        for (text, at, severity) in [
            ("2026-12-26 12:00:00.250 UTC [7] app@app psql ERROR:  LOG:  x\n", noon, Some("ERROR")),
            ("2026-12-26 15:00:00.250 +03 [7] LOG:  checkpoint", noon, Some("LOG")),
            ("2026-12-26 13:00:00.250 CET [7] FATAL:  bye", None, Some("FATAL")),
            ("\t2026-12-26 12:00:00.250 UTC [7] PANIC:  a client's second line", None, None),
        ] {
            let line = parse(text.as_bytes(), 0, None);
            assert_eq!((line.at, line.severity.as_deref(), line.text.as_str()), (at, severity, text.trim_end()));
        }
        assert_eq!(parse(b"\tFROM t", 0, noon).at, noon);
    }

    #[test]
    fn passwords_are_masked_and_messages_about_them_stay() {
        for (text, masked) in [
            ("ALTER ROLE größe PASSWORD 'it''s secret' LOGIN", "ALTER ROLE größe PASSWORD [masked]"),
            ("password failed; password\n E'secret'", "password failed; password [masked]"),
            ("CONNECTION 'host=a password=secret'", "CONNECTION 'host=a password [masked]"),
            ("PASSWORD /* new */ U&'secret'", "PASSWORD [masked]"),
            ("CONNECTION 'postgresql://app:secret@db/app'", "CONNECTION 'postgresql://app [masked]"),
            ("$1 = 'SCRAM-SHA-256$4096:c2FsdA=='", "$1 = ' [masked]"),
            ("password authentication failed for user \"app\"", "password authentication failed for user \"app\""),
        ] {
            assert_eq!(mask_passwords(text), masked);
        }
    }

    #[test]
    fn damaged_lines_are_read_without_a_panic() {
        let whole = "2026-12-26 12:00:00.250 UTC [7] ä LOG:  İ password 'secret'".as_bytes();
        let mut seed = 7_u64;
        for _ in 0..5000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let [at, byte, cut, ..] = seed.to_be_bytes();
            let mut bytes = whole[usize::from(cut) % 4..].to_vec();
            let at = usize::from(at) % bytes.len();
            bytes[at] = byte;
            let is_intact = bytes.ends_with(b"password 'secret'");
            assert!(!(is_intact && parse(&bytes, 0, None).text.contains("secret")), "{bytes:?}");
            assert_eq!(parse(&bytes, 9, None).end, 9);
        }
    }
}
