//! Links, logical imports and verifications. The controller does their SQL itself, over the members' port.

mod import;
pub mod on_member;
mod service;
pub mod sides;
mod verify;
