//! `commands.md`: every command with its options, from clap's help texts. An option that several commands share is explained once.

use super::fields::keys;
use super::page::{Page, table_head, table_row};
use crate::EXIT_REMOVED;
use clap::{Arg, Command};
use pgstead_types::spec::ClusterSpec;
use std::collections::BTreeMap;

/// The commands with options that set keys of the spec. `commands.md` only names those options, and `spec-file.md` explains the keys.
const SPEC_COMMANDS: [&str; 2] = ["cluster create", "cluster update"];

/// A command that has no subcommands.
struct Leaf<'a> {
    /// The command's full name, such as `cluster create`.
    name: String,
    command: &'a Command,
    spec_options: Vec<&'a Arg>,
    other_options: Vec<&'a Arg>,
}

/// The options that several commands share with the same help text, each with the line that explains it once in `commands.md`.
type SharedOptions = BTreeMap<String, String>;

fn options(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_listed = |arg: &&Arg| arg.get_long().is_some_and(|long| long != "help" && long != "version");
    command.get_arguments().filter(is_listed).filter(|arg| !arg.is_hide_set())
}

fn flag(option: &Arg) -> String {
    format!("`--{}`", option.get_long().unwrap())
}

fn leaves<'a>(parent: &'a Command, prefix: &str) -> Vec<Leaf<'a>> {
    let spec_keys = keys::<ClusterSpec>(&[]);
    let mut found = Vec::new();
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help") {
        let name = format!("{prefix}{}", command.get_name());
        if command.has_subcommands() {
            found.extend(leaves(command, &format!("{name} ")));
            continue;
        }
        let sets_spec_key = |option: &&Arg| {
            SPEC_COMMANDS.contains(&name.as_str()) && spec_keys.contains(&option.get_long().unwrap().replace('-', "_"))
        };
        let (spec_options, other_options) =
            options(command).filter(|option| !option.is_global_set()).partition(sets_spec_key);
        found.push(Leaf { name, command, spec_options, other_options });
    }
    found
}

/// Formats an option as a line of the reference page, such as ``- `--timeout <TIME>`: How long to wait [default: 15m]``.
fn option_line(option: &Arg) -> String {
    let help = option.get_help().unwrap_or_else(|| panic!("{option} has no help text"));
    let mut line = format!("- `{option}`: {help}");
    if option.get_action().takes_values() {
        let choices: Vec<String> = option.get_possible_values().iter().map(|one| one.get_name().to_string()).collect();
        if !choices.is_empty() {
            line += &format!(" [one of: {}]", choices.join(", "));
        }
        if let Some(default) = option.get_default_values().first() {
            line += &format!(" [default: {}]", default.to_string_lossy());
        }
    }
    if let Some(variable) = option.get_env() {
        line += &format!(" [env: {}]", variable.to_string_lossy());
    }
    line
}

/// Finds the options that several commands share, so that `commands.md` explains them once. If an option's help text differs between
/// commands, only the commonest text is shared.
fn shared_options(leaves: &[Leaf<'_>]) -> SharedOptions {
    let mut uses: BTreeMap<(String, String), usize> = BTreeMap::new();
    for option in leaves.iter().flat_map(|leaf| &leaf.other_options) {
        *uses.entry((flag(option), option_line(option))).or_default() += 1;
    }
    let mut repeated: Vec<_> = uses.into_iter().filter(|(_, count)| *count > 1).collect();
    repeated.sort_by_key(|(_, count)| *count);
    let mut shared = SharedOptions::new();
    for ((flag, line), _) in repeated {
        shared.insert(flag, line);
    }
    shared
}

/// Formats a command's usage line for `commands.md`: its name, its positional arguments and its required options.
fn synopsis(leaf: &Leaf<'_>) -> String {
    let mut words = vec![leaf.name.clone()];
    for argument in leaf.command.get_positionals() {
        words.push(if argument.is_last_set() { format!("-- {argument}") } else { argument.to_string() });
    }
    words.extend(options(leaf.command).filter(|option| option.is_required_set()).map(ToString::to_string));
    words.join(" ")
}

fn command_lines(leaf: &Leaf<'_>, shared: &SharedOptions) -> Vec<String> {
    let about = leaf.command.get_about().unwrap_or_else(|| panic!("`{}` has no help text", leaf.name));
    let mut lines = vec![format!("- **`{}`**: {about}", synopsis(leaf))];
    let mut shared_flags = Vec::new();
    for option in &leaf.other_options {
        let line = option_line(option);
        if shared.get(&flag(option)) == Some(&line) {
            shared_flags.push(flag(option));
        } else {
            lines.push(format!("  {line}"));
        }
    }
    let spec_flags: Vec<String> = leaf.spec_options.iter().copied().map(flag).collect();
    for (label, flags) in [("[Spec](spec-file.md)", spec_flags), ("Shared", shared_flags)] {
        if !flags.is_empty() {
            lines.push(format!("  - {label}: {}", flags.join(", ")));
        }
    }
    lines
}

fn exit_codes() -> Vec<String> {
    let mut lines = table_head(&["code", "meaning"]);
    for line in pgstead_cli::EXIT_CODES.lines().skip(1) {
        let (code, meaning) = line.trim().split_once(' ').unwrap();
        lines.push(table_row(&[code, meaning.trim()]));
    }
    lines.push(table_row(&[&EXIT_REMOVED.to_string(), "only `node run`: this node was removed from the deployment"]));
    lines
}

#[test]
fn the_commands_page_has_every_command_and_option() {
    let mut root = crate::command_line();
    root.build();
    let mut leaves = leaves(&root, "");
    let group = |leaf: &Leaf<'_>| leaf.name.split_once(' ').map_or("General", |(group, _)| group).to_string();
    // Sort the commands by their first word. One-word commands go under "General", which sorts before the lower-case words.
    leaves.sort_by_key(group);
    let shared = shared_options(&leaves);
    let mut commands = Vec::new();
    for section in leaves.chunk_by(|one, other| group(one) == group(other)) {
        commands.push(format!("\n## {}\n", group(&section[0])));
        commands.extend(section.iter().flat_map(|leaf| command_lines(leaf, &shared)));
    }

    let mut page = Page::read("commands.md");
    page.set_block("exit codes", &exit_codes());
    page.set_block("global options", &options(&root).map(option_line).collect::<Vec<_>>());
    page.set_block("commands", &commands);
    page.set_block("shared options", &shared.into_values().collect::<Vec<_>>());
    page.assert_current();
}
