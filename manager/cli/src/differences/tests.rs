//! Tests the comparison on servers that are written as Postgres describes them.

use super::*;
use serde_json::{Value, json};

fn server(lines: Value, more: Value) -> Running {
    let role = |groups: &[&str]| json!({ "is_md5": false, "groups": groups });
    let roles = json!({ "app": role(&["app"]), "ann": role(&["ann", "admins"]) });
    let mut all = json!({ "roles": roles, "databases": ["app", "shop"], "has_tls": true, "lines": lines });
    all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

fn line(number: u32, kind: &str, method: &str, more: Value) -> Value {
    let mut line =
        json!({ "number": number, "kind": kind, "method": method, "addresses": ["10.0.0.0", "10.255.255.255"] });
    line.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    line
}

fn names(before: &Running, settings: Value, clients: &str) -> Vec<String> {
    let found = compare(before, &serde_json::from_value(settings).unwrap(), &toml::from_str(clients).unwrap());
    found
        .into_iter()
        .map(|difference| check_name(&difference.name).unwrap())
        .filter(|name| name != "certificate")
        .collect()
}

const PRIVATE: &str = "allow = [{ from = ['10.0.0.0/8'] }]";

fn ordinary(more: Value) -> Running {
    server(json!([line(1, "hostssl", "md5", json!({}))]), more)
}

#[test]
fn the_same_rules_and_settings_have_no_difference() {
    let settings = json!({ "work_mem": "7MB", "port": "5432", "jit": "off", "hot_standby_feedback": "off" });
    let clients = json!([{ "role": "app", "database": "app", "address": "10.1.2.3", "uses_tls": true }]);
    let built_in = json!({ "hot_standby_feedback": "off", "fsync": "on" });
    let before = ordinary(json!({ "settings": settings, "built_in": built_in, "clients": clients }));
    assert_eq!(names(&before, json!({ "work_mem": "7MB", "jit": "false", "fsync": "on" }), PRIVATE), [""; 0]);
}

#[test]
fn a_setting_that_changes_goes_or_comes_is_named() {
    let settings = json!({ "work_mem": "7MB", "archive_mode": "on", "archive_command": "push hunter2" });
    let before = ordinary(json!({ "settings": settings, "built_in": { "lock_timeout": "0" } }));
    let after = json!({ "work_mem": "64MB", "lock_timeout": "1s" });
    assert_eq!(names(&before, after, PRIVATE), ["setting:archive_command", "setting:lock_timeout", "setting:work_mem"]);
    assert!(!format!("{:?}", compare(&before, &Settings::new(), &ClientRules::default())).contains("hunter2"));
    let in_locale =
        |locale| names(&ordinary(json!({ "settings": { "lc_messages": locale } })), json!({}), PRIVATE).len();
    assert_eq!(["de_DE.UTF-8", "en_US.UTF-8", "C.UTF-8"].map(in_locale), [1, 0, 0]);
}

#[test]
fn a_role_that_needed_a_certificate_and_gets_in_by_password_is_named() {
    let lines = json!([line(1, "hostssl", "cert", json!({ "roles": ["ann"] })), line(2, "hostssl", "md5", json!({}))]);
    let found = compare(&server(lines, json!({})), &Settings::new(), &toml::from_str(PRIVATE).unwrap());
    assert!(
        matches!(&found[..], [one, _certificate] if one.name == "method:1" && one.problem.ends_with("concerns ann")),
        "{found:?}"
    );
}

#[test]
fn each_address_database_and_role_that_ends_differently_is_found() {
    let before = ordinary(json!({}));
    for (allow, expected) in [
        ("{ from = ['10.0.0.0/9'] }", "locked-out:1"),
        ("{ from = ['10.0.0.0/8'], databases = ['app'] }", "locked-out:1"),
        ("{ from = ['10.0.0.0/8'], roles = ['ann'] }", "locked-out:1"),
        ("{ from = ['10.0.0.0/7'] }", "let-in:none"),
        ("{ from = ['10.0.0.0/8', 'fd00::1'] }", "let-in:none"),
        ("{ from = ['10.0.0.0/8'], tls = 'optional' }", "let-in:none"),
    ] {
        assert_eq!(names(&before, json!({}), &format!("allow = [{allow}]")), [expected], "{allow}");
    }
    let only_own = server(json!([line(1, "host", "md5", json!({ "databases": [], "has_sameuser": true }))]), json!({}));
    assert_eq!(names(&only_own, json!({}), PRIVATE), ["let-in:none", "tls"]);
}

#[test]
fn connected_clients_and_consumers_that_cannot_return_are_named() {
    let roles = json!({ "postgres": { "is_md5": false, "groups": [] }, "app": { "is_md5": false, "groups": [] } });
    let client =
        |role, address: Option<&str>| json!({ "role": role, "database": "app", "address": address, "uses_tls": true });
    let clients = json!([client("postgres", Some("10.0.0.1")), client("app", None)]);
    let before = ordinary(json!({ "roles": roles, "clients": clients, "consumer_slots": ["cdc"] }));
    assert_eq!(names(&before, json!({}), PRIVATE), ["postgres", "client:app", "client:postgres", "slot:cdc"]);
}

#[test]
fn a_kept_slot_needs_only_another_login_unless_the_running_member_lacks_it() {
    let before = || ordinary(json!({ "consumer_slots": ["barman", "cdc"], "kept_slots": ["cdc"], "has_tls": true }));
    assert_eq!(names(&before(), json!({}), PRIVATE), ["consumers", "slot:barman"]);
    let after = ordinary(json!({ "settings": { "port": "6402", "pgstead.generation": "3", "work_mem": "1MB" } }));
    let found = compare_running(before(), after, None, &toml::from_str(PRIVATE).unwrap());
    let found = Vec::from_iter(found.iter().map(|difference| difference.name.as_str()));
    assert_eq!(found, ["setting:work_mem", "certificate", "slot:barman", "slot:cdc"]);
    assert!(["slots:cdc", "slot", "Archive", ""].iter().all(|name| check_name(name).is_err()));
}

#[test]
fn an_idle_slot_counts_on_the_first_host_unless_it_is_a_members() {
    for (members, expected) in [(Some(["DB-2"].as_slice()), ["slot:barman"].as_slice()), (None, &[])] {
        let mut before = ordinary(json!({}));
        before.add_users_of(ordinary(json!({ "idle_slots": ["barman", "db_2"] })), members);
        assert_eq!(names(&before, json!({}), PRIVATE), expected);
    }
}

#[test]
fn an_archive_library_is_named_and_no_command_is_printed() {
    let settings = json!({ "archive_mode": "on", "archive_library": "basic", "archive_cleanup_command": "x hunter2" });
    let before = ordinary(json!({ "settings": settings }));
    assert_eq!(names(&before, json!({}), PRIVATE), ["setting:archive_cleanup_command", "setting:archive_library"]);
    assert!(!format!("{:?}", compare(&before, &Settings::new(), &ClientRules::default())).contains("hunter2"));
}

#[test]
fn a_line_for_each_of_many_tenants_is_compared() {
    let tenants = || (0..300u32).map(|number| (number, format!("t{number}")));
    let lines = tenants().map(|(number, name)| {
        let address = format!("10.0.{}.{}", number / 256, number % 256);
        line(number, "hostssl", "md5", json!({ "roles": [name], "databases": [name], "addresses": [address, address] }))
    });
    let roles = Value::from_iter(tenants().map(|(_, name)| (name, json!({ "is_md5": false, "groups": [] }))));
    let more = json!({ "roles": roles, "databases": Vec::from_iter(tenants().map(|(_, name)| name)) });
    assert_eq!(names(&server(lines.collect(), more), json!({}), PRIVATE), ["let-in:none"]);
}
