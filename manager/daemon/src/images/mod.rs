//! Brings images onto this node: from a registry or an upload on the controller, and from other nodes everywhere else.
//! `pgstead-images` has the store and the formats. Without an image, only one task runs here, and it sleeps.

mod adding;
mod disk;
mod distribution;
mod fetching;
mod handle;
mod inspection;
pub mod installation;
mod jobs;
mod serving;
mod sweeping;
mod uploads;

pub use adding::Source;
pub use distribution::Distribution;
pub use handle::Images;
pub use serving::{LayerRequest, PATH};
