//! Gives a conditional write an error of its own if an S3 store answers it with 501, as Backblaze B2 does.
//!
//! `object_store` reports that answer like any other failure of the store. So this wraps its HTTP client.

use http::StatusCode;
use http::header::IF_NONE_MATCH;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use pgstead_types::Secret;

#[derive(Debug, thiserror::Error)]
#[error("the store does not implement a conditional write")]
pub struct NoConditionalWrites {
    /// The store's XML, which may repeat a session token.
    pub body: Secret,
}

/// Wraps a connector, and each client that it makes.
#[derive(Debug)]
pub struct StopAt501<T>(pub T);

impl<T: HttpConnector> HttpConnector for StopAt501<T> {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(StopAt501(self.0.connect(options)?)))
    }
}

#[async_trait::async_trait]
impl HttpService for StopAt501<HttpClient> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // No read of a repository has a condition.
        let is_conditional = request.headers().contains_key(IF_NONE_MATCH);
        let answer = self.0.execute(request).await?;
        if !is_conditional || answer.status() != StatusCode::NOT_IMPLEMENTED {
            return Ok(answer);
        }
        let bytes = answer.into_body().bytes().await.unwrap_or_default();
        let body = Secret::new(String::from_utf8_lossy(&bytes));
        // The library never repeats a request after an error of this kind.
        Err(HttpError::new(HttpErrorKind::Unknown, NoConditionalWrites { body }))
    }
}
