//! Finds out whether an installation lacks `pg_stat_statements` or LZ4. A cluster's tuning asks for both, and Postgres would not start.
//! A feature counts as present unless its absence is certain.

use crate::instance::InstanceConfig;
use crate::postgres_programs::{PostgresPrograms, Program};
use crate::run::RunError;
use pgstead_types::settings::{Settings, library_names};
use pgstead_types::spec::tuning::{PRELOAD, STATEMENTS_LIBRARY, WAL_COMPRESSION};
use std::path::Path;
use std::time::Duration;

/// The test for LZ4 takes about 20 ms.
const TEST_TIME_MAX: Duration = Duration::from_secs(20);

/// The member's settings, without `pg_stat_statements` if its installation lacks that library.
pub(crate) fn loadable_settings(config: &InstanceConfig) -> Settings {
    let mut settings = config.settings.clone();
    let is_statements = |entry: &str| library_names(entry).any(|name| name == STATEMENTS_LIBRARY);
    let has_own_path = settings.keys().any(|name| name.eq_ignore_ascii_case("dynamic_library_path"));
    for (_, libraries) in settings.iter_mut().filter(|(name, _)| name.eq_ignore_ascii_case(PRELOAD)) {
        if is_statements(libraries) && !has_own_path && lacks_library(&config.programs().on_host(&config.bin_dir)) {
            *libraries = Vec::from_iter(libraries.split(',').filter(|entry| !is_statements(entry))).join(",");
        }
    }
    settings
}

/// Looks where Debian, Docker's images, Red Hat and Alpine keep the libraries. `pg_config` may be absent, and a failover must not wait
/// for a program.
fn lacks_library(bin_dir: &Path) -> bool {
    let Some(prefix) = bin_dir.parent() else { return false };
    let of_alpine = prefix.with_file_name("lib").join(bin_dir.file_name().unwrap_or_default());
    let usual = ["lib", "lib/postgresql", "lib64/pgsql"].map(|directory| prefix.join(directory));
    let has = |directory: &Path, library: &str| pgstead_nofollow::exists(directory.join(library).with_extension("so"));
    // Every installation has PL/pgSQL.
    let libraries = usual.iter().chain([&of_alpine]).find(|directory| has(directory, "plpgsql"));
    libraries.is_some_and(|directory| !has(directory, STATEMENTS_LIBRARY))
}

pub(super) fn is_lz4(name: &str, value: &str) -> bool {
    name.eq_ignore_ascii_case(WAL_COMPRESSION) && value.eq_ignore_ascii_case("lz4")
}

/// Postgres checks its options before it misses its data directory, and names the option that it refuses.
pub(super) async fn lacks_lz4(programs: &PostgresPrograms) -> bool {
    let args = ["-C", "port", "-c", &format!("{WAL_COMPRESSION}=lz4")].map(str::to_string);
    let ended = programs.command(Program::Postgres, args).deadline(TEST_TIME_MAX).output().await;
    matches!(ended, Err(RunError::Failed { stderr, .. }) if stderr.contains(WAL_COMPRESSION))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::config::reserved_connections::tests::config;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_library_is_left_out_only_if_it_is_certainly_missing() {
        let root = tempfile::tempdir().unwrap();
        let settings = Settings::from([(PRELOAD.to_string(), "pg_cron,pg_stat_statements".to_string())]);
        let config = InstanceConfig { bin_dir: root.path().join("bin"), settings, ..config(15) };
        assert_eq!(loadable_settings(&config), config.settings, "the layout is unknown");
        std::fs::create_dir(root.path().join("lib")).unwrap();
        std::fs::write(root.path().join("lib/plpgsql.so"), "").unwrap();
        assert_eq!(loadable_settings(&config)[PRELOAD], "pg_cron");
        std::fs::write(root.path().join("lib/pg_stat_statements.so"), "").unwrap();
        assert_eq!(loadable_settings(&config), config.settings);
    }

    #[tokio::test]
    async fn only_a_refusal_of_the_option_shows_that_lz4_is_missing() {
        for (said, lacks) in [
            ("FATAL:  invalid value for parameter \"wal_compression\": \"lz4\"", true),
            ("postgres does not know where to find the server configuration file.", false),
        ] {
            let bin = tempfile::tempdir().unwrap();
            let programs = PostgresPrograms::new(bin.path(), None);
            let file = programs.file_of(Program::Postgres);
            std::fs::write(&file, format!("#!/bin/sh\necho '{said}' >&2\nexit 1\n")).unwrap();
            std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).unwrap();
            assert_eq!(lacks_lz4(&programs).await, lacks, "{said}");
        }
    }
}
