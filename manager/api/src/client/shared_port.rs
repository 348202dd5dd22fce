//! The client's calls for the shared port.

use super::{Ask, Client, ClientError, parse};
use crate::routes::shared_port::SharedPortBody;
use crate::view::SharedPortView;
use http::Method;

const PATH: &str = "/v1/shared-port";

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
}
