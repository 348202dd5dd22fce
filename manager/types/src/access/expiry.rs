//! The finding for access tokens that expire soon.

use super::tokens::{AccessToken, Scope, Tokens};
use crate::codes::FindingCode;
use crate::finding::Finding;
use crate::ids::ClusterId;
use crate::time::WallTime;
use std::time::Duration;

/// Long enough to outlast a holiday.
const NOTICE: Duration = Duration::from_secs(14 * 24 * 3600);

/// One finding of the deployment for each token, and one for each cluster in its scope, where the cluster's own tokens can see it.
pub fn findings(tokens: &Tokens, now: WallTime) -> Vec<Finding> {
    let mut all = Vec::new();
    for token in tokens.by_id.values() {
        let Some(finding) = expiring(token, now) else { continue };
        if let Scope::Cluster { ids } = &token.scope {
            all.extend(ids.iter().map(|id| finding.clone().on_cluster(*id)));
        }
        all.push(finding);
    }
    all
}

/// One more finding for each token of a project, on the project's oldest cluster, where the project's own tokens can see it.
pub fn findings_in_projects(tokens: &Tokens, now: WallTime, exists: impl Fn(ClusterId) -> bool) -> Vec<Finding> {
    let of_token = |token: &AccessToken| {
        let Scope::Project { clusters, .. } = &token.scope else { return None };
        Some(expiring(token, now)?.on_cluster(clusters.iter().copied().find(|id| exists(*id))?))
    };
    tokens.by_id.values().filter_map(of_token).collect()
}

fn expiring(token: &AccessToken, now: WallTime) -> Option<Finding> {
    if token.login.is_some() {
        return None;
    }
    let end = token.expires_at.filter(|end| now < *end && *end <= now.plus(NOTICE))?;
    let text = format!(
        "access token {0} expires {end}. If it is still needed, run `pgstead access rotate {0}` with a token that lasts longer",
        token.name
    );
    // A token that was made for a few days is expected to expire.
    Some(match end <= token.created_at.plus(NOTICE) {
        true => Finding::info(FindingCode::TokenExpiring, text),
        false => Finding::warning(FindingCode::TokenExpiring, text),
    })
}
