//! Begins a table recovery: finds its target, and restores the temporary copy. `crate::backups::table_recovery` does the rest.

use super::losses::last_drop;
use crate::admin_requests::node_backend::NodeBackend;
use crate::admin_requests::rollback::free_name;
use pgstead_api::backend::Rejected;
use pgstead_api::backups::{RecoveryAsked, RestoreBody, RestorePurpose};
use pgstead_api::caller::Caller;
use pgstead_api::view::RestoreView;
use pgstead_types::backups::{LossFilter, Objects, Target};
use pgstead_types::record::{OPERATOR, Recovers};
use pgstead_types::{ClusterId, OperationId};
use uuid::Uuid;

impl NodeBackend {
    pub(super) async fn begin_table_recovery(
        &self,
        into: ClusterId,
        asked: RecoveryAsked,
        caller: &Caller,
    ) -> Result<RestoreView, Rejected> {
        let RecoveryAsked { mut wanted, names_database, target, repository, dry_run } = asked;
        self.ensure_format(OPERATOR, "a table recovery").await?;
        let (record, cluster) = (self.consensus.record(), self.cluster(into)?);
        record.check_can_recover(&cluster)?;
        let (source, mut warnings) = (&cluster.spec.name, Vec::new());
        let target = match target {
            Some(target) => target,
            None => {
                let filter = |schema: Option<&String>, table: Option<&String>| LossFilter {
                    database: names_database.then(|| wanted.database.clone()),
                    schema: schema.cloned(),
                    table: table.cloned(),
                    ..LossFilter::default()
                };
                let filters = match &wanted.objects {
                    Objects::Tables(all) => {
                        all.iter().map(|one| filter(one.schema.as_ref(), Some(&one.name))).collect()
                    }
                    Objects::Schema(schema) => vec![filter(Some(schema), None)],
                    Objects::Database => vec![filter(None, None)],
                };
                let dropped = last_drop(&self.backups, source, repository.as_deref(), &filters).await?;
                if let Some(object) = dropped.objects.first() {
                    wanted.database.clone_from(&object.database);
                }
                if let Objects::Tables(tables) = &mut wanted.objects {
                    for (table, object) in tables.iter_mut().zip(dropped.objects) {
                        table.schema = table.schema.take().or(object.schema);
                    }
                }
                warnings = dropped.warnings;
                Target::BeforeLoss(dropped.id)
            }
        };
        let name = Some(free_name(&record, source, "recovery")?);
        let body = RestoreBody { purpose: RestorePurpose::Drill, name, repository, ..RestoreBody::default() };
        let recovers = Recovers { operation: OperationId::from_uuid(Uuid::now_v7()), into, wanted, dry_run };
        let mut view = self.begin_copy(&into.to_string(), Some(target), body, Some(caller), Some(recovers)).await?;
        view.warnings.append(&mut warnings);
        Ok(view)
    }
}
