//! Changes the settings of single sign-on, and records logins. A login ends as soon as the settings no longer allow it.

use super::access_tokens::{Said, asker, expiry};
use crate::access::sso::{GROUPS_MAX, LOGINS_MAX, LOGINS_PER_PERSON_MAX, Provider, Sso, SsoChange};
use crate::access::tokens::{AccessToken, Scope, Tokens};
use crate::codes::EventKind;
use crate::ids::AccessTokenId;
use crate::record::refusal::{conflict, not_found};
use crate::record::{Record, Refusal};
use crate::time::WallTime;
use crate::trust::lock_out::Fingerprint;

impl Record {
    pub(super) fn change_sso(
        &mut self,
        tokens: &mut Tokens,
        change: &SsoChange,
        by: AccessTokenId,
    ) -> Result<Said, Refusal> {
        asker(tokens, by)?;
        let before = tokens.sso.clone();
        let enabled =
            || before.clone().ok_or_else(|| conflict("single sign-on is off; run `pgstead access sso enable`"));
        let (after, message) = match change {
            SsoChange::Enable { provider } => {
                let same = before.as_ref().filter(|held| held.provider.issuer == provider.issuer);
                let groups = same.map(|held| held.groups.clone()).unwrap_or_default();
                let mut message = format!("single sign-on uses {} as client {}", provider.issuer, provider.client_id);
                if let Some(client) = &provider.terminal_client {
                    message += &format!(", and as client {} for terminals", client.id);
                }
                (Some(Sso { provider: provider.clone(), groups }), message)
            }
            SsoChange::Disable => (None, "single sign-on was turned off".to_string()),
            SsoChange::Map { group, grant } => {
                let mut sso = enabled()?;
                if let Some(unknown) = grant.projects.iter().find(|project| self.quotas_of(project).is_none()) {
                    return Err(not_found("project", unknown));
                }
                sso.groups.insert(group.clone(), grant.clone());
                if sso.groups.len() > GROUPS_MAX {
                    return Err(conflict(format!("{GROUPS_MAX} groups are mapped, which is the maximum; unmap some")));
                }
                let scope = match Vec::from_iter(grant.projects.iter().map(String::as_str)).join(", ") {
                    names if names.is_empty() => "the deployment".to_string(),
                    names => format!("project {names}"),
                };
                (Some(sso), format!("group {group} has the role {} for {scope}", grant.role))
            }
            SsoChange::Unmap { group } => {
                let mut sso = enabled()?;
                sso.groups.remove(group).ok_or_else(|| not_found("mapped group", group))?;
                (Some(sso), format!("group {group} has no role any more"))
            }
        };
        let is_allowed = |token: &AccessToken| after.as_ref().is_some_and(|sso| allows(sso, token));
        let ended = Vec::from_iter(logins(tokens).filter(|token| !is_allowed(token)).map(|token| token.id));
        self.end_logins(tokens, &ended);
        if self.is_token_exposed(by) {
            // The intruder may have made this change, and could then log in.
            let marks = Vec::from_iter(after.iter().flat_map(|sso| known_to_asker(&sso.provider, change)));
            marks.into_iter().for_each(|mark| self.mark_exposed(mark));
        }
        tokens.sso = after;
        Ok((EventKind::SsoChanged, format!("{message} (logins ended: {})", ended.len())))
    }

    /// `stamp` names the settings with which the person was identified.
    pub(super) fn log_in(
        &mut self,
        tokens: &mut Tokens,
        at: WallTime,
        token: &AccessToken,
        stamp: &str,
    ) -> Result<Said, Refusal> {
        let is_allowed = tokens.sso.as_ref().is_some_and(|sso| sso.provider.stamp == stamp && allows(sso, token));
        let Some(login) = token.login.as_ref().filter(|_| is_allowed) else {
            return Err(conflict("the settings of single sign-on have changed meanwhile; log in again"));
        };
        if tokens.by_id.contains_key(&token.id) {
            return Err(Refusal::Exists { what: "access token".into(), name: token.name.clone() });
        }
        tokens.projects.extend(self.list_for_scope(&token.scope)?);
        tokens.by_id.retain(|_, held| held.login.is_none() || !held.has_expired(at));
        // Ids are v7 UUIDs, which sort by time, so the oldest ones go.
        let is_own = |held: &&AccessToken| held.login.as_ref().is_some_and(|other| other.subject == login.subject);
        let mut oldest = Vec::from_iter(logins(tokens).filter(is_own).map(|held| held.id));
        oldest.truncate((oldest.len() + 1).saturating_sub(LOGINS_PER_PERSON_MAX));
        if logins(tokens).count() - oldest.len() >= LOGINS_MAX {
            return Err(conflict(format!(
                "the deployment has its maximum of {LOGINS_MAX} logins; wait until some expire, or ask an admin to revoke some"
            )));
        }
        self.end_logins(tokens, &oldest);
        tokens.by_id.insert(token.id, token.clone());
        let message = format!(
            "{} (subject {}, group {}) has logged in. The login has the role {}{}, {}{}",
            token.name,
            login.subject,
            login.group,
            token.role,
            self.scope_in_words(&token.scope),
            expiry(token.expires_at),
            if oldest.is_empty() { "" } else { ". The person's oldest login has ended" },
        );
        Ok((EventKind::LoggedIn, message))
    }

    fn end_logins(&mut self, tokens: &mut Tokens, ids: &[AccessTokenId]) {
        for id in ids {
            // A token that exists may always revoke itself.
            let _gone_already = self.revoke(tokens, *id, *id);
        }
    }
}

/// Whether the token is a login whose group still has the token's role and scope.
fn allows(sso: &Sso, token: &AccessToken) -> bool {
    let Some(grant) = token.login.as_ref().and_then(|login| sso.groups.get(&login.group)) else { return false };
    grant.role == token.role
        && match &token.scope {
            Scope::Deployment => grant.projects.is_empty(),
            Scope::Project { name, .. } => grant.projects.contains(name),
            Scope::Cluster { .. } => false,
        }
}

fn logins(tokens: &Tokens) -> impl Iterator<Item = &AccessToken> {
    tokens.by_id.values().filter(|token| token.login.is_some())
}

/// Only who enables the provider knows its secret.
fn known_to_asker(provider: &Provider, change: &SsoChange) -> Vec<Fingerprint> {
    match change {
        SsoChange::Enable { .. } => provider.secrets().map(Fingerprint::of).collect(),
        SsoChange::Map { .. } => vec![Fingerprint::of(&provider.stamp)],
        SsoChange::Disable | SsoChange::Unmap { .. } => Vec::new(),
    }
}
