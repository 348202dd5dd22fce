//! What runs in processes of its own, tied to the runner by a pipe: `inject` holds a fault on a node, and `keeper` holds a throwaway
//! node, a directory or the user's command. Each undoes its work when the pipe ends, however the runner went.

mod breaks;
mod cut;
mod hidden_memory;
pub mod inject;
pub mod keeper;
pub mod lifeline;
pub mod long_lines;
pub mod order;
pub mod processes;
mod tracer;
pub mod tun;
