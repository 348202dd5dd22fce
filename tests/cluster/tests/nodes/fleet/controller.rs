//! Tests reports and the controller.
