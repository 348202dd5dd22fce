//! The `pgstead` binary: the daemon of a node, its guard and gateway, and the operator's commands.

// This module comes first, so that its `println!` and related macros apply in all other modules.
#[macro_use]
mod printing;

mod admin_requests;
mod audit;
mod backend;
mod backups;
mod chores;
mod controller;
mod edge;
mod error_chain;
mod gateway;
mod history;
mod hooks;
mod host;
mod images;
mod internal_routes;
mod io_limits;
mod lease;
mod local_commands;
mod member;
mod member_state;
mod mesh;
mod network;
mod node;
mod openid;
mod panics;
mod pki;
#[cfg(test)]
mod reference_pages;
#[cfg(test)]
mod released;
mod reporting;
mod runtimes;
mod server_logs;
mod stop_signal;
mod storage;
mod tasks;
mod usage;
mod webhooks;
mod witness;
mod workers;

use anyhow::Context;
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use host::saved_settings::SavedSettings;
use host::{command, config};
use local_commands::{
    backup, init_and_join, inject_fault, join_edge, join_witness, make_pool, man_pages, recover_access, recover_quorum,
};
use network::join_token::{Admits, parse_token};
use network::{address_check, tls};
use pgstead_cli::{Failure, Output};
use pgstead_types::Secret;
use std::io::{BufRead, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;
use tracing_subscriber::EnvFilter;

/// Runs Postgres clusters on your own disks, with standbys, failover that loses no acknowledged commit, and one
/// connection string.
#[derive(Parser)]
#[command(name = "pgstead", version, after_help = pgstead_cli::EXIT_CODES)]
struct Cli {
    #[command(flatten)]
    global: pgstead_cli::GlobalArgs,
    #[command(subcommand)]
    command: Top,
}

#[derive(Subcommand)]
enum Top {
    /// Make this host the first node of a new deployment, and create the CA, keys and operator's credentials
    Init(ConfigArgs),
    /// Run this host's daemon, and manage the deployment's nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage tokens and single sign-on for the API, log in, and recover access
    #[command(subcommand)]
    Access(AccessCommand),
    /// Preview. Create and manage storage pools on this host's disks
    #[command(subcommand)]
    Pool(make_pool::PoolCommand),
    /// Take, list, verify and test backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Break a cluster under load, and judge what its clients saw
    #[command(subcommand)]
    Drill(DrillCommand),
    /// Try pgstead on this machine: three temporary nodes, a switchover, a killed leader, and a restored table
    Demo(pgstead_drills::DemoArgs),
    /// Write an archive for a bug report: versions, status, findings, events, specs and logs, without secrets. It needs no quorum
    Report(local_commands::report::ReportArgs),
    /// Print the completion script for a shell
    Completions { shell: clap_complete::Shell },
    /// Write the manual pages into a directory
    Manual { directory: PathBuf },
    /// Parent of one Postgres; started by the daemon
    #[command(hide = true)]
    Guard(GuardArgs),
    /// The connection proxy of a node; started by the daemon
    #[command(hide = true)]
    Gateway(GatewayArgs),
    #[command(flatten)]
    Operator(pgstead_cli::Commands),
}

#[derive(Subcommand)]
enum NodeCommand {
    /// Run this node's daemon in the foreground
    Run(ConfigArgs),
    /// Make this host a node, an edge or the witness of an existing deployment, as the token says
    Join {
        #[command(flatten)]
        config: ConfigArgs,
        /// The text that `pgstead token create` printed; `-` reads it from standard input, which keeps it out of `ps`
        #[arg(long, env = "PGSTEAD_JOIN_TOKEN", hide_env_values = true)]
        token: String,
    },
    /// Recover the quorum from this node alone after most voters are permanently lost. Stop its daemon first
    RecoverQuorum(recover_quorum::RecoverArgs),
    /// Hand this host's leaders over, and let the daemon's next stop end Postgres too. The systemd unit runs it when the host shuts down
    Shutdown(local_commands::shut_down::ShutDownArgs),
    #[command(flatten)]
    Operator(pgstead_cli::NodeCommands),
}

#[derive(Subcommand)]
enum AccessCommand {
    #[command(flatten)]
    Operator(pgstead_cli::AccessCommands),
    /// Preview. Log in by single sign-on. You confirm a code in a browser on any machine
    #[command(after_help = "Example:\n  pgstead access login --server db1.example.com --ca-file pgstead-ca.pem")]
    Login(pgstead_cli::LoginArgs),
    /// Get a new admin token without any profile. Run it as root on any host whose daemon is running
    Recover(recover_access::RecoverAccessArgs),
}

#[derive(Subcommand)]
enum BackupCommand {
    #[command(flatten)]
    Operator(pgstead_cli::BackupCommands),
    /// Write a backup and its WAL into a directory that plain Postgres can start from. It needs no deployment
    Fetch(backup::fetch_to_directory::FetchArgs),
    /// Apply retention to an append-only repository, with an access key that can delete. It needs no deployment
    Expire(backup::expire::ExpireArgs),
}

#[derive(Subcommand)]
enum DrillCommand {
    #[command(flatten)]
    Operator(pgstead_drills::Commands),
    /// Holds one fault on this host; started by `drill run`
    #[command(hide = true)]
    Inject(ConfigArgs),
}

#[derive(Args)]
struct ConfigArgs {
    /// The node's configuration
    #[arg(long, default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    config: PathBuf,
}

#[derive(Args)]
struct GuardArgs {
    #[arg(long)]
    run_dir: PathBuf,
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long)]
    container: Option<String>,
}

#[derive(Args)]
struct GatewayArgs {
    #[arg(long)]
    routes_socket: PathBuf,
    #[arg(long)]
    state_dir: PathBuf,
    #[arg(long)]
    hold_ms: u64,
    #[arg(long)]
    connections_max: usize,
    /// Run in the background, in a new session
    #[arg(long)]
    detach: bool,
    /// Take the listening sockets over from the gateway process in this slot, in a new session
    #[arg(long)]
    take_over: Option<pgstead_gateway::processes::Slot>,
}

/// The exit code of a removed node: `EX_CONFIG` from `sysexits.h`. The systemd unit lists it in `RestartPreventExitStatus`.
const EXIT_REMOVED: u8 = 78;

/// The commands of a node's own processes. Building all other commands would leave its heap and stack in each of them.
#[derive(Parser)]
enum Resident {
    Guard(GuardArgs),
    Gateway(GatewayArgs),
    #[command(subcommand)]
    Node(ResidentNode),
}

#[derive(Subcommand)]
enum ResidentNode {
    Run(ConfigArgs),
}

fn main() -> ExitCode {
    panics::print_backtraces();
    // The daemon starts each program of a container through this command. Its arguments are the program's, so clap must not see them.
    if std::env::args_os().nth(1).is_some_and(|command| command == "enter") {
        return pgstead_replication::container::enter_main(std::env::args_os().skip(2));
    }
    // The first process of a microVM.
    if std::env::args_os().nth(1).is_some_and(|command| command == "guest") {
        tls::install_provider();
        log_to_stderr();
        return pgstead_replication::guest_main();
    }
    match Resident::try_parse() {
        Ok(Resident::Guard(args)) => guard(args),
        Ok(Resident::Gateway(args)) => gateway(args),
        Ok(Resident::Node(ResidentNode::Run(args))) => report(run_node(&args), Output::Table),
        // The full parser also prints all help and errors.
        Err(_) => run_command(),
    }
}

fn command_line() -> clap::Command {
    pgstead_cli::with_spellings(Cli::command())
}

/// This host's `admin.json`, for a user who can read it and has no profile of their own.
fn profile_of_host() -> Option<PathBuf> {
    if pgstead_api::client::Profile::path(None).is_ok_and(|own| own.exists()) {
        return None;
    }
    let config = std::env::var_os("PGSTEAD_CONFIG").map_or_else(|| "/etc/pgstead/node.toml".into(), PathBuf::from);
    let data_dir = config::NodeConfig::load(&config).ok()?.data_dir;
    Some(host::files::Layout::new(&data_dir).admin_profile()).filter(|profile| profile.is_file())
}

fn run_command() -> ExitCode {
    let matches = pgstead_cli::with_first_screen(command_line()).try_get_matches().unwrap_or_else(|error| {
        let words = Vec::from_iter(std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()));
        if let Some(hint) = pgstead_cli::hint_for(&words).filter(|_| error.use_stderr()) {
            eprintln!("tip: {hint}");
        }
        error.exit()
    });
    let mut cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    cli.global.rehearses = pgstead_cli::is_rehearsed(&matches);
    cli.global.profile = cli.global.profile.or_else(profile_of_host);
    let result = match cli.command {
        // The guard and the gateway are small processes that do not need the daemon's async runtime.
        Top::Guard(args) => return guard(args),
        Top::Gateway(args) => return gateway(args),
        Top::Operator(command) => {
            return match pgstead_cli::adoption::AdoptArgs::of(&command) {
                Some(args) => local_commands::adopt::run(args, &cli.global),
                None => pgstead_cli::run(&command, &cli.global),
            };
        }
        Top::Node(NodeCommand::Operator(command)) => return pgstead_cli::run_node(&command, &cli.global),
        Top::Access(AccessCommand::Operator(command)) => return pgstead_cli::run_access(&command, &cli.global),
        Top::Access(AccessCommand::Login(args)) => return pgstead_cli::run_login(&args, &cli.global),
        Top::Access(AccessCommand::Recover(args)) => {
            recover_access::run(&args, cli.global.output, || cli.global.profile.clone().or_else(profile_of_host))
        }
        Top::Backup(BackupCommand::Operator(command)) => return pgstead_cli::run_backup(&command, &cli.global),
        Top::Backup(BackupCommand::Fetch(args)) => match backup::fetch_to_directory::run(&args, cli.global.output) {
            Err(error) if cli.global.output == pgstead_cli::Output::Json => {
                return pgstead_cli::Failure::failed(format!("{error:#}")).report(cli.global.output);
            }
            fetched => fetched,
        },
        Top::Backup(BackupCommand::Expire(args)) => backup::expire::run(&args, cli.global.output),
        Top::Drill(DrillCommand::Operator(command)) => return pgstead_drills::run(&command, &cli.global),
        Top::Drill(DrillCommand::Inject(args)) => inject_fault::run(&args.config),
        Top::Demo(args) => return pgstead_drills::demo(&args, &cli.global),
        Top::Completions { shell } => man_pages::print_completions(command_line(), shell),
        Top::Manual { directory } => man_pages::write_manual(command_line(), &directory),
        Top::Init(args) => init(&args, cli.global.output),
        Top::Report(args) => local_commands::report::run(&args, &cli.global),
        Top::Pool(command) => make_pool::run(command),
        Top::Node(NodeCommand::Run(args)) => run_node(&args),
        Top::Node(NodeCommand::RecoverQuorum(args)) => recover_quorum::run(&args),
        Top::Node(NodeCommand::Shutdown(args)) => local_commands::shut_down::run(&args, cli.global.output),
        Top::Node(NodeCommand::Join { config, token }) => join(&config, token, cli.global.output),
    };
    report(result, cli.global.output)
}

fn report(result: anyhow::Result<()>, output: Output) -> ExitCode {
    match result {
        Ok(()) => printing::exit_code(),
        Err(error) => {
            let text = pgstead_types::text::shortened(&format!("{error:#}"));
            match output {
                Output::Table => eprintln!("pgstead: {text}"),
                Output::Json => _ = Failure::failed(text).report(Output::Json),
            }
            // The special exit code tells systemd not to restart the daemon of a removed node.
            if error.is::<node::Removed>() { ExitCode::from(EXIT_REMOVED) } else { ExitCode::FAILURE }
        }
    }
}

fn guard(args: GuardArgs) -> ExitCode {
    pgstead_replication::guard_main(pgstead_replication::GuardOptions {
        run_dir: args.run_dir,
        data_dir: args.data_dir,
        container: args.container,
    })
}

fn gateway(args: GatewayArgs) -> ExitCode {
    if args.detach {
        let arguments = std::env::args_os().skip(1).filter(|argument| argument != "--detach");
        return match command::detach(arguments) {
            Ok(_) => ExitCode::SUCCESS,
            Err(error) => {
                eprintln!("pgstead: cannot start the gateway: {error}");
                ExitCode::FAILURE
            }
        };
    }
    tls::install_provider();
    log_to_stderr();
    let mut options = pgstead_gateway::GatewayOptions::new(args.routes_socket, args.state_dir);
    options.hold = Duration::from_millis(args.hold_ms);
    options.connections_max = args.connections_max;
    options.take_over = args.take_over;
    if args.take_over.is_some() {
        // This fails only for the leader of a process group, which the daemon's child is not.
        let _ = rustix::process::setsid();
    }
    pgstead_gateway::gateway_main(options)
}

fn print_outcome(outcome: init_and_join::Outcome, kind: &str) {
    let init_and_join::Outcome { node, deployment, changed } = outcome;
    println!("{:#}", serde_json::json!({ "changed": changed, "kind": kind, "node": node, "deployment": deployment }));
}

fn init(args: &ConfigArgs, output: Output) -> anyhow::Result<()> {
    let config = config::NodeConfig::load(&args.config)?;
    let outcome = init_and_join::init(&config)?;
    if outcome.changed
        && let Some(why) =
            address_check::loopback_refusal(&config.host, &address_check::resolve_blocking(&config.host), false)
    {
        eprintln!(
            "Warning: only nodes on this machine can join: {why}. To add other hosts, do that before the first start"
        );
    }
    if output == Output::Json {
        print_outcome(outcome, "node");
        return Ok(());
    }
    if !outcome.changed {
        println!("This host is already the first node of its deployment. Nothing was changed.");
        return Ok(());
    }
    let profile = host::files::Layout::new(&config.data_dir).admin_profile();
    println!("This host is the first node of a new deployment.");
    println!("The operator's credentials are in {} (keep that file secret).", profile.display());
    println!();
    println!("Next: systemctl enable --now pgstead");
    println!("      (or, in the foreground: pgstead node run --config {})", args.config.display());
    println!("Then: pgstead status");
    println!(
        "      (with another configuration than /etc/pgstead/node.toml, first: export PGSTEAD_PROFILE={})",
        profile.display()
    );
    Ok(())
}

/// Reads the first line that is not blank, so that a user who pastes a token does not have to close standard input.
fn first_line(input: impl BufRead) -> std::io::Result<String> {
    let mut lines = input.lines().filter(|line| line.as_ref().map_or(true, |text| !text.trim().is_empty()));
    lines.next().unwrap_or_else(|| Ok(String::new()))
}

fn join(args: &ConfigArgs, token: String, output: Output) -> anyhow::Result<()> {
    let config = config::NodeConfig::load_for_edge(&args.config)?;
    tls::install_provider();
    let token = match token.as_str() {
        "-" => {
            if std::io::stdin().is_terminal() {
                eprintln!("Paste the token that `pgstead token create` printed, and press Enter:");
            }
            first_line(std::io::stdin().lock()).context("cannot read the token from standard input")?
        }
        _ => token,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (admits, token) = (parse_token(&token)?.admits, Secret::new(token));
    let (kind, outcome) = match admits {
        Admits::Node => {
            ("node", runtime.block_on(init_and_join::join(&config::NodeConfig::load(&args.config)?, &token))?)
        }
        Admits::Edge => ("edge", runtime.block_on(join_edge::join(&config, &token))?),
        Admits::Witness => ("witness", runtime.block_on(join_witness::join(&config, &token))?),
    };
    if output == Output::Json {
        print_outcome(outcome, kind);
        return Ok(());
    }
    let id = outcome.node;
    if !outcome.changed {
        println!("This host has already joined the deployment as {kind} {id} ({}). Nothing was changed.", config.name);
        println!("If it was removed since, join with a new token and an empty data_dir.");
        return Ok(());
    }
    println!("This host is {kind} {id} ({}) of the deployment.", config.name);
    println!("Next: systemctl enable --now pgstead");
    println!("      (or, in the foreground: pgstead node run --config {})", args.config.display());
    Ok(())
}

fn run_node(args: &ConfigArgs) -> anyhow::Result<()> {
    let config = config::NodeConfig::load_for_edge(&args.config)?;
    if host::files::Layout::new(&config.data_dir).edge_identity().exists() {
        tls::install_provider();
        log_to_stderr();
        return tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(edge::run(config));
    }
    if host::files::Layout::new(&config.data_dir).witness_identity().exists() {
        tls::install_provider();
        log_to_stderr();
        return tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(witness::run(config));
    }
    let config = config::NodeConfig::load(&args.config)?;
    let mut directory = std::path::absolute(&args.config)?;
    directory.pop();
    pgstead_backups::confine_host_keys(directory);
    tls::install_provider();
    log_to_stderr();
    host::allocator::use_one_arena();
    // Two threads: one may be busy with TLS or JSON while Raft's heartbeats go out on the other.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    runtime.spawn(host::allocator::trim_periodically());
    let result = runtime.block_on(node::run(config.clone()));
    if result.as_ref().is_err_and(anyhow::Error::is::<node::Removed>) {
        SavedSettings::note_run(&config, true);
    }
    result
}

/// Logs plain text at level INFO, unless `PGSTEAD_LOG` sets another filter. openraft is limited to errors, because it warns of every
/// failed append. `network::reachability` logs an unreachable node once instead.
fn log_to_stderr() {
    let filter = EnvFilter::try_from_env("PGSTEAD_LOG")
        .unwrap_or_else(|_| EnvFilter::new("info,openraft=error,object_store=warn"));
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(false).init();
}
