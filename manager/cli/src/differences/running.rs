//! What a running server says about its settings, its rules for logins and its clients.

use pgstead_types::settings::Settings;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Running {
    /// The settings from files and the command line, with names in lower case.
    pub settings: Settings,
    /// The settings that have Postgres' built-in value, whether or not a file names them.
    pub built_in: Settings,
    /// The roles that can log in.
    pub roles: BTreeMap<String, Role>,
    pub databases: BTreeSet<String>,
    /// The lines of `pg_hba.conf` for TCP, in their order.
    pub lines: Vec<Line>,
    pub has_tls: bool,
    pub clients: BTreeSet<Connected>,
    /// The logical slots, and the physical slots of programs that are no standbys.
    pub consumer_slots: BTreeSet<String>,
    /// The logical slots that have all their WAL.
    pub logical_slots: BTreeSet<String>,
    /// Those that the cluster will have too. Postgres does not report this.
    pub kept_slots: BTreeSet<String>,
    /// The slots that nothing streams from now. Some may belong to standbys.
    pub idle_slots: BTreeSet<String>,
    pub has_tablespaces: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Role {
    /// `None` without a password.
    pub is_md5: Option<bool>,
    /// The role itself, and all roles of which it is a member.
    pub groups: BTreeSet<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Line {
    pub number: u32,
    /// Such as `hostssl`.
    pub kind: String,
    /// The matching roles. `None` stands for all.
    pub roles: Option<BTreeSet<String>>,
    /// The databases that match for every role. `None` stands for all.
    pub databases: Option<BTreeSet<String>>,
    pub has_sameuser: bool,
    pub has_samerole: bool,
    /// The first and the last address. `None` stands for all, unless `has_host_name`.
    pub addresses: Option<(IpAddr, IpAddr)>,
    /// It names a host, `samehost` or `samenet`.
    pub has_host_name: bool,
    pub method: String,
    pub needs_certificate: bool,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Connected {
    pub role: String,
    pub database: String,
    /// `None` on the Unix socket.
    pub address: Option<IpAddr>,
    pub uses_tls: bool,
}

impl Running {
    pub fn archive_command(&self) -> Option<&str> {
        let is_on = self.settings.get("archive_mode").is_some_and(|mode| mode != "off");
        self.settings.get("archive_command").map(String::as_str).filter(|command| is_on && !command.is_empty())
    }

    /// Adds the clients and the consumers of the primary, so that they are named before the first host changes.
    ///
    /// `members` are Patroni's, and are given only for the first host. Later, the slot of each adopted standby is idle too.
    pub fn add_users_of(&mut self, primary: Self, members: Option<&[&str]>) {
        self.clients.extend(primary.clients);
        self.consumer_slots.extend(primary.consumer_slots);
        self.logical_slots = primary.logical_slots;
        let Some(members) = members else { return };
        let is_of_member =
            |slot: &String| members.iter().any(|name| name.to_lowercase().replace(['-', '.'], "_") == *slot);
        self.consumer_slots.extend(primary.idle_slots.into_iter().filter(|slot| !is_of_member(slot)));
    }

    /// The login roles in each group.
    pub fn groups(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut groups = BTreeMap::<String, BTreeSet<String>>::new();
        for (name, role) in &self.roles {
            for group in &role.groups {
                groups.entry(group.clone()).or_default().insert(name.clone());
            }
        }
        groups
    }
}
