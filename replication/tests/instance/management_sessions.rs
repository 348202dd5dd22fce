//! Tests that pgstead's own management sessions work and see the true state, whatever users set for roles, databases or the server.

use crate::support::*;
use pgstead_types::report::PostgresSeen;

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
