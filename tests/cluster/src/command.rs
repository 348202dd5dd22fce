//! Runs external programs for the cluster tests. No other module of this crate starts a process.
#![expect(clippy::disallowed_methods, reason = "the command module of this crate")]

use anyhow::{Context, bail};
use std::fs::OpenOptions;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

/// The exit code and the output of a finished command.
#[derive(Clone, Debug)]
pub struct Said {
    /// The exit code, or `None` if a signal killed the command.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Said {
    pub fn succeeded(&self) -> bool {
        self.code == Some(0)
    }
    /// Returns stdout if the command succeeded, and otherwise an error with its stdout and stderr.
    pub fn output(self) -> anyhow::Result<String> {
        if !self.succeeded() {
            bail!("it ended with {:?}: {}{}", self.code, self.stdout, self.stderr);
        }
        Ok(self.stdout)
    }
}

/// Returns the `pgstead` binary under test: `PGSTEAD_BIN`, or the binary that cargo built beside this program.
pub fn pgstead_binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os("PGSTEAD_BIN") {
        let path = PathBuf::from(path);
        return path
            .canonicalize()
            .with_context(|| format!("PGSTEAD_BIN names {}, which is not there", path.display()));
    }
    let me = std::env::current_exe().context("this program's own path is not known")?;
    // Cargo puts programs into the profile's folder, and test binaries into `build/PACKAGE/HASH/out` below it.
    let folder = me.ancestors().nth(if me.parent().is_some_and(|folder| folder.ends_with("out")) { 5 } else { 1 });
    let path = folder.context("this program is in no folder")?.join("pgstead");
    if !path.exists() {
        bail!("{} is missing; build it first: cargo build -p pgstead", path.display());
    }
    Ok(path)
}

/// Starts a daemon in its own session, so that a terminal's Ctrl-C does not reach it. `launcher` is a prefix for its command line.
pub fn spawn_daemon(
    launcher: &[String],
    binary: &Path,
    config: &Path,
    log: &Path,
    env: &[(String, String)],
) -> anyhow::Result<Child> {
    let out = OpenOptions::new().create(true).append(true).open(log)?;
    // `setsid` execs the daemon under the same pid. It would fork only as a process group leader, which a new child is not.
    std::process::Command::new("setsid")
        .args(launcher)
        .arg(binary)
        .args(["node", "run", "--config"])
        .arg(config)
        .envs(env.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(out.try_clone()?)
        .stderr(out)
        .spawn()
        .context("the daemon cannot be started")
}

/// Runs a program until it exits, and captures its output.
pub async fn run(program: &Path, args: &[&str], env: &[(&str, &str)]) -> anyhow::Result<Said> {
    let output = tokio::process::Command::new(program)
        .args(args)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
        .with_context(|| format!("{} cannot be run", program.display()))?;
    Ok(said(&output))
}

/// Runs a program with `input` on its stdin until it exits, and captures its output.
pub async fn run_with(program: &Path, args: &[&str], env: &[(&str, &str)], input: &str) -> anyhow::Result<Said> {
    let mut child = tokio::process::Command::new(program)
        .args(args)
        .envs(env.iter().copied())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("{} cannot be run", program.display()))?;
    let mut stdin = child.stdin.take().context("its input is piped")?;
    stdin.write_all(input.as_bytes()).await?;
    drop(stdin);
    Ok(said(&child.wait_with_output().await?))
}

fn said(output: &std::process::Output) -> Said {
    Said {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Runs a program, and calls `line` for each line of its stdout or stderr as it is printed. Returns the exit code.
pub async fn run_showing(
    program: &Path,
    args: &[&str],
    env: &[(&str, &str)],
    mut line: impl FnMut(&str),
) -> anyhow::Result<Option<i32>> {
    let mut child = tokio::process::Command::new(program)
        .args(args)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .with_context(|| format!("{} cannot be run", program.display()))?;
    let mut out = BufReader::new(child.stdout.take().context("its output is piped")?).lines();
    let mut err = BufReader::new(child.stderr.take().context("its errors are piped")?).lines();
    let (mut out_open, mut err_open) = (true, true);
    while out_open || err_open {
        tokio::select! {
            next = out.next_line(), if out_open => match next? {
                Some(text) => line(&text),
                None => out_open = false,
            },
            next = err.next_line(), if err_open => match next? {
                Some(text) => line(&text),
                None => err_open = false,
            },
        }
    }
    Ok(child.wait().await?.code())
}

/// Starts a program with piped stdin, stdout and stderr. Helper programs exit when their stdin closes.
pub fn spawn_piped(program: &Path, args: &[&str]) -> anyhow::Result<Child> {
    std::process::Command::new(program)
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .with_context(|| format!("{} cannot be run", program.display()))
}

/// Returns the `bin` directory of the Postgres that testbeds use: the version in `PGSTEAD_TEST_MAJOR`, or else [`packaged_bin`].
pub fn postgres_bin() -> anyhow::Result<PathBuf> {
    if let Ok(major) = std::env::var("PGSTEAD_TEST_MAJOR") {
        let packaged = PathBuf::from(format!("/usr/lib/postgresql/{major}/bin"));
        let pinned = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/postgres"))
            .into_iter()
            .flatten()
            .flatten();
        let pinned = pinned.filter(|entry| entry.file_name().to_string_lossy().starts_with(&format!("{major}.")));
        let mut bins = [packaged].into_iter().chain(pinned.map(|entry| entry.path().join("bin")).max());
        let bin = bins.find(|bin| bin.join("postgres").exists());
        return Ok(bin
            .with_context(|| format!("Postgres {major} is missing; run scripts/setup.sh wide-tier"))?
            .canonicalize()?);
    }
    packaged_bin()
}

/// Returns the `bin` directory of the newest known Postgres among Debian's packages, which Debian's other packages are made for.
pub fn packaged_bin() -> anyhow::Result<PathBuf> {
    let entries = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let bins = entries.map(|entry| entry.path().join("bin")).filter(|bin| bin.join("postgres").exists());
    let major = |bin: &PathBuf| bin.parent()?.file_name()?.to_str()?.parse::<u16>().ok();
    let known = bins.filter(|bin| major(bin).is_some_and(|major| pgstead_types::majors::KNOWN.contains(&major)));
    known.max_by_key(major).context("there is no Postgres under /usr/lib/postgresql; run scripts/setup.sh postgres")
}

/// Returns the uid and gid for running Postgres: those of `postgres` if the test runs as root, because Postgres refuses root.
pub async fn postgres_user() -> anyhow::Result<(u32, u32)> {
    if !rustix::process::geteuid().is_root() {
        return Ok((rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw()));
    }
    let mut ids = Vec::new();
    for which in ["-u", "-g"] {
        let said = run(Path::new("id"), &[which, "postgres"], &[]).await?.output()?;
        ids.push(said.trim().parse().context("id prints a number")?);
    }
    Ok((ids[0], ids[1]))
}

/// Runs a Postgres program as the Postgres user, and returns its stdout.
pub async fn run_postgres(program: &str, args: &[&str]) -> anyhow::Result<String> {
    let (uid, gid) = postgres_user().await?;
    let mut command = std::process::Command::new(postgres_bin()?.join(program));
    command.args(args).env("LC_ALL", "C").current_dir("/").stdin(Stdio::null());
    if rustix::process::geteuid().is_root() {
        command.gid(gid).uid(uid);
    }
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await?;
    let said = Said {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    };
    said.output().with_context(|| format!("{program} {}", args.join(" ")))
}

/// Starts a plain Postgres server that pgstead does not manage.
pub async fn spawn_postgres(args: &[String], log: &Path) -> anyhow::Result<Child> {
    spawn_as_postgres(&postgres_bin()?.join("postgres"), args, log).await
}

/// Starts a server as the user that runs Postgres, in a process group of its own.
pub async fn spawn_as_postgres(program: &Path, args: &[String], log: &Path) -> anyhow::Result<Child> {
    let (uid, gid) = postgres_user().await?;
    let out = OpenOptions::new().create(true).append(true).open(log)?;
    let mut command = std::process::Command::new(program);
    command.args(args).env("LC_ALL", "C").current_dir("/").process_group(0);
    command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
    if rustix::process::geteuid().is_root() {
        command.gid(gid).uid(uid);
    }
    command.spawn().with_context(|| format!("{} cannot be started", program.display()))
}

/// Runs a program synchronously, for code that cannot await, such as `drop`.
pub fn run_blocking(program: &Path, args: &[&str]) -> anyhow::Result<Said> {
    let output = std::process::Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("{} cannot be run", program.display()))?;
    Ok(said(&output))
}
