//! Escapes foreign text, such as settings, names and Postgres' messages, for a terminal.
//! Characters that would move the cursor, change colours or reverse the line are shown as escapes.

/// Escapes control characters, but keeps line breaks.
pub fn shown(text: &str) -> String {
    escape(text, |letter| letter != '\n' && is_order(letter))
}

/// Escapes control characters and line breaks, so that a table cell or an event stays on one line.
pub fn one_line(text: &str) -> String {
    escape(text.trim_end(), is_order)
}

fn escape(text: &str, is_order: impl Fn(char) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_order(letter) { out.extend(letter.escape_default()) } else { out.push(letter) }
    }
    out
}

/// Control characters, and those that change the direction of text.
fn is_order(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_to_a_terminal_are_shown_and_letters_stay() {
        assert_eq!(shown("größer 20 %\n\u{1b}]0;x\u{7}\t\r"), "größer 20 %\n\\u{1b}]0;x\\u{7}\\t\\r");
        assert_eq!(one_line("FATAL: a\nDETAIL: b\n"), "FATAL: a\\nDETAIL: b");
    }
}
