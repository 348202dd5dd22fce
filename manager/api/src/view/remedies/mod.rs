//! The title and the remedy of each finding, from `table.txt`, with the names of the finding's subjects filled in.

use crate::schema::ToSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What an operator can do about a finding.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemedyView {
    /// Plain text, with commands and names of settings in backticks.
    pub text: String,
    /// A command for a POSIX shell that begins the remedy or shows more; `null` if there is none.
    pub command: Option<String>,
}

/// The names of a finding's subjects.
#[derive(Clone, Copy, Default)]
pub(super) struct Subjects<'a> {
    pub cluster: Option<&'a str>,
    pub member: Option<&'a str>,
    pub node: Option<&'a str>,
}

struct Entry {
    title: &'static str,
    remedy: Option<&'static str>,
    command: Option<&'static str>,
}

static TABLE: LazyLock<BTreeMap<&'static str, Entry>> = LazyLock::new(|| rows().collect());

fn rows() -> impl Iterator<Item = (&'static str, Entry)> {
    include_str!("table.txt").lines().filter(|line| !line.starts_with('#')).filter_map(|line| {
        let mut fields = line.split(" | ");
        let (code, title) = (fields.next()?, fields.next()?);
        Some((code, Entry { title, remedy: fields.next(), command: fields.next() }))
    })
}

/// The line `code/case` if the table has it, and otherwise the line `code`.
fn entry(code: &str, case: Option<&str>) -> Option<&'static Entry> {
    case.and_then(|case| TABLE.get(format!("{code}/{case}").as_str())).or_else(|| TABLE.get(code))
}

/// A code that the table lacks comes from a newer node. It serves as its own title.
pub(super) fn title(code: &str, case: Option<&str>, of: Subjects<'_>) -> String {
    let Some(entry) = entry(code, case) else { return code.replace('_', " ") };
    let article = |subject: &str| if entry.title.starts_with(&format!("{{{subject}}}")) { "A" } else { "a" };
    fill(entry.title, |subject| match (of.name(subject), subject, of.cluster) {
        (Some(name), ..) => name.to_string(),
        (None, "member", Some(cluster)) => format!("{} member of {cluster}", article(subject)),
        (None, ..) => format!("{} {subject}", article(subject)),
    })
}

pub(super) fn remedy(code: &str, case: Option<&str>, of: Subjects<'_>) -> Option<RemedyView> {
    let entry = entry(code, case)?;
    // The text has names only in commands.
    let text = fill(entry.remedy?, |subject| of.name(subject).map_or_else(|| subject.to_uppercase(), quoted));
    Some(RemedyView { text, command: entry.command.and_then(|template| command(template, of)) })
}

/// An option whose subject is unknown is left out. Without a subject that it must have, there is no command.
fn command(template: &str, of: Subjects<'_>) -> Option<String> {
    let mut words = vec!["pgstead".to_string()];
    for word in template.split(' ') {
        match word.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).map(|subject| of.name(subject)) {
            None => words.push(word.to_string()),
            Some(Some(name)) => words.push(quoted(name)),
            Some(None) => drop(words.pop().filter(|before| before.starts_with("--"))?),
        }
    }
    Some(words.join(" "))
}

impl<'a> Subjects<'a> {
    fn name(&self, subject: &str) -> Option<&'a str> {
        match subject {
            "cluster" => self.cluster,
            "member" => self.member,
            "node" => self.node,
            _ => None,
        }
    }
}

/// Replaces each `{subject}` in one pass, so braces in a name stay text.
fn fill(template: &str, name: impl Fn(&str) -> String) -> String {
    let (mut text, mut rest) = (String::new(), template);
    while let Some((before, after)) = rest.split_once('{')
        && let Some((subject, after)) = after.split_once('}')
    {
        text.push_str(before);
        text.push_str(&name(subject));
        rest = after;
    }
    text + rest
}

/// One word for a POSIX shell.
fn quoted(name: &str) -> String {
    let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain { name.to_string() } else { format!("'{}'", name.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const ALL: Subjects<'static> = Subjects { cluster: Some("app"), member: Some("app-2"), node: Some("db2") };

    #[test]
    fn the_table_has_the_codes_of_the_reference_and_a_remedy_where_it_has_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/findings.md");
        let reference = std::fs::read_to_string(path).unwrap();
        let rows_of_reference = reference.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
        let documented: BTreeSet<(&str, bool)> =
            rows_of_reference.map(|(code, rest)| (code, !rest.ends_with("| |"))).collect();
        let without_case = |line: &'static str| line.split_once('/').map_or(line, |(code, _)| code);
        let listed: BTreeSet<(&str, bool)> =
            rows().map(|(line, entry)| (without_case(line), entry.remedy.is_some())).collect();
        let different = Vec::from_iter(documented.symmetric_difference(&listed));
        assert!(
            different.is_empty(),
            "findings.md and remedies/table.txt differ in (code, has a remedy): {different:?}"
        );
        assert_eq!(rows().count(), TABLE.len(), "a code has two lines");
    }

    #[test]
    fn every_title_is_short_and_every_subject_is_known() {
        for (code, _) in rows() {
            let title = title(code, None, ALL);
            assert!(title.len() <= 60 && !title.ends_with('.'), "{title}");
        }
        let mut rest = include_str!("table.txt").to_string();
        for subject in ["{cluster}", "{member}", "{node}"] {
            rest = rest.replace(subject, "");
        }
        assert!(!rest.contains(['{', '}']));
    }

    #[test]
    fn a_missing_subject_leaves_a_sentence_and_no_broken_command() {
        let of_cluster = Subjects { cluster: Some("app"), ..Subjects::default() };
        let command = |code, of| remedy(code, None, of).unwrap().command;
        assert_eq!(title("crash_loop", None, ALL), "app-2 keeps crashing");
        assert_eq!(title("crash_loop", None, of_cluster), "A member of app keeps crashing");
        assert_eq!(title("gateway_down", None, of_cluster), "The gateway of a node is down");
        assert_eq!(command("crash_loop", ALL).unwrap(), "pgstead logs app --member app-2");
        assert_eq!(command("crash_loop", of_cluster).unwrap(), "pgstead logs app");
        assert_eq!(command("failover_paused", of_cluster).unwrap(), "pgstead cluster resume app");
        assert_eq!(command("member_damaged", of_cluster), None);
        assert_eq!(
            (title("of_a_newer_node", None, ALL).as_str(), remedy("of_a_newer_node", None, ALL)),
            ("of a newer node", None)
        );
    }

    #[test]
    fn a_name_stays_one_word_of_the_command() {
        let of = Subjects { node: Some("it's $(x); {cluster}"), ..ALL };
        let expected = r"pgstead node drain 'it'\''s $(x); {cluster}'";
        let remedy = remedy("node_declared_lost", None, of).unwrap();
        assert_eq!(remedy.command.unwrap(), expected);
        assert!(remedy.text.contains(expected), "{}", remedy.text);
    }
}
