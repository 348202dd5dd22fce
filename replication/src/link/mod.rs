//! Sets up, checks, cuts over and removes a link, by SQL on both of its sides. Postgres' own workers move the rows.
//! Nothing here needs a superuser on a server outside the deployment.

mod checks;
mod confined;
mod cutover;
mod error;
mod fence;
mod large_objects;
mod logins;
mod marker;
mod materialized_views;
mod notes;
mod publication;
mod removal;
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
mod verify;
mod watch;

pub use error::LinkError;
pub use logins::{Login, admit, dismiss};
pub use schema::{DumpRequest, dump_schema};
pub use setup::SchemaSource;
pub use sides::Sides;
pub use survey::{Survey, survey};
pub use tables::Table;
pub use verify::{Compared, compare_with_standby, tables_of_server};
