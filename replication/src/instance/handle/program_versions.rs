//! Reads the full version of the running Postgres, and of the installed program that its next start would run.

use super::{Instance, InstanceError};
use crate::run::Run;
use std::time::Duration;

const VERSION_TIME_MAX: Duration = Duration::from_secs(5);

/// `17.2` from `postgres (PostgreSQL) 17.2 (Debian 17.2-1)` or from `17.2 (Debian 17.2-1)`.
fn number_in(text: &str) -> String {
    let word = text.split_whitespace().find(|word| word.starts_with(|c: char| c.is_ascii_digit())).unwrap_or_default();
    word.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '.').collect()
}

impl Instance {
    /// The `postgres` program. Its file changes with a minor upgrade.
    pub fn server_program(&self) -> std::path::PathBuf {
        self.config().program("postgres")
    }

    pub async fn running_version(&self) -> Result<String, InstanceError> {
        let answer = self.ask_kept("read the version", "SHOW server_version").await?;
        Ok(number_in(&answer.into_iter().flatten().next().unwrap_or_default()))
    }

    pub async fn installed_version(&self) -> Result<String, InstanceError> {
        let run = Run::new(&self.server_program(), ["--version".to_string()]).run_as(self.config().owner());
        Ok(number_in(&run.deadline(VERSION_TIME_MAX).output().await?.stdout))
    }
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
}
