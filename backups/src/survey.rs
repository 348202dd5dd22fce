//! Looks at a place without a key, before a repository is created or opened there. It writes nothing.

use crate::bucket::s3::has_two_spellings;
use crate::error::{Error, Result};
use crate::format::{Copies, check_no_backups};
use crate::store::{Objects, Store};
use pgstead_types::RepositoryId;
use pgstead_types::backups::Location;
use std::collections::BTreeSet;

#[derive(Debug)]
pub struct Survey {
    /// With the spelling of the prefix under which the repository is, or a new one should be.
    pub location: Location,
    /// `None` for a place without a repository.
    pub found: Option<Found>,
}

#[derive(Clone, Copy, Debug)]
pub struct Found {
    pub id: RepositoryId,
    pub encrypted: bool,
    pub clusters: usize,
}

pub fn survey(location: &Location) -> Result<Survey> {
    let encoded = Location { literal_prefix: false, ..location.clone() };
    if !has_two_spellings(location) {
        return Ok(Survey { found: look(&encoded)?, location: encoded });
    }
    // The spelling of version 0.2.0 comes first, so that a URL keeps its meaning. A bucket's policy may allow only the other one.
    match look(&encoded) {
        Ok(None) | Err(Error::Denied { .. }) => {
            let literal = Location { literal_prefix: true, ..encoded };
            Ok(Survey { found: look(&literal)?, location: literal })
        }
        found => Ok(Survey { found: found?, location: encoded }),
    }
}

fn look(location: &Location) -> Result<Option<Found>> {
    let store = match Objects::open(location) {
        Err(Error::NotTheOne) => return Ok(None),
        store => store?,
    };
    let copies = Copies::read(&store)?;
    let Some(format) = copies.parsed().first().copied() else { return check_no_backups(&store).map(|()| None) };
    let names = store.list("names", "")?;
    let clusters: BTreeSet<_> = names.keys().filter_map(|name| Some(name.split_once('.')?.0)).collect();
    Ok(Some(Found { id: format.id, encrypted: format.encrypted, clusters: clusters.len() }))
}
