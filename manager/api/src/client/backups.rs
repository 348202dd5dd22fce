//! The client's calls for repositories, backups and restores. Each may wait for a slow store.

use super::answer::parse;
use super::{Ask, COPY_TIMEOUT, Client, ClientError};
use crate::backups::{AddRepository, NewRestorePoint, RestoreBody, TakeBackup, VerifyBackups};
use crate::percent::encode;
use crate::routes::table_recovery::RecoverBody;
use crate::stores::{Keep, PlanRemoval, RemoveBackups, RepairRepository, UpdateRepository};
use crate::view::{
    AcceptedView, ArchiveView, BackupDetailView, DataLossesView, JobView, PreviewView, ReachView, RemovalView,
    RepairView, RepositoryView, RestorePointView, RestoreView, TableRecoveryView,
};
use http::Method;
use pgstead_types::BackupId;
use pgstead_types::backups::LossFilter;

fn slow(method: Method, path: &str) -> Ask<'_> {
    Ask { method, timeout: COPY_TIMEOUT, ..Ask::get(path) }
}

impl Client {
    pub async fn repositories(&self) -> Result<Vec<RepositoryView>, ClientError> {
        self.get("/v1/repositories").await
    }

    pub async fn repository(&self, name: &str) -> Result<RepositoryView, ClientError> {
        parse(self.answer(slow(Method::GET, &format!("/v1/repositories/{}", encode(name)))).await?)
    }

    pub async fn add_repository(&self, body: &AddRepository) -> Result<(), ClientError> {
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        self.answer(Ask { body: Some(body.into()), ..slow(Method::POST, "/v1/repositories") }).await.map(drop)
    }

    pub async fn preview_repository(&self, body: &AddRepository) -> Result<PreviewView, ClientError> {
        self.post_slow("/v1/repository-previews", body).await
    }

    pub async fn update_repository(&self, name: &str, body: &UpdateRepository) -> Result<(), ClientError> {
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        let path = format!("/v1/repositories/{}", encode(name));
        self.answer(Ask { body: Some(body.into()), ..slow(Method::PATCH, &path) }).await.map(drop)
    }

    pub async fn repair_repository(&self, name: &str, body: &RepairRepository) -> Result<RepairView, ClientError> {
        self.post_slow(&format!("/v1/repositories/{}/repair", encode(name)), body).await
    }

    pub async fn plan_removal(&self, cluster: &str, body: &PlanRemoval) -> Result<Vec<RemovalView>, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/backups/check-removal", encode(cluster)), body).await
    }

    pub async fn remove_backups(&self, cluster: &str, body: &RemoveBackups) -> Result<JobView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/backups/remove", encode(cluster)), body).await
    }

    pub async fn remove_repository(&self, name: &str) -> Result<(), ClientError> {
        self.answer(slow(Method::DELETE, &format!("/v1/repositories/{}", encode(name)))).await.map(drop)
    }

    pub async fn check_repository(&self, name: &str) -> Result<Vec<ReachView>, ClientError> {
        parse(self.answer(slow(Method::POST, &format!("/v1/repositories/{}/check", encode(name)))).await?)
    }

    pub async fn backups(&self, cluster: &str, repository: Option<&str>) -> Result<Vec<ArchiveView>, ClientError> {
        let only = repository.map(|name| format!("?repository={}", encode(name))).unwrap_or_default();
        parse(self.answer(slow(Method::GET, &format!("/v1/clusters/{}/backups{only}", encode(cluster)))).await?)
    }

    /// The newest backup if `id` is absent.
    pub async fn backup(
        &self,
        cluster: &str,
        repository: Option<&str>,
        id: Option<BackupId>,
    ) -> Result<BackupDetailView, ClientError> {
        let only = repository.map(|name| format!("?repository={}", encode(name))).unwrap_or_default();
        let id = id.map_or_else(|| "newest".to_string(), |id| id.to_string());
        parse(self.answer(slow(Method::GET, &format!("/v1/clusters/{}/backups/{id}{only}", encode(cluster)))).await?)
    }

    pub async fn losses(
        &self,
        cluster: &str,
        repository: Option<&str>,
        filter: &LossFilter,
        limit: usize,
    ) -> Result<DataLossesView, ClientError> {
        let parameters = [
            ("table", filter.table.clone()),
            ("schema", filter.schema.clone()),
            ("database", filter.database.clone()),
            ("since", filter.since.map(|since| since.to_string())),
            ("until", filter.until.map(|until| until.to_string())),
            ("rows_min", filter.rows_min.map(|rows| rows.to_string())),
            ("repository", repository.map(str::to_string)),
        ];
        let given = parameters.into_iter().filter_map(|(name, value)| Some(format!("&{name}={}", encode(&value?))));
        let path = format!("/v1/clusters/{}/backups/losses?limit={limit}{}", encode(cluster), String::from_iter(given));
        parse(self.answer(slow(Method::GET, &path)).await?)
    }

    pub async fn keep_backup(
        &self,
        cluster: &str,
        repository: Option<&str>,
        id: BackupId,
        how_long: Keep,
    ) -> Result<ArchiveView, ClientError> {
        let only = repository.map(|name| format!("?repository={}", encode(name))).unwrap_or_default();
        let method = if how_long == Keep::Forever { Method::PUT } else { Method::DELETE };
        parse(self.answer(slow(method, &format!("/v1/clusters/{}/backups/{id}/keep{only}", encode(cluster)))).await?)
    }

    pub async fn take_backup(&self, cluster: &str, body: &TakeBackup) -> Result<JobView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/backups", encode(cluster)), body).await
    }

    pub async fn verify_backups(&self, cluster: &str, body: &VerifyBackups) -> Result<JobView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/backups/verify", encode(cluster)), body).await
    }

    pub async fn create_restore_point(&self, cluster: &str, name: &str) -> Result<RestorePointView, ClientError> {
        self.post_slow(
            &format!("/v1/clusters/{}/restore-points", encode(cluster)),
            &NewRestorePoint { name: name.into() },
        )
        .await
    }

    pub async fn recover_tables(&self, cluster: &str, body: &RecoverBody) -> Result<RestoreView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/recovery", encode(cluster)), body).await
    }

    pub async fn table_recovery(&self, cluster: &str) -> Result<TableRecoveryView, ClientError> {
        self.get(&format!("/v1/clusters/{}/recovery", encode(cluster))).await
    }

    pub async fn cancel_table_recovery(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/recovery", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }

    pub async fn restore(&self, source: &str, body: &RestoreBody) -> Result<RestoreView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/restore", encode(source)), body).await
    }
}
