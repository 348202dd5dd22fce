//! Prepares text from outside for messages: quotes it for a shell command that users can paste, or shortens overlong lines.

/// The length above which a line of a message is shortened. A parser's error quotes the whole line or value, which may have hundreds of
/// kilobytes. No message of our own is this long.
const LINE_CHARS_MAX: usize = 2000;
/// The characters kept at each end of an overlong line. The end usually says what was expected.
const KEPT_CHARS: usize = 300;

/// Quotes text for a shell, but only if necessary, because some readers of environment files take quotes as part of the value.
pub fn shell_word(text: &str) -> String {
    let plain = |letter: char| letter.is_ascii_alphanumeric() || "-_./,:@%+=".contains(letter);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_string()
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

/// Such as `1 standby hears` or `2 standbys hear`.
pub fn counted(count: impl std::fmt::Display, one: &str, several: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { one } else { several })
}

/// Leaves out the middle of each very long line.
pub fn shortened(text: &str) -> String {
    let shorten = |line: &str| match line.chars().count() {
        count if count <= LINE_CHARS_MAX => line.to_string(),
        count => {
            let start: String = line.chars().take(KEPT_CHARS).collect();
            let end: String = line.chars().skip(count - KEPT_CHARS).collect();
            format!("{start} [{} characters left out] {end}", count - 2 * KEPT_CHARS)
        }
    };
    text.split('\n').map(shorten).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_for_the_shell() {
        assert_eq!(["reporter", "x=y host=z", "it's"].map(shell_word), ["reporter", "'x=y host=z'", r"'it'\''s'"]);
    }

    #[test]
    fn a_very_long_line_keeps_both_ends() {
        let short = shortened(&format!("line 1\nvalue {}; expected a number", "ä".repeat(200_000)));
        assert!(short.starts_with("line 1\nvalue ä") && short.ends_with("ä; expected a number"), "{short}");
        assert!(short.chars().count() < 700);
    }
}
