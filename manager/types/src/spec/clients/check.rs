//! Validates the table `[clients]`, and finds rules that are valid but admit no client.

use super::pem_text;
use super::rules::{Allow, ClientRules, Method, TlsNeed};
use crate::spec::error::SpecError;
use crate::spec::limits::OBJECTS_MAX;
use crate::spec::objects::{Kind, check_form};
use std::collections::BTreeSet;

/// Every backend inherits the parsed `pg_hba.conf`, which has up to three lines for each network of a rule.
const RULES_MAX: usize = 64;
const LIST_MAX: usize = 64;
const NETWORKS_MAX: usize = 256;
const NAMES_MAX: usize = 512;

/// The only role with pgstead's prefix that users log in as.
const CONSUMER: &str = "pgstead_consumer";

/// Postgres puts a role's name into the DN without escaping it.
const SPECIAL_IN_DN: [char; 8] = [',', '+', '"', '\\', '<', '>', ';', '='];

fn check_name(kind: Kind, name: &str) -> Result<(), String> {
    check_form(kind, name).map_err(|error| error.to_string())?;
    if name.starts_with('/') {
        let kind = kind.as_str();
        return Err(format!(
            "{kind} {name:?} begins with a slash, which Postgres reads as a pattern; expected a plain name"
        ));
    }
    if kind == Kind::Role && (name == "postgres" || (name.starts_with("pgstead_") && name != CONSUMER)) {
        return Err(format!("role {name:?} belongs to pgstead, and no rule applies to it; remove it"));
    }
    Ok(())
}

fn at_most(what: &str, count: usize, max: usize) -> Result<(), String> {
    if count > max { Err(format!("{count} {what} are too many; expected at most {max}")) } else { Ok(()) }
}

fn count(names: &Option<BTreeSet<String>>) -> usize {
    names.as_ref().map_or(0, BTreeSet::len)
}

impl Allow {
    fn networks(&self) -> usize {
        self.from.as_ref().map_or(0, Vec::len)
    }

    /// The first key whose list is empty. Such a rule matches no client.
    pub fn empty_key(&self) -> Option<&'static str> {
        let keys = [
            ("from", self.from.as_ref().is_some_and(Vec::is_empty)),
            ("roles", self.roles.as_ref().is_some_and(BTreeSet::is_empty)),
            ("databases", self.databases.as_ref().is_some_and(BTreeSet::is_empty)),
        ];
        keys.into_iter().find_map(|(key, empty)| empty.then_some(key))
    }
}

impl ClientRules {
    /// Runs every validation except the parsing of certificates.
    pub fn check(&self) -> Result<(), SpecError> {
        let of = |key| move |why| SpecError::OutOfBounds { key, why };
        self.check_allow().map_err(of("clients.allow"))?;
        self.check_methods().map_err(of("clients.methods"))?;
        self.client_ca.as_deref().map_or(Ok(()), pem_text::check).map_err(of("clients.client_ca"))?;
        self.ldap.as_ref().map_or(Ok(()), |ldap| ldap.check()).map_err(of("clients.ldap"))
    }

    fn check_allow(&self) -> Result<(), String> {
        let rules = self.allow.as_deref().unwrap_or_default();
        at_most("rules", rules.len(), RULES_MAX)?;
        at_most("networks", rules.iter().map(Allow::networks).sum(), NETWORKS_MAX)?;
        at_most("names", rules.iter().map(|rule| count(&rule.roles) + count(&rule.databases)).sum(), NAMES_MAX)?;
        for (index, rule) in rules.iter().enumerate() {
            self.check_rule(rule).map_err(|why| format!("rule {}: {why}", index + 1))?;
        }
        Ok(())
    }

    fn check_rule(&self, rule: &Allow) -> Result<(), String> {
        at_most("networks", rule.networks(), LIST_MAX)?;
        at_most("roles", count(&rule.roles), LIST_MAX)?;
        at_most("databases", count(&rule.databases), LIST_MAX)?;
        rule.roles.iter().flatten().try_for_each(|role| check_name(Kind::Role, role))?;
        rule.databases.iter().flatten().try_for_each(|database| check_name(Kind::Database, database))?;
        if let Some((host, all)) = rule.from.iter().flatten().find_map(|host| Some((host, host.meant_as_all()?))) {
            return Err(format!("{host} is a single address that no client has; write {all} for all addresses"));
        }
        if rule.tls == TlsNeed::Required {
            return Ok(());
        }
        let Some(networks) = &rule.from else {
            return Err("tls = \"optional\" is not allowed for all addresses; add `from` with private networks".into());
        };
        if let Some(public) = networks.iter().find(|network| !network.is_private()) {
            return Err(format!(
                "tls = \"optional\" is not allowed for {public}; expected a private network, such as a part of 10.0.0.0/8"
            ));
        }
        match rule.roles.iter().flatten().find(|role| !self.method_of(role).uses_stored_password()) {
            Some(role) => Err(format!(
                "role {role:?} has the method {}, which needs TLS; move it to a rule without tls = \"optional\"",
                self.method_of(role)
            )),
            None => Ok(()),
        }
    }

    fn check_methods(&self) -> Result<(), String> {
        at_most("roles", self.methods.len(), OBJECTS_MAX)?;
        for (role, method) in &self.methods {
            check_name(Kind::Role, role)?;
            let why = match method {
                Method::Cert if self.client_ca.is_none() => "add client_ca, with the CA that signs its certificate",
                Method::Ldap if self.ldap.is_none() => "add the table [clients.ldap], with url, ca and dn",
                Method::Ldap if role.contains(SPECIAL_IN_DN) => "expected a name without any of , + \" \\ < > ; =",
                Method::Scram | Method::Md5 | Method::Cert | Method::Ldap => continue,
            };
            return Err(format!("role {role:?} cannot have the method {method}; {why}"));
        }
        Ok(())
    }

    /// Describes the valid parts of the table that its author has probably not intended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = self.idle_rules();
        if self.ldap.as_ref().and_then(|ldap| ldap.server()).is_some_and(|server| !server.start_tls) {
            let text = "with ldaps://, Postgres waits without a limit for a directory server that hangs, and each waiting \
                        login keeps a connection slot; prefer ldap://, which uses StartTLS";
            warnings.push(text.to_string());
        }
        warnings
    }

    /// Describes the rules that admit no client, as far as the table itself shows that.
    fn idle_rules(&self) -> Vec<String> {
        let Some(rules) = &self.allow else { return Vec::new() };
        if rules.is_empty() {
            return vec![
                "clients.allow is empty, so no client can connect; remove the key to admit all clients".into(),
            ];
        }
        let empty = rules.iter().enumerate().filter_map(|(index, rule)| {
            let (number, key) = (index + 1, rule.empty_key()?);
            Some(format!(
                "rule {number} of clients.allow matches no client, because `{key}` is empty; omit the key to match all"
            ))
        });
        let admits = |rule: &Allow, role: &str| rule.roles.as_ref().is_none_or(|roles| roles.contains(role));
        let unused = self.methods.keys().filter(|role| !rules.iter().any(|rule| admits(rule, role)));
        let unused = unused.map(|role| format!("role {role:?} has a method, but no rule of clients.allow admits it"));
        empty.chain(unused).collect()
    }
}
