//! Access tokens of the fake node.

use super::Fake;
use crate::access::AccessService;
use crate::backend::{Backend, Rejected};
use crate::rate_limits::RateLimits;
use async_trait::async_trait;
use pgstead_types::access::tokens::{AccessChange, AccessToken, FOUNDING, Presented, Role, Scope, token_text};
use pgstead_types::projects::ProjectChange;
use pgstead_types::record::{CONSOLE, Command, EventRecord, Record};
use pgstead_types::{AccessTokenId, EventKind, NodeId, Secret, WallTime};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

impl Fake {
    /// Undoes all changes of the record since `earlier`.
    pub fn reset_to(&self, earlier: &Arc<Record>) {
        *self.record.lock().expect("no test panics while it holds the record") = Arc::clone(earlier);
    }

    fn begin_projects_format(&self) {
        if !self.record().has_format(CONSOLE) {
            self.apply(&Command::BeginConsole { at: WallTime(0) }).expect("a format can always begin");
        }
    }

    /// Records a child of the token `admin`, and returns its text.
    pub fn add_token(&self, name: &str, role: Role, scope: Scope, expires_at: Option<WallTime>) -> String {
        if scope.project().is_some() {
            self.begin_projects_format();
        }
        let id = AccessTokenId::from_uuid(Uuid::now_v7());
        let text = token_text(id, &self.random_secret());
        let token = AccessToken {
            id,
            name: name.to_string(),
            role,
            scope,
            secret_sha256: Presented::of(text.expose()).sha256,
            created_at: WallTime(0),
            expires_at,
            parents: BTreeSet::new(),
            recovered_on: None,
            login: None,
        };
        let change = AccessChange::Create { token, by: FOUNDING };
        self.apply(&Command::Access { at: WallTime(0), change }).expect("the name is free");
        text.expose().to_string()
    }
}

#[async_trait]
impl AccessService for Fake {
    fn random_secret(&self) -> Secret {
        Secret::new(Presented::of(&Uuid::now_v7().to_string()).sha256)
    }
    /// The nodes that the observations call unreachable do not confirm.
    async fn change_tokens(&self, change: AccessChange) -> Result<Vec<NodeId>, Rejected> {
        if matches!(&change, AccessChange::Create { token, .. } if token.scope.project().is_some()) {
            self.begin_projects_format();
        }
        self.apply(&Command::Access { at: WallTime::now(), change })?;
        let state = self.state();
        let nodes = state.observed.iter().flat_map(|observed| &observed.nodes);
        Ok(nodes.filter(|(_, seen)| !seen.reachable).map(|(node, _)| *node).collect())
    }
    async fn change_project(&self, change: ProjectChange) -> Result<(), Rejected> {
        self.begin_projects_format();
        let command = Command::Project { at: WallTime::now(), change };
        if let Some((form, what)) = command.format_needed() {
            self.require_format(form, what).await?;
        }
        self.apply(&command)?;
        Ok(())
    }
    fn provider(&self) -> &dyn crate::sso::ProviderService {
        self
    }
    fn rate_limits(&self) -> Option<RateLimits> {
        self.state().rate_limits
    }
    async fn passwords_read(&self, tokens: &BTreeSet<AccessTokenId>) -> Vec<EventRecord> {
        let record = self.record();
        let reads = record.events.iter().filter(|event| event.kind == EventKind::PasswordRead);
        reads
            .filter(|event| event.by.as_ref().and_then(|by| by.token).is_some_and(|id| tokens.contains(&id)))
            .map(|event| EventRecord::clone(event))
            .collect()
    }
}
