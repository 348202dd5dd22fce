//! Sets up, checks, cuts over and removes a link, by SQL on both of its sides. Postgres' own workers move the rows.
//! Nothing here needs a superuser on a server outside the deployment.

mod carrier;
mod catalogs;
mod checks;
mod confined;
mod cutover;
mod definitions;
mod error;
mod fence;
mod large_objects;
mod logins;
mod marker;
mod materialized_views;
mod notes;
mod publication;
mod removal;
mod rewrites;
mod roles;
mod schema;
mod sequences;
mod session;
mod setup;
mod shape;
mod sides;
mod subscription;
mod survey;
mod suspension;
mod tables;
mod take_back;
mod unpublished;
mod verify;
mod watch;

pub use carrier::Carrier;
pub use error::LinkError;
pub use logins::{Login, admit, dismiss, md5_roles};
pub use schema::{DumpRequest, dump_schema};
pub use setup::SchemaSource;
pub use sides::Sides;
pub use survey::{Survey, check_source_is_closed, survey};
pub use tables::Table;
pub use verify::{Compared, compare_with_standby, tables_of_server};
