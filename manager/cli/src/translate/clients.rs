//! Turns the lines of `pg_hba.conf` into the table `[clients]`.
//!
//! In Postgres the first matching line decides, and in pgstead any matching rule admits. So a line is left out if an earlier `reject` may
//! match one of its clients.

use super::hba_file::{Hba, Line, Word};
use super::notes::Notes;
use pgstead_types::spec::clients::{Allow, ClientRules, Network, TlsNeed, is_own_role};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const KINDS: &str = "local host hostssl hostnossl hostgssenc hostnogssenc";
const METHODS: &str = "trust reject scram-sha-256 md5 password gss sspi ident peer ldap radius cert pam bsd oauth";

/// The login roles in each group.
pub type Groups = BTreeMap<String, BTreeSet<String>>;

struct Record<'a> {
    place: &'a str,
    kind: &'a str,
    databases: Names,
    roles: Names,
    from: Origin,
    method: &'a str,
    needs_certificate: bool,
}

#[derive(Default)]
struct Names {
    has_all: bool,
    plain: BTreeSet<String>,
    /// Unknown groups, patterns, and keywords such as `sameuser`.
    open: Vec<String>,
    /// `plain` has the present members of a group.
    has_group: bool,
    /// The keyword `replication`, or a role that no rule of pgstead admits.
    has_reserved: bool,
}

#[derive(Clone, Copy)]
enum Origin {
    All,
    Network(Network),
    /// A host's name, `samehost` or `samenet`.
    Open,
}

pub(super) fn rules_of(hba: &Hba, groups: &Groups, notes: &mut Notes) -> Result<ClientRules, String> {
    let mut rules = ClientRules { allow: Some(Vec::new()), ..ClientRules::default() };
    let mut rejects = Vec::new();
    for line in &hba.lines {
        let record = Record::read(line, groups).map_err(|why| format!("{}: {why}", line.place))?;
        if record.method == "reject" {
            rejects.push(record);
            continue;
        }
        let mut note = |text: &str| notes.add(record.place, text);
        let Some(rule) = record.rule(&rejects, &mut note) else { continue };
        let mut more = rules.clone();
        add(more.allow.get_or_insert_default(), rule);
        match more.check() {
            Ok(()) => rules = more,
            Err(why) => note(&format!("left out, because the spec would be refused: {why}")),
        }
    }
    for reject in rejects {
        notes.add(reject.place, "[clients] has no reject; it refuses every client that no rule admits");
    }
    if rules.allow.as_ref().is_some_and(Vec::is_empty) {
        notes.add("pg_hba.conf", "no line has a counterpart, so no client can connect; add rules to [clients]");
    }
    Ok(rules)
}

/// Lines that differ only in their networks share a rule, because the number of rules is limited.
fn add(rules: &mut Vec<Allow>, rule: Allow) {
    const NETWORKS_MAX: usize = 64;
    let has_room = |held: &&mut Allow| {
        (&held.roles, &held.databases, held.tls) == (&rule.roles, &rule.databases, rule.tls)
            && held.from.as_ref().is_some_and(|networks| networks.len() < NETWORKS_MAX)
    };
    match (rules.iter_mut().find(has_room).and_then(|held| held.from.as_mut()), &rule.from) {
        (Some(networks), Some(further)) => networks.extend(further),
        _ => rules.push(rule),
    }
}

impl<'a> Record<'a> {
    /// The errors do not repeat a word, because a missing field moves the options into its place.
    fn read(line: &'a Line, groups: &Groups) -> Result<Self, String> {
        let mut fields = line.fields.iter();
        let mut field = |what: &str| fields.next().ok_or_else(|| format!("it ends before its {what}"));
        let kind = one_of(field("type")?, KINDS).ok_or_else(|| format!("expected one of the types {KINDS}"))?;
        let databases = Names::read(field("database")?, true, &Groups::new());
        let roles = Names::read(field("role")?, false, groups);
        let from = match kind {
            "local" => Origin::Open,
            _ => match field("address")?.as_slice() {
                [word] if word.is("all") => Origin::All,
                [word] => match (word.text.parse::<IpAddr>(), word.text.split_once('/')) {
                    (Ok(address), _) => network(Some(address), prefix_of(&field("mask")?[0].text)),
                    (_, Some((address, prefix))) => network(address.parse().ok(), prefix.parse().ok()),
                    (_, None) => Origin::Open,
                },
                _ => return Err("it has several addresses; expected one".to_string()),
            },
        };
        let method =
            one_of(field("method")?, METHODS).ok_or_else(|| format!("expected one of the methods {METHODS}"))?;
        let needs_certificate = fields.flatten().any(|option| option.text.starts_with("clientcert="));
        Ok(Self { place: &line.place, kind, databases, roles, from, method, needs_certificate })
    }

    fn rule(&self, rejects: &[Record<'_>], note: &mut dyn FnMut(&str)) -> Option<Allow> {
        if self.kind == "local" {
            note("only pgstead uses the socket; connect through a gateway, or run `pgstead psql --superuser`");
            return None;
        }
        if self.databases.has_reserved {
            note("members need no rule to replicate; give any other standby or backup tool a follower");
        }
        if !self.databases.matches_any() {
            return None;
        }
        if self.roles.has_reserved {
            note("the role postgres cannot log in over the network; run `pgstead psql --superuser` on the host");
        }
        if self.roles.has_group {
            note("[clients] has no groups, so the rule lists the present members; add later ones to it yourself");
        }
        let open = [self.databases.open.as_slice(), self.roles.open.as_slice()].concat();
        if !open.is_empty() {
            note(&format!("[clients] has no groups, patterns or keywords; list the names in place of {open:?}"));
        }
        let (roles, databases) = (self.roles.listed(), self.databases.listed());
        if [&roles, &databases].into_iter().flatten().any(BTreeSet::is_empty) {
            return None;
        }
        let from = match self.from {
            Origin::All => None,
            Origin::Network(network) => Some(network),
            Origin::Open => {
                note("left out, because [clients] takes no host names; add a rule with a network such as 10.1.0.0/16");
                return None;
            }
        };
        if let Some(why) = self.obstacle_in_method() {
            note(&format!("left out: {why}. If another rule matches, these clients log in by their password"));
            return None;
        }
        let mut earlier = rejects.iter().filter(|reject| reject.may_share_a_client_with(self));
        if let Some(reject) = earlier.clone().find(|reject| reject.kind != "hostnossl" || self.kind == "hostnossl") {
            note(&format!("left out, because {} rejects some of its clients; add narrower rules", reject.place));
            return None;
        }
        if !matches!(self.method, "scram-sha-256" | "md5") {
            note(&format!("there is no method {}; these clients log in by their password, with SCRAM", self.method));
        }
        let needs_no_tls = self.kind != "hostssl" && earlier.next().is_none();
        let is_private = from.is_some_and(|network| network.is_private());
        if needs_no_tls && !is_private {
            note("these clients need TLS; only a rule for a private network can do without it");
        }
        let tls = if needs_no_tls && is_private { TlsNeed::Optional } else { TlsNeed::Required };
        Some(Allow { from: from.map(|network| vec![network]), roles, databases, tls })
    }

    fn obstacle_in_method(&self) -> Option<String> {
        Some(match self.method {
            _ if self.kind == "hostgssenc" => "pgstead has no Kerberos".to_string(),
            "cert" => "give each role the method cert in [clients], and add client_ca".to_string(),
            _ if self.needs_certificate => "a role has either the method cert in [clients] or a password".to_string(),
            "ldap" => "give each role the method ldap in [clients], and add [clients.ldap]".to_string(),
            "scram-sha-256" | "md5" | "password" | "trust" | "ident" | "peer" => return None,
            other => format!("there is no method {other}"),
        })
    }

    /// What cannot be known here, such as the members of a group, counts as shared.
    fn may_share_a_client_with(&self, other: &Record<'_>) -> bool {
        let from = match (self.from, other.from) {
            (Origin::Network(one), Origin::Network(other)) => one.covers(&other) || other.covers(&one),
            _ => true,
        };
        from && !matches!(self.kind, "local" | "hostgssenc")
            && self.databases.may_share_one_with(&other.databases)
            && self.roles.may_share_one_with(&other.roles)
    }
}

impl Names {
    fn read(words: &[Word], of_databases: bool, groups: &Groups) -> Self {
        let mut names = Self::default();
        for word in words {
            let (is_reserved, is_open) = match of_databases {
                true => (word.is("replication"), ["sameuser", "samerole", "samegroup"].iter().any(|it| word.is(it))),
                false => (is_own_role(&word.text), !word.is_quoted && word.text.starts_with('+')),
            };
            let members = word.text.strip_prefix('+').filter(|_| is_open).and_then(|group| groups.get(group));
            if word.is("all") {
                names.has_all = true;
            } else if let Some(members) = members {
                names.plain.extend(members.iter().filter(|role| !is_own_role(role)).cloned());
                names.has_group = true;
            } else if is_reserved {
                names.has_reserved = true;
            } else if is_open || word.text.starts_with('/') {
                names.open.push(word.text.clone());
            } else {
                names.plain.insert(word.text.clone());
            }
        }
        names
    }

    /// `None` stands for all.
    fn listed(&self) -> Option<BTreeSet<String>> {
        (!self.has_all).then(|| self.plain.clone())
    }

    fn matches_any(&self) -> bool {
        self.has_all || !self.plain.is_empty() || !self.open.is_empty()
    }

    fn may_share_one_with(&self, other: &Self) -> bool {
        let is_unbounded = self.has_all || !self.open.is_empty() || other.has_all;
        self.matches_any() && (is_unbounded || !self.plain.is_disjoint(&other.plain))
    }
}

fn one_of<'a>(field: &'a [Word], known: &str) -> Option<&'a str> {
    let [word] = field else { return None };
    known.split(' ').any(|one| one == word.text).then_some(word.text.as_str())
}

/// The length of a mask such as `255.255.0.0`. `None` if it has gaps.
fn prefix_of(mask: &str) -> Option<u32> {
    let bits = match mask.parse::<IpAddr>().ok()? {
        IpAddr::V4(mask) => u128::from(mask.to_bits()) << 96,
        IpAddr::V6(mask) => mask.to_bits(),
    };
    (bits.leading_ones() == bits.count_ones()).then_some(bits.leading_ones())
}

/// Postgres ignores the bits after the prefix.
fn network(address: Option<IpAddr>, prefix: Option<u32>) -> Origin {
    let (Some(address), Some(prefix)) = (address, prefix) else { return Origin::Open };
    let first = match address {
        IpAddr::V4(it) => IpAddr::V4(Ipv4Addr::from_bits(it.to_bits() & !u32::MAX.checked_shr(prefix).unwrap_or(0))),
        IpAddr::V6(it) => IpAddr::V6(Ipv6Addr::from_bits(it.to_bits() & !u128::MAX.checked_shr(prefix).unwrap_or(0))),
    };
    format!("{first}/{prefix}").parse().map_or(Origin::Open, Origin::Network)
}
