//! The only module of this crate that starts other processes. Guards and the gateway are started from the path of the running daemon, so
//! that all three have the same version when they start.

use super::config::{GatewayConfig, User, users, users_in};
use super::files::Layout;
use pgstead_gateway::processes::Slot;
use pgstead_replication::proc::ProcessId;
use pgstead_replication::{PostgresPrograms, Program};
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The path of this binary. After an upgrade the kernel appends " (deleted)" to the old binary's path, and the new binary is at the path
/// without that suffix.
pub fn own_binary() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let text = path.to_string_lossy();
    Ok(match text.strip_suffix(" (deleted)") {
        Some(replaced) => PathBuf::from(replaced),
        None => path,
    })
}

/// Starts the node's gateway through a short-lived parent process and in a new session, so that the gateway outlives the daemon.
pub fn spawn_gateway(layout: &Layout, config: &GatewayConfig) -> io::Result<()> {
    // The intermediate process exits as soon as it has started the real gateway, so this wait is short.
    let status = gateway_command(layout, config)?.arg("--detach").status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("it ended with {status}"))) }
}

/// Starts a gateway that takes over from the process in `slot`. It is a child of the daemon, so that the daemon sees it fail and can end
/// it. It moves to a new session, and outlives the daemon too.
pub fn spawn_successor(layout: &Layout, config: &GatewayConfig, slot: Slot) -> io::Result<tokio::process::Child> {
    tokio::process::Command::from(gateway_command(layout, config)?).arg("--take-over").arg(slot.to_string()).spawn()
}

#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
fn gateway_command(layout: &Layout, config: &GatewayConfig) -> io::Result<Command> {
    let log = OpenOptions::new().create(true).append(true).mode(0o600).open(layout.gateway().join("gateway.log"))?;
    let mut command = Command::new(own_binary()?);
    command
        .arg("gateway")
        .arg("--routes-socket")
        .arg(layout.routes_socket())
        .arg("--state-dir")
        .arg(layout.gateway())
        .arg("--hold-ms")
        .arg(config.hold_ms.to_string())
        .arg("--connections-max")
        .arg(config.connections_max.to_string())
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log);
    Ok(command)
}

/// Implements `--detach`: starts this binary with `arguments` in a new session, and returns the child's pid without waiting.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub fn detach(arguments: impl Iterator<Item = std::ffi::OsString>) -> io::Result<u32> {
    // The child inherits the new session.
    rustix::process::setsid()?;
    let child = Command::new(own_binary()?).args(arguments).stdin(Stdio::null()).spawn()?;
    Ok(child.id())
}

/// The major version and the whole one that `postgres --version` prints for the installation in the directory `bin`.
pub fn postgres_version(bin: &std::path::Path) -> Result<(u16, String), String> {
    let programs = PostgresPrograms::new(bin, None);
    let program = programs.file_of(Program::Postgres);
    let output = programs.query_blocking(Program::Postgres, "--version");
    let output = output.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = pgstead_types::majors::parse_version(&text);
    version.ok_or_else(|| format!("{} --version printed {text:?}, which contains no version", program.display()))
}

/// The share directory and the library directory of a Postgres installation, according to its `pg_config`.
pub fn postgres_directories(bin: &std::path::Path) -> Option<(PathBuf, PathBuf)> {
    // Red Hat's own server comes without that program. A `pg_config` beside it may be libpq's, of another version.
    if let Some(of_red_hat) = pgstead_api::system_paths::red_hat_directories(bin) {
        return Some(of_red_hat);
    }
    let ask = |what: &str| {
        let output = PostgresPrograms::new(bin, None).query_blocking(Program::PgConfig, what).ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| PathBuf::from(text.trim()))
    };
    Some((ask("--sharedir")?, ask("--pkglibdir")?))
}

/// The output of `locale -a`: the locales of this host's C library, one per line.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub fn locales() -> Option<String> {
    let output = Command::new("locale").arg("-a").stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Looks in `/etc/passwd` first, so that a local user does not depend on a directory service such as SSSD or LDAP.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub fn user_named(name: &str) -> Option<User> {
    let named = |users: Vec<User>| users.into_iter().find(|user| user.name == name);
    named(users()).or_else(|| {
        let output = Command::new("getent").args(["passwd", "--", name]).stdin(Stdio::null()).output().ok()?;
        named(users_in(&String::from_utf8_lossy(&output.stdout)))
    })
}

/// The daemon's last lines in the journal, with systemd's own about it.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub async fn daemon_journal() -> io::Result<String> {
    let mut command = tokio::process::Command::new("journalctl");
    command.args(["--unit=pgstead", "--lines=10000", "--output=short-iso", "--quiet", "--no-pager"]);
    let running = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(std::time::Duration::from_secs(30), running).await??;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_string()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Runs a program that the operator has named on the command line, and returns its output.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub async fn run_for_operator(program: &std::path::Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = tokio::process::Command::new(program);
    let running = command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    let ended = tokio::time::timeout(std::time::Duration::from_secs(120), running).await;
    let output = ended.map_err(|_| "it has not ended in 2 minutes".to_string())?.map_err(|error| error.to_string())?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!(
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).lines().last().unwrap_or_default()
        )),
    }
}

/// Runs the operator's own shell command. Its output goes to standard error, because standard output may be JSON for a program.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub async fn run_shell(line: &str) -> Result<(), String> {
    match tokio::process::Command::new("sh").args(["-c", line]).stdout(io::stderr()).status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(status.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// A program that changes the network takes milliseconds, unless the kernel hangs.
const NETWORK_TOOL_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    #[error("cannot run `{program}`: {why}. Install the package {}", package_of(.program))]
    Start { program: &'static str, why: io::Error },
    #[error("`{command}` ended with {status}: {}", .stderr.trim())]
    Failed { command: String, status: std::process::ExitStatus, stderr: String },
    #[error("`{command}` did not finish: {why}")]
    Unfinished { command: String, why: String },
}

fn package_of(program: &str) -> &str {
    match program {
        "wg" => "wireguard-tools",
        "nft" => "nftables",
        same => same,
    }
}

/// Runs `wg`, `nft` or `wireguard-go`, and returns its output. Errors show the arguments, so a key must go into `input`.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub async fn network_tool(program: &'static str, arguments: &[&str], input: &str) -> Result<String, ToolError> {
    use tokio::io::AsyncWriteExt;
    let mut command = tokio::process::Command::new(program);
    // wireguard-go leaves a process behind. Ctrl-C must not reach it, and with `LOG_LEVEL` it would keep the pipes open.
    command.args(arguments).env("LC_ALL", "C").env_remove("LOG_LEVEL").process_group(0).kill_on_drop(true);
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|why| ToolError::Start { program, why })?;
    let stdin = child.stdin.take();
    let feed = async move {
        // The exit status says why a program has not read its input.
        if let Some(mut stdin) = stdin {
            let _ = stdin.write_all(input.as_bytes()).await;
        }
    };
    let ended = tokio::time::timeout(NETWORK_TOOL_TIMEOUT, futures::future::join(feed, child.wait_with_output())).await;
    let command = format!("{program} {}", arguments.join(" "));
    match ended {
        Ok(((), Ok(output))) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(((), Ok(output))) => {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            Err(ToolError::Failed { command, status: output.status, stderr })
        }
        Ok(((), Err(error))) => Err(ToolError::Unfinished { command, why: error.to_string() }),
        Err(_) => Err(ToolError::Unfinished { command, why: format!("it took more than {NETWORK_TOOL_TIMEOUT:?}") }),
    }
}

/// A running hook. Dropping it kills the hook's whole process group.
pub struct HookProcesses {
    pub hook: tokio::process::Child,
    /// Leads the group, and kills it when the daemon's end of its input closes. It is never waited for, so the group's id is not reused.
    watchdog: tokio::process::Child,
}

impl Drop for HookProcesses {
    fn drop(&mut self) {
        if let Some(group) = pid_of(&self.watchdog) {
            let _gone = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        }
    }
}

fn pid_of(child: &tokio::process::Child) -> Option<rustix::process::Pid> {
    rustix::process::Pid::from_raw(i32::try_from(child.id()?).ok()?)
}

/// Starts a hook with a low priority and a clean environment. Its standard input and standard error are pipes.
#[expect(clippy::disallowed_methods, reason = "the command module of this crate")]
pub fn spawn_hook(program: &std::path::Path, environment: &[(String, String)]) -> io::Result<HookProcesses> {
    const NICENESS: i32 = 10;
    let clean = |program: &std::path::Path| {
        let mut command = tokio::process::Command::new(program);
        command
            .env_clear()
            .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
            .current_dir("/");
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        command
    };
    let script = "trap '' HUP INT TERM; read -r line; kill -s KILL 0";
    let watchdog = clean("/bin/sh".as_ref()).args(["-c", script]).process_group(0).spawn()?;
    let group = pid_of(&watchdog).ok_or_else(|| io::Error::other("its watchdog has exited"))?;
    // The unit protects the daemon from the OOM killer. If a hook inherited that, the kernel would kill Postgres' backends in its place.
    let unprotected = r#"echo 0 2>/dev/null >/proc/self/oom_score_adj; unset PWD; exec "$0""#;
    let mut command = clean("/bin/sh".as_ref());
    command.args(["-c", unprotected]).arg(program);
    command.envs(environment.iter().cloned()).stderr(Stdio::piped()).process_group(group.as_raw_nonzero().get());
    let hook = command.spawn()?;
    // Only root could lower a niceness that is higher already.
    let _refused = rustix::process::setpriority_pgrp(Some(group), NICENESS);
    Ok(HookProcesses { hook, watchdog })
}

/// Whether a process runs a different executable file than this daemon. Guards and gateways keep running the old file after an upgrade.
pub fn runs_another_build(process: ProcessId) -> bool {
    let file = |of: &str| std::fs::metadata(format!("/proc/{of}/exe")).map(|file| (file.dev(), file.ino()));
    match (file(&process.pid.to_string()), file("self")) {
        (Ok(its), Ok(own)) => its != own,
        // The process has exited, or belongs to another user.
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_of_another_program_is_told_from_one_of_this() {
        assert!(!runs_another_build(ProcessId::of_self()));
        let parent = rustix::process::getppid().unwrap().as_raw_nonzero().get();
        assert!(runs_another_build(ProcessId::of(parent).unwrap()), "whoever runs the tests is no test");
    }
}
