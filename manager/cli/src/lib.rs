//! The operator's commands, as a library: the `pgstead` binary flattens `Commands` and `NodeCommands` into its own.
//!
//! `args` defines the command line, `commands` calls the API, and `render` makes tables. `connection` writes connection strings, and `exit`
//! has the exit codes.

mod address_file;
pub mod adoption;
mod args;
mod commands;
mod connection;
mod deployment_file;
mod differences;
mod exit;
mod follower_files;
mod output;
mod plain;
mod plan;
mod quota_check;
mod render;
mod screen;
mod secret_file;
mod spec;
mod spec_file;
mod spellings;
mod translate;
mod wait;

pub use args::LoginArgs;
pub use args::parse_runtime;
pub use args::{AccessCommands, BackupCommands, Commands, GlobalArgs, LocationArgs, NodeCommands, TargetArgs};
pub use commands::access::check_new_profile;
pub use commands::dialog::type_the_name;
pub use exit::{EXIT_CODES, Exit, Failure};
pub use output::Output;
// For `pgstead drill`, which reads and prints like the commands here.
pub use plain::one_line;
pub use render::table;
pub use screen::Screen;
pub use spec_file::{decode, flatten_settings};
pub use spellings::{hint_for, is_rehearsed, with_first_screen, with_spellings};

use pgstead_api::client::{Client, HeldRequest, KnownNodes, Profile};
use std::path::Path;
use std::pin::Pin;
use std::process::ExitCode;

/// Does one command and answers with its exit code. Makes a runtime of its own, so call it outside of any.
pub fn run(command: &Commands, global: &GlobalArgs) -> ExitCode {
    if let Commands::Repository(args::RepositoryCommands::NewKey) = command {
        // Generating a key needs no deployment.
        let printed = Screen::with_real(global.output, commands::repository::print_new_key);
        return printed.map_or_else(|failure| failure.report(global.output), |()| ExitCode::SUCCESS);
    }
    if let Commands::Ca(args::CaCommands::Trust { file }) = command {
        let trusted = Screen::with_real(global.output, |screen| commands::ca::trust(file, global, screen));
        return trusted.map_or_else(|failure| failure.report(global.output), |()| ExitCode::SUCCESS);
    }
    enter(Asked::Top(command), None, global)
}

/// Runs a command under `node` that calls the API.
pub fn run_node(command: &NodeCommands, global: &GlobalArgs) -> ExitCode {
    let avoided = match command {
        NodeCommands::Remove(args) if args.compromised => Some(args.name.as_str()),
        _ => None,
    };
    enter(Asked::Node(command), avoided, global)
}

/// Runs a command under `access` that calls the API.
pub fn run_access(command: &AccessCommands, global: &GlobalArgs) -> ExitCode {
    enter(Asked::Access(command), None, global)
}

/// Runs `access login`, which needs no profile.
pub fn run_login(args: &LoginArgs, global: &GlobalArgs) -> ExitCode {
    let result = new_runtime().and_then(|runtime| {
        let result =
            Screen::with_real(global.output, |screen| runtime.block_on(commands::login::run(args, global, screen)));
        runtime.shutdown_background();
        result
    });
    result.map_or_else(|failure| failure.report(global.output), |()| ExitCode::SUCCESS)
}

fn new_runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| {
        Failure::failed(format!("no event loop could be created ({error}); check the system's limits and try again"))
    })
}

/// Runs a command under `backup` that calls the API.
pub fn run_backup(command: &BackupCommands, global: &GlobalArgs) -> ExitCode {
    enter(Asked::Backup(command), None, global)
}

#[derive(Clone, Copy)]
enum Asked<'a> {
    Top(&'a Commands),
    Node(&'a NodeCommands),
    Access(&'a AccessCommands),
    Backup(&'a BackupCommands),
}

/// A command's future is large. In a box, it is not copied into each of the runtime's functions.
type Running<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

impl<'a> Asked<'a> {
    /// A dry run runs the command as usual, up to its first request for a change.
    async fn run(
        self,
        global: &GlobalArgs,
        client: &Client,
        profile: &Path,
        screen: &mut Screen<'_>,
    ) -> Result<(), Failure> {
        // The own dry runs of these commands cover only some of their forms.
        let is_partly_dry = match self {
            Self::Top(Commands::Cluster(args::ClusterCommands::Rollback(args))) => args.dry_run && args.to.is_some(),
            Self::Top(Commands::Cluster(args::ClusterCommands::Upgrade(args))) => args.dry_run,
            Self::Node(NodeCommands::Remove(args)) => args.dry_run,
            _ => false,
        };
        if !global.rehearses && !is_partly_dry {
            return self.begin(client, profile, screen).await;
        }
        let (client, mut held) = client.for_dry_run();
        (screen.asks, screen.rehearses) = (true, true);
        let request = tokio::select! {
            ended = self.begin(&client, profile, screen) => return ended,
            Some(request) = held.recv() => request,
        };
        screen.show(&serde_json::json!({ "dry_run": true, "request": request }), |_, _| {
            let HeldRequest { method, path, effect } = &request;
            format!("nothing was changed. Without --dry-run, the command sends this request, which may still be refused:\n  {method} {path}\n  {effect}")
        })
    }

    fn begin(self, client: &'a Client, profile: &'a Path, screen: &'a mut Screen<'_>) -> Running<'a> {
        match self {
            Self::Top(command) => Box::pin(commands::run(command, client, screen)),
            Self::Node(command) => Box::pin(commands::node::run(command, client, screen)),
            Self::Access(command) => Box::pin(commands::access::run(command, client, profile, screen)),
            Self::Backup(command) => Box::pin(commands::backup::run(command, client, screen)),
        }
    }
}

/// Runs the command with a client that never contacts the `avoided` node.
fn enter(asked: Asked<'_>, avoided: Option<&str>, global: &GlobalArgs) -> ExitCode {
    let result = (|| {
        let path = Profile::path(global.profile.as_deref())?;
        let profile = Profile::load(&path)?;
        let client = Client::new(&match avoided {
            Some(node) => commands::lock_out::avoiding(node, global, &profile, &path)?,
            None => global.with_servers(&profile),
        })?;
        let runtime = new_runtime()?;
        let result =
            Screen::with_real(global.output, |screen| runtime.block_on(asked.run(global, &client, &path, screen)));
        // Dropping it would wait for the lookup of a name that was given up long ago.
        runtime.shutdown_background();
        // The command has finished. If the profile cannot be updated, it still works as before.
        let _ = profile.learn(&path, client.named(), client.ca_pem());
        let _ = KnownNodes::learn(&path, client.named_nodes());
        result
    })();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(global.output),
    }
}

#[cfg(test)]
mod tests;
