//! Describes a change of an access token for the audit: its role, scope and expiry, and the project that may read the event.

use crate::access::changed_value::ChangedValue;
use crate::access::tokens::{AccessChange, AccessToken, Scope, Tokens};
use crate::record::event_data::EventData;
use crate::record::{RIGHTS, Record};
use crate::text::shortened;
use std::collections::BTreeMap;

impl Record {
    /// The text and the fields of each event of a change. The record must still have the tokens from before the change.
    pub(super) fn token_events(&self, change: &AccessChange, after: &Tokens, text: String) -> Vec<(String, EventData)> {
        let id = match change {
            AccessChange::Create { token, .. } | AccessChange::LogIn { token, .. } => Some(token.id),
            AccessChange::Recover { token, .. } => Some(token.id),
            AccessChange::Rotate { id, .. } | AccessChange::Revoke { id, .. } => Some(*id),
            AccessChange::AddJoinToken { .. } | AccessChange::RevokeJoinToken { .. } | AccessChange::Sso { .. } => None,
        };
        let before = self.access_tokens();
        let [old, new] = [&*before, after].map(|tokens| id.and_then(|id| tokens.by_id.get(&id)));
        let Some(token) = new.or(old).filter(|_| self.has_format(RIGHTS)) else {
            return vec![(text, EventData::default())];
        };
        let project = self.project_of_token(token, &before);
        // Each project learns only the names of its own tokens.
        let mut ended: BTreeMap<Option<String>, Vec<String>> = BTreeMap::new();
        if new.is_none() {
            for descendant in before.family(token.id).iter().filter_map(|id| before.by_id.get(id)) {
                if descendant.id != token.id {
                    ended.entry(self.project_of_token(descendant, &before)).or_default().push(descendant.name.clone());
                }
            }
        }
        let descendants = ended.remove(&project).unwrap_or_default();
        let mut text = match old {
            Some(old) => {
                let has = if new.is_some() { "has" } else { "had" };
                format!("{text}. It {has} the role {}{}", old.role, self.scope_in_words(&old.scope))
            }
            None => text,
        };
        if !descendants.is_empty() {
            text = format!("{text}. These tokens end with it: {}", shortened(&descendants.join(", ")));
        }
        let changes = self.token_values(old, new);
        let data = EventData { changes, token: Some(token.name.clone()), descendants, project, ..EventData::default() };
        let of_others = ended.into_iter().map(|(project, descendants)| {
            let text = format!("these tokens were revoked with an ancestor: {}", shortened(&descendants.join(", ")));
            (text, EventData { descendants, project, ..EventData::default() })
        });
        std::iter::once((text, data)).chain(of_others).collect()
    }

    /// Lists unchanged values too: after a rotation, the caller holds a new secret with all of the token's rights.
    fn token_values(&self, before: Option<&AccessToken>, after: Option<&AccessToken>) -> Vec<ChangedValue> {
        let value = |name: &str, of: &dyn Fn(&AccessToken) -> String| ChangedValue {
            name: name.to_string(),
            before: before.map(of),
            after: after.map(of),
        };
        vec![
            value("role", &|token| token.role.to_string()),
            value("scope", &|token| self.name_of_scope(&token.scope)),
            value("expires_at", &|token| token.expires_at.map_or_else(|| "never".to_string(), |end| end.to_string())),
        ]
    }

    /// The project that has all of the token's scope. A token that has no cluster left counts for the project that made it.
    fn project_of_token(&self, token: &AccessToken, tokens: &Tokens) -> Option<String> {
        let Scope::Cluster { ids } = &token.scope else { return token.scope.project().map(str::to_string) };
        let mut projects = ids.iter().filter_map(|id| self.clusters.get(id)).map(|held| held.spec.project_name());
        let project = match projects.next() {
            Some(first) => projects.all(|other| other == first).then_some(first),
            None => token.parents.iter().find_map(|id| tokens.by_id.get(id)?.scope.project()),
        };
        project.map(str::to_string)
    }

    fn name_of_scope(&self, scope: &Scope) -> String {
        match scope {
            Scope::Deployment => "deployment".to_string(),
            Scope::Project { name, .. } => format!("project {name}"),
            Scope::Cluster { ids } => {
                let names = ids.iter().filter_map(|id| self.clusters.get(id)).map(|held| held.spec.name.as_str());
                match Vec::from_iter(names).join(", ") {
                    names if names.is_empty() => "no cluster".to_string(),
                    names => format!("cluster {names}"),
                }
            }
        }
    }

    /// The words that follow a token's role in an event.
    pub(super) fn scope_in_words(&self, scope: &Scope) -> String {
        match scope {
            _ if !self.has_format(RIGHTS) => String::new(),
            Scope::Deployment => " for the deployment".to_string(),
            Scope::Project { .. } | Scope::Cluster { .. } => format!(" for {}", self.name_of_scope(scope)),
        }
    }
}
