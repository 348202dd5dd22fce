//! Tests of the plan for a physical import.

use super::*;
use pgstead_types::majors;

fn names<const N: usize>(names: [&str; N]) -> BTreeSet<String> {
    names.map(str::to_string).into()
}

fn pairs<const N: usize>(pairs: [(&str, &str); N]) -> std::collections::BTreeMap<String, String> {
    pairs.map(|(name, value)| (name.to_string(), value.to_string())).into()
}

fn fit() -> SourceFacts {
    SourceFacts {
        major: 15,
        is_superuser: true,
        databases: pairs([("postgres", "admin"), ("shop", "keeper")]),
        roles: names(["admin", "keeper"]),
        superusers: names(["admin"]),
        max_wal_senders: 10,
        free_wal_senders: 10,
        free_slots: 10,
        ..SourceFacts::default()
    }
}

fn plan(spec: ClusterSpec, facts: &SourceFacts) -> ImportPlan {
    let source = ServerAddress::parse("host=old user=admin", |_| Err(String::new())).unwrap();
    plan_import(spec, &source, facts, &names(["admin"]), "pgstead_app")
}

#[test]
fn the_spec_gets_the_sources_database_owner_version_and_md5_roles() {
    let ImportPlan { spec, obstacles, .. } =
        plan(ClusterSpec::named("app"), &SourceFacts { md5_roles: names(["keeper"]), ..fit() });
    assert_eq!(obstacles, []);
    assert_eq!((&*spec.database, &*spec.owner, spec.postgres), ("shop", "keeper", Some(15)));
    assert_eq!(spec.clients.method_of("keeper"), Method::Md5);
}

#[test]
fn each_obstacle_has_its_remedy() {
    for (facts, remedy) in [
        (SourceFacts { major: 14, ..fit() }, "--logical"),
        (SourceFacts { major: majors::NEWEST + 1, ..fit() }, "upgrade pgstead"),
        (SourceFacts { is_superuser: false, ..fit() }, "--logical"),
        (SourceFacts { relative_tablespaces: names(["fast"]), ..fit() }, "absolute"),
        (SourceFacts { max_wal_senders: 4, ..fit() }, "max_wal_senders"),
        (SourceFacts { free_wal_senders: 1, ..fit() }, "max_wal_senders"),
        (SourceFacts { settings: pairs([("full_page_writes", "off")]), ..fit() }, "CHECKPOINT"),
        (SourceFacts { databases: pairs([("postgres", "admin"), ("shop", "admin")]), ..fit() }, "--owner"),
        (SourceFacts { free_slots: 0, ..fit() }, "max_replication_slots"),
        (SourceFacts { superusers: names(["admin", "a dba"]), ..fit() }, "--allow-superuser 'a dba'"),
        (SourceFacts { settings: pairs([("synchronous_standby_names", "ANY 1 (*)")]), ..fit() }, "standbys"),
        (SourceFacts { databases: pairs([("postgres", "admin")]), ..fit() }, "--database"),
        (SourceFacts { databases: pairs([("postgres", "admin"), ("shop", "postgres")]), ..fit() }, "--owner"),
    ] {
        let obstacles = plan(ClusterSpec::named("app"), &facts).obstacles;
        assert!(obstacles.len() == 1 && obstacles[0].remedy.contains(remedy), "{remedy}: {obstacles:?}");
    }
}

#[test]
fn only_the_applications_settings_are_carried_and_the_specs_own_win() {
    let settings = pairs([
        ("timezone", "Asia/Tokyo"),
        ("work_mem", "1MB"),
        ("shared_preload_libraries", "\"$libdir/repmgr\", pg_stat_statements"),
        ("repmgr.node", "1"),
        ("primary_conninfo", "password=secret"),
        ("ssl_passphrase_command", "echo secret"),
        ("fsync", "off"),
        ("wal_level", "logical"),
    ]);
    let asked = ClusterSpec { settings: pairs([("Work_Mem", "8MB")]), ..ClusterSpec::named("app") };
    let spec = plan(asked, &SourceFacts { settings, ..fit() }).spec;
    let carried = [("timezone", "Asia/Tokyo"), ("Work_Mem", "8MB"), ("shared_preload_libraries", "pg_stat_statements")];
    assert_eq!(spec.settings, pairs(carried));
    assert!(spec.logical_replication);
}
