//! Shared addresses: the gateway listens on them, and keeps them on a network device while it should serve them. An address expires
//! unless it is renewed, so a gateway that hangs or dies loses it (docs/decisions/0091).
//!
//! Start reading at `keeper`. `fitness` and `election` are pure.

mod arp;
mod board;
mod election;
mod fitness;
mod frames;
mod keeper;
mod keepers;
mod kernel;
pub mod netlink;
pub mod sockets;

pub use board::Board;
pub use fitness::Unfit;
pub use keepers::{Inputs, keep_all};
