//! Tests warm standbys and readers.
