//! The client's calls for single sign-on.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::routes::logins::LoginView;
use crate::sso::{BeginLogin, BegunLoginView, FinishLogin, GroupBody, SsoBody, SsoView};
use http::Method;

impl Client {
    pub async fn sso(&self) -> Result<SsoView, ClientError> {
        self.get("/v1/sso").await
    }
    pub async fn enable_sso(&self, body: &SsoBody) -> Result<SsoView, ClientError> {
        self.with_body(Method::PUT, "/v1/sso", body, None).await
    }
    pub async fn disable_sso(&self) -> Result<SsoView, ClientError> {
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get("/v1/sso") }).await?)
    }
    pub async fn map_group(&self, group: &str, body: &GroupBody) -> Result<SsoView, ClientError> {
        self.with_body(Method::PUT, &format!("/v1/sso/groups/{}", encode(group)), body, None).await
    }
    pub async fn unmap_group(&self, group: &str) -> Result<SsoView, ClientError> {
        let path = format!("/v1/sso/groups/{}", encode(group));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    pub async fn begin_login(&self, asked: &BeginLogin) -> Result<BegunLoginView, ClientError> {
        self.post("/v1/login/begin", asked, None).await
    }
    pub async fn finish_login(&self, asked: &FinishLogin) -> Result<LoginView, ClientError> {
        self.post_slow("/v1/login/finish", asked).await
    }
    pub async fn log_out(&self) -> Result<(), ClientError> {
        self.answer(Ask { method: Method::POST, ..Ask::get("/v1/logout") }).await.map(drop)
    }
}
