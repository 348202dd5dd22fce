//! Prepares the text of a statement for the history, and tells whether the statement changes the schema. Pure.

use crate::history::log_lines::mask_passwords;

/// An ORM begins with a long list of columns, and its tables and conditions come at the end.
const START_CHARS: usize = 200;
const END_CHARS: usize = 200;

/// The text on one line, without a password, and without its middle if it is long.
pub fn kept_form(text: &str) -> String {
    let letters = Vec::from_iter(Vec::from_iter(mask_passwords(text).split_whitespace()).join(" ").chars());
    if letters.len() <= START_CHARS + END_CHARS {
        return String::from_iter(letters);
    }
    let (start, end) = (&letters[..START_CHARS], &letters[letters.len() - END_CHARS..]);
    format!("{} … {}", String::from_iter(start), String::from_iter(end))
}

/// Judges by the first words. It is a mark for a reader, so a statement within a routine or a `DO` block may go unnoticed.
pub fn changes_schema(mut text: &str) -> bool {
    loop {
        text = text.trim_start();
        let end = [("/*", "*/"), ("--", "\n")].into_iter().find(|(start, _)| text.starts_with(start));
        let Some((_, end)) = end else { break };
        text = text.split_once(end).map_or("", |(_, rest)| rest);
    }
    let words = text.split(|letter: char| !letter.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let words = Vec::from_iter(words.take(3).map(str::to_ascii_lowercase));
    let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(&word.as_str()));
    match words.first().map_or("", String::as_str) {
        "alter" | "drop" | "analyze" | "analyse" | "reindex" | "cluster" => true,
        "create" => !matches!(words.get(1).map_or("", String::as_str), "temp" | "temporary" | "local" | "global"),
        "vacuum" => has(&["analyze", "full"]),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_text_is_short_and_has_no_password() {
        assert_eq!(kept_form("ALTER ROLE app\n PASSWORD 'hunter2'"), "ALTER ROLE app PASSWORD [masked]");
        let long = kept_form(&format!("SELECT {} FROM größen", "ä, ".repeat(500)));
        assert!(long.chars().count() == 403 && long.ends_with("FROM größen"), "{long}");
    }

    #[test]
    fn migrations_and_new_statistics_are_changes_and_temporary_tables_are_not() {
        for text in ["/* rails */ DROP INDEX i", "-- 0042\n alter table t add c int", "VACUUM (ANALYZE) t", "ANALYZE"] {
            assert!(changes_schema(text), "{text}");
        }
        for text in ["CREATE TEMP TABLE t ()", "SELECT 'drop'", "VACUUM t", "/* drop", "--", ""] {
            assert!(!changes_schema(text), "{text}");
        }
    }
}
