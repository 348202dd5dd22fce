//! Runs the user's `archive_command` through a script in the run directory. Every role can read Postgres' setting, and each failure
//! writes it into the server log. The script keeps a secret out of both, and notes each result.

use crate::atomic_files::{self, Survives};
use crate::instance::InstanceConfig;
use pgstead_types::spec::archive::command_in;
use std::io;
use std::path::Path;

const SCRIPT: &str = "archive.sh";
/// Holds the name of the last segment that the command has archived.
pub const LAST: &str = "archive.last";
/// Holds a file's name and the command's exit status, from a failure until the next success.
pub const FAILED: &str = "archive.failed";

/// The value of Postgres' `archive_command`.
pub fn setting(config: &InstanceConfig) -> String {
    // `archive_mode` stays on until the restart after a removal of the command. With an empty value, Postgres would keep all WAL.
    let Some(command) = command_in(&config.settings) else { return "exit 0".to_string() };
    let script = in_quotes(&config.run_file(SCRIPT).to_string_lossy()).replace('%', "%%");
    // pgBackRest takes no backup unless it finds its name here.
    let note = if command.contains("pgbackrest") { " # pgbackrest" } else { "" };
    format!("/bin/sh {script} %p %f{note}")
}

pub fn write(config: &InstanceConfig) -> io::Result<()> {
    let path = config.run_file(SCRIPT);
    let Some(command) = command_in(&config.settings) else { return atomic_files::remove(&path).map(drop) };
    atomic_files::ensure(&path, render(command, &config.run_dir).as_bytes(), config.owner(), Survives::Processes)
}

/// A status above 125, as for a missing program, would end the archiver before it counts the failure in `pg_stat_archiver`.
fn render(command: &str, run_dir: &Path) -> String {
    let [last, failed] = [LAST, FAILED].map(|name| in_quotes(&run_dir.join(name).to_string_lossy()));
    let command = with_arguments(command);
    format!(
        "# Written by pgstead; changes are overwritten.\n\
         pgstead_command={command}\n\
         (set --; eval \"$pgstead_command\")\n\
         status=$?\n\
         if [ $status -ne 0 ]; then echo \"$2 $status\" >{failed}; exit $((status > 125 ? 1 : status)); fi\n\
         case $2 in *.*) ;; *) echo \"$2\" >{last} ;; esac\n\
         if [ -e {failed} ]; then : >{failed}; fi\n\
         exit 0\n"
    )
}

/// A word of the shell whose value is the command, with `%p`, `%f` and `%%` replaced as Postgres does.
fn with_arguments(command: &str) -> String {
    let replace = |part: &str| in_quotes(part).replace("%p", "'\"$1\"'").replace("%f", "'\"$2\"'");
    Vec::from_iter(command.split("%%").map(replace)).join("%")
}

fn in_quotes(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_also_between_quotes() {
        assert_eq!(with_arguments("cp '%p' /a/%f"), r#"'cp '\'''"$1"''\'' /a/'"$2"''"#);
        assert_eq!(with_arguments("date +%%p %%%f"), r#"'date +'%'p '%''"$2"''"#);
    }
}
