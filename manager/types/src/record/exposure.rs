//! Lists the work that is left after a lock-out: each secret that the compromised host has held and that is still in use, with the
//! command that changes it. That is every secret of the deployment: a keeper holds them, and a worker's key and the tokens that it
//! passes on can get them.

use super::Record;
use super::state::cluster::{ClusterRecord, Lifecycle};
use super::state::repository::RepositoryRecord;
use crate::access::tokens::Role;
use crate::ids::{AccessTokenId, ClusterId, NodeId};
use crate::spec::CONSUMER_ROLE;
use crate::time::WallTime;
use crate::trust::authority::RotationPhase;
use crate::trust::lock_out::{Fingerprint, FollowUp, LockOut};
use crate::webhooks::recorded::Webhook;
use std::collections::BTreeSet;
use std::time::Duration;

/// A node that joined at most this long before a lock-out is listed for review. Break-ins are often found weeks later.
const RECENT_JOINS: Duration = Duration::from_secs(30 * 24 * 3600);

/// One entry of the list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exposed {
    pub kind: ExposedKind,
    /// Tells the entries of one kind apart: the name of a token, cluster, repository or node, or `cluster/role`.
    pub name: String,
    pub cluster: Option<ClusterId>,
    /// The role, for a password.
    pub role: Option<String>,
    /// Names the secret or the danger, without a final stop.
    pub what: String,
    /// The operator's next step.
    pub remedy: String,
    /// Set if the entry stays until an operator says that it is done.
    pub follow_up: Option<FollowUp>,
}

/// The kinds of entry, most urgent first. With a token, the intruder could read every secret that was changed before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ExposedKind {
    Raft,
    Unheard,
    Sso,
    Token,
    JoinToken,
    Follower,
    Joins,
    WitnessKey,
    ConnectionStrings,
    Ca,
    Password,
    SqlPasswords,
    SourceLogin,
    LdapPasswords,
    Link,
    TlsKey,
    Webhook,
    WebhookUrl,
    S3Key,
    HostS3Key,
    RepositoryKey,
}

impl ExposedKind {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Unheard => "unheard",
            Self::Sso => "sso",
            Self::Token => "token",
            Self::JoinToken => "join_token",
            Self::Follower => "follower",
            Self::Joins => "joins",
            Self::WitnessKey => "witness_key",
            Self::ConnectionStrings => "connection_strings",
            Self::Ca => "ca",
            Self::Password => "password",
            Self::SqlPasswords => "sql_passwords",
            Self::SourceLogin => "source_login",
            Self::LdapPasswords => "ldap_passwords",
            Self::Link => "link",
            Self::TlsKey => "tls_key",
            Self::Webhook => "webhook",
            Self::WebhookUrl => "webhook_url",
            Self::S3Key => "s3_key",
            Self::HostS3Key => "host_s3_key",
            Self::RepositoryKey => "repository_key",
        }
    }
}

impl Exposed {
    fn new(kind: ExposedKind, name: &str, what: String, remedy: String) -> Self {
        Self { kind, name: name.to_string(), cluster: None, role: None, what, remedy, follow_up: None }
    }

    fn of(self, cluster: ClusterId) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Makes this an entry that an operator closes.
    fn until_confirmed(self, follow_up: &FollowUp) -> Self {
        let remedy = format!("{}, then run `pgstead exposure done {}`", self.remedy, self.id());
        Self { remedy, follow_up: Some(follow_up.clone()), ..self }
    }

    /// Names the entry in commands, such as `sql_passwords:app`.
    pub fn id(&self) -> String {
        format!("{}:{}", self.kind.as_str(), self.name)
    }
}

impl ClusterRecord {
    /// Every recorded password, with its role.
    fn all_passwords(&self) -> impl Iterator<Item = (&str, &str)> {
        let owner = (self.spec.owner.as_str(), &self.secrets.owner_password);
        let consumer = self.secrets.consumer_password.iter().map(|password| (CONSUMER_ROLE, password));
        let known = self.secrets.roles.known.iter().map(|(role, password)| (role.as_str(), password));
        std::iter::once(owner).chain(consumer).chain(known).map(|(role, password)| (role, password.expose()))
    }

    /// Whether the cluster's secrets open anything. A cluster that returns to service brings its entries back.
    pub fn is_in_service(&self) -> bool {
        self.lifecycle == Lifecycle::Active && self.aside.is_none() && self.takes_place.is_none() && !self.is_drill()
    }
}

impl Record {
    /// The fingerprints of all secrets in the record. A secret that is missing here is never listed.
    pub(super) fn fingerprints(&self) -> BTreeSet<Fingerprint> {
        // The record has only the hashes of tokens, but the host has seen the tokens of all requests that it handled.
        let tokens = self.access_tokens();
        let mut values: Vec<&str> = tokens.by_id.values().map(|token| token.secret_sha256.as_str()).collect();
        values.extend(self.tokens.sso.iter().flat_map(|sso| sso.provider.secrets()));
        values.extend(self.join_tokens.values().map(|token| token.secret_sha256.as_str()));
        for cas in self.authorities().into_iter().chain(self.clusters.values().map(|held| held.secrets.authorities())) {
            values.push(cas.oldest().key_pem.expose());
            values.extend(cas.rotation().map(|rotation| rotation.next_key_pem.expose()));
        }
        for cluster in self.clusters.values() {
            // The host may have added a follower, or seen its key.
            values.extend(cluster.followers.all.values().map(|follower| follower.certificate_pem.as_str()));
            values.extend(cluster.all_passwords().map(|(_, password)| password));
            values.extend(cluster.secrets.trust.certificate.as_ref().map(|own| own.key_pem.expose()));
        }
        values.extend(self.imports.values().flat_map(|import| import.address.secrets()));
        values.extend(self.links.values().flat_map(|link| link.secrets()).map(|secret| secret.expose()));
        for repository in self.repositories.values() {
            values.push(repository.key.expose());
            values.extend(repository.location.credentials.as_ref().map(|key| key.secret_access_key.expose()));
        }
        values.extend(self.webhooks.values().flat_map(|webhook| [webhook.secret.expose(), webhook.url.expose()]));
        values.extend(self.witness.iter().map(|witness| witness.key.expose()));
        values.into_iter().filter(|value| !value.is_empty()).map(Fingerprint::of).collect()
    }

    pub(super) fn was_exposed(&self, value: &str) -> bool {
        self.trust.lock_outs.exposed.contains(&Fingerprint::of(value))
    }

    /// Whether the intruder may know this token's present secret.
    pub fn is_token_exposed(&self, token: AccessTokenId) -> bool {
        !self.trust.lock_outs.exposed.is_empty()
            && self.access_tokens().by_id.get(&token).is_some_and(|held| self.was_exposed(&held.secret_sha256))
    }

    /// Whether an exposed token can read the passwords of this cluster.
    pub fn has_exposed_reader(&self, cluster: ClusterId, now: WallTime) -> bool {
        let tokens = self.access_tokens();
        let mut readers = tokens.by_id.values().filter(|held| held.role >= Role::Owner && held.scope.contains(cluster));
        readers.any(|held| !held.has_expired(now) && self.was_exposed(&held.secret_sha256))
    }

    /// The mark that a role's password needs when this token learns it. `None` if the token is not exposed, or the password is already.
    pub fn mark_for_password(&self, by: Option<AccessTokenId>, cluster: ClusterId, role: &str) -> Option<Fingerprint> {
        by.filter(|token| self.is_token_exposed(*token))?;
        let password = self.clusters.get(&cluster)?.password(role)?.expose();
        (!self.was_exposed(password)).then(|| Fingerprint::of(password))
    }

    /// Everything that is still to be done after the lock-outs, most urgent first.
    pub fn exposed(&self, now: WallTime) -> Vec<Exposed> {
        if self.trust.lock_outs.all.is_empty() {
            return Vec::new();
        }
        let mut all: Vec<Exposed> = self.trust.lock_outs.open.iter().filter_map(|open| self.entry_of(open)).collect();
        let tokens = self.access_tokens();
        for token in
            tokens.by_id.values().filter(|held| !held.has_expired(now) && self.was_exposed(&held.secret_sha256))
        {
            let name = &token.name;
            let remedy = match token.login {
                Some(_) => format!("run `pgstead access revoke {name}`; the person can then log in again"),
                None => format!(
                    "with a token from `pgstead access recover` on an honest host, run `pgstead access rotate {name}`, or \
                 revoke the token"
                ),
            };
            all.push(Exposed::new(ExposedKind::Token, name, format!("the API token {name}"), remedy));
        }
        if self.tokens.sso.as_ref().is_some_and(|sso| sso.provider.secrets().any(|value| self.was_exposed(value))) {
            let what = "the settings of single sign-on, and its client secret".to_string();
            let remedy = "check the issuer and the groups in `pgstead access sso show`; then, with a token from `pgstead access \
                          recover`, run `pgstead access sso enable` with a new secret for each client";
            all.push(Exposed::new(ExposedKind::Sso, "provider", what, remedy.into()));
        }
        let usable = self.join_tokens.values().filter(|held| held.used_by.is_none() && held.expires_at > now);
        for token in usable.filter(|held| self.was_exposed(&held.secret_sha256)) {
            let id = token.id.to_string();
            let (what, remedy) = (format!("the join token {id}"), format!("run `pgstead token revoke {id}`"));
            all.push(Exposed::new(ExposedKind::JoinToken, &id, what, remedy));
        }
        for import in self.imports.values().filter(|held| held.address.secrets().any(|value| self.was_exposed(value))) {
            let (name, address) = (&import.name, &import.address);
            let what = format!("the login of {} to {address}, the source of {name}", address.user);
            let option = if import.promoted { "--finish" } else { "--from-file FILE" };
            let remedy = format!("change its password or key, and run `pgstead cluster import {name} {option}`");
            all.push(Exposed::new(ExposedKind::SourceLogin, name, what, remedy));
        }
        for link in self.links.values().filter(|link| link.secrets().any(|secret| self.was_exposed(secret.expose()))) {
            let (name, also) = (&link.name, link.server().map(|server| format!(", and change the login on {server}")));
            let remedy = format!("run `pgstead link remove {name}`{}", also.unwrap_or_default());
            all.push(Exposed::new(ExposedKind::Link, name, format!("the logins of link {name}"), remedy));
        }
        if let Some(witness) = self.witness.as_ref().filter(|witness| self.was_exposed(witness.key.expose())) {
            let name = &witness.name;
            let what = format!("the key that seals the record on the witness {name}");
            let remedy = format!("run `pgstead node remove {name}`, and join the witness again with an empty data_dir");
            all.push(Exposed::new(ExposedKind::WitnessKey, name, what, remedy));
        }
        all.extend(self.exposed_ca(None, "deployment"));
        for cluster in self.clusters.values().filter(|cluster| cluster.is_in_service()) {
            all.extend(self.exposed_in(cluster).into_iter().map(|entry| entry.of(cluster.id)));
        }
        all.extend(self.repositories.values().flat_map(|repository| self.exposed_of_repository(repository)));
        all.extend(self.webhooks.values().flat_map(|webhook| self.exposed_of_webhook(webhook)));
        all.sort_by(|a, b| (a.kind, a.cluster.is_some(), &a.name).cmp(&(b.kind, b.cluster.is_some(), &b.name)));
        all
    }

    fn exposed_in(&self, cluster: &ClusterRecord) -> Vec<Exposed> {
        let name = &cluster.spec.name;
        let mut all = Vec::from_iter(self.exposed_ca(Some(cluster.id), name));
        for (follower, _) in cluster.followers.all.iter().filter(|(_, held)| self.was_exposed(&held.certificate_pem)) {
            let what = format!("the key of follower {follower} of cluster {name}");
            let remedy =
                format!("run `pgstead follower remove {name} {follower}`, and add the follower again if you know it");
            all.push(Exposed::new(ExposedKind::Follower, &format!("{name}/{follower}"), what, remedy));
        }
        for (role, _) in cluster.all_passwords().filter(|(_, password)| self.was_exposed(password)) {
            let what = format!("the password of role {role} in cluster {name}");
            let remedy = format!("run `pgstead cluster password {name} --role {role} --rotate`");
            let entry = Exposed::new(ExposedKind::Password, &format!("{name}/{role}"), what, remedy);
            all.push(Exposed { role: Some(role.to_string()), ..entry });
        }
        if cluster.secrets.trust.certificate.as_ref().is_some_and(|own| self.was_exposed(own.key_pem.expose())) {
            let remedy = format!(
                "revoke the certificate, get one for a new key, and run `pgstead cluster certificate set {name} --cert \
                 chain.pem --key key.pem`"
            );
            let what = format!("the key of your own certificate for cluster {name}");
            all.push(Exposed::new(ExposedKind::TlsKey, name, what, remedy));
        }
        all
    }

    /// An entry for as long as clients trust a CA whose key the host has held. The CA also vouches for the older shared server key.
    fn exposed_ca(&self, cluster: Option<ClusterId>, name: &str) -> Option<Exposed> {
        let cas = self.authorities_of(cluster)?;
        let is_next_exposed = cas.rotation().is_some_and(|rotation| self.was_exposed(rotation.next_key_pem.expose()));
        if !self.was_exposed(cas.oldest().key_pem.expose()) && !is_next_exposed {
            return None;
        }
        let run = |verb| format!("run `{}`", self.ca_command(cluster, verb));
        let remedy = match (self.check_can_rotate(cluster), cas.rotation().map(|rotation| rotation.phase)) {
            (Err(why), _) => format!("pgstead announces a new CA as soon as it can: {why}"),
            (Ok(()), Some(RotationPhase::Switched)) if is_next_exposed => {
                format!("{}; the new CA is exposed too, so pgstead then announces another", run("retire"))
            }
            (Ok(()), Some(RotationPhase::Switched)) => run("retire"),
            (Ok(()), Some(RotationPhase::Announced)) if !is_next_exposed => {
                format!(
                    "give clients the new bundle, then {}, and `{}`",
                    run("switch"),
                    self.ca_command(cluster, "retire")
                )
            }
            (Ok(()), _) => format!("pgstead is about to announce a new CA; {}", run("status")),
        };
        Some(Exposed::new(ExposedKind::Ca, name, format!("the key of {}", self.describe_ca(cluster)), remedy))
    }

    fn exposed_of_repository(&self, repository: &RepositoryRecord) -> Vec<Exposed> {
        let (name, mut all) = (&repository.name, Vec::new());
        let credentials = repository.location.credentials.as_ref();
        if credentials.is_some_and(|key| self.was_exposed(key.secret_access_key.expose())) {
            let remedy = format!(
                "make a new access key, run `pgstead repository update {name} --credentials-file FILE`, and delete \
                 the old key"
            );
            all.push(Exposed::new(ExposedKind::S3Key, name, format!("the access key of repository {name}"), remedy));
        }
        // The key of a repository without encryption lies beside its objects, so it is no secret.
        if repository.encrypted && self.was_exposed(repository.key.expose()) {
            let remedy = format!(
                "the key cannot be changed: add a new repository, back the clusters up to it, and run `pgstead \
                 repository remove {name}`"
            );
            all.push(Exposed::new(ExposedKind::RepositoryKey, name, format!("the key of repository {name}"), remedy));
        }
        all
    }

    fn exposed_of_webhook(&self, webhook: &Webhook) -> Vec<Exposed> {
        let (name, mut all) = (&webhook.name, Vec::new());
        if self.was_exposed(webhook.secret.expose()) {
            let what = format!("the signing secret of webhook {name}, which sends to {}", webhook.origin());
            let remedy = format!(
                "remove the webhook if you do not know it; otherwise run `pgstead webhook rotate {name}`, and replace \
                 the secret in the receiver"
            );
            all.push(Exposed::new(ExposedKind::Webhook, name, what, remedy));
        }
        if webhook.has_secret_url() && self.was_exposed(webhook.url.expose()) {
            let remedy =
                format!("give the receiver a new URL, and run `pgstead webhook rotate {name} --url-file FILE`");
            all.push(Exposed::new(ExposedKind::WebhookUrl, name, format!("the URL of webhook {name}"), remedy));
        }
        all
    }

    fn entry_of(&self, open: &FollowUp) -> Option<Exposed> {
        let lock_out = |node: &NodeId| self.trust.lock_outs.of(*node);
        let in_service = |id: &ClusterId| self.clusters.get(id).filter(|cluster| cluster.is_in_service());
        let entry = match open {
            FollowUp::Deny { .. } => return None,
            FollowUp::DropFromRaft { node } => {
                let name = &lock_out(node)?.name;
                let what = format!("the Raft group has not dropped {name} yet, so no secret can be changed");
                return Some(Exposed::new(ExposedKind::Raft, name, what, "keep the other voters running".into()));
            }
            FollowUp::Inform { node, .. } => {
                let name = &self.accepted_nodes().find(|held| held.id == *node)?.name;
                let what =
                    format!("node {name} has not confirmed the lock-out yet, so it may still accept the intruder");
                let remedy = "a reachable node confirms within seconds; if this entry stays, start its daemon and \
                              connect it with the others, or stop its gateway and its members";
                return Some(Exposed::new(ExposedKind::Unheard, name, what, remedy.into()));
            }
            FollowUp::ReviewJoins { node } => self.recent_joins(lock_out(node)?)?,
            FollowUp::ConnectionStrings { node } => {
                let LockOut { name, host, .. } = lock_out(node)?;
                let host = host.clone().unwrap_or_else(|| format!("the host of {name}"));
                let what = format!("connection strings, profiles, DNS records and load balancers that name {host}");
                let remedy = "take the host out of all of them (`pgstead cluster connection` prints new strings)";
                Exposed::new(ExposedKind::ConnectionStrings, name, what, remedy.into())
            }
            FollowUp::SqlPasswords { cluster } => {
                let name = &in_service(cluster)?.spec.name;
                let what = format!("the passwords in cluster {name} that were set by SQL, or are stored in its data");
                let remedy = "change those of roles, foreign servers and subscriptions";
                Exposed::new(ExposedKind::SqlPasswords, name, what, remedy.into()).of(*cluster)
            }
            FollowUp::LdapPasswords { cluster } => {
                let name = &in_service(cluster)?.spec.name;
                let what = format!("the passwords of the LDAP roles of cluster {name}");
                Exposed::new(ExposedKind::LdapPasswords, name, what, "change them in the directory".into()).of(*cluster)
            }
            FollowUp::HostCredentials { repository } => {
                let name = &self.repositories.values().find(|held| held.id == *repository)?.name;
                let what = format!("the access key that the hosts have for repository {name}");
                let remedy = "give the other hosts a new key, and delete the old one";
                Exposed::new(ExposedKind::HostS3Key, name, what, remedy.into())
            }
        };
        Some(entry.until_confirmed(open))
    }

    /// The entry for nodes that joined shortly before a lock-out, or after it with the help of an exposed token.
    fn recent_joins(&self, lock_out: &LockOut) -> Option<Exposed> {
        let recent = self.accepted_nodes().filter(|node| node.joined_at.plus(RECENT_JOINS) >= lock_out.at);
        let mut names: Vec<String> = recent.map(|node| format!("{} at {}", node.name, node.host)).collect();
        let edges = self.network.edges.values().filter(|edge| edge.joined_at.plus(RECENT_JOINS) >= lock_out.at);
        names.extend(edges.map(|edge| format!("the edge {} at {}", edge.name, edge.host)));
        let witness = self.witness.iter().filter(|witness| witness.joined_at.plus(RECENT_JOINS) >= lock_out.at);
        names.extend(witness.map(|witness| format!("the witness {} at {}", witness.name, witness.host)));
        let what =
            format!("the intruder may have admitted one of the nodes that joined recently: {}", names.join(", "));
        let remedy = "change the tokens first, and lock out every node that you do not know";
        (!names.is_empty()).then(|| Exposed::new(ExposedKind::Joins, &lock_out.name, what, remedy.into()))
    }
}
