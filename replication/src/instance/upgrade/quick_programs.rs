//! Shortens the waits of `pg_upgrade`. It starts and stops a server four times with `pg_ctl`, which looks at the server only every 100 ms.
//!
//! So `pg_upgrade` gets a directory of scripts in place of each version's programs. Each script runs the real program. That of `pg_ctl` also
//! watches `postmaster.pid`, and returns as soon as the file shows what `pg_ctl` waits for. Every failure is still `pg_ctl`'s own.

use crate::atomic_files;
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{InstanceConfig, InstanceError};
use crate::user::RunAs;
use pgstead_nofollow as fs;
use pgstead_types::text::shell_word;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The programs that `pg_upgrade` 16 to 18 looks for.
const NAMES: [&str; 10] = [
    "pg_ctl",
    "initdb",
    "pg_controldata",
    "pg_dump",
    "pg_dumpall",
    "pg_resetwal",
    "pg_restore",
    "postgres",
    "psql",
    "vacuumdb",
];

/// Line 8 of `postmaster.pid` is the server's status. After 250 looks, `pg_ctl`'s own interval no longer matters.
const SCRIPT: &str = r#"real=$programs/${0##*/}
for verb; do :; done
case ${0##*/}:$verb in
pg_ctl:start) [ ! -e "$lock" ] ;;
pg_ctl:stop) [ -e "$lock" ] ;;
*) false ;;
esac || exec "$real" "$@"
is_done() {
    [ "$verb" = start ] || { [ ! -e "$lock" ]; return; }
    [ -e "$lock" ] || return
    for _ in 1 2 3 4 5 6 7 8; do read -r status || return; done <"$lock"
    [ "$status" = ready ]
}
"$real" "$@" &
looks=0
while [ $((looks += 1)) -le 250 ] && kill -0 $! && sleep 0.004; do
    if is_done; then kill $!; exit 0; fi
done 2>/dev/null
wait $!
"#;

fn directory_of(old: &InstanceConfig, side: &InstanceConfig) -> PathBuf {
    old.work_dir().join(format!("programs-{}", side.major))
}

/// Writes the scripts of both versions. Where they cannot run, as on a volume that is mounted with `noexec`, it leaves none.
pub(super) async fn install(old: &InstanceConfig, staged: &InstanceConfig) -> Result<(), InstanceError> {
    let mut programs = staged.programs();
    let old_programs = programs.admit_old_version(&old.programs());
    for (side, real) in [(old, old_programs), (staged, staged.bin_dir.clone())] {
        let directory = directory_of(old, side);
        let (made, data_dir, owner) = (directory.clone(), side.data_dir.clone(), old.owner());
        on_disk("write", &directory, move || write(&made, &real, &data_dir, owner)).await?;
        if let Err(error) = programs.query_tool(&directory.join(NAMES[0]), "--version").await {
            tracing::info!(%error, "pg_upgrade will wait for its servers at the pace of pg_ctl");
            on_disk("remove", &directory.clone(), move || atomic_files::remove_directory(&directory)).await?;
        }
    }
    Ok(())
}

/// The directory that stands for the programs of `side`, if it is installed.
pub(super) fn find(old: &InstanceConfig, side: &InstanceConfig) -> Option<PathBuf> {
    Some(directory_of(old, side)).filter(|directory| fs::is_dir(directory))
}

/// The scripts are durable, because an empty one would report success.
fn write(directory: &Path, real: &Path, data_dir: &Path, owner: RunAs) -> io::Result<()> {
    let word = |path: &Path| shell_word(&path.to_string_lossy());
    let text = format!("#!/bin/sh\nprograms={}\nlock={}\n{SCRIPT}", word(real), word(&data_dir.join("postmaster.pid")));
    let first = directory.join(NAMES[0]);
    atomic_files::ensure_directory(directory, owner)?;
    let mut script = fs::create_new(&first)?;
    atomic_files::give_to(&script, owner)?;
    script.write_all(text.as_bytes())?;
    script.set_permissions(fs::Permissions::from_mode(0o700))?;
    NAMES[1..].iter().try_for_each(|name| fs::hard_link(&first, directory.join(name)))?;
    script.sync_all()?;
    atomic_files::sync_parent(&first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Run, RunError};

    /// Runs the script with a `pg_ctl` that consists of `body`.
    async fn run(folder: &Path, body: &str, verb: &str) -> Result<(), RunError> {
        let (scripts, real) = (folder.join("scripts"), folder.join("pg_ctl"));
        atomic_files::remove_directory(&scripts).unwrap();
        write(&scripts, folder, folder, RunAs::myself()).unwrap();
        atomic_files::remove(&real).unwrap();
        // A child writes the program. Another thread's fork could inherit the open file from this process, and make it busy.
        let make = [r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod 700 "$0""#, &*real.to_string_lossy(), body]
            .map(str::to_string);
        Run::new(Path::new("sh"), ["-c".to_string()].into_iter().chain(make)).output().await.unwrap();
        let args = [scripts.join("pg_ctl").display().to_string(), "-w".to_string(), verb.to_string()];
        Run::new(Path::new("sh"), args).in_directory(folder).output().await.map(drop)
    }

    #[tokio::test]
    async fn the_script_does_not_wait_for_pg_ctl_and_passes_its_failures_on() {
        let folder = tempfile::Builder::new().prefix("it's $here ").tempdir().unwrap();
        let (folder, hangs) = (folder.path(), "exec tail -f /dev/null");
        let status = |status: &str| format!(r"printf '1\n2\n3\n4\n5\n\n7\n{status}\n' >postmaster.pid");
        let fails = |result: Result<(), RunError>| {
            assert!(matches!(&result, Err(RunError::Failed { status, .. }) if status.code() == Some(3)), "{result:?}");
        };
        run(folder, &format!("{}; {hangs}", status("ready   ")), "start").await.unwrap();
        // A file that was there before the start proves nothing.
        fails(run(folder, "exit 3", "start").await);
        fails(run(folder, "exit 3", "stop").await);
        run(folder, &format!("rm postmaster.pid; {hangs}"), "stop").await.unwrap();
        fails(run(folder, "exit 3", "stop").await);
        fails(run(folder, &format!("{}; exit 3", status("starting")), "start").await);
    }
}
