//! `pgstead psql`: runs psql against the right member. The password is in no argument, environment variable or named file, so it is not
//! left behind however the processes end.

use crate::args::PsqlArgs;
use crate::connection::keepalives;
use crate::exit::{Exit, Failure};
use pgstead_api::ConnectionParams;
use pgstead_api::client::Client;
use pgstead_api::view::ConnectionView;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use tokio::signal::unix::{SignalKind, signal};

const SERVICE: &str = "pgstead";

pub async fn run(args: &PsqlArgs, client: &Client) -> Result<(), Failure> {
    if args.superuser {
        if client.cluster(&args.name).await?.mode == Some(pgstead_api::view::Mode::Asleep) {
            client.wake_cluster(&args.name).await?;
        }
        let environment = super::superuser::environment(args, &client.cluster(&args.name).await?)?;
        return outcome(spawn(environment, &args.args).await?);
    }
    let asked = ConnectionParams { role: args.role.clone(), database: args.database.clone(), ..Default::default() };
    let connection = super::connection::of(client, &args.name, &asked).await?;
    let failed = |error: std::io::Error| {
        Failure::failed(format!("the files for psql cannot be written: {error}; check the temporary directory"))
    };
    let files = Files::write(&connection).map_err(failed)?;
    let status = spawn(environment(&connection, args.read_only, &files), &args.args).await?;
    drop(files);
    outcome(status)
}

fn outcome(status: std::process::ExitStatus) -> Result<(), Failure> {
    match status.code() {
        Some(0) => Ok(()),
        // psql has said why itself.
        Some(_) => Err(Failure::failed("")),
        None => Err(Failure::failed("psql was terminated by a signal")),
    }
}

/// The CA, the password file and the service file for libpq. They have no name, and exist only while this process or psql, which inherits
/// them, has them open.
struct Files {
    ca: File,
    passwords: File,
    /// libpq has no variables for keep-alives, and the user's own arguments may name the database.
    service: File,
}

impl Files {
    fn write(connection: &ConnectionView) -> std::io::Result<Self> {
        let write = |text: &str| {
            let mut file = tempfile::tempfile()?;
            // libpq reads no password from a file that others may read.
            file.set_permissions(Permissions::from_mode(0o600))?;
            file.write_all(text.as_bytes())?;
            fcntl_setfd(&file, FdFlags::empty())?;
            Ok::<_, std::io::Error>(file)
        };
        let escape = |text: &str| text.replace('\\', "\\\\").replace(':', "\\:");
        let line = format!("*:*:*:{}:{}\n", escape(&connection.user), escape(&connection.password));
        let service =
            format!("[{SERVICE}]\n{}", keepalives().map(|(name, value)| format!("{name}={value}\n")).concat());
        Ok(Self { ca: write(&connection.ca_pem)?, passwords: write(&line)?, service: write(&service)? })
    }
}

fn environment(connection: &ConnectionView, read_only: bool, files: &Files) -> Vec<(&'static str, OsString)> {
    // The same descriptor has the same number in psql.
    let path = |file: &File| OsString::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    // If gateways present the user's certificate to every client, only the members prove the cluster's CA.
    // A role with the method `cert` has no direct hosts.
    let is_direct =
        connection.named.as_ref().is_some_and(|named| named.without_sni) && !connection.direct.hosts.is_empty();
    let (endpoints, wanted) = match (is_direct, read_only) {
        (false, false) => (&connection.read_write, None),
        (false, true) => (&connection.read_only, None),
        (true, false) => (&connection.direct, Some("read-write")),
        (true, true) => (&connection.direct, Some("prefer-standby")),
    };
    // The operator has reached the API, so the private network is open, whereas a firewall may keep the public one for applications.
    let hosts =
        if is_direct || connection.private_hosts.is_empty() { &endpoints.hosts } else { &connection.private_hosts };
    let mut all: Vec<(&'static str, OsString)> = vec![
        ("PGHOST", hosts.join(",").into()),
        ("PGPORT", endpoints.port.to_string().into()),
        ("PGUSER", connection.user.clone().into()),
        ("PGDATABASE", connection.database.clone().into()),
        ("PGSSLMODE", "verify-full".into()),
        ("PGSSLROOTCERT", path(&files.ca)),
        ("PGPASSFILE", path(&files.passwords)),
        ("PGSERVICEFILE", path(&files.service)),
        ("PGSERVICE", SERVICE.into()),
        // A dead host must not hold up the next one for minutes.
        ("PGCONNECT_TIMEOUT", "10".into()),
    ];
    // pgstead does not know an imported or LDAP password.
    all.extend(
        std::env::var_os("PGPASSWORD").filter(|_| connection.password.is_empty()).map(|own| ("PGPASSWORD", own)),
    );
    all.extend(wanted.map(|wanted| ("PGTARGETSESSIONATTRS", OsString::from(wanted))));
    all
}

#[expect(clippy::disallowed_methods, reason = "the operator's commands run only this and a browser")]
async fn spawn(
    environment: Vec<(&'static str, OsString)>,
    args: &[OsString],
) -> Result<std::process::ExitStatus, Failure> {
    let failed = |error| {
        Failure::failed(format!("cannot set up signal handling ({error}); check the system's limits and try again"))
    };
    let mut terminated = signal(SignalKind::terminate()).map_err(failed)?;
    let mut command = tokio::process::Command::new("psql");
    // The user's settings for other servers must not override this cluster's.
    for name in ["PGPASSWORD", "PGSERVICE", "PGSERVICEFILE", "PGHOSTADDR", "PGTARGETSESSIONATTRS", "PGREQUIRESSL"] {
        command.env_remove(name);
    }
    let mut child = command.envs(environment).args(args).spawn().map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => Failure::new(
            Exit::Failed,
            "psql is not on the PATH; install the Postgres client, or use `pgstead cluster connection`",
        ),
        _ => Failure::failed(format!("psql cannot be started: {error}")),
    })?;
    loop {
        tokio::select! {
            status = child.wait() => {
                return status.map_err(|error| Failure::failed(format!("cannot wait for psql: {error}")));
            }
            // Pass SIGTERM on to psql, which would otherwise keep running.
            Some(()) = terminated.recv() => {
                let psql = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
                // If the signal fails, psql has already exited.
                let _ended = psql.map(|psql| kill_process(psql, Signal::TERM));
            }
            // Ctrl-C cancels a query in psql, which gets the signal itself.
            Ok(()) = tokio::signal::ctrl_c() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::view::Endpoints;

    #[test]
    fn the_password_is_in_a_file_without_a_name_and_nowhere_else() {
        use std::os::unix::fs::MetadataExt;
        let end = |port| Endpoints { url: String::new(), hosts: vec!["a".into(), "b".into()], port };
        let connection = ConnectionView {
            database: "app".into(),
            user: "app".into(),
            password: "a:b\\c".into(),
            read_write: end(6001),
            read_only: end(6002),
            direct: end(6000),
            method: None,
            consumer: None,
            private_hosts: Vec::new(),
            ca_pem: "ca".into(),
            named: None,
        };
        let files = Files::write(&connection).unwrap();
        let environment = environment(&connection, true, &files);
        let get =
            |name: &str| environment.iter().find(|(held, _)| *held == name).unwrap().1.to_str().unwrap().to_string();
        assert_eq!(
            (get("PGHOST"), get("PGPORT"), get("PGSSLMODE")),
            ("a,b".into(), "6002".into(), "verify-full".into())
        );
        assert!(environment.iter().all(|(_, value)| !value.to_str().unwrap().contains("a:b")));
        let passfile = get("PGPASSFILE");
        assert_eq!(std::fs::read_to_string(&passfile).unwrap(), "*:*:*:app:a\\:b\\\\c\n");
        let seen = std::fs::metadata(&passfile).unwrap();
        assert_eq!((seen.mode() & 0o777, seen.nlink()), (0o600, 0));
    }
}
