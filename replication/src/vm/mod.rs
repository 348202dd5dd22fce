//! MicroVMs. pgstead is the guest's init, and runs the member's [`Instance`](crate::Instance) there. The daemon reaches it through
//! [`AnyInstance`], which stands for an instance in any runtime. See `docs/decisions/0122-microvms.md`.
//!
//! `wire` has the messages. `host/` starts, fences and asks a guest, and `guest/` answers. `methods` lists the methods of `Instance` that
//! cross between them, and generates both ends. The guest is not trusted: the record, promises and leases stay on the host.

mod any_data;
mod any_instance;
mod disk_state;
mod guest;
mod host;
mod methods;
mod unanswered;
mod wire;

pub use any_data::AnyBackupSession;
pub use any_instance::AnyInstance;
pub use guest::init::guest_main;
pub use host::boot_files::{check_host, remove_unused_roots};
