//! Every `pgstead ...` command in a message, a remedy, a help text or the manual exists, with its options.

use clap::Command;
use std::path::{Path, PathBuf};

/// The product's sources and the manual. Decisions also name commands that were rejected.
fn collect_files(path: PathBuf, found: &mut Vec<PathBuf>) {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    if ["tests", "tests.rs", "decisions", "target"].contains(&name.as_str()) {
        return;
    }
    if path.is_dir() {
        std::fs::read_dir(path).unwrap().for_each(|entry| collect_files(entry.unwrap().path(), found));
    } else if [".rs", ".md", "table.txt"].iter().any(|end| name.ends_with(end)) {
        found.push(path);
    }
}

/// The words after `pgstead`, between backticks and in the lines of a code block.
fn commands_in(text: &str) -> Vec<String> {
    let joined: String = text.split("\\\n").map(str::trim_start).collect();
    let (mut found, mut in_block) = (Vec::new(), false);
    for line in joined.lines().map(str::trim_start).filter(|line| !line.starts_with("//!")) {
        in_block ^= line.starts_with("```");
        let quoted = line.split("`pgstead ").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0));
        found.extend(
            quoted.chain(line.trim_start_matches("$ ").strip_prefix("pgstead ").filter(|_| in_block)).map(String::from),
        );
    }
    found
}

/// The first word that is neither a subcommand where one must stand, nor an option of its command. Values are not checked.
fn unknown_word<'a>(root: &Command, line: &'a str) -> Option<&'a str> {
    let (mut command, mut in_quotes) = (root, false);
    let is_end = |word: &&str| ["#", "|", ">", "<", "&&", "--", "="].contains(word);
    for word in line.split_whitespace().take_while(|word| !is_end(word)) {
        let continues_value = in_quotes;
        in_quotes ^= word.matches('\'').count() % 2 == 1;
        if continues_value {
            continue;
        }
        if let Some(option) = word.strip_prefix("--").filter(|option| !option.contains('{')) {
            let option = option.split('=').next();
            if !command.get_arguments().any(|argument| {
                argument.get_long_and_visible_aliases().into_iter().flatten().any(|long| Some(long) == option)
            }) {
                return Some(word);
            }
        } else if let Some(next) = command.find_subcommand(word) {
            command = next;
        } else if command.has_subcommands() && command.get_positionals().next().is_none() {
            // A placeholder stands for a subcommand or a value.
            return word.starts_with(char::is_lowercase).then_some(word);
        }
    }
    None
}

#[test]
fn every_command_that_a_message_or_the_manual_names_exists() {
    let mut root = crate::command_line();
    root.build();
    assert_eq!(unknown_word(&root, "cluster failover {name} --force"), Some("--force"));
    assert_eq!(unknown_word(&root, "cluster reboot app"), Some("reboot"));
    assert_eq!(unknown_word(&root, "cluster update app --set 'a=b --inner c' --outer"), Some("--outer"));

    let (repository, mut files) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."), Vec::new());
    for part in ["manager", "backups", "drills", "images", "replication", "volumes", "docs", "README.md"] {
        collect_files(repository.join(part), &mut files);
    }
    let (mut count, mut faults) = (0, Vec::new());
    for file in files {
        for line in commands_in(&std::fs::read_to_string(&file).unwrap()) {
            count += 1;
            // `main` handles these two before the parser.
            let unknown = unknown_word(&root, &line).filter(|word| !["enter", "guest"].contains(word));
            faults.extend(unknown.map(|word| format!("{}: {word} in pgstead {line}", file.display())));
        }
    }
    assert!(count > 500 && faults.is_empty(), "{count} commands were found:\n{}", faults.join("\n"));
}
