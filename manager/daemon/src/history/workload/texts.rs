//! Prepares the text of a statement for the history, and tells whether the statement changes the schema. Pure.

use crate::history::log_lines::mask_passwords;

/// An ORM begins with a long list of columns, and its tables and conditions come at the end.
const START_CHARS: usize = 200;
const END_CHARS: usize = 200;

/// Replaces each string literal by `'?'`. `pg_stat_statements` does the like for the queries that have ended, but for no other statement.
fn without_strings(text: &str) -> String {
    let (mut kept, mut letters, mut previous) = (String::new(), text.chars().peekable(), ' ');
    while let Some(letter) = letters.next() {
        if letter != '\'' {
            // The marks that reverse the direction of writing could make a statement read as another.
            let is_hidden = matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            kept.push(if is_hidden { char::REPLACEMENT_CHARACTER } else { letter });
            previous = letter;
            continue;
        }
        while let Some(inner) = letters.next() {
            if inner == '\\' && previous.eq_ignore_ascii_case(&'e') {
                letters.next();
            } else if inner == '\'' && letters.next_if_eq(&'\'').is_none() {
                break;
            }
        }
        kept += "'?'";
    }
    kept
}

/// The text on one line, without a password or a string, and without its middle if it is long.
pub fn kept_form(text: &str) -> String {
    let text = without_strings(&mask_passwords(text));
    let letters = Vec::from_iter(Vec::from_iter(text.split_whitespace()).join(" ").chars());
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
        let insert = r"INSERT INTO u VALUES ('it''s', E'a\'b', 7, 'cut off";
        assert_eq!(kept_form(insert), "INSERT INTO u VALUES ('?', E'?', 7, '?'");
        assert!(!kept_form("DO $$ EXECUTE format('ALTER ROLE x PASSWORD %L', 'hunter2') $$").contains("hunter2"));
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
