//! The pages, each in a file or folder of its own.

use crate::console::Console;
use axum::Router;

pub(crate) fn routes() -> Router<Console> {
    Router::new()
}
