//! Followers as the API shows them, and the credentials with which a follower connects.

use super::connection::ConnectionView;
use super::world::member_name;
use crate::schema::ToSchema;
use pgstead_types::followers::{FOLLOWER_ROLE, FollowersSeen, cluster_in, slot_of, streams_of};
use pgstead_types::record::{ClusterRecord, Record};
use pgstead_types::server_address::{HostPort, ServerAddress, SslMode};
use pgstead_types::spec::clients::Method;
use pgstead_types::{ClusterId, Lsn, MemberId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A follower to add.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddFollower {
    pub name: String,
}

/// A standby cluster to create.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateStandbyCluster {
    /// The same spec as for `createCluster`. The version, the database and the owner are the source's.
    #[schema(value_type = Object)]
    pub spec: pgstead_types::spec::ClusterSpec,
    /// The answer of `addFollower` in the source's deployment, unchanged.
    #[schema(value_type = Object)]
    pub credentials: FollowerCredentials,
}

/// The source that an existing cluster is to follow.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FollowSource {
    /// The answer of `addFollower` in the source's deployment, unchanged.
    #[schema(value_type = Object)]
    pub credentials: FollowerCredentials,
    /// Discards the cluster's commits that the source lacks.
    #[serde(default)]
    pub accept_data_loss: bool,
}

/// The successor of a demoted cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DemoteCluster {
    /// The name of a follower that streams now, or the id of a standby cluster that follows the cluster's repository.
    pub to: String,
}

/// A server outside this deployment that may stream the cluster's WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowerView {
    pub name: String,
    /// Its replication slot, which every member has.
    pub slot: String,
    /// The member from which it streams; `null` if it is disconnected.
    pub member: Option<String>,
    /// The id of the standby cluster that streams; `null` for plain Postgres.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub standby_cluster: Option<ClusterId>,
    /// The end of the WAL that it has flushed.
    #[schema(value_type = Option<String>, example = "0/3000060")]
    pub flushed: Option<Lsn>,
    /// The WAL that it has not flushed yet. A promotion without a seal would lose that WAL.
    pub lag_bytes: Option<u64>,
    /// The most WAL that a member retains for it.
    pub retained_bytes: Option<u64>,
    /// Set if the cluster was demoted for this follower. The follower has every commit once `flushed` is greater.
    #[schema(value_type = Option<String>, example = "0/3000028")]
    pub seal: Option<Lsn>,
}

impl FollowerView {
    pub(crate) fn new(cluster: &ClusterRecord, name: &str, members: &BTreeMap<MemberId, FollowersSeen>) -> Self {
        let slot = slot_of(name);
        let stream = members.iter().find_map(|(member, seen)| Some((*member, streams_of(name, [seen]).pop()?)));
        let (flushed, end) =
            (stream.and_then(|(_, held)| held.flushed), members.values().map(|seen| seen.wal_end).max());
        let retained = |seen: &FollowersSeen| {
            Some(seen.wal_end.bytes_since(seen.slots.iter().find(|held| held.name == slot)?.restart_lsn?).0)
        };
        Self {
            name: name.to_string(),
            member: stream.map(|(member, _)| member_name(cluster, member)),
            standby_cluster: stream.and_then(|(_, held)| cluster_in(held.sender.as_deref()?)),
            flushed,
            lag_bytes: end.zip(flushed).map(|(end, flushed)| end.bytes_since(flushed).0),
            retained_bytes: members.values().filter_map(retained).max(),
            seal: cluster.sealed_at().filter(|_| cluster.demoted_to() == Some(name)).map(|seal| seal.lsn),
            slot,
        }
    }
}

/// Everything that a follower needs. It gives access to all of the cluster's data, and is shown only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FollowerCredentials {
    pub follower: String,
    /// The name of the cluster to follow.
    pub cluster: String,
    /// The hosts of its gateways.
    pub hosts: Vec<String>,
    pub port: u16,
    pub ca_pem: String,
    pub certificate_pem: String,
    #[schema(value_type = String)]
    pub key_pem: Secret,
    /// The major version of Postgres.
    pub postgres: u16,
    pub database: String,
    pub owner: String,
    /// A standby cluster has its source's roles, so its connection strings need this password.
    #[schema(value_type = String)]
    pub owner_password: Secret,
    /// The Postgres settings in the cluster's spec.
    pub settings: BTreeMap<String, String>,
    pub logical_replication: bool,
    /// The roles with the method `md5`. Their stored passwords work with no other method.
    #[serde(default)]
    pub md5_roles: Vec<String>,
}

impl FollowerCredentials {
    pub(crate) fn new(
        record: &Record,
        cluster: &ClusterRecord,
        follower: String,
        (certificate_pem, key_pem): (String, Secret),
    ) -> Self {
        let ConnectionView { read_write: gateways, mut private_hosts, .. } = ConnectionView::of_owner(record, cluster);
        // A follower may reach only one of the two networks.
        private_hosts.retain(|host| !gateways.hosts.contains(host));
        let methods = cluster.spec.clients.methods.iter();
        Self {
            follower,
            cluster: cluster.spec.name.clone(),
            hosts: [gateways.hosts, private_hosts].concat(),
            port: gateways.port,
            ca_pem: cluster.client_bundle(),
            certificate_pem,
            key_pem,
            postgres: cluster.postgres_major,
            database: cluster.spec.database.clone(),
            owner: cluster.spec.owner.clone(),
            owner_password: cluster.secrets.owner_password.clone(),
            settings: pgstead_types::spec::archive::without_command(&cluster.spec.settings),
            logical_replication: cluster.spec.logical_replication,
            md5_roles: methods.filter(|(_, method)| **method == Method::Md5).map(|(role, _)| role.clone()).collect(),
        }
    }

    pub fn slot(&self) -> String {
        slot_of(&self.follower)
    }

    pub fn address(&self) -> ServerAddress {
        ServerAddress {
            hosts: self.hosts.iter().map(|host| HostPort { host: host.clone(), port: self.port }).collect(),
            user: FOLLOWER_ROLE.to_string(),
            database: "postgres".to_string(),
            password: None,
            sslmode: SslMode::VerifyFull,
            root_cert_pem: Some(self.ca_pem.clone()),
            client_cert_pem: Some(self.certificate_pem.clone()),
            client_key_pem: Some(self.key_pem.clone()),
        }
    }
}
