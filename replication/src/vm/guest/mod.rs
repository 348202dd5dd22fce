//! The guest's side of a microVM. Each module uses only those before it: `network`, `devices`, `console`, `turns`, `files`, `answers`,
//! `server`, `init`.

mod answers;
mod console;
mod devices;
mod files;
pub mod init;
mod network;
mod server;
mod turns;
