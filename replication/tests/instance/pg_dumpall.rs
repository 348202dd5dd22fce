//! Tests that a `pg_dumpall` of a pgstead cluster can be restored, which `pg_upgrade` also requires.

use crate::support::*;

#[expect(clippy::disallowed_methods, reason = "the test runs Postgres' own client programs")]
async fn run(member: &Member, program: &str, args: &[&str]) -> String {
    let config = member.instance.config();
    let mut command = tokio::process::Command::new(config.bin_dir.join(program));
    command.env("PGHOST", &config.run_dir).env("PGPORT", config.port.to_string()).env("PGUSER", "postgres");
    let output = command.env("LC_ALL", "C").args(args).output().await.unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{program}: {errors}");
    errors
}

#[tokio::test]
async fn a_dump_of_the_roles_restores_also_after_an_earlier_version_has_altered_them() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let earlier = "SELECT set_config('session_preload_libraries', '', false); \
                   ALTER ROLE pgstead_rewind SET session_preload_libraries FROM CURRENT";
    leader.admin().await.batch_execute(earlier).await.unwrap();
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let dump = cluster.folder.join("roles.sql").to_string_lossy().into_owned();
    run(&leader, "pg_dumpall", &["--roles-only", "--file", &dump]).await;
    assert!(std::fs::read_to_string(&dump).unwrap().contains("SET session_preload_libraries TO"));
    // Restore the dump into the same cluster. Every statement must succeed except `CREATE ROLE`, because the roles exist.
    let errors = run(&leader, "psql", &["--no-psqlrc", "--file", &dump, "postgres"]).await;
    assert!(
        errors.lines().filter(|line| line.contains("ERROR")).all(|line| line.ends_with("already exists")),
        "{errors}"
    );
}
