//! The rules for the whole command line: a short help, one spelling for consent, and a dry run for whatever destroys or moves.

use crate::command_line;
use clap::Command;

/// Each changing route with the command whose `--dry-run` covers it, or with `-` if the route destroys and moves nothing.
const DRY_RUNS: &str = include_str!("dry_runs.txt");

fn leaves(command: &Command, path: &str) -> Vec<(String, Command)> {
    if !command.has_subcommands() {
        return vec![(path.to_string(), command.clone())];
    }
    let shown = command.get_subcommands().filter(|one| !one.is_hide_set());
    shown.flat_map(|one| leaves(one, format!("{path} {}", one.get_name()).trim_start())).collect()
}

fn has_option(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|one| one.get_long_and_visible_aliases().unwrap_or_default().contains(&name))
}

#[test]
fn every_route_that_destroys_or_moves_has_a_command_with_a_dry_run() {
    let (all, mut faults) = (leaves(&command_line(), ""), Vec::new());
    for route in pgstead_api::ROUTES.iter().filter(|route| route.changes()) {
        let name = format!("{} {} = ", route.method, route.path);
        let has_dry_run = |name: &str| all.iter().any(|(path, command)| path == name && has_option(command, "dry-run"));
        match DRY_RUNS.lines().find_map(|line| line.strip_prefix(&name)) {
            None => faults.push(format!("{name}?: add its line to dry_runs.txt")),
            Some("-") if route.method == "DELETE" => faults.push(format!("{name}-: say why it destroys nothing")),
            Some(command) if command.starts_with('-') || has_dry_run(command) => {}
            Some(command) => faults.push(format!("{command} has no --dry-run")),
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn the_first_screen_has_everyday_commands_and_every_command_has_a_group() {
    let mut root = pgstead_cli::with_first_screen(command_line());
    root.clone().build();
    let names =
        Vec::from_iter(root.get_subcommands().filter(|one| !one.is_hide_set()).map(|one| one.get_name().to_string()));
    let (short, long) = (root.render_help().to_string(), root.render_long_help().to_string());
    let (first, groups) = long.split_once("\nClusters:").unwrap();
    assert!(first.lines().count() <= 24 && first.contains("Example:") && short.lines().count() <= 48, "{short}");
    let everyday = first.split("Every day:\n").nth(1).unwrap().lines().take_while(|line| !line.trim().is_empty());
    let all = leaves(&command_line(), "");
    for line in everyday {
        assert!(all.iter().any(|(path, _)| line.trim_start().starts_with(&format!("{path}  "))), "{line}");
    }
    let lacking = Vec::from_iter(names.iter().filter(|name| !groups.contains(&format!("\n  {name} "))));
    assert!(lacking.is_empty(), "these commands have no group in spellings.rs: {lacking:?}");
}

#[test]
fn a_short_help_has_few_options_and_consent_has_one_spelling() {
    for (path, command) in leaves(&command_line(), "") {
        let shown = command.get_arguments().filter(|one| !one.is_positional() && !one.is_hide_set());
        let count = shown.filter(|one| !one.is_hide_short_help_set()).count();
        assert!(count <= 12, "`{path} -h` shows {count} options; name the usual ones in spellings.rs");
        let old = ["accept-data-loss", "allow-loss", "overrule"].into_iter().find(|name| has_option(&command, name));
        assert_eq!(old, None, "{path}: expected --accept-loss");
    }
}

#[test]
fn old_spellings_and_other_verbs_are_accepted() {
    for (typed, meant) in [
        ("cluster delete app --now", "cluster delete app --purge"),
        ("cluster drop app", "cluster delete app"),
        ("cluster failover app --to app-2 --accept-data-loss", "cluster failover app --to app-2 --accept-loss"),
        ("cluster switchover app --overrule", "cluster switchover app --accept-loss"),
        ("apply all.toml --allow-loss --dry-run", "apply all.toml --accept-loss --check"),
        ("repository create near --url /mnt", "repository add near --url /mnt"),
        ("database add app shop", "database create app shop"),
        ("role remove app etl", "role drop app etl"),
    ] {
        let [typed, meant] = [typed, meant].map(|line| {
            let matches = command_line().try_get_matches_from(["pgstead"].into_iter().chain(line.split(' '))).unwrap();
            match <crate::Cli as clap::FromArgMatches>::from_arg_matches(&matches).unwrap().command {
                crate::Top::Operator(command) => format!("{command:?}"),
                _ => panic!("{line} is a local command"),
            }
        });
        assert_eq!(typed, meant);
    }
}
