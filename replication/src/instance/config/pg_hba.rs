//! Generates `pg_hba.conf` and `pg_ident.conf`.

use super::client_lines::{self, LdapLines};
use crate::instance::InstanceConfig;
use crate::instance::connection::role_names::{
    CONSUMER_ROLE, GATEWAY_ROLE, OWN_SUPERUSER, REPLICATION_ROLE, REWIND_ROLE, SUPERUSER, common_name,
};
use crate::instance::handle::applied_config::{Admitted, Applied};
use pgstead_types::followers::FOLLOWER_ROLE;
use pgstead_types::report::ClientAccess;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The inputs that determine the content of `pg_hba.conf`.
pub struct Rules {
    access: ClientAccess,
    /// If true, the replication role may also connect to the database `postgres`, which slot synchronization needs.
    slots_read: bool,
    /// If true, consumers of logical slots may log in.
    consumers: bool,
    /// If true, gateways may log in to read password verifiers, also while clients are held back.
    gateways: bool,
    /// The lines that admit clients, unless they are held back.
    clients: String,
    /// If true, clients' roles may log in by password on the Unix socket, unless they are held back. Gateways' pools do that.
    socket: bool,
    /// The addresses of locked-out hosts.
    denied: BTreeSet<IpAddr>,
    links: BTreeSet<String>,
}

impl Rules {
    pub fn of(config: &InstanceConfig, applied: &Applied) -> Self {
        Self::with_ldap(
            config,
            applied,
            if applied.clients.checked { LdapLines::Written } else { LdapLines::Rejecting },
        )
    }

    pub fn with_ldap(config: &InstanceConfig, applied: &Applied, ldap: LdapLines) -> Self {
        Self {
            access: applied.wanted.access,
            slots_read: applied.keeps_logical_slots(config.major),
            consumers: applied.logical && config.logical_replication && !applied.consumers_wait,
            gateways: config.tls.admits_gateways(),
            clients: client_lines::render(&applied.clients.written, &applied.clients.refused, ldap),
            socket: applied.clients.written.allows_socket(),
            denied: applied.clients.denied.clone(),
            links: applied.clients.links.clone(),
        }
    }
}

pub fn render_hba(rules: &Rules) -> String {
    let reads = if rules.slots_read { "replication,postgres" } else { "replication" };
    // Certificates are matched by their whole subject. A gateway can sign any common name, but only below `O=gateway`.
    let gateways = match rules.gateways {
        true => format!("hostssl  postgres     {GATEWAY_ROLE}      all  cert map=pgstead_gateways clientname=DN\n"),
        false => String::new(),
    };
    // Followers are held back with the clients, because a leader's clean shutdown would wait for them.
    let followers = match rules.gateways && rules.access == ClientAccess::Open {
        true => format!("hostssl  replication  {FOLLOWER_ROLE}     all  cert map=pgstead_gateways clientname=DN\n"),
        false => String::new(),
    };
    // The keyword `all` does not match physical replication.
    let deny = |address: &IpAddr| {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        format!("host     all,replication  all  {address}/{bits}  reject\n")
    };
    let denied: String = rules.denied.iter().map(deny).collect();
    let mut text = format!(
        "# Written by pgstead; changes are overwritten.\n\
         # One line per role and way in; the first that fits decides.\n\
         local    all          {SUPERUSER},{OWN_SUPERUSER}  peer map=pgstead_local\n\
         {denied}\
         hostssl  {reads}  {REPLICATION_ROLE}  all  cert map=pgstead_members clientname=DN\n\
         hostssl  postgres     {REWIND_ROLE}       all  cert map=pgstead_members clientname=DN\n\
         {gateways}{followers}\
         # Nobody is the superuser or one of pgstead's own roles over the network.\n\
         host     all          {SUPERUSER},{OWN_SUPERUSER},{REPLICATION_ROLE},{REWIND_ROLE},{GATEWAY_ROLE},{FOLLOWER_ROLE}  all  reject\n\
         # Users never replicate. Consumers of logical slots connect to a database, which this line does not mean.\n\
         host     replication  all                 all  reject\n"
    );
    for link in &rules.links {
        // The controller works for a link also in a closed cluster. The link's subscriber is a consumer like any other.
        let streams = rules.consumers && rules.access == ClientAccess::Open;
        let reader = if streams { format!(",{link}_reader") } else { String::new() };
        text.push_str(&format!("hostssl  all  {link}_admin,{link}_builder{reader}  all  scram-sha-256\n"));
    }
    // A fork has the roles of its source's links.
    text.push_str("host     all          +pgstead_links      all  reject\n");
    if !rules.consumers {
        text.push_str(&format!("host     all          {CONSUMER_ROLE}    all  reject\n"));
    }
    if rules.socket && rules.access == ClientAccess::Open {
        let consumer = if rules.consumers { String::new() } else { format!(",{CONSUMER_ROLE}") };
        text.push_str(&format!(
            "# The pools of this host's gateway. Only root and Postgres' OS user can open the socket.\n\
             local    all          {REPLICATION_ROLE},{REWIND_ROLE},{GATEWAY_ROLE},{FOLLOWER_ROLE},+pgstead_links{consumer}  reject\n\
             local    all          all  scram-sha-256\n"
        ));
    }
    match rules.access {
        ClientAccess::Open => text.push_str(&rules.clients),
        ClientAccess::Holding => text.push_str("# Holding: no client is let in before the epoch is confirmed.\n"),
    }
    text.push_str("host     all          all                 all  reject\n");
    text
}

pub fn render_ident(local_users: &[String], admitted: Option<&Admitted>) -> String {
    let mut text = "# Written by pgstead; changes are overwritten.\n".to_string();
    for user in local_users {
        for superuser in [SUPERUSER, OWN_SUPERUSER] {
            text.push_str(&format!("pgstead_local \"{user}\" {superuser}\n"));
        }
    }
    // Postgres writes a subject as in RFC 2253, with its last part first.
    text.push_str(&format!("pgstead_gateways \"CN={GATEWAY_ROLE},O=gateway\" {GATEWAY_ROLE}\n"));
    text.push_str(&format!("pgstead_gateways \"CN={FOLLOWER_ROLE},O=gateway\" {FOLLOWER_ROLE}\n"));
    if let Some(admitted) = admitted {
        for incarnation in &admitted.incarnations {
            let name = common_name(*incarnation, admitted.epoch);
            text.push_str(&format!("pgstead_members \"CN={name}\" {REPLICATION_ROLE}\n"));
            text.push_str(&format!("pgstead_members \"CN={name}\" {REWIND_ROLE}\n"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::spec::clients::ClientRules;
    use pgstead_types::{Epoch, Incarnation, MemberId};

    fn scram() -> String {
        client_lines::render(&Default::default(), &Default::default(), LdapLines::Written)
    }

    fn open() -> Rules {
        let (access, denied) = (ClientAccess::Open, BTreeSet::new());
        Rules {
            access,
            slots_read: false,
            consumers: true,
            gateways: true,
            clients: scram(),
            socket: true,
            denied,
            links: BTreeSet::new(),
        }
    }

    #[test]
    fn the_socket_takes_no_password_of_an_internal_role_and_none_that_rules_restrict() {
        let local = |rules: &Rules| -> Vec<String> {
            render_hba(rules).lines().filter(|line| line.starts_with("local")).map(str::to_string).collect()
        };
        let lines = local(&Rules { consumers: false, ..open() });
        assert!(lines[0].contains("peer") && lines[1].ends_with("reject") && lines[2].ends_with("scram-sha-256"));
        for role in [SUPERUSER, OWN_SUPERUSER, REPLICATION_ROLE, REWIND_ROLE, GATEWAY_ROLE, CONSUMER_ROLE] {
            assert!(lines[..2].concat().split([' ', ',']).any(|word| word == role), "{role}");
        }
        for (table, is_open) in [
            (serde_json::json!({ "methods": { "erp": "md5" } }), true),
            (serde_json::json!({ "methods": { "etl": "cert" } }), false),
            (serde_json::json!({ "methods": { "ann": "ldap" } }), false),
            (serde_json::json!({ "allow": [{ "from": ["10.0.0.0/8"] }] }), false),
        ] {
            let socket = serde_json::from_value::<ClientRules>(table).unwrap().allows_socket();
            assert_eq!(local(&Rules { socket, ..open() }).len(), if is_open { 3 } else { 1 });
        }
    }

    #[test]
    fn holding_lets_no_password_in_and_neither_form_trusts() {
        let rules = |access| Rules {
            access,
            slots_read: false,
            consumers: true,
            gateways: true,
            clients: scram(),
            socket: true,
            denied: BTreeSet::new(),
            links: BTreeSet::new(),
        };
        assert!(!render_hba(&rules(ClientAccess::Holding)).contains("scram"));
        for access in [ClientAccess::Holding, ClientAccess::Open] {
            let text = render_hba(&rules(access));
            assert!(!text.contains("trust") && text.ends_with("reject\n"), "{text}");
        }
    }

    #[test]
    fn without_consumers_none_gets_in_and_standbys_have_no_session() {
        let rules = Rules {
            access: ClientAccess::Open,
            slots_read: false,
            consumers: false,
            gateways: false,
            clients: scram(),
            socket: true,
            denied: BTreeSet::new(),
            links: BTreeSet::new(),
        };
        let text = render_hba(&rules);
        let refused = text.find(&format!("host     all          {CONSUMER_ROLE}    all  reject")).unwrap();
        assert!(refused < text.find("scram").unwrap(), "{text}");
        assert!(text.contains("hostssl  replication  pgstead_replication"), "{text}");
        let text = render_hba(&Rules { slots_read: true, consumers: true, ..rules });
        assert!(!text.contains(CONSUMER_ROLE) && text.contains("replication,postgres  pgstead_replication"), "{text}");
    }

    #[test]
    fn a_follower_is_admitted_only_from_a_gateway_and_not_while_clients_are_held() {
        let admits = |line: &&str| line.contains(FOLLOWER_ROLE) && !line.ends_with("reject");
        let text = render_hba(&open());
        let lines: Vec<&str> = text.lines().filter(admits).collect();
        assert_eq!(lines, ["hostssl  replication  pgstead_follower     all  cert map=pgstead_gateways clientname=DN"]);
        assert_eq!(render_hba(&Rules { access: ClientAccess::Holding, ..open() }).lines().find(admits), None);
    }

    #[test]
    fn a_denied_address_is_rejected_before_any_line_admits() {
        let denied = ["10.0.0.2".parse().unwrap(), "fd00::2".parse().unwrap()].into();
        let text = render_hba(&Rules { denied, ..open() });
        let first: Vec<&str> = text.lines().filter(|line| line.starts_with("host")).take(2).collect();
        assert_eq!(first[0], "host     all,replication  all  10.0.0.2/32  reject");
        assert_eq!(first[1], "host     all,replication  all  fd00::2/128  reject");
    }

    #[test]
    fn a_standby_admits_nobody_and_a_leader_only_its_epoch() {
        let users = ["postgres".to_string()];
        assert!(!render_ident(&users, None).contains("pgstead_members"));
        let one = Incarnation { member: MemberId::from_u128(1), number: 2 };
        let admitted = Admitted { epoch: Epoch(7), incarnations: [one].into() };
        let text = render_ident(&users, Some(&admitted));
        assert!(text.contains(&format!("\"CN={one}.e7\" pgstead_replication")), "{text}");
        assert!(common_name(one, Epoch(u64::MAX)).len() <= 63, "the server cuts names at 63 bytes");
    }
}
