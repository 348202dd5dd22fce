//! Creates, rotates and revokes access tokens and join tokens, and extends scopes to the clusters that get a cluster's data.

use crate::access::tokens::{
    AccessChange, AccessToken, FOUNDING, Presented, REVOKED_MAX, Role, Scope, TOKENS_MAX, Tokens,
};
use crate::codes::EventKind;
use crate::ids::{AccessTokenId, ClusterId, NodeId, TokenId};
use crate::record::refusal::{conflict, not_found};
use crate::record::{Command, JoinToken, Record, Refusal};
use crate::time::WallTime;
use crate::trust::lock_out::Fingerprint;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;

/// An expired token stays this long, so that it can still be rotated, and its holder is told why it fails.
const EXPIRED_KEPT: Duration = Duration::from_secs(30 * 24 * 3600);
/// A scope keeps this many clusters that are gone, so that their operations and events stay visible.
const GONE_CLUSTERS_MAX: usize = 16;

/// The kind and the text of an event.
pub(super) type Said = (EventKind, String);

impl Record {
    /// All access tokens. The hash of the token `admin` is in [`crate::record::Deployment`] until the first change of tokens.
    pub fn access_tokens(&self) -> Cow<'_, Tokens> {
        let Some(deployment) = self.deployment.as_ref().filter(|held| !held.admin_token_sha256.is_empty()) else {
            return Cow::Borrowed(&self.tokens);
        };
        let founding = AccessToken {
            id: FOUNDING,
            name: "admin".into(),
            role: Role::Admin,
            scope: Scope::Deployment,
            secret_sha256: deployment.admin_token_sha256.clone(),
            created_at: deployment.created_at,
            expires_at: None,
            parents: BTreeSet::new(),
            recovered_on: None,
            login: None,
        };
        let mut tokens = self.tokens.clone();
        tokens.by_id.insert(FOUNDING, founding);
        Cow::Owned(tokens)
    }

    /// The ids for the scope of a new token: the cluster, the clusters that it has replaced, and the one that is about to replace it.
    pub fn ids_of_name(&self, cluster: ClusterId) -> BTreeSet<ClusterId> {
        let kept = self.paired_clusters().filter(|held| held.aside.is_some_and(|aside| aside.to == cluster));
        let next = self.pending_rollback_of(cluster).map(|(next, _)| next.id);
        kept.map(|held| held.id).chain(next).chain([cluster]).collect()
    }

    /// The unused join tokens that these access tokens have made.
    pub fn join_tokens_of(&self, makers: &BTreeSet<AccessTokenId>) -> Vec<TokenId> {
        let unused = self.join_tokens.values().filter(|held| held.used_by.is_none()).map(|held| held.id);
        unused.filter(|id| makers.contains(&self.tokens.maker_of(*id))).collect()
    }

    pub(super) fn change_access(&mut self, at: WallTime, change: &AccessChange) -> Result<(), Refusal> {
        let mark = match change {
            AccessChange::Create { token, by } => self.mark_for_issued(*by, &token.secret_sha256),
            AccessChange::Rotate { secret_sha256, by, .. } | AccessChange::AddJoinToken { secret_sha256, by, .. } => {
                self.mark_for_issued(*by, secret_sha256)
            }
            AccessChange::LogIn { token, stamp } => {
                self.was_exposed(stamp).then(|| Fingerprint::of(&token.secret_sha256))
            }
            AccessChange::Revoke { .. }
            | AccessChange::Recover { .. }
            | AccessChange::RevokeJoinToken { .. }
            | AccessChange::Sso { .. } => None,
        };
        // Change a copy, so that a refusal leaves the record unchanged.
        let mut tokens = self.access_tokens().into_owned();
        let (kind, message) = match change {
            AccessChange::Create { token, by } => {
                tokens.projects.extend(self.list_for_scope(&token.scope)?);
                create(&mut tokens, at, token, *by, &self.scope_in_words(&token.scope))?
            }
            AccessChange::Rotate { id, secret_sha256, expires_at, by } => {
                rotate(&mut tokens, at, *id, secret_sha256, *expires_at, *by)?
            }
            AccessChange::Revoke { id, by } => self.revoke(&mut tokens, *id, *by)?,
            AccessChange::Recover { token, node } => self.recover_access(&mut tokens, at, token, *node)?,
            AccessChange::Sso { sso, by } => self.change_sso(&mut tokens, sso, *by)?,
            AccessChange::LogIn { token, stamp } => self.log_in(&mut tokens, at, token, stamp)?,
            AccessChange::AddJoinToken { id, secret_sha256, expires_at, by } => {
                asker(&tokens, *by)?;
                self.join_tokens.retain(|_, held| held.used_by.is_none() && held.expires_at > at);
                let token =
                    JoinToken { id: *id, secret_sha256: secret_sha256.clone(), expires_at: *expires_at, used_by: None };
                self.join_tokens.insert(*id, token);
                tokens.join_makers.insert(*id, *by);
                (EventKind::JoinTokenMade, format!("join token {id} made, expires {expires_at}"))
            }
            AccessChange::RevokeJoinToken { id } => {
                let held = self.join_tokens.get(id).ok_or_else(|| not_found("join token", id))?;
                if held.used_by.is_some() {
                    return Err(conflict("a host has joined with this token; `pgstead node remove` removes that node"));
                }
                self.join_tokens.remove(id);
                (EventKind::JoinTokenRevoked, format!("join token {id} was revoked"))
            }
        };
        let events = self.token_events(change, &tokens, message);
        tokens.join_makers.retain(|id, _| self.join_tokens.contains_key(id));
        tokens.link_projects();
        self.tokens = tokens;
        if let Some(deployment) = &mut self.deployment {
            deployment.admin_token_sha256.clear();
        }
        if let Some(mark) = mark {
            self.mark_exposed(mark);
        }
        let node = match change {
            AccessChange::Recover { node, .. } => Some(*node),
            _ => None,
        };
        for (message, data) in events {
            self.note_with(at, kind.clone(), message, None, node, data);
        }
        self.remove_webhooks_without_token(at);
        Ok(())
    }

    pub(super) fn revoke(
        &mut self,
        tokens: &mut Tokens,
        id: AccessTokenId,
        by: AccessTokenId,
    ) -> Result<Said, Refusal> {
        let name = managed(tokens, id, by)?.name.clone();
        let family = tokens.family(id);
        let join_tokens = self.join_tokens_of(&family);
        self.join_tokens.retain(|id, _| !join_tokens.contains(id));
        for member in &family {
            tokens.revoked.extend(tokens.by_id.remove(member));
        }
        while tokens.revoked.len() > REVOKED_MAX {
            tokens.revoked.pop_front();
        }
        let (descendants, join_tokens) = (family.len() - 1, join_tokens.len());
        let message = format!("token {name} was revoked (descendants: {descendants}, join tokens: {join_tokens})");
        Ok((EventKind::TokenRevoked, message))
    }

    /// The limit on the number of tokens does not apply, so that a full list cannot lock root out.
    fn recover_access(
        &self,
        tokens: &mut Tokens,
        at: WallTime,
        token: &Presented,
        node: NodeId,
    ) -> Result<Said, Refusal> {
        let host = self.nodes.get(&node).ok_or_else(|| not_found("node", node))?;
        let name = format!("recovered-{}", token.id.short());
        if tokens.by_id.contains_key(&token.id) || tokens.find(&name).is_some() {
            return Err(Refusal::Exists { what: "access token".into(), name });
        }
        let message = format!("root on node {} made the admin token {name}", host.name);
        let recovered = AccessToken {
            id: token.id,
            name,
            role: Role::Admin,
            scope: Scope::Deployment,
            secret_sha256: token.sha256.clone(),
            created_at: at,
            expires_at: None,
            parents: BTreeSet::new(),
            recovered_on: Some(node),
            login: None,
        };
        tokens.by_id.insert(token.id, recovered);
        Ok((EventKind::AccessRecovered, message))
    }

    /// In a rollback, adds the replacement to every scope that has the replaced cluster.
    pub(super) fn extend_scopes(&mut self, replaced: ClusterId, replacement: ClusterId) {
        self.add_to_scopes(replacement, |token| token.scope.contains(replaced));
    }

    /// Adds a fork or a restored cluster to the scope of the token that asked for it. Other tokens of the source do not get it, because
    /// the copy may be for another team.
    pub(super) fn extend_scope_to_copy(&mut self, by: Option<AccessTokenId>, command: &Command) {
        if let Command::ForkCluster { cluster, .. } | Command::RestoreCluster { cluster, .. } = command {
            self.add_to_scopes(cluster.id, |token| Some(token.id) == by);
        }
    }

    fn add_to_scopes(&mut self, cluster: ClusterId, is_meant: impl Fn(&AccessToken) -> bool) {
        for token in self.tokens.by_id.values_mut().filter(|token| is_meant(token)) {
            let Scope::Cluster { ids } = &mut token.scope else { continue };
            // Ids are v7 UUIDs, which sort by time, so the oldest ones go.
            let gone = ids.iter().rev().filter(|id| !self.clusters.contains_key(id));
            let forgotten: Vec<ClusterId> = gone.skip(GONE_CLUSTERS_MAX).copied().collect();
            ids.retain(|id| !forgotten.contains(id));
            ids.insert(cluster);
        }
    }
}

pub(super) fn asker(tokens: &Tokens, by: AccessTokenId) -> Result<&AccessToken, Refusal> {
    tokens.by_id.get(&by).ok_or_else(|| conflict("the token of this request was revoked meanwhile"))
}

fn managed(tokens: &Tokens, id: AccessTokenId, by: AccessTokenId) -> Result<&AccessToken, Refusal> {
    asker(tokens, by)?;
    tokens.managed_by(by).into_iter().find(|token| token.id == id).ok_or_else(|| not_found("access token", id))
}

fn create(
    tokens: &mut Tokens,
    at: WallTime,
    token: &AccessToken,
    by: AccessTokenId,
    scope: &str,
) -> Result<Said, Refusal> {
    asker(tokens, by)?.check_can_issue(token.role, &token.scope, token.expires_at).map_err(conflict)?;
    // A parent stays, because it links its own parents to its descendants.
    let parents: BTreeSet<AccessTokenId> = tokens.by_id.values().flat_map(|held| &held.parents).copied().collect();
    let is_stale = |held: &AccessToken| held.expires_at.is_some_and(|end| end.plus(EXPIRED_KEPT) < at);
    tokens.by_id.retain(|id, held| parents.contains(id) || !is_stale(held));
    if tokens.by_id.contains_key(&token.id) || tokens.find(&token.name).is_some() {
        return Err(Refusal::Exists { what: "access token".into(), name: token.name.clone() });
    }
    if tokens.by_id.values().filter(|held| held.login.is_none()).count() >= TOKENS_MAX {
        return Err(conflict(format!("the deployment has its maximum of {TOKENS_MAX} access tokens; revoke some")));
    }
    tokens.by_id.insert(token.id, AccessToken { parents: [by].into(), ..token.clone() });
    let message =
        format!("token {} was created with the role {}{scope}, {}", token.name, token.role, expiry(token.expires_at));
    Ok((EventKind::TokenCreated, message))
}

fn rotate(
    tokens: &mut Tokens,
    at: WallTime,
    id: AccessTokenId,
    secret_sha256: &str,
    expires_at: Option<WallTime>,
    by: AccessTokenId,
) -> Result<Said, Refusal> {
    let mut token = managed(tokens, id, by)?.clone();
    asker(tokens, by)?.check_can_issue(token.role, &token.scope, expires_at).map_err(conflict)?;
    if token.login.is_some() {
        return Err(conflict(format!("{} is a login, which cannot be rotated; end it, and log in again", token.name)));
    }
    if id != by {
        if asker(tokens, by)?.login.is_some() && !tokens.family(by).contains(&id) {
            return Err(conflict(format!(
                "token {} would end with your login if the login rotated it; use a token from `pgstead access recover`, or that token itself",
                token.name
            )));
        }
        if tokens.family(id).contains(&by) {
            return Err(conflict(format!(
                "the token of this request descends from token {0}, and cannot rotate it; use {0} itself",
                token.name
            )));
        }
        // The asker learns the new secret, so it becomes the parent. The former parents knew the old secret, and may have made the
        // token's children with it.
        let former = std::mem::replace(&mut token.parents, [by].into());
        for child in tokens.by_id.values_mut().filter(|child| child.parents.contains(&id)) {
            child.parents.extend(former.iter().filter(|parent| **parent != by));
        }
    }
    let message = format!("token {} was rotated, {}", token.name, expiry(expires_at));
    tokens.by_id.insert(id, AccessToken { secret_sha256: secret_sha256.into(), created_at: at, expires_at, ..token });
    Ok((EventKind::TokenRotated, message))
}

pub(super) fn expiry(end: Option<WallTime>) -> String {
    end.map_or_else(|| "and never expires".to_string(), |end| format!("and expires {end}"))
}
