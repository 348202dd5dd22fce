//! Single sign-on as the record holds it: the OpenID Connect provider, and the rights of its groups. A login is an ordinary access token.
//! All of it needs the format version `OPERATOR`, and two of the provider's options need `SITES`.

use super::role::Role;
use crate::secret::Secret;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Limits the logins to about 500 kB of the record. They do not count toward `TOKENS_MAX`.
pub const LOGINS_MAX: usize = 1000;
/// A further login of a person ends the oldest one.
pub const LOGINS_PER_PERSON_MAX: usize = 10;
pub const GROUPS_MAX: usize = 500;

/// The options of [`Provider::needs_sites_format`], as the subject of a refusal.
pub const SITES_OPTIONS: &str = "single sign-on with --terminal-client-id or --no-groups-scope";

/// No other token's name has a colon, so a person cannot pose as a token in the audit.
const NAME_PREFIX: &str = "sso:";
const NAME_CHARS_MAX: usize = 100;
/// Begins the random part of a login's text. That of other tokens is hexadecimal.
const SECRET_PREFIX: &str = "sso";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sso {
    pub provider: Provider,
    /// By the group's name at the provider.
    pub groups: BTreeMap<String, Grant>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Provider {
    pub issuer: String,
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<Secret>,
    /// Serves the device flow. With `None`, the console's client does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terminal_client: Option<TerminalClient>,
    /// The only CAs that may vouch for the provider. With `None`, the host's CAs do.
    pub ca_pem: Option<String>,
    pub groups_claim: String,
    /// Requested besides the usual scopes.
    pub scopes: Vec<String>,
    /// The scope `groups` is not among the usual ones, even if the provider lists it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_groups_scope: bool,
    /// How long a login lasts.
    pub ttl_s: u64,
    /// New with each change of these settings. A lock-out marks it like a secret, because an intruder may have chosen the provider.
    pub stamp: String,
}

/// A second client, for providers that do not let one client serve both a browser and a terminal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TerminalClient {
    /// May be the id of the console's client: Entra ID wants the same client without its secret.
    pub id: String,
    /// `None` for a public client.
    pub secret: Option<Secret>,
}

/// The rights of one group's members.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub role: Role,
    /// Empty for the whole deployment.
    pub projects: BTreeSet<String>,
}

/// Marks a token that a login has made.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Login {
    /// The provider's lasting id of the person.
    pub subject: String,
    /// The group that gives the token its role and scope.
    pub group: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "change")]
pub enum SsoChange {
    /// Another issuer starts without groups, because equal names need not mean the same people there.
    Enable {
        provider: Provider,
    },
    Disable,
    Map {
        group: String,
        grant: Grant,
    },
    Unmap {
        group: String,
    },
}

/// One role and scope that a person may log in with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice<'a> {
    pub group: &'a str,
    pub role: Role,
    pub project: Option<&'a str>,
}

impl Provider {
    /// The values that a lock-out exposes.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &str> {
        self.client_secrets().chain([self.stamp.as_str()])
    }

    pub fn client_secrets(&self) -> impl Iterator<Item = &str> {
        let of_terminal = self.terminal_client.iter().flat_map(|client| &client.secret);
        self.client_secret.iter().chain(of_terminal).map(Secret::expose)
    }

    /// Whether a node before the format version `SITES` would drop one of these options.
    pub fn needs_sites_format(&self) -> bool {
        self.terminal_client.is_some() || self.no_groups_scope
    }
}

impl Sso {
    /// The highest role in each scope for a member of these groups. The deployment comes first, and then the projects in which the role
    /// is higher than there, by falling role.
    pub fn choices(&self, groups: &[String]) -> Vec<Choice<'_>> {
        let mut all = Vec::new();
        for (group, grant) in self.groups.iter().filter(|(group, _)| groups.contains(group)) {
            let choice = Choice { group, role: grant.role, project: None };
            all.extend(grant.projects.is_empty().then_some(choice));
            all.extend(grant.projects.iter().map(|project| Choice { project: Some(project), ..choice }));
        }
        all.sort_by_key(|choice| (choice.project.is_some(), std::cmp::Reverse(choice.role), choice.project));
        let mut best: Vec<Choice<'_>> = Vec::new();
        for choice in all {
            let covers = |held: &Choice<'_>| held.project.is_none() || held.project == choice.project;
            if !best.iter().any(|held| covers(held) && held.role >= choice.role) {
                best.push(choice);
            }
        }
        best
    }

    /// A group that loses its last project goes too. Without projects it would have the whole deployment.
    pub(crate) fn forget_project(&mut self, project: &str) {
        self.groups.retain(|_, grant| !(grant.projects.remove(project) && grant.projects.is_empty()));
    }
}

/// The name of all logins of a person. It is safe as a word of a shell command.
pub fn login_name(person: &str) -> String {
    let plain = |letter: char| if letter.is_alphanumeric() || "@.+-".contains(letter) { letter } else { '_' };
    NAME_PREFIX.chars().chain(person.chars().take(NAME_CHARS_MAX).map(plain)).collect()
}

/// The recorded form of a token's name as a user has typed it. It differs only for a person, as in `sso:o'neil@example.com`.
pub fn recorded_name(typed: &str) -> String {
    typed.strip_prefix(NAME_PREFIX).map_or_else(|| typed.to_string(), login_name)
}

/// The random part for `token_text`, marked so that a client can tell a login from a token that it must not replace.
pub fn login_secret(random: &Secret) -> Secret {
    Secret::new(format!("{SECRET_PREFIX}{}", random.expose()))
}

pub fn is_login_text(token: &str) -> bool {
    token.rsplit_once('_').is_some_and(|(_, random)| random.starts_with(SECRET_PREFIX))
}
