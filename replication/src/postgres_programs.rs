//! The only module that turns a Postgres program, its arguments and an OS user into a process. A change of where the programs come
//! from, or of what surrounds their processes, is made here. `tests/tidy` fails if another file builds a path to one of them.

use crate::container::{Confinement, Container, below};
use crate::guard::{GuardClient, GuardError, GuardEvent, GuardLaunch};
use crate::proc::ProcessId;
use crate::run::{self, Run, RunError};
use crate::user::RunAs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::broadcast;

/// The limits for a program that only prints a fact. It may come from an image, which is not trusted.
const FACT_TIME_MAX: Duration = Duration::from_secs(20);
const FACT_BYTES_MAX: u64 = 1 << 20;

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

/// One installation of Postgres, the OS user that runs its programs, and their container if they have one.
#[derive(Clone, Debug)]
pub struct PostgresPrograms {
    bin_dir: PathBuf,
    user: RunAs,
    confinement: Option<Confinement>,
}

impl PostgresPrograms {
    /// With `run_as` set to `None`, the programs run as the user of this process.
    pub fn new(bin_dir: &Path, run_as: Option<RunAs>) -> Self {
        Self { bin_dir: bin_dir.to_path_buf(), user: run_as.unwrap_or_else(RunAs::myself), confinement: None }
    }

    /// Makes the programs run in a container. With an image, `bin_dir` is a path in that image.
    pub fn inside(self, container: Option<Container>) -> Self {
        let (user, writable) = (self.user, Vec::new());
        let confine = |container| Confinement { container, user, writable, old_image: None, working_directory: None };
        Self { confinement: container.map(confine), ..self }
    }

    /// Lets the programs use a directory of their user, if they run in a container.
    pub(crate) fn with_directory(mut self, directory: &Path) -> Self {
        if let Some(Confinement { writable, .. }) = &mut self.confinement
            && !writable.iter().any(|held| directory.starts_with(held))
        {
            writable.push(directory.to_path_buf());
        }
        self
    }

    /// Lets `pg_upgrade` run the programs of `old` too. Returns their directory as it will see it.
    pub(crate) fn admit_old_version(&mut self, old: &Self) -> PathBuf {
        match (&mut self.confinement, old.image_directory()) {
            (Some(confinement), Some(image)) => {
                confinement.old_image = Some(image.to_path_buf());
                below(Path::new(Confinement::OLD_IMAGE), &old.bin_dir)
            }
            _ => old.bin_dir.clone(),
        }
    }

    pub(crate) fn user(&self) -> RunAs {
        self.user
    }

    /// The root directory of the image on the host.
    pub fn image_directory(&self) -> Option<&Path> {
        Some(&self.confinement.as_ref()?.container.image.as_ref()?.directory)
    }

    /// Where the host has a file that the programs see at `path`.
    pub(crate) fn on_host(&self, path: &Path) -> PathBuf {
        self.image_directory().map_or_else(|| path.to_path_buf(), |image| below(image, path))
    }

    /// The program's file, for messages and for checking that it exists or was upgraded. Use the methods below to start it.
    pub fn file_of(&self, program: Program) -> PathBuf {
        self.on_host(&self.path_of(program))
    }

    /// The program's path as its own process sees it.
    pub fn path_of(&self, program: Program) -> PathBuf {
        self.bin_dir.join(program.name())
    }

    /// Prepares a program that runs as a child of this process, with a deadline and without the daemon's environment.
    pub(crate) fn command<'a>(&self, program: Program, args: impl IntoIterator<Item = String>) -> Run<'a> {
        self.surround(Run::new(&self.path_of(program), args))
    }

    fn surround<'a>(&self, run: Run<'a>) -> Run<'a> {
        let Some(confinement) = self.confinement.clone() else { return run.run_as(self.user) };
        run.through(Box::new(move |directory| {
            let there = Confinement { working_directory: directory.map(Path::to_path_buf), ..confinement.clone() };
            (there.container.launcher.clone(), ["enter".to_string(), there.as_argument()])
        }))
    }

    /// Prepares one of the host's tools to run as Postgres' user. An isolated user gets a container for it too: through `/proc`, a process
    /// outside would show the host's files to all other processes of that user.
    pub(crate) fn host_tool<'a>(&self, name: &str, args: impl IntoIterator<Item = String>) -> Run<'a> {
        let of_host = self.confinement.as_ref().map(|held| Container { image: None, ..held.container.clone() });
        Self::new(&self.bin_dir, Some(self.user)).inside(of_host).surround(Run::new(Path::new(name), args))
    }

    /// Prepares a tool that is installed beside these programs.
    pub(crate) fn tool<'a>(&self, name: &str, args: impl IntoIterator<Item = String>) -> Run<'a> {
        self.surround(Run::new(Path::new(name), args))
    }

    /// Starts a member's guard. In a container the guard enters it, so that no other process stands between it and the postmaster.
    pub(crate) async fn spawn_guard(
        &self,
        launch: &GuardLaunch,
        run_dir: &Path,
        data_dir: &Path,
        events: broadcast::Sender<GuardEvent>,
    ) -> Result<GuardClient, GuardError> {
        let Some(confinement) = &self.confinement else {
            return GuardClient::spawn(launch, &self.user, run_dir, data_dir, events).await;
        };
        let mut launch = launch.clone();
        launch.args.extend(["--container".to_string(), confinement.as_argument()]);
        GuardClient::spawn(&launch, &RunAs::myself(), run_dir, data_dir, events).await
    }

    /// Starts a member's postmaster as a child of its guard, so that it outlives the daemon. It runs as the guard's user.
    pub(crate) async fn start_postmaster(
        &self,
        guard: &GuardClient,
        args: Vec<String>,
    ) -> Result<ProcessId, GuardError> {
        guard.start(self.path_of(Program::Postgres), args).await
    }

    /// Runs a program with one option that only prints a fact, such as `--version`.
    pub async fn query(&self, program: Program, option: &str) -> Result<String, RunError> {
        self.query_tool(&self.path_of(program), option).await
    }

    /// Like [`Self::query`], for a program that is installed beside Postgres, such as `locale`.
    pub async fn query_tool(&self, tool: &Path, option: &str) -> Result<String, RunError> {
        let run = self.surround(Run::new(tool, [option.to_string()]));
        Ok(run.deadline(FACT_TIME_MAX).stdout_bytes_max(FACT_BYTES_MAX).output().await?.stdout)
    }

    /// Like [`Self::query`], for the host's own installations. It blocks the thread and has no deadline.
    pub fn query_blocking(&self, program: Program, option: &str) -> io::Result<std::process::Output> {
        match self.confinement {
            Some(_) => Err(io::Error::other("a program in a container needs a deadline")),
            None => run::output_blocking(&self.file_of(program), option, self.user),
        }
    }
}
