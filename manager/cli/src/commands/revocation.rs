//! Finds everything that `pgstead access revoke` ends, and names it beforehand.

use super::dialog::type_the_name;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::AccessTokenView;
use pgstead_types::TokenId;
use pgstead_types::access::sso::recorded_name;
use pgstead_types::access::tokens::Role;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct Revocation {
    /// The token, and then its descendants.
    tokens: Vec<String>,
    join_tokens: Vec<TokenId>,
    webhooks: Vec<String>,
    /// Whether the token of the user's profile is among `tokens`.
    ends_own_token: bool,
}

pub(super) fn find<'a>(all: &'a [AccessTokenView], asked: &str) -> Option<&'a AccessTokenView> {
    let name = recorded_name(asked);
    all.iter().find(|token| token.name == name || asked.parse().ok() == Some(token.id))
}

impl Revocation {
    pub(super) async fn of(asked: &str, client: &Client) -> Result<Self, Failure> {
        let own = client.whoami().await?;
        if own.role < Role::Owner {
            let why = format!("revoking needs the role owner, and token {} has the role {}", own.name, own.role);
            return Err(Failure::new(Exit::Refused, format!("{why}; use another token")));
        }
        let all = client.access_tokens().await?;
        // The text is not repeated, because it may be a secret.
        let unknown = "no token that you manage has this name or id; `pgstead access list` shows them";
        let mut tokens = vec![find(&all, asked).ok_or_else(|| Failure::new(Exit::NotFound, unknown))?.name.clone()];
        let mut next = 0;
        while let Some(parent) = tokens.get(next).cloned() {
            for child in all.iter().filter(|token| token.parents.contains(&parent)) {
                if !tokens.contains(&child.name) {
                    tokens.push(child.name.clone());
                }
            }
            next += 1;
        }
        // Only an admin makes join tokens, and only an admin can revoke an admin.
        let mut join_tokens = if own.role == Role::Admin { client.join_tokens().await? } else { Vec::new() };
        join_tokens.retain(|one| one.made_by.as_ref().is_some_and(|maker| tokens.contains(maker)));
        let webhooks = match client.webhooks().await {
            Err(error) if error.code() == Some(pgstead_api::Code::NoSuchRoute) => Vec::new(),
            answer => answer?,
        };
        Ok(Self {
            join_tokens: join_tokens.iter().map(|one| one.id).collect(),
            webhooks: webhooks.into_iter().filter(|one| tokens.contains(&one.made_by)).map(|one| one.name).collect(),
            ends_own_token: tokens.contains(&own.name),
            tokens,
        })
    }

    pub(super) fn in_words(&self) -> String {
        let mut lines = vec![format!("These tokens end: {}", self.tokens.join(", "))];
        lines.extend(self.join_tokens.iter().map(|id| format!("This join token ends: {id}")));
        lines.extend(self.webhooks.iter().map(|name| format!("This webhook ends: {name}")));
        if self.ends_own_token {
            lines.push("The token of your own profile is among them.".to_string());
        }
        lines.join("\n")
    }

    /// A script that revokes a leaked token must not stop at a question, so descendants are only named without a terminal.
    pub(super) fn confirm(&self, name: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let text = format!("{}\nTo replace only the secret, run `pgstead access rotate {name}`.", self.in_words());
        match self.tokens.len() {
            _ if self.ends_own_token => type_the_name(name, &text, "revoking your own token with", screen),
            1 => Ok(()),
            _ if screen.asks => type_the_name(name, &text, "revoking", screen),
            _ => screen.note(&self.in_words()),
        }
    }
}
