//! The only module that spawns external programs for the daemon. An error includes the arguments, exit status, stderr and elapsed time.
//! Secrets are never passed in arguments or the environment, because other users can read both.

use crate::user::RunAs;
use pgstead_nofollow as fs;
use pgstead_types::Tick;
use rustix::process::{Pid, Signal};
use std::ffi::OsString;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

/// At most this many bytes from the end of a program's stderr are kept. That is enough for any error message.
const STDERR_BYTES_MAX: usize = 16 * 1024;
/// The default limit for a program's stdout. The largest real output is the dump of a schema.
const STDOUT_BYTES_MAX: u64 = 1 << 30;

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("cannot run {program} {args:?}")]
    Spawn {
        program: PathBuf,
        args: Vec<String>,
        #[source]
        error: io::Error,
    },
    #[error("{program} {args:?} ended with {status} after {elapsed:?}: {stderr}")]
    Failed { program: PathBuf, args: Vec<String>, status: ExitStatus, stderr: String, elapsed: Duration },
    #[error("{program} {args:?} was terminated at its deadline, after {elapsed:?}; its output: {stderr}")]
    TooSlow { program: PathBuf, args: Vec<String>, stderr: String, elapsed: Duration },
}

/// The output of a program that has succeeded.
#[derive(Debug)]
pub struct Output {
    pub stdout: String,
    /// The program's standard error, or only its last part if the program wrote much.
    pub stderr: String,
}

/// Gives the program and the first arguments that start a [`Run`] in another place, for its working directory.
pub(crate) type Launcher = Box<dyn Fn(Option<&Path>) -> (PathBuf, [String; 2]) + Send + Sync>;

/// A builder for running an external program, with its arguments, OS user, input and deadline.
pub struct Run<'a> {
    program: PathBuf,
    args: Vec<String>,
    run_as: Option<RunAs>,
    stdin: Vec<u8>,
    deadline: Duration,
    directory: Option<PathBuf>,
    session_options: Option<String>,
    errors_on_stdout: bool,
    stdout_bytes_max: u64,
    launcher: Option<Launcher>,
    on_line: Option<&'a (dyn Fn(&str) + Send + Sync)>,
}

impl<'a> Run<'a> {
    pub fn new(program: &Path, args: impl IntoIterator<Item = String>) -> Self {
        Self {
            program: program.to_path_buf(),
            args: args.into_iter().collect(),
            run_as: None,
            stdin: Vec::new(),
            deadline: Duration::from_secs(60),
            directory: None,
            session_options: None,
            errors_on_stdout: false,
            stdout_bytes_max: STDOUT_BYTES_MAX,
            launcher: None,
            on_line: None,
        }
    }
    pub fn run_as(mut self, user: RunAs) -> Self {
        self.run_as = Some(user);
        self
    }
    /// The launcher chooses the user and enters the working directory.
    pub(crate) fn through(mut self, launcher: Launcher) -> Self {
        self.launcher = Some(launcher);
        self
    }
    /// A program that prints more is ended, and fails.
    pub fn stdout_bytes_max(mut self, bytes: u64) -> Self {
        self.stdout_bytes_max = bytes;
        self
    }
    pub fn stdin(mut self, bytes: Vec<u8>) -> Self {
        self.stdin = bytes;
        self
    }
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }
    pub fn in_directory(mut self, directory: &Path) -> Self {
        self.directory = Some(directory.to_path_buf());
        self
    }
    /// Sets `PGOPTIONS` for the sessions that the program and its children open.
    pub fn session_options(mut self, options: String) -> Self {
        self.session_options = Some(options);
        self
    }
    /// For a program that explains its failures on stdout. [`RunError::Failed`] then has the end of stdout too.
    pub fn errors_on_stdout(mut self) -> Self {
        self.errors_on_stdout = true;
        self
    }
    /// Sets a callback that receives each line of stderr while the program runs.
    pub fn on_line(mut self, on_line: &'a (dyn Fn(&str) + Send + Sync)) -> Self {
        self.on_line = Some(on_line);
        self
    }

    /// Runs the program until it exits. If the deadline passes or the future is dropped, the program and its children are killed.
    #[expect(clippy::disallowed_methods, reason = "this is the command module")]
    pub async fn output(self) -> Result<Output, RunError> {
        let begun = Tick::now();
        let launch = self.launcher.as_ref().map(|launcher| launcher(self.directory.as_deref()));
        let mut command = Command::new(launch.as_ref().map_or(&self.program, |(launcher, _)| launcher));
        if let Some((_, first)) = &launch {
            command.args(first).arg(&self.program);
        }
        command.args(&self.args).env_clear().envs(plain_environment());
        command.envs(self.session_options.iter().map(|options| ("PGOPTIONS", options)));
        if let Some(directory) = self.directory.as_ref().filter(|_| launch.is_none()) {
            command.current_dir(directory);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // Use a new process group, so that pg_basebackup's WAL-streaming child is killed together with its parent.
        command.process_group(0).kill_on_drop(true);
        become_user(&mut command, self.run_as);
        let spawn_error = |error| RunError::Spawn { program: self.program.clone(), args: self.args.clone(), error };
        let mut child = command.spawn().map_err(spawn_error)?;
        let group = KillGroup(child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())));
        let mut stdin = child.stdin.take().expect("asked for above");
        let mut stdout = child.stdout.take().expect("asked for above").take(self.stdout_bytes_max);
        let mut stderr = BufReader::new(child.stderr.take().expect("asked for above"));
        let mut stderr_tail = String::new();
        let work = async {
            let write_stdin = async {
                // A program may exit without reading all its input. Only its exit status decides about success.
                let _ = stdin.write_all(&self.stdin).await;
                drop(stdin);
            };
            let read_stdout = async {
                let mut out = Vec::new();
                stdout.read_to_end(&mut out).await?;
                if stdout.limit() == 0 {
                    drop(KillGroup(group.0));
                    return Err(io::Error::other(format!("it printed {} bytes or more", self.stdout_bytes_max)));
                }
                Ok(String::from_utf8_lossy(&out).into_owned())
            };
            let read_stderr = async {
                let mut line = Vec::new();
                while matches!((&mut stderr).take(STDERR_BYTES_MAX as u64).read_until(b'\n', &mut line).await, Ok(1..))
                {
                    let text = String::from_utf8_lossy(&line);
                    if let Some(on_line) = self.on_line {
                        on_line(text.trim_end());
                    }
                    keep_end(&mut stderr_tail, &text);
                    line.clear();
                }
            };
            let ((), stdout, ()) = tokio::join!(write_stdin, read_stdout, read_stderr);
            let status = child.wait().await;
            Ok::<_, io::Error>((stdout?, status?))
        };
        let outcome = tokio::time::timeout(self.deadline, work).await;
        let elapsed = Tick::now().since(begun);
        let (program, args) = (self.program, self.args);
        match outcome {
            Ok(Ok((stdout, status))) => {
                group.disarm();
                if status.success() {
                    return Ok(Output { stderr: stderr_tail, stdout });
                }
                if self.errors_on_stdout {
                    keep_end(&mut stderr_tail, &stdout);
                }
                Err(RunError::Failed { program, args, status, stderr: stderr_tail.trim().to_string(), elapsed })
            }
            Ok(Err(error)) => Err(RunError::Spawn { program, args, error }),
            Err(_) => Err(RunError::TooSlow { program, args, stderr: stderr_tail.trim().to_string(), elapsed }),
        }
    }
}

/// Kills a process group when dropped.
struct KillGroup(Option<Pid>);

impl KillGroup {
    fn disarm(mut self) {
        self.0 = None;
    }
}
impl Drop for KillGroup {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // Ignore a failed kill, because the process group may have exited already.
            let _ = rustix::process::kill_process_group(group, Signal::KILL);
        }
    }
}

/// Starts a program that outlives this process. Its stdout and stderr are appended to `log`.
#[expect(clippy::disallowed_methods, reason = "this is the command module")]
pub fn spawn_lasting(program: &Path, args: &[OsString], run_as: &RunAs, log: &Path) -> io::Result<Child> {
    let log = fs::open_to_append(log)?;
    let mut command = Command::new(program);
    command.args(args).env_clear().envs(plain_environment());
    command.current_dir("/").stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    become_user(&mut command, Some(*run_as));
    command.spawn()
}

/// Replaces this process with a program. It returns only if that fails.
#[expect(clippy::disallowed_methods, reason = "this is the command module")]
pub fn replace_process(
    program: &std::ffi::OsStr,
    args: impl Iterator<Item = OsString>,
    variables: &std::collections::BTreeMap<String, String>,
) -> io::Error {
    std::os::unix::process::CommandExt::exec(std::process::Command::new(program).args(args).envs(variables))
}

/// Runs a program with one argument and this process's environment, and blocks until it exits.
#[expect(clippy::disallowed_methods, reason = "this is the command module")]
pub fn output_blocking(program: &Path, arg: &str, run_as: RunAs) -> io::Result<std::process::Output> {
    let mut command = Command::new(program);
    command.arg(arg).stdin(Stdio::null());
    become_user(&mut command, Some(run_as));
    command.as_std_mut().output()
}

/// Switches the child to `run_as`. The standard library also drops root's supplementary groups when it sets a uid.
fn become_user(command: &mut Command, run_as: Option<RunAs>) {
    if let Some(user) = run_as.filter(|user| user.is_someone_else()) {
        command.uid(user.uid).gid(user.gid);
    }
}

/// A fixed environment for child processes. The daemon's own may hold secrets, and `LC_ALL=C` keeps messages in English.
fn plain_environment() -> [(&'static str, &'static str); 3] {
    [("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"), ("LC_ALL", "C"), ("TZ", "UTC")]
}

fn keep_end(stderr_tail: &mut String, more: &str) {
    stderr_tail.push_str(more);
    if stderr_tail.len() > STDERR_BYTES_MAX {
        let mut cut = stderr_tail.len() - STDERR_BYTES_MAX / 2;
        while !stderr_tail.is_char_boundary(cut) {
            cut += 1;
        }
        stderr_tail.drain(..cut);
    }
}

/// The last lines of a log file, for an error message.
pub fn tail_of(log: &Path) -> String {
    read_last(log, 2000)
}

pub(crate) fn read_last(log: &Path, bytes_max: u64) -> String {
    let read = || -> io::Result<String> {
        let mut file = fs::open(log)?;
        let start = file.metadata()?.len().saturating_sub(bytes_max);
        file.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        file.take(bytes_max).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).trim().to_string())
    };
    read().unwrap_or_else(|error| format!("(no log: {error})"))
}

/// The name of an OS user, as Postgres' `peer` authentication sees it. `id` is used because it knows all of the host's user databases.
pub(crate) async fn name_of(uid: u32) -> Result<String, RunError> {
    let args = ["-un".to_string(), uid.to_string()];
    let output = Run::new(Path::new("id"), args).deadline(Duration::from_secs(10)).output().await?;
    Ok(output.stdout.trim().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Run<'static> {
        Run::new(Path::new("/bin/sh"), ["-c".to_string(), script.to_string()])
    }

    #[tokio::test]
    async fn an_error_holds_the_command_and_its_stderr() {
        let error = shell("echo oh no >&2; exit 3").output().await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("oh no") && text.contains("/bin/sh") && text.contains('3'), "{text}");
    }

    #[tokio::test]
    async fn a_slow_program_is_killed_with_its_children() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("pid");
        let script = format!("sleep 1000 & echo $! > {}; wait", file.display());
        let error = shell(&script).deadline(Duration::from_secs(2)).output().await.unwrap_err();
        assert!(matches!(error, RunError::TooSlow { .. }), "{error}");
        let child: i32 = std::fs::read_to_string(file).unwrap().trim().parse().unwrap();
        let begun = Tick::now();
        while crate::proc::Stat::read(child).is_some_and(|stat| stat.state != 'Z') {
            assert!(Tick::now().since(begun) < Duration::from_secs(5), "the sleep lives on");
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_program_that_prints_without_end_is_killed() {
        let error = shell("yes").stdout_bytes_max(4096).output().await.unwrap_err();
        assert!(matches!(&error, RunError::Spawn { error, .. } if error.to_string().contains("4096 bytes")), "{error}");
    }

    #[tokio::test]
    async fn the_environment_of_the_daemon_stays_with_the_daemon() {
        let output = shell("env").output().await.unwrap();
        assert!(!output.stdout.contains("CARGO"), "{}", output.stdout);
    }
}
