//! Reads the versions of the running Postgres and of the installed programs.

use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use std::time::Duration;

const VERSION_TIME_MAX: Duration = Duration::from_secs(5);

/// Extracts `17.2` from `postgres (PostgreSQL) 17.2 (Debian 17.2-1)` or from `17.2 (Debian 17.2-1)`.
fn number_in(text: &str) -> String {
    let word = text.split_whitespace().find(|word| word.starts_with(|c: char| c.is_ascii_digit())).unwrap_or_default();
    word.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '.').collect()
}

impl Instance {
    /// The path of the `postgres` program. A minor upgrade replaces this file.
    pub fn server_program(&self) -> std::path::PathBuf {
        self.config().programs().file_of(Program::Postgres)
    }

    pub async fn running_version(&self) -> Result<String, InstanceError> {
        let answer = self.query_kept("read the version", "SHOW server_version").await?;
        Ok(number_in(&answer.into_iter().flatten().next().unwrap_or_default()))
    }

    pub async fn installed_version(&self) -> Result<String, InstanceError> {
        let run = self.config().programs().command(Program::Postgres, ["--version".to_string()]);
        Ok(number_in(&run.deadline(VERSION_TIME_MAX).output().await?.stdout))
    }

    /// The `server_version_num` of the installed `postgres` program. `None` if its version is not numeric, as in a beta.
    pub(crate) async fn version(&self) -> Result<Option<u32>, InstanceError> {
        let programs = self.config().programs();
        let output = programs
            .command(Program::Postgres, ["--version".to_string()])
            .deadline(Duration::from_secs(10))
            .output()
            .await?;
        Ok(version_in(&output.stdout))
    }
}

/// Parses `postgres (PostgreSQL) 15.20 (Debian ...)` into the form of `server_version_num`.
fn version_in(said: &str) -> Option<u32> {
    let mut numbers = said.split(") ").nth(1)?.split_whitespace().next()?.split('.');
    let (major, minor): (u32, u32) = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
    Some(major * 10_000 + minor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_and_the_program_give_the_same_number() {
        assert_eq!(number_in("postgres (PostgreSQL) 17.2 (Debian 17.2-1)\n"), "17.2");
        assert_eq!(number_in("17.2 (Debian 17.2-1)"), "17.2");
        assert_eq!(number_in("18beta1"), "18beta1");
    }

    #[test]
    fn a_program_says_its_version() {
        assert_eq!(version_in("postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n"), Some(150_018));
        assert_eq!(version_in("postgres (PostgreSQL) 16.9"), Some(160_009));
        assert_eq!(version_in("postgres (PostgreSQL) 18beta1"), None);
    }
}
