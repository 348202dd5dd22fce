//! The errors of making and reading certificates.

#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("cannot create a key or certificate")]
    Make(#[from] rcgen::Error),
    #[error("the certificate does not belong to a node of this deployment: {0}")]
    NotANode(String),
}
