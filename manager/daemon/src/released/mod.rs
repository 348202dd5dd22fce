//! Tests that scripts and configurations written for a released version still work. `node.toml` of a release has every key that it knew.
//! Its `commands.txt` lists each command and its arguments. `PGSTEAD_RELEASE=1.0.0 cargo test -p pgstead released` writes this build's list.
//! `commands.py path/to/pgstead` prints that of a build up to `d7676c0c`, whose help still had a plain list of commands.

use crate::host::config::NodeConfig;
use std::collections::BTreeSet;
use std::path::Path;

const COMMANDS: &str = "-commands.txt";
/// The `node.toml` of each released version. Version 0.2.0 has the same keys as 0.1.0, and 1.0.0 has all keys of `d7676c0c`.
const CONFIGS: [(&str, &str); 2] =
    [("0.1.0", include_str!("0.1.0-node.toml")), ("1.0.0", include_str!("1.0.0-node.toml"))];

fn lines(command: &clap::Command, words: &str, found: &mut BTreeSet<String>) {
    for one in command.get_arguments() {
        let spellings = one.get_long().into_iter().chain(one.get_all_aliases().unwrap_or_default());
        found.extend(spellings.map(|long| format!("{words} --{long}")));
    }
    let places = command.get_positionals().map(|one| one.is_required_set());
    found.insert(format!("{words} needs {}", places.filter(|needed| *needed).count()));
    found.insert(words.to_string());
    // Only pgstead itself runs the hidden commands.
    for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help") {
        lines(sub, &format!("{words} {}", sub.get_name()), found);
    }
}

#[test]
fn every_command_and_option_of_a_release_is_there() {
    let mut command = crate::command_line();
    command.build();
    let mut present = BTreeSet::new();
    lines(&command, "pgstead", &mut present);
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/released");
    if let Ok(release) = std::env::var("PGSTEAD_RELEASE") {
        // The API's test reads the same variable, and needs a path after the version.
        let version = release.split_once('=').map_or(release.as_str(), |(version, _)| version);
        let text: String = present.iter().map(|line| format!("{line}\n")).collect();
        std::fs::write(folder.join(format!("{version}{COMMANDS}")), text).unwrap();
    }
    let mut releases = 0;
    for file in std::fs::read_dir(&folder).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        let Some(version) = name.strip_suffix(COMMANDS) else { continue };
        let released = std::fs::read_to_string(folder.join(&name)).unwrap();
        assert!(released.lines().any(|line| line == "pgstead cluster create"), "{name} lacks the commands");
        let gone: Vec<&str> = released.lines().filter(|line| !present.contains(*line)).collect();
        assert!(gone.is_empty(), "scripts for {version} use these: {gone:#?}");
        releases += 1;
    }
    assert!(releases >= 2);
}

#[test]
fn a_configuration_of_a_release_is_read() {
    for (version, text) in CONFIGS {
        let read: Result<NodeConfig, _> = toml::from_str(text);
        let config = read.unwrap_or_else(|error| panic!("a node.toml for {version}: {error}"));
        assert_eq!((config.port, config.timing.lease_ms, config.pool.len()), (7481, 15_000, 2));
    }
}
