//! Tests nodes that hold a part of the record.
