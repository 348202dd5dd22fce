//! The rules that hold for every command, applied to the whole tree of them: verbs that stand for each other, `--dry-run`, and what
//! `-h` and the first screen of `--help` show.

use crate::exit::EXIT_CODES;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// Each verb is accepted for the others of its kind.
const VERBS: [&[&str]; 2] = [&["create", "add"], &["remove", "delete", "drop"]];

/// The id of the `--dry-run` that a command gets here. It stops the command at its first change.
const REHEARSE: &str = "rehearse_only";

/// The commands that destroy or move something, and have no dry run of their own.
const REHEARSED: &str = "access sso disable, access sso unmap, \
    address remove, balancer disable, ca retire, cluster certificate remove, cluster create, cluster delete, \
    cluster demote, cluster failover, cluster follow, cluster promote, cluster sessions, database drop, dns disable, extension drop, \
    follower remove, image remove, link hand-back, link remove, member move, mesh disable, node drain, project delete, replay remove, \
    repository remove, role drop, shared-port disable, snapshot remove, token revoke, volume remove, webhook remove";

/// The options that `-h` shows, for each command that has many.
const USUAL_OPTIONS: &[(&str, &str)] = &[
    ("backup drill", "sql repository at backup"),
    ("backup expire", "url backups recovery-window credentials-file recovery-key-file dry-run"),
    ("backup fetch", "into url at credentials-file recovery-key-file"),
    ("cluster adopt", "from-file patroni data-dir stop-source undo dry-run"),
    ("cluster create", "members memory postgres durability repository set file dry-run"),
    ("cluster import", "from-file logical members memory finish dry-run"),
    ("cluster recover", "table schema database before-drop before at as into-schema dry-run"),
    ("cluster restore", "latest at before named repository members dry-run"),
    ("cluster rollback", "to at undo cancel yes dry-run"),
    ("cluster update", "set unset members memory durability repository restart file dry-run"),
    ("cluster upgrade", "to minor rehearse undo cancel yes dry-run"),
    ("drill run", "all short report cluster confirm"),
];

const EVERY_DAY: &str = "Every day:
  status              Show the whole deployment, and what needs you
  cluster create      Create a cluster
  cluster show        Show one cluster and its members
  cluster connection  Print connection strings
  psql                Open psql on a cluster
  cluster update      Change settings, members or sizes
  cluster switchover  Change the leader, without losing a commit
  backup create       Take a backup
  cluster restore     Restore a backup into a new cluster
  logs                Show or follow the server log
  events              Show what has happened
  console             Open the web console

Example:
  pgstead cluster create app --members 3 --memory 4GB
  pgstead psql app";

const GROUPS: &[(&str, &str)] = &[
    ("Clusters", "cluster member database role extension psql pause resume"),
    ("Backups", "backup repository snapshot"),
    ("Watching", "status findings why console logs events queries top series operation webhook report"),
    ("Hosts", "init node token pool volume image patience"),
    ("Many clusters", "apply export project autoscale placement rebalance"),
    ("Network", "address dns shared-port ports balancer mesh network replay"),
    ("Security", "access ca exposure"),
    ("Replication", "link follower"),
    ("Tools", "demo drill completions manual"),
];

/// Completes the tree of all commands.
pub fn with_spellings(root: Command) -> Command {
    complete(root, "")
}

/// `path` is the command's words after `pgstead`.
fn complete(mut command: Command, path: &str) -> Command {
    if REHEARSED.split(", ").any(|name| name == path) {
        let help = "Show what the command would do, and change nothing";
        command = command.arg(Arg::new(REHEARSE).long("dry-run").action(ArgAction::SetTrue).help(help));
    }
    if let Some((_, usual)) = USUAL_OPTIONS.iter().find(|(name, _)| *name == path) {
        command = command.mut_args(|option| {
            let is_rare = option.get_long().is_some_and(|long| !usual.split(' ').any(|name| name == long));
            option.hide_short_help(is_rare)
        });
    }
    let taken = Vec::from_iter(command.get_subcommands().map(|one| one.get_name().to_string()));
    command.mut_subcommands(|one| {
        let name = one.get_name().to_string();
        let verbs = VERBS.into_iter().find(|verbs| verbs.contains(&name.as_str())).unwrap_or_default();
        let is_free =
            |verb: &&str| !taken.iter().any(|name| name == *verb) && !one.get_all_aliases().any(|alias| alias == *verb);
        let aliases = Vec::from_iter(verbs.iter().copied().filter(is_free));
        complete(one.aliases(aliases), format!("{path} {name}").trim_start())
    })
}

/// Replaces the list of commands in the help. `-h` names the groups' commands, and `--help` describes them.
pub fn with_first_screen(root: Command) -> Command {
    let (mut short, mut long) = (format!("{EVERY_DAY}\n\nAll commands:"), EVERY_DAY.to_string());
    for (group, names) in GROUPS {
        let commands = Vec::from_iter(names.split(' ').filter_map(|name| root.find_subcommand(name)));
        short += &format!("\n  {group:<15}{}", Vec::from_iter(commands.iter().map(|one| one.get_name())).join(", "));
        long += &format!("\n\n{group}:");
        for one in commands {
            long +=
                &format!("\n  {:<13}{}", one.get_name(), one.get_about().map(ToString::to_string).unwrap_or_default());
        }
    }
    root.help_template("{about-with-newline}\n{usage-heading} {usage}{after-help}\n\nOptions:\n{options}")
        .after_help(short)
        .after_long_help(format!("{long}\n\n{EXIT_CODES}"))
}

/// Whether the command line has the `--dry-run` of [`with_spellings`].
pub fn is_rehearsed(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, inner)) => is_rehearsed(inner),
        None => matches!(matches.try_get_one::<bool>(REHEARSE), Ok(Some(true))),
    }
}

/// Advice for a command line that the parser has refused. `words` are those after the program's name.
pub fn hint_for(words: &[String]) -> Option<&'static str> {
    match (words.first()?.as_str(), words.get(1)?.as_str()) {
        (_, second) if second.starts_with('-') => None,
        ("pause", _) => Some("`pgstead cluster pause NAME` pauses one cluster"),
        ("resume", _) => Some("`pgstead cluster resume NAME` resumes one cluster"),
        ("operation", "cancel") => Some(
            "`pgstead operation list` shows the operation's kind and cluster. Its own command cancels it, as in \
             `pgstead cluster restart NAME --cancel`. The same works for cluster switchover, failover, promote, recover, rollback \
             and upgrade, and for member move, restart, stop, start and rebuild",
        ),
        _ => None,
    }
}
