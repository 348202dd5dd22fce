//! Runs `pg_upgrade --link`, and turns its failure into an obstacle. The cause is in one of its log files, which go away with the volume.

use super::outcome::{Obstacle, UpgradeError};
use super::private_server::{PORT, QuitOnDrop};
use super::quick_programs;
use super::session::STEP_TIME_MAX;
use crate::instance::connection::session_options::{self, LoginRole};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::run::RunError;
use pgstead_nofollow as fs;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// Each job handles one database, and needs a connection.
const JOBS_MAX: usize = 8;
const LINES_PER_FILE_MAX: usize = 12;
const LOG_BYTES_MAX: u64 = 256 << 20;

pub(super) async fn run(old: &InstanceConfig, staged: &InstanceConfig, superuser: &str) -> Result<(), UpgradeError> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from).min(JOBS_MAX);
    let mut args = vec![
        "--link".to_string(),
        "--no-sync".to_string(),
        // pg_upgrade analyzes the empty databases, and later drops them.
        "--new-options=-c default_statistics_target=1".to_string(),
        format!("--jobs={jobs}"),
        format!("--username={superuser}"),
    ];
    args.push(format!("--socketdir={}", old.run_dir.display()));
    let mut programs = staged.programs();
    let old_bin_dir = programs.admit_old_version(&old.programs());
    for (side, config, bin_dir) in [("old", old, &old_bin_dir), ("new", staged, &staged.bin_dir)] {
        let bin_dir = quick_programs::find(old, config).unwrap_or_else(|| bin_dir.clone());
        args.extend([format!("--{side}-bindir={}", bin_dir.display()), format!("--{side}-port={PORT}")]);
        // The search for left-over programs needs the directory as a word of its own.
        args.extend([format!("--{side}-datadir"), config.data_dir.to_string_lossy().into_owned()]);
    }
    // pg_ctl puts the servers into sessions of their own, so they would survive pg_upgrade.
    let mut servers = QuitOnDrop(vec![old.data_dir.clone(), staged.data_dir.clone()]);
    let run = programs.command(Program::PgUpgrade, args).in_directory(&old.work_dir()).errors_on_stdout();
    let run = run.session_options(session_options::options(old.major, LoginRole::Superuser));
    match run.deadline(STEP_TIME_MAX).output().await {
        Ok(_) => servers.0.clear(),
        Err(RunError::Failed { stderr: said, .. }) => {
            let output = staged.data_dir.join("pg_upgrade_output.d");
            let details = on_disk("read", &output.clone(), move || read_details(&output)).await.unwrap_or_default();
            return Err(explain(&said, &details).into());
        }
        Err(error) => return Err(InstanceError::from(error).into()),
    }
    Ok(())
}

/// Collects the lists of objects that a check has refused, and the errors of the programs that `pg_upgrade` has run.
fn read_details(output: &Path) -> io::Result<Vec<String>> {
    let mut details = Vec::new();
    for run in fs::read_dir(output)? {
        let run = run?.path();
        for file in fs::read_dir(&run)?.chain(fs::read_dir(run.join("log"))?) {
            let path = file?.path();
            let Ok(file) = fs::open(&path) else { continue };
            let lines = BufReader::new(file.take(LOG_BYTES_MAX)).split(b'\n').map_while(Result::ok);
            let lines = lines.map(|line| String::from_utf8_lossy(&line).trim().to_string());
            match path.extension().is_some_and(|extension| extension == "txt") {
                true => details.extend(lines.take(LINES_PER_FILE_MAX)),
                false => details.extend(errors_in(lines)),
            }
        }
    }
    let mut seen = std::collections::BTreeSet::new();
    // The server's log repeats the errors of pg_restore, without their objects.
    let all = details.clone();
    details.retain(|line| seen.insert(line.clone()) && !all.iter().any(|other| other.ends_with(&format!(": {line}"))));
    Ok(details)
}

/// Picks the failed object and Postgres' messages from a log. The statements are left out, because they may contain passwords.
fn errors_in(lines: impl Iterator<Item = String>) -> Vec<String> {
    let (mut errors, mut database, mut failed) = (Vec::new(), String::new(), String::new());
    for line in lines {
        if let Some(name) = line.strip_prefix("pg_restore: connecting to new database ") {
            database = name.to_string();
        } else if let Some(entry) = line.strip_prefix("pg_restore: from TOC entry ") {
            // Three numbers come before the object, and its owner after it.
            let object =
                entry.splitn(4, ' ').last().and_then(|rest| rest.rsplit_once(' ')).map_or(entry, |(object, _)| object);
            failed = format!("{object} in database {database}: ");
        } else if let Some((_, message)) =
            ["ERROR:  ", "FATAL:  ", "PANIC:  ", ": error: "].iter().find_map(|level| line.split_once(level))
        {
            // After the first failure, pg_upgrade stops the server under its other jobs.
            if ["terminating connection", "shutting down", "connection to server", "closed the connection"]
                .iter()
                .any(|words| message.contains(words))
            {
                break;
            }
            errors.push(format!(
                "{}{}",
                std::mem::take(&mut failed),
                message.split(" at character ").next().unwrap_or(message)
            ));
        }
        if errors.len() == LINES_PER_FILE_MAX {
            break;
        }
    }
    errors
}

/// `said` is the output of `pg_upgrade`: a line for each step that has passed, and then the failed step with its advice.
fn explain(said: &str, details: &[String]) -> Obstacle {
    let failed = said.rsplit_once(" ok\n").map_or(said, |(_, rest)| rest);
    // The warning about the old cluster does not apply, because the links lead into a fork.
    let failed = failed.split_once("new cluster has been started.").map_or(failed, |(_, rest)| rest);
    let words: Vec<&str> = failed.split_whitespace().filter(|word| !word.starts_with("---")).collect();
    let mut step = words.join(" ").replace(" fatal ", ": ");
    for pointer_to_files in ["*failure*", "A list of", "Consult the", "Failure, exiting"] {
        step.truncate(step.find(pointer_to_files).unwrap_or(step.len()));
    }
    let mut problem = format!("pg_upgrade failed: {}", step.trim_end_matches([' ', '.']));
    if !details.is_empty() {
        problem += &format!(" ({})", details.join("; "));
    }
    let remedy = if problem.contains("No space left") {
        "grow the cluster's volume or its pool"
    } else if problem.contains("Copying old pg_") {
        "pg_upgrade copies these files with `cp` in `/bin/sh`; check that the new image or host has both"
    } else if problem.contains("out of shared memory") {
        "raise max_locks_per_transaction in the cluster's settings"
    } else if problem.contains("not found in the new cluster") {
        "give the database a name in ASCII for the upgrade, because its encoding is not that of template1"
    } else if problem.contains("unrecognized parameter") {
        "install the latest minor release of the new version; this one does not know an option that the old version stores"
    } else if problem.contains("could not load library") {
        "install the library for the new version on every node of the cluster, or drop the functions that use it"
    } else {
        "change or drop the named objects before the upgrade. If they are valid in the new version, install its latest minor release"
    };
    Obstacle::new(problem, remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_copy_names_the_programs_that_it_needs() {
        let said = "Deleting files from new pg_xact     ok\nCopying old pg_xact to new server    \n*failure*\n";
        assert!(explain(said, &[]).remedy.contains("`cp`"));
    }

    #[test]
    fn a_failed_statement_is_named_without_its_text() {
        let log = "pg_restore: connecting to new database \"shop\"\n\
                   pg_restore: from TOC entry 3401; 6100 16390 SUBSCRIPTION feed app\n\
                   pg_restore: error: could not execute query: ERROR:  no such option\n\
                   Command was: CREATE SUBSCRIPTION feed CONNECTION 'password=sesame'";
        let details = errors_in(log.lines().map(str::to_string));
        let said = "Freezing all rows     ok\nRestoring database schemas    \n*failure*\nConsult the last few lines of \"x\"\n";
        let expected =
            "pg_upgrade failed: Restoring database schemas (SUBSCRIPTION feed in database \"shop\": no such option)";
        assert_eq!(explain(said, &details).problem, expected);
    }
}
