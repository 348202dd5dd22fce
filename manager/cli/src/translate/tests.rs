//! Translations of configurations as people write them, and seeded tests of the parsers.

use super::hba_file::Word;
use super::notes::Notes;
use super::yaml::patroni_yaml;
use super::*;
use pgstead_types::spec::clients::{Client, Network, Verdict};
use serde_json::json;
use std::path::Path;

const DB1: &str = r#"
scope: app
name: db1
login: &login {username: postgres, password: hunter1}
etcd3: {hosts: "10.0.0.1:2379", password: hunter2}
restapi:
  authentication: *login
bootstrap:
  dcs: {synchronous_mode: false}
  initdb: [data-checksums]
postgresql:
  data_dir: /srv/pg
  authentication:
    superuser:
      <<: *login
  callbacks:
    on_role_change: /bin/vip --token hunter3
  pgbackrest: {command: restore}
  parameters:
    Work_Mem: 8MB
    max_connections: 999
    jit: off
    app.jwt_secret: hunter4
tags: {failover_priority: 3, clonefrom: false, rack: r7}
"#;

fn host(node: &str, yaml: &str) -> Host {
    Host { node: node.to_string(), config: patroni_yaml(yaml).unwrap() }
}

fn names(notes: &[String], place: &str, words: &str) -> bool {
    notes.iter().any(|note| note.starts_with(&format!("{place}: ")) && note.contains(words))
}

fn of_hba(text: &str) -> Translation {
    translate("app", &Inputs { pg_hba: Some(Hba::parse("hba", text).unwrap()), ..Inputs::default() }).unwrap()
}

/// A generator of its own, so that a seed gives the same cases for ever.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

#[test]
fn a_patroni_cluster_becomes_a_spec_and_the_rest_is_named_without_secrets() {
    let dynamic = json!({
        "ttl": 30, "synchronous_mode": "quorum", "synchronous_mode_strict": true, "synchronous_node_count": 2,
        "slots": { "cdc": { "type": "logical" } },
        "postgresql": {
            "use_pg_rewind": true,
            "pg_hba": ["hostssl all all 10.1.0.0/16 md5", "host all ann all ldap ldapbindpasswd=hunter5"],
            "parameters": {
                "max_connections": 200, "wal_level": "logical", "fsync": false, "wal_keep_segments": 8,
                "archive_mode": true, "archive_command": "push --pass hunter6 %p", "archive_timeout": "60s",
                "shared_preload_libraries": "bg_mon,pg_cron", "log_directory": "/var/log/pg",
            },
        },
    });
    let db2 = "postgresql: {parameters: {work_mem: 1MB, jit: off, app.jwt_secret: hunter4, scram_iterations: 9}}";
    let db3 = Host { node: "db3".into(), config: json!({ "tags": { "nofailover": true, "noloadbalance": true } }) };
    let inputs =
        Inputs { hosts: vec![host("db1", DB1), host("db2", db2), db3], dynamic: Some(dynamic), ..Inputs::default() };
    let Translation { spec, spec_toml, without_counterpart: notes } = translate("app", &inputs).unwrap();
    let expected = json!({
        "name": "app", "members": 3, "durability": "strict", "sync_replicas": 2, "logical_replication": true,
        "settings": {
            "app.jwt_secret": "hunter4", "archive_command": "push --pass hunter6 %p", "archive_timeout": "60s", "jit": "off",
            "max_connections": "200", "shared_preload_libraries": "pg_cron",
        },
        "hosts": {
            "db1": { "priority": 2, "settings": { "work_mem": "8MB" } },
            "db2": { "settings": { "work_mem": "1MB" } },
            "db3": { "leads": false, "serves_reads": false },
        },
        "clients": { "allow": [{ "from": ["10.1.0.0/16"] }] },
    });
    assert_eq!(spec, serde_json::from_value::<ClusterSpec>(expected).unwrap());
    for (place, words) in [
        ("login", "does not know"),
        ("etcd3", "Raft"),
        ("restapi", "tokens"),
        ("ttl", "[timing]"),
        ("bootstrap.initdb", "created"),
        ("slots.cdc", "logical_replication"),
        ("postgresql.authentication", "own roles"),
        ("postgresql.callbacks.on_role_change", "role-change"),
        ("postgresql.pgbackrest", "does not know"),
        ("postgresql.pg_hba line 2", "[clients.ldap]"),
        ("tags.rack of db1", "labels"),
        ("setting max_connections", "Patroni ignores it"),
        ("setting fsync", "belongs to pgstead"),
        ("setting wal_keep_segments", "slots"),
        ("setting log_directory", "old host"),
        ("setting shared_preload_libraries", "other cluster managers"),
        ("setting archive_command", "it is kept"),
        ("setting scram_iterations of db2", "cannot differ"),
        ("pg_cron", "use_background_workers"),
    ] {
        assert!(names(&notes, place, words), "{place}: {notes:#?}");
    }
    assert_eq!(notes.len(), 19, "{notes:#?}");
    assert!(!format!("{spec_toml}{notes:?}").contains("hunter"), "{spec_toml}{notes:#?}");

    let mut read =
        crate::spec_file::read(Path::new("-"), &mut spec_toml.as_bytes(), "app").map_err(|why| why.message).unwrap();
    assert_eq!(read.setting("archive_command"), Some(HIDDEN));
    read.settings = spec.settings.clone();
    assert_eq!(read, spec);
}

#[test]
fn the_durability_follows_patronis_mode_or_the_servers_standby_names() {
    let of = |dynamic: Value, standby_names: &str| {
        let settings = Settings::from([("synchronous_standby_names".to_string(), standby_names.to_string())]);
        let spec = translate("app", &Inputs { dynamic: Some(dynamic), settings, ..Inputs::default() }).unwrap().spec;
        (spec.durability, spec.needed())
    };
    assert_eq!(of(json!({ "synchronous_mode_strict": true }), ""), (Durability::Asynchronous, 0));
    assert_eq!(of(json!({ "synchronous_mode": "On" }), "db2"), (Durability::Available, 1));
    assert_eq!(of(json!({ "synchronous_mode": true, "synchronous_node_count": 900 }), ""), (Durability::Available, 2));
    assert_eq!(of(Value::Null, "ANY 2(a, b)"), (Durability::Strict, 2));
    assert_eq!(of(Value::Null, "a, b"), (Durability::Strict, 1));
    assert_eq!(translate("app", &Inputs::default()).unwrap().spec, ClusterSpec::named("app"));
}

#[test]
fn tags_keep_their_meaning() {
    let of =
        |tags: Value, is_synchronous| tags::rule_of("db1", &tags, is_synchronous, &mut Notes::default()).in_words();
    assert_eq!(of(json!({ "failover_priority": 0 }), true), ["never leads"]);
    assert_eq!(of(json!({ "failover_priority": 0, "nofailover": "no" }), true), ["priority -1"]);
    assert_eq!(of(json!({ "failover_priority": "1000" }), true), ["priority 127"]);
    assert_eq!(of(json!({ "sync_priority": 0 }), true), ["never leads", "never acknowledges"]);
    assert!(of(json!({ "nosync": true, "failover_priority": 1, "noloadbalance": "False" }), false).is_empty());
}

#[test]
fn a_command_that_never_ran_is_not_carried() {
    let settings = [("archive_mode", "off"), ("archive_command", "cp %p /old")];
    let settings = Settings::from(settings.map(|(name, value)| (name.to_string(), value.to_string())));
    let translation = translate("app", &Inputs { settings, ..Inputs::default() }).unwrap();
    assert!(translation.spec.settings.is_empty());
    assert!(names(&translation.without_counterpart, "setting archive_command", "archives nothing"));
}

#[test]
fn each_line_of_pg_hba_is_carried_or_named() {
    let Translation { spec, without_counterpart: notes, .. } = of_hba(
        r#"local all all peer
        host replication standby 10.0.0.0/8 md5
        host all postgres all reject
        hostnossl all all 10.3.0.0/16 reject
        host shop,"all" "Ann ""B""",+staff 10.1.2.3 255.255.0.0 scram-sha-256
        host all all 10.3.0.0/24 trust
        hostssl all all 10.4.0.0/24 md5
        host all all db.example.com md5
        host all etl 203.0.113.0/24 md5
        hostssl all etl 10.5.0.0/24 md5 clientcert=verify-full
        host all +guests 10.6.1.0/24 reject
        host all all 10.6.0.0/16 md5"#,
    );
    let expected = json!([
        { "from": ["10.1.0.0/16"], "roles": ["Ann \"B\""], "databases": ["all", "shop"], "tls": "optional" },
        { "from": ["10.3.0.0/24", "10.4.0.0/24"] },
        { "from": ["203.0.113.0/24"], "roles": ["etl"] },
    ]);
    assert_eq!(json!(spec.clients.allow), expected);
    for (line, words) in [
        (1, "socket"),
        (2, "follower"),
        (3, "no reject"),
        (5, "+staff"),
        (6, "no method trust"),
        (8, "host names"),
        (9, "need TLS"),
        (10, "cert"),
        (12, "hba line 11 rejects"),
    ] {
        assert!(names(&notes, &format!("hba line {line}"), words), "{line}: {notes:#?}");
    }
    assert!(names(&of_hba("# empty").without_counterpart, "pg_hba.conf", "no client can connect"));
    let broken =
        Inputs { pg_hba: Hba::parse("hba", "\nhost all all ldap bindpasswd=hunter").ok(), ..Inputs::default() };
    let refused = translate("app", &broken).err().unwrap();
    assert!(refused.starts_with("hba line 2: expected one of the methods") && !refused.contains("hunter"), "{refused}");
}

#[test]
fn files_are_read_with_their_includes_as_any_editor_saves_them() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, bytes).unwrap();
        path
    };
    write("more/roles", b"ann, bob # gr\xf6\xdfer\r\n\"all\"\r\n");
    write("more/2.conf", b"hostssl two @roles all md5");
    write("more/1.conf", b"hostssl one all all md5");
    write("more/.hidden.conf", b"nonsense");
    let main = "\u{feff}include_dir more\r\ninclude_if_exists absent\r\nhostssl \\\r\n three all all md5 # \\\r\nstill a comment\r\n";
    let hba = read_hba(&write("pg_hba.conf", main.as_bytes())).unwrap();
    assert_eq!(hba.lines[2].place, "pg_hba.conf line 3");
    let spec = translate("app", &Inputs { pg_hba: Some(hba), ..Inputs::default() }).unwrap().spec;
    let expected = json!([
        { "databases": ["one"] }, { "databases": ["two"], "roles": ["all", "ann", "bob"] }, { "databases": ["three"] },
    ]);
    assert_eq!(json!(spec.clients.allow), expected);
    assert!(read_hba(&write("loop.conf", b"include loop.conf")).err().unwrap().contains("includes itself"));
    assert!(read_hba(&write("lost.conf", b"include gone.conf")).err().unwrap().contains("gone.conf cannot be read"));

    write("patroni/1.yml", "\u{feff}scope: app\r\ntags:\r\n  nosync: on\r\n  size: 1_000\r\n".as_bytes());
    write("patroni/2.yaml", b"tags: {nosync: ~, mode: 0600}");
    write("patroni/3.yml.old", b"scope: other");
    let merged = json!({ "scope": "app", "tags": { "size": "1000", "mode": "0600" } });
    assert_eq!(read_patroni(&folder.path().join("patroni")), Ok(merged));
}

#[test]
fn bad_yaml_is_refused_with_its_line_and_without_its_text() {
    let doubling = (1..40).map(|level| format!("a{level}: &a{level} [*a{}, *a{}]\n", level - 1, level - 1));
    let doubling = format!("a0: &a0 x\n{}", String::from_iter(doubling));
    let deep = format!("a: {}{}", "[".repeat(50), "]".repeat(50));
    for (text, words) in [
        ("scope: app\npassword: hunter: 2\n", "line 2: this is not YAML"),
        ("password: !vault hunter", "!vault"),
        ("name: {{ hunter }}", "template"),
        ("a: 1\n---\nb: hunter", "second document"),
        ("# hunter", "no keys"),
        (doubling.as_str(), "too many values"),
        (deep.as_str(), "nested too deeply"),
    ] {
        let refused = patroni_yaml(text).unwrap_err();
        assert!(refused.contains(words) && !refused.contains("hunter"), "{text}: {refused}");
    }
}

#[test]
fn any_words_of_pg_hba_are_read_back_however_they_are_written() {
    for seed in 0..500 {
        let (mut dice, mut text, mut fields) = (Dice(seed), String::new(), Vec::new());
        for _ in 0..3 + dice.below(4) {
            text += dice.pick(&[" ", "\t", "  ", " \\\n"]);
            let mut field = Vec::new();
            for index in 0..1 + dice.below(3) {
                text += if index > 0 { dice.pick(&[",", ", ", ",\\\n\t"]) } else { "" };
                let is_quoted = dice.below(2) == 0;
                let letters = Vec::from_iter(if is_quoted { "aZé+@/ ,#\"\\" } else { "aZé+/=." }.chars());
                let word = String::from_iter((0..1 + dice.below(5)).map(|_| dice.pick(&letters)));
                text += &if is_quoted { format!("\"{}\"", word.replace('"', "\"\"")) } else { word.clone() };
                field.push(Word { text: word, is_quoted });
            }
            fields.push(field);
        }
        text += dice.pick(&["", "\n", "\r\n", "# \"comment", " # a,\\\nb\n"]);
        let read = Vec::from_iter(Hba::parse("hba", &text).unwrap().lines.into_iter().map(|line| line.fields));
        assert_eq!(read, [fields], "seed {seed}: {text}");
    }
}

#[test]
fn the_rules_admit_no_client_that_pg_hba_turned_away() {
    let mut admitted = 0;
    for seed in 0..500 {
        let mut dice = Dice(seed);
        let lines = Vec::from_iter((0..1 + dice.below(6)).map(|_| {
            [
                dice.pick(&["host", "hostssl"]),
                dice.pick(&["all", "shop", "shop,ann", "sameuser", "replication"]),
                dice.pick(&["all", "ann", "bob,postgres", "+staff"]),
                dice.pick(&["all", "10.0.0.0/8", "10.1.0.0/16", "192.0.2.0/24", "::/0"]),
                dice.pick(&["md5", "md5", "reject"]),
            ]
        }));
        let text = Vec::from_iter(lines.iter().map(|line| line.join(" "))).join("\n");
        let (rules, has_reject) = (of_hba(&text).spec.clients, text.contains("reject"));
        for _ in 0..30 {
            let client = Client {
                address: dice.pick(&["10.1.0.1", "10.2.0.1", "192.0.2.1", "fd00::1"]).parse().unwrap(),
                role: dice.pick(&["ann", "bob"]),
                database: dice.pick(&["shop", "ann", "bob"]),
                uses_tls: dice.below(2) == 0,
            };
            let lists = |list: &str, name: &str| list == "all" || list.split(',').any(|one| one == name);
            let first = lines.iter().find(|[kind, databases, roles, from, _]| {
                (*kind == "host" || client.uses_tls)
                    && (lists(databases, client.database)
                        || (*databases == "sameuser" && client.database == client.role))
                    && (lists(roles, client.role) || (*roles == "+staff" && client.role == "ann"))
                    && (*from == "all" || from.parse::<Network>().unwrap().contains(client.address))
            });
            let was_admitted = first.is_some_and(|line| line[4] == "md5");
            let is_admitted = matches!(rules.judge(&client), Verdict::Admitted { .. });
            assert!(was_admitted || !is_admitted, "seed {seed}: {client:?}\n{text}");
            let is_plain = !has_reject && client.uses_tls && !text.contains("sameuser") && !text.contains('+');
            assert!(!is_plain || was_admitted == is_admitted, "seed {seed}: {client:?}\n{text}");
            admitted += usize::from(is_admitted);
        }
    }
    assert!(admitted > 500, "only {admitted} clients were admitted");
}

#[test]
fn damaged_files_never_panic_and_give_only_valid_specs() {
    let whole =
        DB1.replace("  data_dir", "  pg_hba: ['host all \"a b\",c 10.0.0.0/8 md5', 'local all all peer']\n  data_dir");
    let letters = Vec::from_iter(":-[]{},\"'&*!|>#@\\/ \t\né0".chars());
    let mut translated = 0;
    for seed in 0..1000 {
        let (mut dice, mut text) = (Dice(seed), Vec::from_iter(whole.chars()));
        for _ in 0..1 + dice.below(3) {
            let place = dice.below(text.len());
            text[place] = dice.pick(&letters);
        }
        let Ok(config) = patroni_yaml(&String::from_iter(text)) else { continue };
        let inputs = Inputs { hosts: vec![Host { node: "db1".into(), config }], members: Some(3), ..Inputs::default() };
        if let Ok(translation) = translate("app", &inputs) {
            assert_eq!(translation.spec.check(), Ok(()), "seed {seed}");
            translated += 1;
        }
    }
    assert!(translated > 100, "only {translated} files were translated");
}

#[test]
fn the_running_servers_value_wins_over_patronis() {
    let dynamic = json!({ "postgresql": { "parameters": { "archive_mode": "on", "archive_command": "cd ." } } });
    let settings = [("archive_command".to_string(), "push %p".to_string())].into();
    let made = translate("app", &Inputs { dynamic: Some(dynamic), settings, ..Inputs::default() }).unwrap();
    assert_eq!(made.spec.archive_command(), Some("push %p"));
    assert!(names(&made.without_counterpart, "setting archive_command", "takes the running server's"));
}

#[test]
fn a_group_is_replaced_by_its_members() {
    let pg_hba = Hba::parse("hba", "hostssl all +readers all md5").ok();
    let groups = [("readers".to_string(), ["ann".to_string(), "postgres".to_string()].into())].into();
    let spec = translate("app", &Inputs { pg_hba, groups, ..Inputs::default() }).unwrap().spec;
    assert_eq!(spec.clients.allow.unwrap()[0].roles, Some(["ann".to_string()].into()));
}
