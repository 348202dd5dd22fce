//! Lets serde read and write the record's events as plain values. In memory, all copies of the record share each event.

use super::state::operations::EventRecord;
use serde::{Deserialize, Deserializer, Serializer};
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) fn serialize<S: Serializer>(events: &VecDeque<Arc<EventRecord>>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(events.iter().map(|event| &**event))
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<VecDeque<Arc<EventRecord>>, D::Error> {
    Ok(Vec::<EventRecord>::deserialize(from)?.into_iter().map(Arc::new).collect())
}
