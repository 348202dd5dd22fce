//! Adds, rotates, replays and removes webhooks, and saves their progress.

use crate::access::tokens::Role;
use crate::codes::EventKind;
use crate::finding::Finding;
use crate::ids::{AccessTokenId, WebhookId};
use crate::record::refusal::{conflict, not_found};
use crate::record::{CONSOLE, Record, Refusal};
use crate::time::WallTime;
use crate::webhooks::destination::OwnHosts;
use crate::webhooks::findings::finding;
use crate::webhooks::recorded::{NewWebhook, OVERLAP, PreviousSecret, Progress, WEBHOOKS_MAX, Webhook, WebhookChange};
use std::collections::BTreeSet;

impl Record {
    /// The webhooks that a token may list and change: those of the tokens that it may revoke.
    pub fn webhooks_managed_by(&self, by: AccessTokenId) -> Vec<&Webhook> {
        let tokens = self.access_tokens();
        let makers: BTreeSet<AccessTokenId> = tokens.managed_by(by).into_iter().map(|token| token.id).collect();
        self.webhooks.values().filter(|webhook| makers.contains(&webhook.token)).collect()
    }

    pub fn webhook_findings(&self, now: WallTime) -> Vec<Finding> {
        self.webhooks.values().filter_map(|webhook| finding(webhook, &self.access_tokens(), now)).collect()
    }

    /// The `host` of every node, edge and witness: a name or an IP address.
    pub fn host_names(&self) -> impl Iterator<Item = &str> {
        let edges = self.network.edges.values().map(|edge| edge.host.as_str());
        self.nodes
            .values()
            .map(|node| node.host.as_str())
            .chain(edges)
            .chain(self.witness.iter().map(|witness| witness.host.as_str()))
    }

    /// The deployment's ports, and its addresses as far as they need no DNS.
    pub fn own_hosts(&self) -> OwnHosts {
        let network = &self.network;
        let shared = network.addresses.values().map(|shared| shared.address);
        let shared = shared.chain(self.nodes.values().filter_map(|node| node.client_address));
        let addresses = self.host_names().filter_map(|host| host.parse().ok()).chain(shared).collect();
        let daemons = self.nodes.values().map(|node| node.port).chain(network.edges.values().map(|edge| edge.port));
        let single: BTreeSet<u16> = daemons
            .chain(self.witness.iter().map(|witness| witness.port))
            .chain(network.shared_port)
            .chain(network.balancer_ports())
            .chain(network.replays.values().map(|replay| replay.port))
            .collect();
        let clusters = self.port_ranges().into_iter().map(|range| range.ports());
        OwnHosts { addresses, ports: single.into_iter().map(|port| port..=port).chain(clusters).collect() }
    }

    pub(super) fn change_webhooks(&mut self, at: WallTime, change: &WebhookChange) -> Result<(), Refusal> {
        if !self.has_format(CONSOLE) {
            return Err(conflict("webhooks need this version of pgstead on every host"));
        }
        let (kind, message) = match change {
            WebhookChange::Add(new) => return self.add_webhook(at, new),
            WebhookChange::Rotate { id, secret, url, by } => {
                let is_admin = self.role_of(*by)? == Role::Admin;
                let webhook = self.managed_webhook(*id, *by)?;
                // Otherwise a token could send another token's events to itself, and keep them after its own revocation.
                if url.is_some() && webhook.token != *by && !is_admin {
                    return Err(conflict("only the token that added a webhook, or an admin, can change its URL"));
                }
                let old = std::mem::replace(&mut webhook.secret, secret.clone());
                webhook.previous = Some(PreviousSecret { secret: old, until: at.plus(OVERLAP) });
                let mut message = format!("webhook {} has a new secret", webhook.name);
                if let Some(url) = url {
                    webhook.url = url.clone();
                    begin_round(webhook);
                    message = format!("{message}, and a new URL at {}", webhook.origin());
                }
                (EventKind::WebhookRotated, message)
            }
            WebhookChange::Replay { id, next, by } => {
                let end = self.next_event;
                let webhook = self.managed_webhook(*id, *by)?;
                begin_round(webhook);
                webhook.progress.next = next.unwrap_or(webhook.progress.next).min(end);
                (
                    EventKind::WebhookReplayed,
                    format!("webhook {} continues with event {}", webhook.name, webhook.progress.next),
                )
            }
            WebhookChange::Remove { id, by } => {
                let message = format!("webhook {} was removed", self.managed_webhook(*id, *by)?.name);
                self.webhooks.remove(id);
                (EventKind::WebhookRemoved, message)
            }
            WebhookChange::Disable { id, progress } => {
                let webhook = self.save_progress(*id, progress).ok_or_else(|| conflict("the webhook has changed"))?;
                webhook.disabled = true;
                (
                    EventKind::WebhookDisabled,
                    format!("webhook {} was disabled, because its receiver answered 410", webhook.name),
                )
            }
            WebhookChange::SaveProgress(all) => {
                for (id, progress) in all {
                    self.save_progress(*id, progress);
                }
                return Ok(());
            }
        };
        self.note(at, kind, message, None, None);
        Ok(())
    }

    fn add_webhook(&mut self, at: WallTime, new: &NewWebhook) -> Result<(), Refusal> {
        let NewWebhook { id, name, url, private, kinds, cluster, secret, by } = new.clone();
        if self.role_of(by)? < Role::Admin && private {
            return Err(conflict("only an admin can allow a webhook to reach private addresses"));
        }
        if self.webhooks.values().any(|held| held.id == id || held.name == name) {
            return Err(Refusal::Exists { what: "webhook".into(), name });
        }
        if self.webhooks.len() >= WEBHOOKS_MAX {
            return Err(conflict(format!("the deployment has its maximum of {WEBHOOKS_MAX} webhooks; remove some")));
        }
        let mut webhook = Webhook {
            id,
            name,
            url,
            private,
            kinds,
            cluster,
            secret,
            previous: None,
            token: by,
            created_at: at,
            disabled: false,
            progress: Progress::default(),
        };
        let message = format!("webhook {} was added, and sends to {}", webhook.name, webhook.origin());
        self.note(at, EventKind::WebhookAdded, message, None, None);
        webhook.progress.next = self.next_event;
        self.webhooks.insert(id, webhook);
        Ok(())
    }

    /// Returns the webhook if the progress was taken. A late entry must not undo a replay.
    fn save_progress(&mut self, id: WebhookId, progress: &Progress) -> Option<&mut Webhook> {
        let webhook = self.webhooks.get_mut(&id)?;
        if webhook.disabled || webhook.progress.round != progress.round || webhook.progress.next > progress.next {
            return None;
        }
        webhook.progress = progress.clone();
        Some(webhook)
    }

    fn role_of(&self, token: AccessTokenId) -> Result<Role, Refusal> {
        let role = self.access_tokens().by_id.get(&token).map(|held| held.role);
        role.ok_or_else(|| conflict("the token of this request was revoked meanwhile"))
    }

    fn managed_webhook(&mut self, id: WebhookId, by: AccessTokenId) -> Result<&mut Webhook, Refusal> {
        let is_managed = self.webhooks_managed_by(by).iter().any(|webhook| webhook.id == id);
        self.webhooks.get_mut(&id).filter(|_| is_managed).ok_or_else(|| not_found("webhook", id))
    }

    /// Removes the webhooks whose token has left the record.
    pub(super) fn remove_webhooks_without_token(&mut self, at: WallTime) {
        if self.webhooks.is_empty() {
            return;
        }
        let tokens: BTreeSet<AccessTokenId> = self.access_tokens().by_id.keys().copied().collect();
        for (id, webhook) in std::mem::take(&mut self.webhooks) {
            if tokens.contains(&webhook.token) {
                self.webhooks.insert(id, webhook);
            } else {
                self.note(
                    at,
                    EventKind::WebhookRemoved,
                    format!("webhook {} was removed with its token", webhook.name),
                    None,
                    None,
                );
            }
        }
    }
}

/// Makes the controller start the deliveries again, without waiting for its next retry.
fn begin_round(webhook: &mut Webhook) {
    webhook.disabled = false;
    webhook.progress.round = webhook.progress.round.wrapping_add(1);
    webhook.progress.failing = None;
}
