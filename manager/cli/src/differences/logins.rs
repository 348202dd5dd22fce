//! Tries every kind of login against the old `pg_hba.conf` and against the spec's rules, and names those that end differently.

use super::difference::Difference;
use super::running::{Line, Role, Running};
use pgstead_types::spec::clients::{Allow, Client, ClientRules, Method, Verdict, is_own_role};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const PASSWORD: &str = "a password";
const ROLES_SHOWN_MAX: usize = 10;

/// How a client logs in. `None` if it cannot.
type Way = Option<String>;

pub(super) fn compare(before: &Running, rules: &ClientRules) -> Vec<Difference> {
    // For each name, its first example and all its roles.
    let mut found = BTreeMap::<String, (Difference, BTreeSet<&str>)>::new();
    for (name, role) in &before.roles {
        let has_role = |roles: &Option<BTreeSet<String>>| roles.as_ref().is_none_or(|names| names.contains(name));
        let lines = Vec::from_iter(before.lines.iter().filter(|line| has_role(&line.roles)));
        let allows = Vec::from_iter(rules.allow.iter().flatten().filter(|rule| has_role(&rule.roles)));
        let lists = lines.iter().map(|line| &line.databases).chain(allows.iter().map(|rule| &rule.databases));
        let named = BTreeSet::from_iter(lists.flatten().flatten().chain(&role.groups));
        // All databases that no rule of this role tells apart end alike, so one stands for them.
        let ordinary = before.databases.iter().find(|database| !named.contains(database));
        let addresses = boundaries(&lines, &allows);
        for database in named.iter().copied().filter(|name| before.databases.contains(*name)).chain(ordinary) {
            for (address, uses_tls) in addresses.iter().flat_map(|address| [(*address, true), (*address, false)]) {
                let client = Client { address, role: name, database, uses_tls };
                let old = way_before(lines.iter().copied(), before, role, &client);
                if let Some(difference) = judge(old, rules, role, &client) {
                    found.entry(difference.name.clone()).or_insert((difference, BTreeSet::new())).1.insert(name);
                }
            }
        }
    }
    let with_roles = |(difference, roles): (Difference, BTreeSet<&str>)| {
        let more = roles.len().checked_sub(ROLES_SHOWN_MAX).filter(|more| *more > 0);
        let shown = Vec::from_iter(roles.into_iter().take(ROLES_SHOWN_MAX)).join(", ");
        let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
        Difference { problem: format!("{}. This concerns {shown}{more}", difference.problem), ..difference }
    };
    let mut all = Vec::from_iter(found.into_values().map(with_roles));
    all.extend(before.lines.iter().filter(|line| line.has_host_name || line.kind == "hostgssenc").map(|line| {
        Difference::new(
            format!("unknown:{}", line.number),
            format!("line {} of pg_hba.conf depends on a host name or on Kerberos, and is not compared", line.number),
            "write its networks as numbers",
        )
    }));
    all.extend(of_connected(before, rules));
    all
}

fn judge(
    (number, old): (Option<u32>, Way),
    rules: &ClientRules,
    role: &Role,
    client: &Client<'_>,
) -> Option<Difference> {
    let new = way_after(rules, role, client);
    if old == new {
        return None;
    }
    let line = number.map_or("none".to_string(), |number| number.to_string());
    let example = format!("{} to {} from {}", client.role, client.database, client.address);
    Some(match (old, new) {
        (Some(_), None) if is_own_role(client.role) => Difference::new(
            client.role,
            format!("the role {} can no longer log in over the network", client.role),
            "move its applications to another role, and use `pgstead psql --superuser` on the host",
        ),
        (Some(_), None) if way_after(rules, role, &Client { uses_tls: true, ..*client }).is_some() => Difference::new(
            "tls",
            format!("logins without TLS are refused afterwards, such as {example}"),
            "turn TLS on in those clients, or give a private network a rule with tls = \"optional\"",
        ),
        (Some(old), None) => Difference::new(
            format!("locked-out:{line}"),
            format!("line {line} of pg_hba.conf admits logins by {old} that are refused afterwards, such as {example}"),
            "give those roles a password or a method, and a rule in [clients]",
        ),
        (Some(old), Some(new)) => Difference::new(
            format!("method:{line}"),
            format!("line {line} of pg_hba.conf asks for {old}, and afterwards it is {new}, as for {example}"),
            "give those roles their method in [clients], or take them out of its rules",
        ),
        (None, new) => Difference::new(
            format!("let-in:{line}"),
            format!("logins that are refused today get in by {}, such as {example}", new.unwrap_or_default()),
            "narrow the rules in [clients]",
        ),
    })
}

/// The clients that are connected now, and could not log in again as they did.
fn of_connected(before: &Running, rules: &ClientRules) -> Vec<Difference> {
    let mut all = BTreeMap::new();
    for connected in &before.clients {
        let Some(role) = before.roles.get(&connected.role) else { continue };
        let (name, database, uses_tls) = (connected.role.as_str(), connected.database.as_str(), connected.uses_tls);
        let client = connected.address.map(|address| Client { address, role: name, database, uses_tls });
        let goes_on = client.is_some_and(|client| {
            let new = way_after(rules, role, &client);
            new.is_some() && way_before(before.lines.iter(), before, role, &client).1.is_none_or(|old| Some(old) == new)
        });
        if !goes_on {
            let from = connected.address.map_or("the Unix socket".to_string(), |address| address.to_string());
            let problem =
                format!("{name} is connected to {database} from {from} now, and cannot log in like that again");
            let remedy = "change that client or the rules in [clients] first";
            all.entry(name).or_insert_with(|| Difference::new(format!("client:{name}"), problem, remedy));
        }
    }
    all.into_values().collect()
}

/// The first matching line decides, as in Postgres. On a server without TLS, a client that prefers TLS goes on without it.
fn way_before<'a>(
    mut lines: impl Iterator<Item = &'a Line>,
    before: &Running,
    role: &Role,
    client: &Client<'_>,
) -> (Option<u32>, Way) {
    let uses_tls = client.uses_tls && before.has_tls;
    let matches = |line: &&Line| {
        let has_database = line.databases.as_ref().is_none_or(|names| names.contains(client.database))
            || (line.has_sameuser && client.database == client.role)
            || (line.has_samerole && role.groups.contains(client.database));
        let has_kind = match line.kind.as_str() {
            "hostssl" => uses_tls,
            "hostnossl" => !uses_tls,
            kind => kind != "hostgssenc",
        };
        has_kind
            && has_database
            && !line.has_host_name
            && line.addresses.is_none_or(|(first, last)| (first..=last).contains(&client.address))
            && line.roles.as_ref().is_none_or(|names| names.contains(client.role))
    };
    let Some(line) = lines.find(matches) else { return (None, None) };
    let way = match (line.method.as_str(), role.is_md5) {
        ("reject", _) | ("md5" | "password" | "scram-sha-256", None) | ("scram-sha-256", Some(true)) => None,
        ("md5" | "password" | "scram-sha-256", _) => Some(PASSWORD.to_string()),
        (other, _) => Some(format!("the method {other}")),
    };
    let has_second_factor = line.needs_certificate && line.method != "cert";
    (Some(line.number), way.map(|way| if has_second_factor { format!("{way} and a certificate") } else { way }))
}

fn way_after(rules: &ClientRules, role: &Role, client: &Client<'_>) -> Way {
    let Verdict::Admitted { method, .. } = rules.judge(client) else { return None };
    match (method, role.is_md5) {
        _ if is_own_role(client.role) => None,
        (Method::Scram, Some(false)) | (Method::Md5, Some(_)) => Some(PASSWORD.to_string()),
        (Method::Scram | Method::Md5, _) => None,
        (Method::Cert | Method::Ldap, _) => Some(format!("the method {}", method.as_str())),
    }
}

/// The first address of every range in which no rule begins or ends.
fn boundaries(lines: &[&Line], allows: &[&Allow]) -> BTreeSet<IpAddr> {
    let mut all = BTreeSet::from([Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]);
    for (first, last) in lines.iter().filter_map(|line| line.addresses) {
        all.extend([first, following(last, 0)]);
    }
    for network in allows.iter().filter_map(|rule| rule.from.as_ref()).flatten() {
        let text = network.to_string();
        let (first, prefix) = text.split_once('/').unwrap_or((&text, "128"));
        if let (Ok(first), Ok(prefix)) = (first.parse::<IpAddr>(), prefix.parse::<u32>()) {
            let bits: u32 = if first.is_ipv4() { 32 } else { 128 };
            all.extend([first, following(first, bits.saturating_sub(prefix))]);
        }
    }
    all
}

/// The address after the block that begins at `first` and has `host_bits` free bits. The last block is followed by the first.
fn following(first: IpAddr, host_bits: u32) -> IpAddr {
    match first {
        IpAddr::V4(it) => {
            Ipv4Addr::from_bits(it.to_bits().wrapping_add(1u32.checked_shl(host_bits).unwrap_or(0))).into()
        }
        IpAddr::V6(it) => {
            Ipv6Addr::from_bits(it.to_bits().wrapping_add(1u128.checked_shl(host_bits).unwrap_or(0))).into()
        }
    }
}
