//! Tests that pgstead's own management sessions work and see the true state, whatever users set for roles, databases or the server.

use crate::support::*;
use pgstead_replication::instance::{CollationScan, ObjectsWanted, OwnLogins, PasswordsSeen};
use pgstead_replication::proc::Stat;
use pgstead_types::Secret;
use pgstead_types::objects::ObjectsAsked;
use pgstead_types::report::PostgresSeen;
use pgstead_types::report::service::Logins;
use rustix::process::Signal;

/// Generates `ALTER DATABASE ... SET` statements for every setting that a database can have: each enum value, each numeric bound, and
/// harmful strings. Consecutive statements change different settings.
const CHANGES: &str = "SELECT format('ALTER DATABASE postgres SET %I = %L', name, value) FROM (\
      SELECT name, value, row_number() OVER (PARTITION BY name ORDER BY value) AS round FROM (\
        SELECT name, unnest(CASE vartype WHEN 'bool' THEN ARRAY['on', 'off'] WHEN 'enum' THEN enumvals \
          WHEN 'string' THEN ARRAY['missing', 'app', 'LATIN1', 'SQL, DMY'] ELSE ARRAY[min_val, max_val, '1'] END) AS value \
        FROM pg_settings WHERE context IN ('user', 'superuser') \
        UNION ALL VALUES ('role', 'app'), ('session_authorization', 'app')) AS values) AS changes ORDER BY round, name";
/// How many settings are changed before each check. A check takes milliseconds, and a small batch keeps the culprit of a failure easy to
/// find.
const TOGETHER: usize = 8;

/// Probes both members with new superuser sessions, and logs in to the leader as a member. Returns the first problem, or `None`.
async fn disturbed(
    leader: &Member,
    standby: &Member,
    source: &pgstead_replication::instance::UpstreamSource,
) -> Option<String> {
    let on_leader = leader.reopened().await.instance.probe().await;
    let PostgresSeen::Primary(primary) = &on_leader else { return Some(format!("the leader is {on_leader:?}")) };
    if !primary.senders.iter().any(|sender| sender.streaming && sender.incarnation == Some(standby.incarnation())) {
        return Some(format!("the leader has these senders: {:?}", primary.senders));
    }
    let on_standby = standby.reopened().await.instance.probe().await;
    let PostgresSeen::Standby(seen) = &on_standby else { return Some(format!("the standby is {on_standby:?}")) };
    if !seen.receiver.is_some_and(|receiver| receiver.streaming) || seen.position.is_none() {
        return Some(format!("the standby is {seen:?}"));
    }
    let admitted = standby.instance.check_admission(source).await;
    admitted.err().map(|error| format!("a member is not let in: {error}: {:?}", std::error::Error::source(&error)))
}

async fn is_undisturbed(newer: bool) {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    if newer {
        leader.use_newer_postgres();
        standby.use_newer_postgres();
    }
    cluster.begin(&leader, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let source = cluster.source(&leader, &standby, 1);
    let admin = leader.admin().await;
    let mut taken = 0;
    let changes = admin.query(CHANGES, &[]).await.unwrap();
    let changes: Vec<String> = changes.iter().map(|row| row.get(0)).collect();
    for together in changes.chunks(TOGETHER) {
        let mut made = Vec::new();
        for change in together {
            // Ignore errors: some generated values are invalid, and some settings cannot be set per database.
            if admin.batch_execute(change).await.is_ok() {
                made.push(change);
            }
        }
        taken += made.len();
        standby.until_replayed(lsn(&admin, "pg_current_wal_flush_lsn()").await).await;
        if let Some(what) = disturbed(&leader, &standby, &source).await {
            panic!("after {made:#?}: {what}");
        }
        admin.batch_execute("ALTER DATABASE postgres RESET ALL").await.unwrap();
    }
    assert!(taken > 300, "only {taken} changes were taken; expected hundreds");
}

#[tokio::test]
async fn no_setting_of_a_database_disturbs_a_management_session() {
    is_undisturbed(false).await;
}

#[tokio::test]
async fn no_setting_of_a_database_disturbs_a_management_session_on_a_newer_postgres() {
    is_undisturbed(true).await;
}

/// Postgres 17 and later run login event triggers for every new session, so a user's trigger could lock pgstead out.
#[tokio::test]
async fn a_login_trigger_does_not_refuse_management_sessions() {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    leader.use_newer_postgres();
    standby.use_newer_postgres();
    cluster.begin(&leader, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let refuse = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'nobody'; END $$; \
                  CREATE EVENT TRIGGER refuses ON login EXECUTE FUNCTION refuse(); ALTER EVENT TRIGGER refuses ENABLE ALWAYS";
    let admin = leader.admin().await;
    admin.batch_execute(refuse).await.unwrap();
    standby.until_replayed(lsn(&admin, "pg_current_wal_flush_lsn()").await).await;
    let source = cluster.source(&leader, &standby, 1);
    assert_eq!(disturbed(&leader, &standby, &source).await, None);
    for member in [&leader, &standby] {
        assert_eq!(member.instance.test_login("postgres", None).await, Some(Logins::Work));
    }
}

/// An administrator who hardens a server may revoke privileges that pgstead's roles need, so pgstead must grant them again.
#[tokio::test]
async fn revoked_privileges_that_members_need_are_granted_again() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 0).await;
    // Use `synchronous_commit = local`, because no standby streams yet.
    let revoke = "SET synchronous_commit = local; REVOKE CONNECT ON DATABASE postgres FROM PUBLIC; ALTER ROLE pgstead_rewind NOLOGIN CONNECTION LIMIT 0; \
                  ALTER ROLE pgstead_replication NOREPLICATION; REVOKE pg_checkpoint FROM pgstead_rewind; \
                  REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text, bigint, bigint, boolean) FROM pgstead_rewind";
    leader.admin().await.batch_execute(revoke).await.unwrap();
    let source = cluster.source(&leader, &standby, 1);
    assert!(standby.instance.check_admission(&source).await.is_err());
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    cluster.join(&leader, &standby, 1).await;
    let position = standby.until_position().await;
    assert_eq!(standby.instance.stream_refusal(&source, position).await.unwrap(), None);
}

/// If pgstead depended on the role `postgres`, a single `ALTER ROLE` could stop it from monitoring the cluster.
#[tokio::test]
async fn locking_renaming_or_demoting_the_superuser_does_not_lock_pgstead_out() {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    cluster.begin(&leader, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let admin = leader.admin().await;
    admin.batch_execute("CREATE ROLE other LOGIN SUPERUSER; SET SESSION AUTHORIZATION other").await.unwrap();
    for change in [
        "ALTER ROLE postgres NOLOGIN",
        "ALTER ROLE postgres LOGIN CONNECTION LIMIT 0",
        "ALTER ROLE postgres NOSUPERUSER CONNECTION LIMIT -1",
        "ALTER ROLE postgres RENAME TO admin",
    ] {
        admin.batch_execute(change).await.unwrap();
        standby.until_replayed(lsn(&admin, "pg_current_wal_flush_lsn()").await).await;
        let source = cluster.source(&leader, &standby, 1);
        assert_eq!(disturbed(&leader, &standby, &source).await, None, "{change}");
    }
}

#[tokio::test]
async fn a_cluster_with_serializable_sessions_is_created_and_changes_its_leader() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(1).await, cluster.member(2).await);
    for member in [&one, &two] {
        member.settings(&[
            ("default_transaction_isolation", "serializable"),
            ("db_user_namespace", "on"),
            ("pre_auth_delay", "60"),
        ]);
    }
    cluster.begin(&one, &[&two], 1).await;
    cluster.join(&one, &two, 1).await;
    let superuser = one.admin().await;
    superuser.batch_execute("ALTER ROLE postgres SET default_transaction_isolation = 'serializable'").await.unwrap();
    two.until_replayed(lsn(&superuser, "pg_current_wal_flush_lsn()").await).await;
    one.stop().await;
    // Reopen the member, so that the promotion uses a new session that gets the role's new default.
    let two = two.reopened().await;
    two.instance.cut_upstream().await.unwrap();
    two.lead(2, 3, &[&one], 1).await;
    one.start().await;
    one.instance.follow(&cluster.source(&two, &one, 2)).await.unwrap();
    one.until_streaming().await;
    two.instance.open_clients().await.unwrap();
    two.app().await.unwrap().batch_execute("CREATE TABLE rows (id int)").await.unwrap();
}

#[tokio::test]
async fn a_cluster_without_the_postgres_database_is_still_managed() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let superuser = leader.login_locally("app").await;
    superuser.batch_execute("DROP DATABASE postgres WITH (FORCE)").await.unwrap();
    leader.primary().await;
    let again = leader.reopened().await;
    again.primary().await;
    again.instance.hold_clients().await.unwrap();
    again.instance.open_clients().await.unwrap();
    leader.app().await.unwrap();
}

#[tokio::test]
async fn a_login_that_has_got_its_lock_and_has_not_run_since_makes_no_primary_unresponsive() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let admin = leader.admin().await;
    admin.batch_execute("BEGIN; LOCK pg_db_role_setting").await.unwrap();
    let release = async {
        let waiting = "SELECT coalesce(string_agg(pid::text, ' '), '') FROM pg_locks WHERE NOT granted";
        let waits_and_sleeps = async || {
            let seen = leader.reopened().await.instance.probe().await;
            matches!(seen, PostgresSeen::Unresponsive { why } if why.contains("lock")).then_some(())
        };
        until("a login waits", async || (!value(&admin, waiting).await.is_empty()).then_some(())).await;
        until("the probe sees it", waits_and_sleeps).await;
        let pids = value(&admin, waiting).await;
        let logins = Vec::from_iter(pids.split(' ').filter_map(|pid| Stat::read(pid.parse().unwrap())));
        let signal_all = |signal| logins.iter().for_each(|login| _ = login.id().signal(signal).unwrap());
        signal_all(Signal::STOP);
        let is_stopped = |login: &Stat| Stat::read(login.pid).is_none_or(|now| now.state == 'T');
        until("the logins are stopped", async || logins.iter().all(is_stopped).then_some(())).await;
        admin.batch_execute("ROLLBACK").await.unwrap();
        let seen = leader.reopened().await.instance.probe().await;
        signal_all(Signal::CONT);
        seen
    };
    let (_, seen) = tokio::join!(leader.admin(), release);
    assert!(matches!(seen, PostgresSeen::Primary(_)), "{seen:?}");
}

#[tokio::test]
async fn a_query_that_hangs_on_the_kept_connection_blocks_neither_a_probe_nor_a_promotion() {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    cluster.begin(&leader, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let admin = leader.admin().await;
    let hang = "SET allow_system_table_mods = on; ALTER VIEW pg_stat_database RENAME TO real_stat_database; \
                CREATE VIEW pg_catalog.pg_stat_database AS SELECT real.* FROM real_stat_database AS real, pg_sleep(600)";
    admin.batch_execute(hang).await.unwrap();
    standby.until_replayed(lsn(&admin, "pg_current_wal_flush_lsn()").await).await;
    leader.stop().await;

    // The check is polled only until it hangs, so its time limit never gives the connection back.
    let (own, watcher) = (OwnLogins::watch(&standby.instance.config()), standby.admin().await);
    let mut check = std::pin::pin!(standby.instance.client_logins(&own));
    let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    tokio::select! {
        ended = &mut check => panic!("the check did not hang: {ended:?}"),
        () = until("the check hangs", async || (value(&watcher, sleepers).await != "0").then_some(())) => {}
    }
    assert!(standby.try_standby().await.is_some());
    standby.instance.cut_upstream().await.unwrap();
    standby.lead(2, 3, &[&leader], 1).await;
    standby.primary().await;
}

/// Makes the backend log `mark` with `RAISE LOG`, and returns the server log before that line.
async fn log_until(member: &Member, admin: &tokio_postgres::Client, mark: &str) -> String {
    admin.batch_execute(&format!("DO $$ BEGIN RAISE LOG 'mark %', '{mark}'; END $$")).await.unwrap();
    until("the mark is logged", async || Some(member.log().split_once(&format!("mark {mark}"))?.0.to_string())).await
}

#[tokio::test]
async fn probes_and_checks_log_no_statements_and_only_ddl_without_passwords_is_logged() {
    let cluster = Cluster::new();
    let (leader, standby) = (cluster.member(1).await, cluster.member(2).await);
    cluster.begin(&leader, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let mut admins = Vec::new();
    for member in [&leader, &standby] {
        let admin = member.admin().await;
        admin.batch_execute("SET log_statement = none; SET log_min_duration_statement = -1").await.unwrap();
        admins.push(admin);
        member.settings(&[("log_statement", "all"), ("log_min_duration_statement", "0")]);
        member.instance.reload().await.unwrap();
    }
    admins[0].batch_execute("ALTER ROLE pgstead_rewind NOLOGIN").await.unwrap();
    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let give = ObjectsAsked::GivePassword { role: "app".into(), password: Secret::new("rotated") };
    leader.instance.run_object_request(&give).await.unwrap();
    let changes = log_until(&leader, &admins[0], "changed").await;
    assert!(changes.contains("ALTER ROLE pgstead_rewind LOGIN"), "{changes}");
    assert!(!changes.contains("SCRAM-SHA-256$") && !changes.contains("rotated"), "{changes}");

    retry_if_slow(async || leader.instance.ensure_internal_roles().await).await;
    let (wanted, mut passwords) = (ObjectsWanted::default(), PasswordsSeen::default());
    leader.instance.ensure_objects(&wanted, &mut passwords, &mut Vec::new(), 1).await.unwrap();
    // This one logs in to the leader as a member.
    standby
        .instance
        .stream_refusal(&cluster.source(&leader, &standby, 1), standby.until_position().await)
        .await
        .unwrap();
    for ((member, admin), from) in [&leader, &standby].into_iter().zip(&admins).zip([changes.len(), 0]) {
        member.instance.probe().await;
        member.instance.checksum_failures().await.unwrap();
        member.instance.changed_collations(CollationScan::All).await.unwrap();
        retry_if_slow(async || member.instance.slots().await).await;
        retry_if_slow(async || member.instance.statistics().await).await;
        let log = log_until(member, admin, "checked").await;
        assert!(!log[from..].contains("statement: ") && !log[from..].contains("duration: "), "{}", &log[from..]);
    }
    leader.admin().await.batch_execute("SELECT 'wanted'").await.unwrap();
    assert!(log_until(&leader, &admins[0], "used").await.contains("statement: SELECT 'wanted'"));
}
