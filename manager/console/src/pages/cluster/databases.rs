//! A cluster's databases and roles. The lists ask the leader's Postgres, so the tab does not refresh, and skips a sleeping cluster.

use super::shell::{Shell, api_path};
use crate::buttons::Button;
use crate::visit::{Part, Visit};
use crate::widgets::{Card, empty, scrolling, units};
use axum::extract::Path;
use axum::response::Response;
use maud::{Markup, html};
use pgstead_api::view::{DatabaseView, Mode, RoleView};

/// The commands list all of them.
const ROWS_MAX: usize = 150;

pub(super) async fn page(visit: Visit, Path(name): Path<String>) -> Response {
    let shell = Shell::read(&visit, &name).await;
    let cluster = match &shell.cluster {
        Ok(cluster) => cluster,
        Err(unread) => return visit.show(shell.unread(&visit, "databases", unread)),
    };
    let (databases, roles) = if cluster.mode == Some(Mode::Asleep) {
        let asleep = || empty("The cluster sleeps, and this page does not wake it.", None);
        (asleep(), asleep())
    } else {
        let [of_databases, of_roles] = ["/databases", "/roles"].map(|resource| api_path(&name, resource, &[]));
        let (databases, roles) = tokio::join!(visit.get_patiently(&of_databases), visit.get_patiently(&of_roles));
        (listed(&databases, "database", database_table), listed(&roles, "role", role_table))
    };
    let content = html! {
        div.columns {
            div.stack { (Card::new("Databases").id("databases").aside(Button::NewDatabase.show(&visit, cluster)).body(databases)) }
            div.stack { (Card::new("Roles").id("roles").aside(Button::NewRole.show(&visit, cluster)).body(roles)) }
        }
    };
    visit.show(shell.still(&visit, "databases", content))
}

fn listed<T>(read: &Part<Vec<T>>, noun: &str, table: fn(&[T]) -> Markup) -> Markup {
    match read {
        Err(unread) => html! { (unread) },
        Ok(all) => html! {
            (scrolling(&format!("All {noun}s"), table(&all[..all.len().min(ROWS_MAX)])))
            @if all.len() > ROWS_MAX {
                p.note { (all.len() - ROWS_MAX) " more are not shown. " code { "pgstead " (noun) " list" } " prints all." }
            }
        },
    }
}

fn database_table(databases: &[DatabaseView]) -> Markup {
    html! {
        table.table {
            thead { tr { th { "Database" } th { "Owner" } th.number { "Size" } th.number { "Sessions" } } }
            tbody {
                @for database in databases {
                    tr {
                        th scope="row" { (database.name) } td { (database.owner) }
                        td.number { (units::bytes(database.size_bytes)) } td.number { (database.sessions) }
                    }
                }
            }
        }
    }
}

fn role_table(roles: &[RoleView]) -> Markup {
    html! {
        table.table {
            thead { tr { th { "Role" } th { "May" } th { "Member of" } } }
            tbody {
                @for role in roles {
                    @let rights = [(role.login && !role.expired, "log in"), (role.createdb, "create databases"), (role.superuser, "do anything")];
                    @let groups = Vec::from_iter(&role.member_of);
                    tr {
                        th scope="row" { (role.name) }
                        td.wraps { (Vec::from_iter(rights.iter().filter(|right| right.0).map(|right| right.1)).join(", ")) }
                        td.wraps { @if !groups.is_empty() { (units::names(&groups, groups.len() as u64, 5)) } }
                    }
                }
            }
        }
    }
}
