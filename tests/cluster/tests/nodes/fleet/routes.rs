//! Tests ports and routes.
