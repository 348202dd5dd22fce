//! Records the rights that a command has granted in Postgres, as they were and as they are. The record notes those of a spec itself.

use crate::app::App;
use pgstead_types::ClusterId;
use pgstead_types::access::audit::AuditChange;
use pgstead_types::access::changed_value::ChangedValue;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked};
use pgstead_types::record::RIGHTS;
use std::collections::BTreeMap;

/// The rights of one role, or the owner of one database, before a command.
pub(super) struct Before {
    cluster: ClusterId,
    table: &'static str,
    name: String,
    values: BTreeMap<String, String>,
}

impl Before {
    /// `None` if the command grants nothing, or if the leader does not answer. The command's own events remain in either case.
    pub(super) async fn read(app: &App, cluster: ClusterId, asked: &ObjectsAsked) -> Option<Self> {
        let (table, name) = match asked {
            _ if !app.record().has_format(RIGHTS) => return None,
            ObjectsAsked::CreateRole { name, .. } => ("roles", name.clone()),
            ObjectsAsked::CreateDatabase { name, .. } => ("databases", name.clone()),
            _ => return None,
        };
        let values = values_of(app, cluster, table, &name).await?;
        Some(Self { cluster, table, name, values })
    }

    pub(super) async fn note_changes(self, app: &App) {
        let Self { cluster, table, name, values } = self;
        let Some(after) = values_of(app, cluster, table, &name).await else { return };
        let changes = ChangedValue::between(&format!("{table}.{name}"), &values, &after);
        if !changes.is_empty()
            && let Err(why) = app.audit().record_audit(AuditChange::Granted { cluster, changes }).await
        {
            tracing::warn!(%cluster, %why, "the audit lacks the new rights of {table}.{name}");
        }
    }
}

/// The keys are those of a spec. It is empty if the object does not exist.
async fn values_of(app: &App, cluster: ClusterId, table: &str, name: &str) -> Option<BTreeMap<String, String>> {
    let asked = if table == "roles" { ObjectsAsked::ListRoles } else { ObjectsAsked::ListDatabases };
    let mut values = BTreeMap::new();
    match app.objects(cluster, asked).await.ok()? {
        ObjectsAnswer::Roles(all) => {
            if let Some(role) = all.into_iter().find(|role| role.name == name) {
                let memberships = (!role.member_of.is_empty()).then(|| serde_json::json!(role.member_of).to_string());
                values.insert("login".into(), role.login.to_string());
                values.extend(memberships.map(|list| ("member_of".into(), list)));
                values.extend(role.createdb.then(|| ("createdb".into(), "true".into())));
                values.extend(role.connection_limit.map(|limit| ("connection_limit".into(), limit.to_string())));
            }
        }
        ObjectsAnswer::Databases(all) => {
            values.extend(all.into_iter().find(|seen| seen.name == name).map(|seen| ("owner".into(), seen.owner)));
        }
        _ => return None,
    }
    Some(values)
}
