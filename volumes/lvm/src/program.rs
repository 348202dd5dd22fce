//! Runs all external programs of the volume drivers. An error contains the arguments, the exit status, the error output and the elapsed
//! time. Secrets go through standard input, because other users can read arguments and the environment.

use pgstead_types::Tick;
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdout, Command};

/// The default time limit for a program. It is long enough for busy disks, and short enough to report a hang while the caller still waits.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(60);
/// The limit for a program's standard output. An LVM report of ten thousand volumes has about 10 MB.
const STDOUT_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// How much of a program's standard error is kept. This is enough for any error message.
const STDERR_BYTES_MAX: u64 = 16 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error("cannot run {command}")]
    Spawn {
        command: String,
        #[source]
        error: io::Error,
    },
    #[error("`{command}` ended with {status} after {elapsed:.1?}: {stderr}")]
    Failed { command: String, status: ExitStatus, stderr: String, elapsed: Duration },
    #[error("`{command}` did not finish by its deadline, after {elapsed:.1?}{}", if *lasting { "; it goes on" } else { ", and was ended" })]
    TooSlow { command: String, lasting: bool, elapsed: Duration },
    #[error("`{command}` printed more than {STDOUT_BYTES_MAX} bytes")]
    TooMuch { command: String },
}

impl ProgramError {
    /// Returns the program's error output, or an empty string if the program did not run to its end.
    pub fn stderr(&self) -> &str {
        match self {
            Self::Failed { stderr, .. } => stderr,
            Self::Spawn { .. } | Self::TooSlow { .. } | Self::TooMuch { .. } => "",
        }
    }
    /// Returns the program's exit code, if it exited with one.
    pub fn code(&self) -> Option<i32> {
        match self {
            Self::Failed { status, .. } => status.code(),
            _ => None,
        }
    }
}

/// A builder for one run of an external program.
#[derive(Debug)]
pub struct Run {
    program: PathBuf,
    args: Vec<String>,
    stdin: Vec<u8>,
    deadline: Duration,
    /// If set, the program is left running at the deadline instead of being killed.
    lasting: bool,
    /// Exit codes other than 0 that count as results and not as failures.
    answers: Vec<i32>,
}

/// The output of a program that succeeded.
#[derive(Debug)]
pub struct Output {
    pub stdout: String,
    pub stderr: String,
    /// The program's exit code: 0, or a code that the caller has declared harmless with [`Run::allow_exit_codes`].
    pub code: i32,
}

impl Run {
    pub fn new(program: impl AsRef<Path>) -> Self {
        Self {
            program: program.as_ref().to_path_buf(),
            args: Vec::new(),
            stdin: Vec::new(),
            deadline: DEADLINE_DEFAULT,
            lasting: false,
            answers: Vec::new(),
        }
    }
    pub fn arg(mut self, arg: impl Into<String>) -> Self {
        self.args.push(arg.into());
        self
    }
    pub fn args<T: Into<String>>(mut self, args: impl IntoIterator<Item = T>) -> Self {
        self.args.extend(args.into_iter().map(Into::into));
        self
    }
    /// Sets the program's standard input, which never appears in errors.
    pub fn stdin(mut self, bytes: Vec<u8>) -> Self {
        self.stdin = bytes;
        self
    }
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }
    /// At the deadline, stops waiting for the program but does not kill it. An interrupted storage change may leave a device suspended, and
    /// then every user of the device hangs.
    pub fn never_kill(mut self) -> Self {
        self.lasting = true;
        self
    }
    /// Treats these exit codes as results and not as failures, as `fsck` needs.
    pub fn allow_exit_codes(mut self, codes: impl IntoIterator<Item = i32>) -> Self {
        self.answers.extend(codes);
        self
    }

    /// Runs the program until it exits. At the deadline the program is killed, unless [`Run::never_kill`] was called.
    /// Dropping the future leaves the program running, because half a storage change is worse than a whole change that no caller waits for.
    pub async fn output(self) -> Result<Output, ProgramError> {
        let ended = self.run_to_end(|stdout| read_some(stdout, STDOUT_BYTES_MAX)).await?;
        // Pass standard output for use in the error, because some programs print their error message there.
        let code = ended.code(&ended.stdout.0)?;
        match ended.stdout {
            (stdout, true) => Ok(Output { stdout, stderr: ended.stderr, code }),
            (_, false) => Err(ProgramError::TooMuch { command: ended.command }),
        }
    }

    /// Like [`Run::output`], but passes each line to `each` as it arrives, for output too large to keep. The lines are valid only if the
    /// call returns `Ok`. A line longer than `longest` is passed truncated, and all later output is dropped.
    pub async fn each_line(self, longest: u64, each: impl FnMut(&str) + Send) -> Result<(), ProgramError> {
        let ended = self.run_to_end(|stdout| read_lines(stdout, longest, each)).await?;
        ended.code("").map(drop)
    }

    #[expect(clippy::disallowed_methods, reason = "this is the command module")]
    async fn run_to_end<T, F>(self, read: impl FnOnce(ChildStdout) -> F) -> Result<Ended<T>, ProgramError>
    where
        F: Future<Output = io::Result<T>>,
    {
        let begun = Tick::now();
        let name = self.program.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        let command_text = std::iter::once(name).chain(self.args.iter().cloned()).collect::<Vec<_>>().join(" ");
        let mut command = Command::new(&self.program);
        command.args(&self.args).env_clear().envs(plain_environment()).current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // The program gets its own process group, so that Ctrl-C reaches only the daemon, which then waits for running programs.
        command.process_group(0);
        let spawned = command.spawn();
        let spawn_error = |error| ProgramError::Spawn { command: command_text.clone(), error };
        let mut child = spawned.map_err(spawn_error)?;
        let mut stdin = child.stdin.take().expect("asked for above");
        let (stdout, stderr) =
            (child.stdout.take().expect("asked for above"), child.stderr.take().expect("asked for above"));
        let reading = read(stdout);
        let work = async {
            let feed = async {
                // Ignore errors in writing the program's input. If it exits without reading all of it, its exit status shows whether it
                // failed.
                let _ = stdin.write_all(&self.stdin).await;
                drop(stdin);
            };
            let ((), out, err) = tokio::join!(feed, reading, read_some(stderr, STDERR_BYTES_MAX));
            let status = child.wait().await?;
            Ok::<_, io::Error>((out?, err?, status))
        };
        let outcome = tokio::time::timeout(self.deadline, work).await;
        let elapsed = Tick::now().since(begun);
        match outcome {
            Ok(Ok((stdout, (stderr, _), status))) => {
                Ok(Ended { stdout, stderr, status, answers: self.answers, command: command_text, elapsed })
            }
            Ok(Err(error)) => Err(ProgramError::Spawn { command: command_text, error }),
            Err(_) => {
                if !self.lasting
                    && let Some(pid) = child.id().and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()))
                {
                    // Ignore a failed kill, because the program may have exited already. If the program is blocked on a dead disk, it dies
                    // only when the kernel unblocks it.
                    let _ = rustix::process::kill_process_group(pid, rustix::process::Signal::KILL);
                }
                Err(ProgramError::TooSlow { command: command_text, lasting: self.lasting, elapsed })
            }
        }
    }
}

/// The result of a program that exited before its deadline.
struct Ended<T> {
    stdout: T,
    stderr: String,
    status: ExitStatus,
    answers: Vec<i32>,
    command: String,
    elapsed: Duration,
}

impl<T> Ended<T> {
    /// Returns the exit code, or an error if the code means failure. The error quotes standard error and the errors in an LVM report.
    /// If there are none, it quotes `stdout`.
    fn code(&self, stdout: &str) -> Result<i32, ProgramError> {
        let code = self.status.code().filter(|code| *code == 0 || self.answers.contains(code));
        code.ok_or_else(|| {
            let errors = format!("{}\n{}", self.stderr, errors_in_report(stdout).join("\n"));
            let said = one_line(if errors.trim().is_empty() { stdout } else { errors.as_str() });
            let stderr = said.chars().take(STDERR_BYTES_MAX as usize).collect();
            ProgramError::Failed { command: self.command.clone(), status: self.status, stderr, elapsed: self.elapsed }
        })
    }
}

/// Reads up to `size_max` bytes, and says whether that was all. The rest is read and dropped, so that the program does not block on the
/// pipe.
async fn read_some(mut from: impl AsyncRead + Unpin, size_max: u64) -> io::Result<(String, bool)> {
    let mut bytes = Vec::new();
    (&mut from).take(size_max).read_to_end(&mut bytes).await?;
    let rest = tokio::io::copy(&mut from, &mut tokio::io::sink()).await?;
    Ok((String::from_utf8_lossy(&bytes).into_owned(), rest == 0))
}

/// Passes each line to `each`. After a line that is too long, the rest is read and dropped, so that the program does not block on the pipe.
async fn read_lines(from: ChildStdout, longest: u64, mut each: impl FnMut(&str)) -> io::Result<()> {
    let mut from = BufReader::new(from);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = (&mut from).take(longest).read_until(b'\n', &mut line).await?;
        if read > 0 {
            each(String::from_utf8_lossy(&line).trim_end());
        }
        if line.last() != Some(&b'\n') {
            return tokio::io::copy(&mut from, &mut tokio::io::sink()).await.map(drop);
        }
    }
}

/// Since 2.03.26, LVM puts the errors of a JSON report into the report's `log`, one to a line. The report itself may be incomplete.
fn errors_in_report(stdout: &str) -> Vec<String> {
    let rows = stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line.trim().trim_end_matches(',')).ok());
    let errors = rows.filter(|row| row["log_type"] == "error");
    errors.filter_map(|row| row["log_message"].as_str().map(str::to_string)).collect()
}

/// Joins the error output into one line, without LVM's routine warnings about leaked file descriptors.
fn one_line(stderr: &str) -> String {
    let noise = |line: &&str| line.is_empty() || line.starts_with("File descriptor ");
    let lines: Vec<&str> = stderr.lines().map(str::trim).filter(|line| !noise(line)).collect();
    lines.join("; ")
}

/// The environment for external programs. It sets the C locale, and has none of the daemon's own variables, which may hold secrets.
fn plain_environment() -> [(&'static str, &'static str); 4] {
    [
        ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
        ("LC_ALL", "C"),
        ("TZ", "UTC"),
        ("LVM_SUPPRESS_FD_WARNINGS", "1"),
    ]
}

/// Searches for a program in the standard system directories.
pub fn find(name: &str) -> Option<PathBuf> {
    let (_, path) = plain_environment()[0];
    path.split(':').map(|dir| Path::new(dir).join(name)).find(|file| file.exists())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Run {
        Run::new("/bin/sh").args(["-c", script])
    }

    #[tokio::test]
    async fn an_error_contains_the_command_and_its_error_output() {
        let error = shell("echo oh no >&2; echo File descriptor 7 leaked >&2; exit 3").output().await.unwrap_err();
        let text = error.to_string();
        assert!(text.contains("oh no") && text.contains("sh -c") && text.contains('3'), "{text}");
        assert_eq!(error.stderr(), "oh no", "what is always there is left out");
        assert_eq!(error.code(), Some(3));
    }

    #[tokio::test]
    async fn an_error_contains_the_errors_in_the_log_of_a_report() {
        let report = r#"{
            "report": [{"lv": []}],
            "log": [
                {"log_seq_num":"1", "log_type":"error", "log_message":"Volume group \"nvme\" not found"},
                {"log_seq_num":"2", "log_type":"status", "log_message":"failure"}
            ]
        }"#;
        for (script, stdout, expected) in [
            ("cat; exit 5", report, "Volume group \"nvme\" not found"),
            ("cat; echo WARNING: old >&2; exit 5", report, "WARNING: old; Volume group \"nvme\" not found"),
            ("cat; exit 5", "no report", "no report"),
        ] {
            let error = shell(script).stdin(stdout.as_bytes().to_vec()).output().await.unwrap_err();
            assert_eq!(error.stderr(), expected);
        }
    }

    #[tokio::test]
    async fn lines_come_one_by_one_and_one_that_never_ends_is_cut() {
        let lines = async |script: &str| {
            let mut lines = Vec::new();
            let done = shell(script).each_line(10, |line| lines.push(line.to_string())).await;
            (lines, done.map_err(|error| error.to_string()))
        };
        assert_eq!(lines("echo one; printf two").await, (vec!["one".into(), "two".into()], Ok(())));
        let (cut, done) = lines("echo one; yes | tr -d '\\n' | head -c 1000000; echo; echo two").await;
        assert_eq!((cut, done), (vec!["one".to_string(), "y".repeat(10)], Ok(())));
        let (said, failed) = lines("echo one; echo oh no >&2; exit 3").await;
        assert!(said == ["one"] && failed.unwrap_err().contains("oh no"));
    }

    #[tokio::test]
    async fn an_allowed_exit_code_is_not_a_failure() {
        assert_eq!(shell("exit 1").allow_exit_codes([1, 2]).output().await.unwrap().code, 1);
        assert!(shell("exit 4").allow_exit_codes([1, 2]).output().await.is_err());
    }

    #[tokio::test]
    async fn a_program_past_its_deadline_is_killed_with_its_children() {
        let error = shell("sleep 1000 & sleep 1000").deadline(Duration::from_millis(200)).output().await.unwrap_err();
        assert!(matches!(error, ProgramError::TooSlow { .. }), "{error}");
    }

    #[tokio::test]
    async fn standard_input_never_appears_in_an_error() {
        let error = shell("cat >/dev/null; exit 1").stdin(b"hunter2".to_vec()).output().await.unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }

    #[tokio::test]
    async fn long_error_output_is_truncated_without_blocking_the_program() {
        let error = shell("yes x | head -c 3000000 >&2; exit 1").output().await.unwrap_err();
        assert!(error.stderr().len() < 100_000);
    }
}
