//! Examines and prepares the foreign Postgres server that a physical import copies. The copy itself is an ordinary member's work.

mod facts;
mod host_states;
mod node_trial;
mod sample_order;
mod source_objects;

pub use facts::{SETTINGS, read_facts};
pub use host_states::{has_standby_signal, observe_hosts};
pub use node_trial::NodeTrial;
pub use source_objects::{drop_roles, drop_slot, ensure_roles};
