//! Renders the spec's `[clients]` as lines of `pg_hba.conf`. They follow pgstead's own lines, so no rule can affect its roles.
//!
//! The order is: roles with the method `cert`; the allowed networks; then every address with a certificate from a node. Only gateways
//! have such a certificate, and they have judged the client's real address.

use pgstead_types::spec::clients::{ClientRules, Ldap, Method};
use std::collections::{BTreeMap, BTreeSet};

/// Replaces a line that Postgres cannot read even with `reject`. Leaving the line out would give its roles another method.
const REJECT_ALL: &str = "hostssl all all all reject";

#[derive(Clone, PartialEq, Eq, Debug)]
struct Line {
    /// The type, the databases, the roles and the address.
    matches: String,
    /// The method with its options.
    method: String,
}

/// Postgres reads a quoted word as a name, never as a keyword, a group or a file.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

fn names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(quoted).collect::<Vec<_>>().join(",")
}

fn names_or_all(listed: Option<&BTreeSet<String>>) -> String {
    listed.map_or_else(|| "all".to_string(), |listed| names(listed.iter().map(String::as_str)))
}

/// Avoids `ldapurl`: parsing it would make the postmaster read libldap's settings once, and no backend would see a new CA.
fn ldap_method(ldap: &Ldap) -> Option<String> {
    let (server, (prefix, suffix)) = (ldap.server()?, ldap.dn_parts()?);
    let tls = if server.start_tls { "ldaptls=1" } else { "ldapscheme=ldaps" };
    let (host, prefix, suffix) = (quoted(server.host), quoted(prefix), quoted(suffix));
    Some(format!("ldap ldapserver={host} ldapport={} {tls} ldapprefix={prefix} ldapsuffix={suffix}", server.port))
}

/// The roles and the method of each line for one rule. The SCRAM line comes last, because it matches all the rule's roles.
fn methods(rules: &ClientRules, roles: Option<&BTreeSet<String>>) -> Vec<(String, String)> {
    let ldap = rules.ldap.as_ref().and_then(ldap_method).unwrap_or_else(|| "reject".to_string());
    let mut found = Vec::new();
    for (method, text) in [(Method::Md5, "md5".to_string()), (Method::Ldap, ldap)] {
        let named = names(rules.roles_with(method).filter(|role| roles.is_none_or(|roles| roles.contains(*role))));
        if !named.is_empty() {
            found.push((named, text));
        }
    }
    found.push((names_or_all(roles), "scram-sha-256".to_string()));
    found
}

fn lines(rules: &ClientRules) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut add = |databases: &str, roles: &str, address: &str, method: &str| {
        lines.push(Line { matches: format!("hostssl {databases} {roles} {address}"), method: method.to_string() });
    };
    let with_certificate = names(rules.roles_with(Method::Cert));
    if !with_certificate.is_empty() {
        add("all", &with_certificate, "all", "cert");
    }
    for rule in rules.allow.iter().flatten().filter(|rule| rule.empty_key().is_none()) {
        let databases = names_or_all(rule.databases.as_ref());
        let addresses: Vec<String> = match &rule.from {
            Some(networks) => networks.iter().map(ToString::to_string).collect(),
            None => vec!["all".to_string()],
        };
        for (roles, method) in methods(rules, rule.roles.as_ref()) {
            addresses.iter().for_each(|address| add(&databases, &roles, address, &method));
        }
    }
    let option = if rules.allow.is_some() { " clientcert=verify-ca" } else { "" };
    for (roles, method) in methods(rules, None) {
        add("all", &roles, "all", &if method == "reject" { method } else { method + option });
    }
    lines
}

/// Whether lines with the method `ldap` are written as they are. It is the only method that a build of Postgres can lack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LdapLines {
    Written,
    /// They are not checked yet, and Postgres would not start with a bad line.
    Rejecting,
}

/// Renders the lines. A line that is a key of `refused` rejects the clients that it matches.
pub fn render(rules: &ClientRules, refused: &BTreeMap<String, String>, ldap: LdapLines) -> String {
    let usable = |line: Line| {
        let is_held_back = ldap == LdapLines::Rejecting && line.method.starts_with("ldap ");
        let forms = [format!("{} {}", line.matches, line.method), format!("{} reject", line.matches)];
        let mut forms = forms.into_iter().skip(usize::from(is_held_back));
        forms.find(|form| !refused.contains_key(form)).unwrap_or_else(|| REJECT_ALL.to_string()) + "\n"
    };
    lines(rules).into_iter().map(usable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn example() -> ClientRules {
        let table = json!({
            "allow": [{ "from": ["10.9.0.7"], "roles": ["erp", "all"], "databases": ["a \"b\""] }, { "roles": [] }],
            "methods": { "erp": "md5", "etl": "cert", "ann": "ldap" },
            "ldap": { "url": "ldap://dir", "ca": "", "dn": "uid=%u,dc=corp" },
        });
        serde_json::from_value(table).unwrap()
    }

    #[test]
    fn without_rules_every_role_logs_in_by_scram() {
        let text = render(&ClientRules::default(), &BTreeMap::new(), LdapLines::Rejecting);
        assert_eq!(text, "hostssl all all all scram-sha-256\n");
    }

    #[test]
    fn certificates_come_first_then_the_networks_then_the_gateways() {
        let expected = r#"hostssl all "etl" all cert
hostssl "a ""b""" "erp" 10.9.0.7/32 md5
hostssl "a ""b""" "all","erp" 10.9.0.7/32 scram-sha-256
hostssl all "erp" all md5 clientcert=verify-ca
hostssl all "ann" all ldap ldapserver="dir" ldapport=389 ldaptls=1 ldapprefix="uid=" ldapsuffix=",dc=corp" clientcert=verify-ca
hostssl all all all scram-sha-256 clientcert=verify-ca
"#;
        assert_eq!(render(&example(), &BTreeMap::new(), LdapLines::Written), expected);
    }

    #[test]
    fn a_refused_or_unchecked_line_rejects_its_clients() {
        let refused = [("hostssl all \"etl\" all cert".to_string(), String::new())].into();
        let text = render(&example(), &refused, LdapLines::Rejecting);
        assert!(text.starts_with("hostssl all \"etl\" all reject\n"), "{text}");
        assert!(text.contains("\"ann\" all reject\n") && !text.contains("ldap"), "{text}");
    }
}
