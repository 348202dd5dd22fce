//! The state that every route gets.

use crate::backend::Backend;
use std::sync::Arc;

pub(crate) type App = Arc<dyn Backend>;
