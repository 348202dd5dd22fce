//! Shell completions and manual pages, made from the commands' own help.

use anyhow::Context;
use clap::Command;
use clap_complete::Shell;
use std::path::Path;

pub fn print_completions(mut command: Command, shell: Shell) -> anyhow::Result<()> {
    // Generate into a buffer, because the generator panics if it cannot write.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "pgstead", &mut script);
    print!("{}", String::from_utf8_lossy(&script));
    Ok(())
}

pub fn write_manual(command: Command, directory: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(with_all_help(command), directory))
        .with_context(|| format!("cannot write the manual pages into {}", directory.display()))
}

/// The generator of manual pages leaves out the text of each option that `-h` hides.
fn with_all_help(command: Command) -> Command {
    command.mut_args(|option| option.hide_short_help(false)).mut_subcommands(with_all_help)
}
