//! Creates a first member's data directory by copying a template, because `initdb` and the bootstrap cost more than most tests do.
//! The first test that needs a template runs the real `init_database` and saves the result in Cargo's directory for test files.

use super::{Member, bootstrap, postgres_user};
use pgstead_replication::InstanceConfig;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tokio::process::Command;

impl Member {
    /// Creates the member's data directory from a cached template, with the same files as `init_database(&bootstrap())`. Existing data is
    /// kept. All copies share one system identifier, so a test of `initdb`, the bootstrap or the identifier calls `init_database` itself.
    pub async fn init_from_template(&self) {
        let config = self.instance.config();
        if config.wal_dir.is_none() && !config.data_dir.exists() {
            self.copy_or_save_template(&config).await;
        }
        // If the template was copied, `init_database` only checks that the data is complete and belongs to this incarnation.
        self.instance.init_database(&bootstrap()).await.unwrap();
    }

    /// Copies the template data directory, or creates and saves it. Does nothing if this user cannot write to the build directory.
    async fn copy_or_save_template(&self, config: &InstanceConfig) {
        let template = template_directory(config);
        let Some(lock) = lock_file(template.with_extension("lock")).await else { return };
        let (stamp_file, stamp) = (template.with_extension("stamp"), build_stamp(config));
        let files = [
            (config.data_dir.clone(), template.join("data")),
            (config.data_dir.with_extension("identity"), template.join("identity")),
            (config.run_dir.join("completed.json"), template.join("completed")),
        ];
        if fs::read_to_string(&stamp_file).is_ok_and(|found| found == stamp) {
            for (own, saved) in &files {
                copy(saved, own).await;
            }
            drop(lock);
            sync_to_disk(config).await;
            return;
        }
        // The stamp file marks the template as valid. Remove it first and write it last, so that a half-saved template is never used.
        let _ = fs::remove_file(&stamp_file);
        let _ = fs::remove_dir_all(&template);
        fs::create_dir(&template).unwrap();
        self.instance.init_database(&bootstrap()).await.unwrap();
        for (own, saved) in &files {
            copy(own, saved).await;
        }
        fs::write(&stamp_file, stamp).unwrap();
    }
}

/// Names the template after every input of `init_database`. The `max_` settings reach the control file, and `scram_iterations` reaches the
/// owner's password verifier.
fn template_directory(config: &InstanceConfig) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    (&config.bin_dir, config.major, rustix::process::geteuid().as_raw()).hash(&mut hasher);
    serde_json::to_string(&config.incarnation).unwrap().hash(&mut hasher);
    for (name, value) in &config.settings {
        if name.starts_with("max_") || name == "scram_iterations" {
            (name, value).hash(&mut hasher);
        }
    }
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("initdb-{:016x}", hasher.finish()))
}

/// Identifies this test program and the Postgres server program. A template is made again when either is replaced.
fn build_stamp(config: &InstanceConfig) -> String {
    let programs = [std::env::current_exe().unwrap(), config.bin_dir.join("postgres")];
    let versions = programs.map(|program| {
        let found = fs::metadata(program).ok()?;
        Some((found.ino(), found.mtime(), found.mtime_nsec()))
    });
    format!("{versions:?}")
}

/// Waits for an exclusive lock, which excludes other processes and other threads. Dropping the file releases the lock.
async fn lock_file(path: PathBuf) -> Option<File> {
    let locking = tokio::task::spawn_blocking(move || {
        fs::create_dir_all(path.parent()?).ok()?;
        let file = File::create(&path).ok()?;
        file.lock().ok()?;
        Some(file)
    });
    locking.await.unwrap()
}

/// Copies a file or a directory with its owner and permissions.
#[expect(clippy::disallowed_methods, reason = "cp keeps the owners and permissions of a whole directory")]
async fn copy(from: &Path, to: &Path) {
    let output = Command::new("cp").arg("-a").arg(from).arg(to).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Syncs the copy as `initdb` syncs its files. Otherwise the first crash recovery would have to write them in the middle of a test.
#[expect(clippy::disallowed_methods, reason = "the product runs initdb only to create data")]
async fn sync_to_disk(config: &InstanceConfig) {
    let user = postgres_user();
    let mut initdb = Command::new(config.bin_dir.join("initdb"));
    initdb.args(["--sync-only", "--pgdata"]).arg(&config.data_dir).current_dir("/").uid(user.uid).gid(user.gid);
    let output = initdb.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
}
