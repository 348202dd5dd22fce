//! Tests sleep and wake.
