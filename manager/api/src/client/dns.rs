//! The client's calls for the deployment's domain.

use super::{Ask, Client, ClientError, parse};
use crate::routes::dns::DomainBody;
use crate::view::DnsView;
use http::Method;

const PATH: &str = "/v1/dns";

impl Client {
    pub async fn dns(&self) -> Result<DnsView, ClientError> {
        self.get(PATH).await
    }
    pub async fn enable_dns(&self, domain: &str) -> Result<DnsView, ClientError> {
        self.with_body(Method::PUT, PATH, &DomainBody { domain: domain.to_string() }, None).await
    }
    pub async fn disable_dns(&self) -> Result<DnsView, ClientError> {
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(PATH) }).await?)
    }
}
