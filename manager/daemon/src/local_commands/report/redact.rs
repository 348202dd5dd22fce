//! Takes secrets and the users' data out of a report, which goes to strangers. The API has already hidden the secrets of specs.

use crate::history::mask_passwords;
use pgstead_api::masked;
use serde_json::Value;

const LEFT_OUT: &str = "[left out]";
/// In a message of the severity `LOG`, a statement or its plan follows each of these.
const BEFORE_STATEMENT: [&str; 8] =
    ["cron job ", "statement:", "execute ", "parse ", "bind ", "plan:", "AUDIT:", "fastpath "];
/// Postgres' translations use the last two.
const QUOTES: [char; 4] = ['"', '\'', '»', '«'];

/// Masks passwords, tokens and the output of hooks, line by line.
pub fn text(text: &str) -> String {
    let line = |line: &str| masked(&mask_passwords(&cut(line, line.find("stderr="))));
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

pub fn json(value: &mut Value) {
    match value {
        Value::String(string) => *string = text(string),
        Value::Array(items) => items.iter_mut().for_each(json),
        Value::Object(fields) => fields.values_mut().for_each(json),
        _ => {}
    }
}

/// Keeps the server's own messages, and drops statements and the values that errors quote. Each line comes with its severity.
/// A line without one may be a part of a statement, so it is dropped.
pub fn server_log(lines: &[(Option<&str>, &str)]) -> String {
    let (mut kept, mut is_after_fatal) = (Vec::new(), false);
    for &(severity, line) in lines {
        let Some(severity) = severity else { continue };
        let Some(message) = line.find(&format!("{severity}:  ")).map(|at| at + severity.len() + ":  ".len()) else {
            continue;
        };
        let quote = || line[message..].find(QUOTES);
        let end = match severity {
            "FATAL" | "PANIC" => None,
            "LOG" => BEFORE_STATEMENT.iter().filter_map(|word| Some(line[message..].find(word)? + word.len())).min(),
            "ERROR" | "WARNING" | "HINT" => quote(),
            // These say where replay has failed.
            "DETAIL" | "CONTEXT" if is_after_fatal => quote(),
            _ => Some(0),
        };
        if !matches!(severity, "DETAIL" | "HINT" | "CONTEXT") {
            is_after_fatal = matches!(severity, "FATAL" | "PANIC") && !line.contains("terminating connection");
        }
        kept.push(cut(line, end.map(|end| message + end)));
    }
    kept.join("\n")
}

fn cut(line: &str, end: Option<usize>) -> String {
    match end {
        Some(end) => format!("{} {LEFT_OUT}", line[..end].trim_end()),
        None => line.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_log_keeps_the_servers_messages_and_loses_the_clients_data() {
        let lines = [
            ("LOG", "checkpoint starting: time", "checkpoint starting: time"),
            ("LOG", "duration: 2 ms  statement: select 'MARK'", "duration: 2 ms  statement: [left out]"),
            ("LOG", "cron job 3 starting: select 'MARK'", "cron job [left out]"),
            ("LOG", "execute <unnamed>: select $1, MARK", "execute [left out]"),
            ("DETAIL", "parameters: $1 = 'MARK'", "[left out]"),
            (
                "ERROR",
                "invalid input syntax for type integer: \"MARK\"",
                "invalid input syntax for type integer: [left out]",
            ),
            ("DETAIL", "Key (id)=(MARK) already exists.", "[left out]"),
            ("STATEMENT", "select MARK", "[left out]"),
            ("NOTICE", "MARK", "[left out]"),
            ("PANIC", "could not write to file \"pg_wal/x\"", "could not write to file \"pg_wal/x\""),
            ("CONTEXT", "WAL redo at 0/1 for Heap/INSERT", "WAL redo at 0/1 for Heap/INSERT"),
            (
                "DETAIL",
                "Connection matched line 5: \"host ldapbindpasswd=MARK\"",
                "Connection matched line 5: [left out]",
            ),
        ];
        let given = lines.map(|(severity, message, _)| (severity, format!("[7] {severity}:  {message}")));
        let mut given: Vec<_> = given.iter().map(|(severity, line)| (Some(*severity), line.as_str())).collect();
        given.extend([(None, "\tfrom MARK"), (Some("LOG"), "{\"message\": \"MARK\"}")]);
        let kept = server_log(&given);
        assert_eq!(kept.lines().count(), lines.len(), "{kept}");
        for (line, (_, _, expected)) in kept.lines().zip(lines) {
            assert!(line.ends_with(expected) && !line.contains("MARK"), "{line}");
        }
    }

    #[test]
    fn every_string_of_a_document_is_masked() {
        let token = "a1".repeat(32);
        let mut value = serde_json::json!({ "a": [{ "b": format!("no {token}\nhost=a password=MARK\nhook failed stderr=MARK") }], "c": 1 });
        json(&mut value);
        let expected = "no <secret>\nhost=a password [masked]\nhook failed [left out]";
        assert_eq!(value, serde_json::json!({ "a": [{ "b": expected }], "c": 1 }));
    }
}
