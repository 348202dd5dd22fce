//! Selects the events that a reader asks for and may see.

use pgstead_types::access::audit::Requester;
use pgstead_types::access::tokens::Scope;
use pgstead_types::record::{EventRecord, Record};
use pgstead_types::{AccessTokenId, ClusterId};
use std::collections::BTreeSet;

const KINDS_MAX: usize = 100;
const KIND_BYTES_MAX: usize = 64;

/// A reader's scope, and the conditions that it has named. An event must meet all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    /// The scope of the whole deployment has all events that belong to no cluster. A project has those about its tokens and quotas.
    pub scope: Scope,
    /// A cluster's name or id. A name also matches the clusters that had it before a rollback or a deletion.
    pub cluster: Option<String>,
    /// The name or id of the token that caused the event.
    pub by: Option<String>,
    /// Empty for all kinds.
    pub kinds: BTreeSet<String>,
}

impl EventFilter {
    /// All events of a scope.
    pub fn of(scope: Scope) -> Self {
        Self { scope, cluster: None, by: None, kinds: BTreeSet::new() }
    }

    /// Looks the names up once, for many events.
    pub(crate) fn at(&self, record: &Record) -> Matcher<'_> {
        let id_of = |asked: &str| asked.parse().ok().or_else(|| record.cluster_named(asked).map(|held| held.id));
        let (cluster_id, by_id) =
            (self.cluster.as_deref().and_then(id_of), self.by.as_deref().and_then(|by| by.parse().ok()));
        // A project may have gained a cluster since the reader took its scope. With that older scope, the cursor would pass the cluster's
        // first events.
        let scopes = || record.tokens.by_id.values().map(|token| &token.scope);
        let current = self.scope.project().and_then(|name| scopes().find(|scope| scope.project() == Some(name)));
        let project_since = self.scope.project().and_then(|name| record.tokens.projects.get(name)?.first_event);
        Matcher { filter: self, scope: current.unwrap_or(&self.scope).clone(), cluster_id, by_id, project_since }
    }
}

pub(crate) struct Matcher<'a> {
    filter: &'a EventFilter,
    scope: Scope,
    /// The id that the reader gave, or the id of the cluster that has the name now.
    cluster_id: Option<ClusterId>,
    by_id: Option<AccessTokenId>,
    /// The first event of the scope's project. An earlier project may have had the same name.
    project_since: Option<u64>,
}

impl Matcher<'_> {
    fn sees(&self, cluster: Option<ClusterId>) -> bool {
        let scope = &self.scope;
        cluster.map_or_else(|| *scope == Scope::Deployment, |cluster| scope.contains(cluster))
    }

    fn is_of_own_project(&self, event: &EventRecord) -> bool {
        let project = event.data.as_ref().and_then(|data| data.project.as_deref());
        project.is_some() && project == self.scope.project() && Some(event.sequence) >= self.project_since
    }

    fn is_of_cluster(&self, event: &EventRecord) -> bool {
        let (asked, has_id) = (&self.filter.cluster, event.cluster.is_some() && event.cluster == self.cluster_id);
        self.sees(event.cluster) && (asked.is_none() || has_id || event.cluster_name == *asked)
    }

    pub(crate) fn wants(&self, event: &EventRecord) -> bool {
        let EventFilter { by: asked, kinds, .. } = self.filter;
        let is_sender =
            |by: &Requester| Some(&by.name) == asked.as_ref() || by.token.is_some() && by.token == self.by_id;
        (self.is_of_cluster(event) || self.filter.cluster.is_none() && self.is_of_own_project(event))
            && (kinds.is_empty() || kinds.contains(event.kind.as_str()))
            && (asked.is_none() || event.by.as_ref().is_some_and(is_sender))
    }

    /// A cluster outside the scope counts as unknown.
    pub(crate) fn knows_cluster(&self, record: &Record) -> bool {
        self.cluster_id.is_some() && self.sees(self.cluster_id)
            || record.events.iter().any(|event| self.is_of_cluster(event))
    }
}

/// Parses kinds of events that are separated by commas. It checks only their form, because a newer node may record further kinds.
pub fn parse_kinds(text: &str) -> Result<BTreeSet<String>, String> {
    let mut kinds = BTreeSet::new();
    for kind in text.split(',') {
        let is_plain = kind.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
        if kind.is_empty() || kind.len() > KIND_BYTES_MAX || !is_plain {
            let shown: String = kind.chars().take(KIND_BYTES_MAX).collect();
            return Err(format!(
                "{shown:?} is not a kind of event; expected a list such as finding_raised,backup_ended"
            ));
        }
        kinds.insert(kind.to_string());
        if kinds.len() > KINDS_MAX {
            return Err(format!("the list has more than {KINDS_MAX} kinds; leave it out to get all kinds"));
        }
    }
    Ok(kinds)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn kinds_are_a_list_of_plain_words() {
        assert_eq!(parse_kinds("b_2,a,a").unwrap(), BTreeSet::from(["a".to_string(), "b_2".to_string()]));
        let many: Vec<String> = (0..=KINDS_MAX).map(|n| format!("k{n}")).collect();
        for bad in ["", "a,", "a, b", "Leader", "a\nb", "x".repeat(65).as_str(), many.join(",").as_str()] {
            parse_kinds(bad).unwrap_err();
        }
    }

    proptest! {
        #[test]
        fn any_text_is_refused_or_parsed_into_its_own_words(text in "[a-c_,Xé \n]{0,12}") {
            if let Ok(kinds) = parse_kinds(&text) {
                let words: BTreeSet<String> = text.split(',').map(String::from).collect();
                prop_assert_eq!(kinds, words);
            }
        }
    }
}
