//! Moves a link through its states. The writer changes in one entry, after the other side has received everything.

use crate::codes::EventKind;
use crate::ids::ClusterId;
use crate::links::{LINKS_MAX, Link, LinkChange, LinkEnd, LinkState, Publication, Purpose, Side, Verified};
use crate::record::refusal::{conflict, not_found};
use crate::record::{Lifecycle, MOVING, NewCluster, Record, Refusal};
use crate::server_address::ServerAddress;
use crate::time::WallTime;

/// The record keeps this many names of differing tables.
const DIFFERING_MAX: usize = 10;

impl Record {
    pub fn links_of(&self, cluster: ClusterId) -> impl Iterator<Item = &Link> {
        self.links.values().filter(move |link| link.clusters().any(|end| end == cluster))
    }

    /// Refuses to replace a cluster that has a link. The link would stay with the replaced cluster.
    pub fn check_no_links(&self, cluster: ClusterId) -> Result<(), Refusal> {
        match self.links_of(cluster).next() {
            None => Ok(()),
            Some(Link { name, .. }) => Err(conflict(format!(
                "the cluster has the link {name}, which cannot move to another copy of the data; run `pgstead link \
                 remove {name}` first"
            ))),
        }
    }

    /// Refuses an operator's removal of a link that an upgrade or its undo relies on. The removal would lift their fence.
    pub fn check_link_is_unused(&self, link: &Link) -> Result<(), Refusal> {
        let is_used = match (link.purpose, link.state) {
            (_, LinkState::Removing { .. }) => false,
            (Purpose::WayBack, state) => {
                link.writer == Side::To || matches!(state, LinkState::Preparing { .. } | LinkState::Fenced { .. })
            }
            (purpose, _) => purpose == Purpose::Upgrade,
        };
        match is_used {
            true => Err(conflict(format!("link {} belongs to a running upgrade or undo, and ends with it", link.name))),
            false => Ok(()),
        }
    }

    /// The name of the cluster on one side of a link, or the hosts of the server.
    pub fn name_of_side(&self, link: &Link, side: Side) -> String {
        match (side, &link.from) {
            (Side::From, LinkEnd::Server(address)) => address.to_string(),
            _ => {
                let cluster = link.cluster_on(side).and_then(|id| self.clusters.get(&id));
                cluster.map_or_else(|| "a deleted cluster".to_string(), |cluster| cluster.spec.name.clone())
            }
        }
    }

    pub fn has_deleted_side(&self, link: &Link) -> bool {
        // A kept cluster is started only after the way back has been published.
        let may_be_kept = link.purpose == Purpose::WayBack && link.state == LinkState::Publishing;
        let is_there = |held: &crate::record::ClusterRecord| {
            held.lifecycle == Lifecycle::Active || (may_be_kept && held.is_kept_by_upgrade())
        };
        !link.clusters().all(|id| self.clusters.get(&id).is_some_and(is_there))
    }

    pub(super) fn import_by_link(&mut self, at: WallTime, cluster: &NewCluster, link: &Link) -> Result<(), Refusal> {
        self.check_new_link(link)?;
        cluster.spec.check_not_in_vm("an import")?;
        self.create_cluster(at, cluster, None)?;
        self.add_link(at, link);
        Ok(())
    }

    pub(crate) fn change_link(&mut self, at: WallTime, change: &LinkChange) -> Result<(), Refusal> {
        if let LinkChange::Create(link) = change {
            self.check_new_link(link)?;
            self.check_sides(link)?;
            self.add_link(at, link);
            return Ok(());
        }
        let before = self.links.get(&change.link()).cloned().ok_or_else(|| not_found("link", change.link()))?;
        let Some(mut link) = self.changed_link(at, before.clone(), change)? else {
            self.links.remove(&before.id);
            self.note(at, EventKind::LinkRemoved, format!("link {} was removed", before.name), Some(before.to), None);
            return Ok(());
        };
        if link.state != before.state {
            link.revision += 1;
            let (name, state, writer) = (&link.name, link.state.as_str(), self.name_of_side(&link, link.writer));
            let message = match (link.state, &link.failure) {
                (LinkState::Opening, None) => format!("link {name} moves the writes to {writer}"),
                (LinkState::Opening, Some(_)) => format!("link {name} abandons its cutover; {writer} keeps the writes"),
                _ => format!("link {name} is {state}"),
            };
            self.note(at, EventKind::LinkChanged, message, Some(link.to), None);
        } else if link.from != before.from {
            self.note(
                at,
                EventKind::LinkChanged,
                format!("link {} has a new login for its source", link.name),
                Some(link.to),
                None,
            );
        }
        self.links.insert(link.id, link);
        Ok(())
    }

    pub(super) fn check_new_link(&self, link: &Link) -> Result<(), Refusal> {
        if !self.has_format(MOVING) {
            return Err(conflict("links need this version of pgstead on every host"));
        }
        if self.links.values().any(|held| held.id == link.id || held.name == link.name) {
            return Err(Refusal::Exists { what: "link".into(), name: link.name.clone() });
        }
        if self.links.len() >= LINKS_MAX {
            return Err(conflict(format!("the deployment has its maximum of {LINKS_MAX} links; remove some")));
        }
        Ok(())
    }

    fn check_sides(&self, link: &Link) -> Result<(), Refusal> {
        if link.from == LinkEnd::Cluster(link.to) {
            return Err(conflict("a link needs two different clusters"));
        }
        for id in link.clusters() {
            let cluster = self.clusters.get(&id).ok_or_else(|| not_found("cluster", id))?;
            cluster.check_active()?;
            cluster.spec.check_not_in_vm("a link")?;
            if link.purpose.copies() {
                self.check_can_be_replaced(cluster)?;
            }
        }
        Ok(())
    }

    pub(super) fn add_link(&mut self, at: WallTime, link: &Link) {
        let [from, to] = Side::BOTH.map(|side| self.name_of_side(link, side));
        self.note(
            at,
            EventKind::LinkCreated,
            format!("link {} replicates from {from} to {to}", link.name),
            Some(link.to),
            None,
        );
        self.links.insert(link.id, link.clone());
    }

    /// `None` if the link leaves the record.
    fn changed_link(&self, at: WallTime, link: Link, change: &LinkChange) -> Result<Option<Link>, Refusal> {
        use LinkState::{Fenced, Following, Opening, Preparing, Promoted, Published, Removing, Subscribing};
        let moves = link.purpose.moves();
        Ok(Some(match (change, link.state) {
            (LinkChange::Advance { revision, .. } | LinkChange::Fail { revision, .. }, _)
                if *revision != link.revision =>
            {
                return Err(conflict(format!("link {} has changed meanwhile", link.name)));
            }
            (LinkChange::Advance { .. }, Removing { .. }) => return Ok(None),
            (LinkChange::Advance { published, .. }, _) => advanced(link, published.as_ref())?,
            (LinkChange::Fail { why, .. }, Preparing { .. } | Fenced { .. }) => {
                Link { state: Opening, failure: Some(why.clone()), ..link }
            }
            (LinkChange::Fail { why, .. }, _) => Link { failure: Some(why.clone()), ..link },
            (LinkChange::Subscribe { after, .. }, Published) => {
                if after.is_some() && *after < link.slot_position {
                    return Err(conflict("the copy ends before the link's slots begin, so commits would be missing"));
                }
                Link { state: Subscribing { after: *after }, ..link }
            }
            (LinkChange::Promote { way_back, .. }, Following) if moves => {
                Link { state: Preparing { way_back: *way_back }, failure: None, ..link }
            }
            // A lost source cannot be reopened, so an abandoned promotion stays in `Opening`.
            (LinkChange::ForcePromote { .. }, Following | Opening)
                if link.purpose == Purpose::Import && link.writer == Side::From =>
            {
                Link { state: Opening, writer: Side::To, streams: false, was_forced: true, failure: None, ..link }
            }
            (LinkChange::HandBack { .. }, Promoted) if link.streams => {
                Link { state: Preparing { way_back: true }, failure: None, ..link }
            }
            (LinkChange::HandBack { .. }, Promoted) => {
                return Err(conflict("the promotion kept no way back, so the source lacks the writes since then"));
            }
            (LinkChange::ChangeSource { address, .. }, _) => {
                let is_same = |old: &ServerAddress| {
                    (&old.user, &old.database) == (&address.user, &address.database)
                        && old.hosts.iter().any(|host| address.hosts.contains(host))
                };
                if !link.server().is_some_and(is_same) {
                    return Err(conflict(
                        "the cluster has another source; a new address must keep the user, the database and one host",
                    ));
                }
                Link { from: LinkEnd::Server(address.clone()), failure: None, ..link }
            }
            (LinkChange::NoteVerified { differing, .. }, _) => {
                let differing = differing.iter().take(DIFFERING_MAX).cloned().collect();
                Link { verified: Some(Verified { at, differing }), ..link }
            }
            (LinkChange::Remove { .. } | LinkChange::ForceRemove { .. }, _) => {
                self.check_removal(&link)?;
                Link {
                    state: Removing { forced: matches!(change, LinkChange::ForceRemove { .. }) },
                    failure: None,
                    ..link
                }
            }
            _ => return Err(wrong_state(&link)),
        }))
    }

    fn check_removal(&self, link: &Link) -> Result<(), Refusal> {
        if link.purpose != Purpose::Import || link.writer == Side::To || self.has_deleted_side(link) {
            return Ok(());
        }
        let name = self.name_of_side(link, Side::To);
        Err(conflict(format!(
            "cluster {name} is not promoted, and is of no use without its link; run `pgstead cluster promote {name}`, \
             or end the import with `pgstead cluster delete {name}`"
        )))
    }
}

fn advanced(link: Link, published: Option<&Publication>) -> Result<Link, Refusal> {
    use LinkState::{Copying, Fenced, Following, Opening, Preparing, Promoted, Published, Publishing, Subscribing};
    Ok(match (link.state, published) {
        (Publishing, Some(Publication { databases, slot_position })) => Link {
            state: if link.purpose.copies() { Subscribing { after: None } } else { Published },
            databases: databases.clone(),
            slot_position: Some(*slot_position),
            failure: None,
            ..link
        },
        (Subscribing { .. }, _) => Link { state: Copying, failure: None, ..link },
        (Copying, _) => Link { state: Following, ..link },
        (Preparing { way_back }, _) => Link { state: Fenced { way_back }, ..link },
        (Fenced { way_back }, _) => Link { state: Opening, writer: link.writer.other(), streams: way_back, ..link },
        (Opening, _) => Link { state: if link.writer == Side::To { Promoted } else { Following }, ..link },
        _ => return Err(wrong_state(&link)),
    })
}

fn wrong_state(link: &Link) -> Refusal {
    let (name, state) = (&link.name, link.state.as_str());
    conflict(format!("link {name} cannot do that while it is {state}; see `pgstead link show {name}`"))
}
