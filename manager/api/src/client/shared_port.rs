//! The client's calls for the shared port, and for the port that balancers check.

use super::{Ask, Client, ClientError, parse};
use crate::routes::balancer::{BalancerBody, BalancerView};
use crate::routes::shared_port::SharedPortBody;
use crate::view::SharedPortView;
use http::Method;

const PATH: &str = "/v1/shared-port";
const BALANCER: &str = "/v1/balancer";

impl Client {
    pub async fn shared_port(&self) -> Result<SharedPortView, ClientError> {
        self.get(PATH).await
    }
    pub async fn enable_shared_port(&self, port: u16) -> Result<SharedPortView, ClientError> {
        self.with_body(Method::PUT, PATH, &SharedPortBody { port }, None).await
    }
    pub async fn disable_shared_port(&self) -> Result<SharedPortView, ClientError> {
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(PATH) }).await?)
    }

    pub async fn balancer(&self) -> Result<BalancerView, ClientError> {
        self.get(BALANCER).await
    }
    pub async fn enable_balancer(&self, body: &BalancerBody) -> Result<BalancerView, ClientError> {
        self.with_body(Method::PUT, BALANCER, body, None).await
    }
    pub async fn disable_balancer(&self) -> Result<BalancerView, ClientError> {
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(BALANCER) }).await?)
    }
}
