//! Tests the validation of `[clients]` and its verdicts. The crate `replication` compares the verdicts with Postgres'.

use super::*;
use serde_json::{Value, json};

const PEM: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";

fn rules(table: Value) -> ClientRules {
    let rules: ClientRules = serde_json::from_value(table).unwrap();
    rules.check().unwrap();
    rules
}

fn refusal(table: Value) -> String {
    match serde_json::from_value::<ClientRules>(table) {
        Ok(rules) => rules.check().unwrap_err().to_string(),
        Err(error) => error.to_string(),
    }
}

fn client<'a>(address: &str, role: &'a str, database: &'a str) -> Client<'a> {
    Client { address: address.parse().unwrap(), role, database, uses_tls: true }
}

fn admits(rules: &ClientRules, client: Client<'_>) -> bool {
    matches!(rules.judge(&client), Verdict::Admitted { .. })
}

fn ldap(url: &str, dn: &str) -> Value {
    json!({ "url": url, "ca": PEM, "dn": dn })
}

#[test]
fn without_rules_every_client_with_tls_is_admitted() {
    let anyone = client("203.0.113.9", "app", "app");
    assert_eq!(ClientRules::default().judge(&anyone), Verdict::Admitted { rule: None, method: Method::Scram });
    assert!(!admits(&ClientRules::default(), Client { uses_tls: false, ..anyone }));
    assert!(!admits(&rules(json!({ "allow": [] })), anyone));
}

#[test]
fn all_keys_of_one_rule_must_match() {
    let rules = rules(json!({
        "allow": [{ "from": ["10.1.0.0/16"] }, { "from": ["10.9.0.7"], "roles": ["erp"], "databases": ["app"] }],
        "methods": { "erp": "md5" },
    }));
    let erp = client("10.9.0.7", "erp", "app");
    assert_eq!(rules.judge(&erp), Verdict::Admitted { rule: Some(2), method: Method::Md5 });
    assert!(!admits(&rules, Client { role: "app", ..erp }) && !admits(&rules, Client { database: "shop", ..erp }));
    assert!(!admits(&rules, client("10.9.0.8", "erp", "app")) && admits(&rules, client("10.1.255.255", "any", "any")));
    assert!(!admits(&rules, client("10.1.0.1", "pgstead_gateway", "postgres")));
}

#[test]
fn a_mapped_address_counts_as_ipv4() {
    let mapped = client("::ffff:10.1.2.3", "app", "app");
    assert!(admits(&rules(json!({ "allow": [{ "from": ["10.1.0.0/16"] }] })), mapped));
    let ipv6 = rules(json!({ "allow": [{ "from": ["::/0"] }] }));
    assert!(!admits(&ipv6, mapped) && admits(&ipv6, client("2001:db8::1", "app", "app")));
}

#[test]
fn names_are_read_as_postgres_reads_them() {
    let (name, short) = ("r".repeat(63), "r".repeat(62));
    let rules = rules(json!({
        "allow": [{ "roles": [name, short], "databases": [name, short] }],
        "methods": { name.as_str(): "cert" },
        "client_ca": PEM,
    }));
    let longer = format!("{name}-and-more");
    let verdict = rules.judge(&client("10.0.0.1", &longer, ""));
    assert_eq!(verdict, Verdict::Admitted { rule: Some(1), method: Method::Cert });
    assert!(!admits(&rules, client("10.0.0.1", &format!("{short}ä"), "")), "Postgres keeps half of the character");
}

#[test]
fn plain_text_needs_an_optional_rule_a_gateway_and_a_challenge() {
    let rules = rules(json!({
        "allow": [{}, { "from": ["10.9.0.0/24"], "tls": "optional" }],
        "methods": { "erp": "md5", "etl": "cert", "ann": "ldap" },
        "client_ca": PEM,
        "ldap": ldap("ldaps://ldap.example.com", "uid=%u,dc=corp"),
    }));
    let plain = |address, role| Client { uses_tls: false, ..client(address, role, "app") };
    assert!(admits(&rules, plain("10.9.0.1", "app")) && admits(&rules, plain("10.9.0.1", "erp")));
    for refused in [plain("10.9.1.1", "app"), plain("10.9.0.1", "etl"), plain("10.9.0.1", "ann")] {
        assert!(matches!(rules.judge(&refused), Verdict::Refused { why } if why.contains("requires TLS")));
    }
    for refused in [plain("10.9.0.1", "app"), client("10.9.0.1", "etl", "app")] {
        assert!(matches!(rules.judge_direct(&refused), Verdict::Refused { .. }));
    }
}

#[test]
fn each_mistake_is_named() {
    let rule = |rule: Value| json!({ "allow": [rule] });
    for (table, expected) in [
        (rule(json!({ "from": ["10.1.2.3/16"] })), "write 10.1.0.0/16"),
        (rule(json!({ "from": ["10.0.0.0/33"] })), "0 to 32"),
        (rule(json!({ "from": ["0.0.0.0"] })), "write 0.0.0.0/0"),
        (rule(json!({ "from": ["10.0.0.1", "::"] })), "write ::/0"),
        (rule(json!({ "from": ["db.example.com"] })), "host names"),
        (rule(json!({ "from": ["::ffff:10.0.0.1"] })), "write it as 10.0.0.1"),
        (rule(json!({ "roles": ["postgres"] })), "belongs to pgstead"),
        (rule(json!({ "roles": ["a\nb"] })), "line break"),
        (rule(json!({ "roles": ["r".repeat(64)] })), "63 bytes"),
        (rule(json!({ "databases": [""] })), "empty"),
        (rule(json!({ "databases": ["/.*"] })), "slash"),
        (rule(json!({ "tls": "optional" })), "private networks"),
        (rule(json!({ "from": ["10.0.0.0/7"], "tls": "optional" })), "10.0.0.0/7"),
        (json!({ "allow": vec![json!({}); 65] }), "65 rules"),
        (json!({ "methods": { "pgstead_gateway": "md5" } }), "belongs to pgstead"),
        (json!({ "methods": { "etl": "cert" } }), "add client_ca"),
        (json!({ "methods": { "ann": "ldap" } }), "[clients.ldap]"),
        (json!({ "methods": { "a,dc=b": "ldap" }, "ldap": ldap("ldap://a", "uid=%u") }), "without any of"),
        (json!({ "client_ca": "ca.pem" }), "not its name"),
        (json!({ "client_ca": format!("{PEM}-----BEGIN PRIVATE KEY-----") }), "private key"),
        (json!({ "ldap": ldap("ldaps://admin:secret@a", "uid=%u") }), "url is not valid"),
        (json!({ "ldap": ldap("ldaps://a", "uid=ann") }), "one %u"),
    ] {
        let refusal = refusal(table);
        assert!(refusal.contains(expected) && !refusal.contains("admin:secret"), "{expected}: {refusal}");
    }
    rules(rule(json!({ "roles": [crate::spec::CONSUMER_ROLE], "from": ["fd00::/8", "::1"], "tls": "optional" })));
    assert!(is_own_role(crate::spec::GATEWAY_ROLE));
}

#[test]
fn an_ldap_url_gives_host_port_and_the_kind_of_tls() {
    for (url, host, port, start_tls) in [
        ("ldaps://ldap.example.com/", "ldap.example.com", 636, false),
        ("ldap://10.0.0.1", "10.0.0.1", 389, true),
        ("ldaps://[fd00::1]:1636", "[fd00::1]", 1636, false),
        ("ldaps://[fd00::1]", "[fd00::1]", 636, false),
    ] {
        let ldap = rules(json!({ "ldap": ldap(url, "%u@corp") })).ldap.unwrap();
        assert_eq!(ldap.server(), Some(LdapServer { host, port, start_tls }));
    }
}

#[test]
fn pem_is_read_as_editors_save_it() {
    let saved = format!("\u{feff}{}", PEM.replace('\n', "\r\n  "));
    assert_eq!(rules(json!({ "client_ca": saved })).client_ca.as_deref(), Some(PEM));
}

#[test]
fn rules_that_admit_no_client_give_warnings() {
    assert!(rules(json!({ "allow": [] })).warnings()[0].contains("no client can connect"));
    let warnings =
        rules(json!({ "allow": [{ "roles": ["app"] }, { "roles": [] }], "methods": { "erp": "md5" } })).warnings();
    assert!(warnings[0].starts_with("rule 2") && warnings[1].contains("\"erp\""), "{warnings:?}");
    assert!(rules(json!({ "allow": [{}] })).warnings().is_empty());
}

#[test]
fn a_session_is_judged_by_the_address_in_the_gateways_certificate() {
    let address = address_in_subject("/O=gateway/L=2001:db8::7/CN=et").unwrap();
    assert_eq!(address_in_subject("/O=gateway/CN=pgstead_gateway"), None);
    assert_eq!(address_in_subject("/O=other/L=10.0.0.1"), None);
    let rules =
        rules(json!({ "allow": [{ "from": ["2001:db8::/32"] }], "methods": { "etl": "cert" }, "client_ca": PEM }));
    let gateway = "10.0.0.1".parse().ok();
    let session = SessionSeen {
        pid: 1,
        role: "etl".into(),
        database: "app".into(),
        application: String::new(),
        address,
        gateway,
    };
    assert!(!rules.refuses(&session));
    assert!(rules.refuses(&SessionSeen { gateway: None, ..session }));
}
