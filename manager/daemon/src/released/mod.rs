//! Tests that scripts and configurations written for a released version still work. `commands.txt` of a release lists each command and its
//! arguments, generated from that binary's help (`commands.py path/to/pgstead`). `node.toml` has every key that the release knew.

use crate::host::config::NodeConfig;
use std::collections::BTreeSet;

const COMMANDS: [(&str, &str); 2] =
    [("0.1.0", include_str!("0.1.0-commands.txt")), ("0.2.0", include_str!("0.2.0-commands.txt"))];
/// The `node.toml` of each released version. Version 0.2.0 has the same keys as 0.1.0, so it has no entry.
const CONFIGS: [(&str, &str); 1] = [("0.1.0", include_str!("0.1.0-node.toml"))];

fn lines(command: &clap::Command, words: &str, found: &mut BTreeSet<String>) {
    for one in command.get_arguments() {
        let spellings = one.get_long().into_iter().chain(one.get_all_aliases().unwrap_or_default());
        found.extend(spellings.map(|long| format!("{words} --{long}")));
    }
    let places = command.get_positionals().map(|one| one.is_required_set());
    found.insert(format!("{words} needs {}", places.filter(|needed| *needed).count()));
    found.insert(words.to_string());
    for sub in command.get_subcommands() {
        lines(sub, &format!("{words} {}", sub.get_name()), found);
    }
}

#[test]
fn every_command_and_option_of_a_release_is_there() {
    let mut command = crate::command_line();
    command.build();
    let mut present = BTreeSet::new();
    lines(&command, "pgstead", &mut present);
    for (version, released) in COMMANDS {
        let gone: Vec<&str> = released.lines().filter(|line| !present.contains(*line)).collect();
        assert!(gone.is_empty(), "scripts for {version} use these: {gone:#?}");
    }
}

#[test]
fn a_configuration_of_a_release_is_read() {
    for (version, text) in CONFIGS {
        let read: Result<NodeConfig, _> = toml::from_str(text);
        let config = read.unwrap_or_else(|error| panic!("a node.toml for {version}: {error}"));
        assert_eq!((config.port, config.timing.lease_ms, config.pool.len()), (7481, 15_000, 2));
    }
}
