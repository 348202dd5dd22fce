//! A link is a publication and a subscription of Postgres, which pgstead sets up, checks and removes.

mod recorded;
mod seen;

pub use recorded::{
    DATABASES_MAX, LINKS_MAX, Link, LinkChange, LinkEnd, LinkState, LinkedDatabase, Publication, Purpose, Side,
    TABLES_MAX, Verified,
};
pub use seen::{Job, JobDone, LinkSeen};
