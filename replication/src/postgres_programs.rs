//! The only module that turns a Postgres program, its arguments and an OS user into a process. A change of where the programs come
//! from, or of what surrounds their processes, is made here. `tests/tidy` fails if another file builds a path to one of them.

use crate::guard::{GuardClient, GuardError};
use crate::proc::ProcessId;
use crate::run::{self, Run};
use crate::user::RunAs;
use std::io;
use std::path::{Path, PathBuf};

/// The Postgres programs that pgstead runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    Postgres,
    Psql,
    Initdb,
    PgBasebackup,
    PgChecksums,
    PgConfig,
    PgControldata,
    PgDump,
    PgResetwal,
    PgRewind,
    PgUpgrade,
}

impl Program {
    pub fn name(self) -> &'static str {
        match self {
            Self::Postgres => "postgres",
            Self::Psql => "psql",
            Self::Initdb => "initdb",
            Self::PgBasebackup => "pg_basebackup",
            Self::PgChecksums => "pg_checksums",
            Self::PgConfig => "pg_config",
            Self::PgControldata => "pg_controldata",
            Self::PgDump => "pg_dump",
            Self::PgResetwal => "pg_resetwal",
            Self::PgRewind => "pg_rewind",
            Self::PgUpgrade => "pg_upgrade",
        }
    }
}

/// One installation of Postgres, and the OS user that runs its programs.
#[derive(Clone, Debug)]
pub struct PostgresPrograms {
    bin_dir: PathBuf,
    user: RunAs,
}

impl PostgresPrograms {
    /// With `run_as` set to `None`, the programs run as the user of this process.
    pub fn new(bin_dir: &Path, run_as: Option<RunAs>) -> Self {
        Self { bin_dir: bin_dir.to_path_buf(), user: run_as.unwrap_or_else(RunAs::myself) }
    }

    pub(crate) fn user(&self) -> RunAs {
        self.user
    }

    /// The program's file, for messages and for checking that it exists or was upgraded. Use the methods below to start it.
    pub fn file_of(&self, program: Program) -> PathBuf {
        self.bin_dir.join(program.name())
    }

    /// Prepares a program that runs as a child of this process, with a deadline and without the daemon's environment.
    pub(crate) fn command<'a>(&self, program: Program, args: impl IntoIterator<Item = String>) -> Run<'a> {
        Run::new(&self.file_of(program), args).run_as(self.user)
    }

    /// Starts a member's postmaster as a child of its guard, so that it outlives the daemon. It runs as the guard's user.
    pub(crate) async fn start_postmaster(
        &self,
        guard: &GuardClient,
        args: Vec<String>,
    ) -> Result<ProcessId, GuardError> {
        guard.start(self.file_of(Program::Postgres), args).await
    }

    /// Runs a program with one option that only prints a fact, such as `--version`. It blocks the thread and has no deadline.
    pub fn query_blocking(&self, program: Program, option: &str) -> io::Result<std::process::Output> {
        run::output_blocking(&self.file_of(program), option, self.user)
    }
}
