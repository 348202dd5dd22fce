//! Events on real nodes: the story of a lost host, and streams that miss nothing while daemons are killed.

mod lost_host;
mod stream;
mod through_kills;
