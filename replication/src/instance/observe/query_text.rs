//! Reads clients' texts from the statistics views. Each text is in the encoding of its own database, so it travels in hex.

use serde::Deserialize;

/// The most bytes of a statement that are shown.
const TEXT_BYTES_MAX: usize = 2000;
const SCRAM: &[u8] = b"SCRAM-SHA-256$";

/// Begins a query, so that `textsend` neither converts nor checks a text.
pub(super) const RAW_BYTES: &str = "SET client_encoding = SQL_ASCII";

/// The SQL for a name as a [`Raw`].
pub(super) fn hex_of(column: &str) -> String {
    format!("encode(textsend(coalesce({column}::text, '')), 'hex')")
}

/// The SQL for a statement as a [`Raw`]. One byte beyond the limit shows that the text is cut.
pub(super) fn text_of(column: &str) -> String {
    format!("encode(substr(textsend(coalesce({column}, '')), 1, {}), 'hex')", TEXT_BYTES_MAX + 1)
}

/// A text of any encoding, in hex.
#[derive(Deserialize)]
pub(super) struct Raw(String);

impl Raw {
    fn bytes(&self) -> Vec<u8> {
        let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
        self.0.as_bytes().chunks(2).filter_map(byte).collect()
    }

    pub(super) fn as_name(&self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }

    /// The text up to the limit or up to a password, and whether its end is missing.
    pub(super) fn as_statement(&self) -> (String, bool) {
        let bytes = self.bytes();
        let end = password_start(&bytes).unwrap_or(bytes.len()).min(TEXT_BYTES_MAX);
        (String::from_utf8_lossy(&bytes[..end]).into_owned(), end < bytes.len())
    }
}

/// Finds a value after the word `password`, as in `ALTER ROLE`, a user mapping or a connection string, a password in a URL, and a SCRAM
/// verifier. The role `operator` reads queries and logs, and must not learn passwords. The offset is at the edge of an ASCII character.
pub fn password_start(text: &[u8]) -> Option<usize> {
    let ends_of = |word: &'static [u8]| {
        (word.len()..=text.len()).filter(move |end| text[end - word.len()..*end].eq_ignore_ascii_case(word))
    };
    let is_value = |end: &usize| match text[*end..].trim_ascii_start() {
        [b'=', rest @ ..] => !matches!(rest.trim_ascii_start(), [b'$', b'0'..=b'9', ..]),
        [b'$', b'0'..=b'9', ..] => false,
        [b'\'' | b'$', ..]
        | [b'e' | b'E', b'\'', ..]
        | [b'u' | b'U', b'&', ..]
        | [b'/', b'*', ..]
        | [b'-', b'-', ..] => true,
        _ => false,
    };
    let in_url = |start: usize| {
        let login = text[start..].split(|byte| matches!(byte, b'/' | b' ' | b'\'')).next()?;
        let colon = login.iter().position(|byte| *byte == b':')?;
        login[colon..].contains(&b'@').then_some(start + colon)
    };
    let verifiers = ends_of(SCRAM).map(|end| end - SCRAM.len());
    ends_of(b"password").filter(is_value).chain(ends_of(b"://").filter_map(in_url)).chain(verifiers).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &[u8]) -> (String, bool) {
        Raw(Vec::from_iter(text.iter().map(|byte| format!("{byte:02x}"))).concat()).as_statement()
    }

    #[test]
    fn a_text_ends_before_a_password() {
        for text in [
            "ALTER ROLE app PASSWORD 'hunter2'",
            "create user x encrypted password\n E'hunter2' login",
            "ALTER ROLE app PASSWORD $x$hunter2$x$",
            "ALTER ROLE app PASSWORD /* new */ 'hunter2'",
            "CREATE SUBSCRIPTION s CONNECTION 'host=a password = hunter2' PUBLICATION p",
            "SELECT dblink_connect('postgresql://app:hunter2@db/app')",
            "SELECT add_user('app', 'SCRAM-SHA-256$4096:hunter2')",
        ] {
            let (rest, is_cut) = shown(text.as_bytes());
            assert!(is_cut && text.starts_with(&rest) && rest.len() > 15 && !rest.contains("hunter2"), "{rest}");
        }
        for text in
            ["SELECT password FROM users WHERE password = $1", "SELECT 'https://example.com:80/a@b'", "password"]
        {
            assert_eq!(shown(text.as_bytes()), (text.to_string(), false));
        }
    }

    #[test]
    fn a_text_of_any_encoding_and_length_is_read() {
        assert_eq!(shown(b"SELECT 'gr\xf6\xdfer'").0, "SELECT 'gr\u{fffd}\u{fffd}er'");
        assert_eq!(shown(&[b'x'; TEXT_BYTES_MAX + 1]), ("x".repeat(TEXT_BYTES_MAX), true));
        let pieces: [&[u8]; 9] = [b"password", b"://", b":", b"@", b"=", b"'", b"$", b"\xe2", b" "];
        for choice in 0..pieces.len().pow(4) {
            let text = [1, 9, 81, 729].map(|step| pieces[choice / step % 9]).concat();
            assert!(password_start(&text).is_none_or(|start| start <= text.len()));
        }
    }
}
