//! Links, logical imports and verifications. The controller does their SQL itself, over the members' port.

mod drive;
mod import;
pub mod on_member;
mod service;
mod sides;
mod verify;
