//! The reasons why a pull fails. No message holds a password, a token, a signed URL or the body of an error response.

use crate::ingest::LayerError;
use crate::manifest::ManifestError;
use crate::store::StoreError;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error("cannot prepare the connection to the registry")]
    Client(#[source] reqwest::Error),
    #[error("cannot connect to {host} over HTTPS; check the name, the port, and that this node trusts its certificate")]
    Connect {
        host: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("the connection to {host} broke; try again, complete layers are kept")]
    Broken {
        host: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("{host} sent no or too little data for {waited:?}; try again, complete layers are kept")]
    Stalled { host: String, waited: Duration },
    #[error(
        "{host} refuses access without a login, or the repository does not exist; check the name, or give a user and password"
    )]
    LoginRequired { host: String },
    #[error("{host} refused the login; check the user and password, and that the user may pull this repository")]
    LoginRefused { host: String },
    #[error(
        "{host} asks for an unsupported kind of login; expected a Basic challenge, or a Bearer challenge with a realm"
    )]
    UnsupportedChallenge { host: String },
    #[error("{host} did not answer with a token; expected JSON with `token` or `access_token`")]
    InvalidToken { host: String },
    #[error("{host} refers to an address that is not a valid HTTPS URL; images are pulled over HTTPS only")]
    NotHttps { host: String },
    #[error("{host} redirects too often; check the registry's configuration")]
    TooManyRedirects { host: String },
    #[error("{host} does not have {part}; check the repository and the tag")]
    NotFound { host: String, part: String },
    #[error("{host} limits the rate of pulls; try again later, or give a login")]
    RateLimited { host: String },
    #[error("{host} answered with HTTP status {status}; check that it is a registry and that it is healthy")]
    Status { host: String, status: u16 },
    #[error("cannot pull layer {number} of the image")]
    Layer {
        /// The lowest layer is 1.
        number: usize,
        #[source]
        source: LayerError,
    },
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error(transparent)]
    Store(#[from] StoreError),
}
