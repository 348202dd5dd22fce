//! The client's calls for projects.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{NewProject, ProjectView};
use http::Method;
use pgstead_types::projects::Quotas;

impl Client {
    pub async fn projects(&self) -> Result<Vec<ProjectView>, ClientError> {
        self.get("/v1/projects").await
    }
    pub async fn project(&self, name: &str) -> Result<ProjectView, ClientError> {
        self.get(&format!("/v1/projects/{}", encode(name))).await
    }
    pub async fn create_project(&self, name: &str, quotas: Quotas) -> Result<ProjectView, ClientError> {
        self.post("/v1/projects", &NewProject { name: name.to_string(), quotas }, None).await
    }
    /// Replaces all quotas, and creates the project if it does not exist.
    pub async fn put_project(&self, name: &str, quotas: Quotas) -> Result<ProjectView, ClientError> {
        self.with_body(Method::PUT, &format!("/v1/projects/{}", encode(name)), &quotas, None).await
    }
    pub async fn delete_project(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/projects/{}", encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
