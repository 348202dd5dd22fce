//! The host's side of a microVM. Each module uses only those before it: `monitor`, `boot_files`, `link`, `data_disk`, `superuser_socket`,
//! `files`, `last_words`, `machine`, `observe`.

pub mod boot_files;
mod data_disk;
pub mod files;
mod last_words;
pub mod link;
pub mod machine;
mod monitor;
mod observe;
mod superuser_socket;
