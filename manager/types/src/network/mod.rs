//! How clients and nodes reach each other across regions: the deployment's settings, the directory, and what is known of the lines.

pub mod addresses;
pub mod balancer;
pub mod certified;
pub mod directory;
pub mod directory_delta;
pub mod dns;
pub mod edges;
pub mod lines;
pub mod mesh;
pub mod name_index;
pub mod names;
pub mod ports;
pub mod replays;
pub mod settings;
pub mod witness;
