//! Tests autoscaling.
