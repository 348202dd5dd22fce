//! Tests on real LVM in a virtual machine. `machine` boots the machine and reads its result, and `suite` runs inside it.

pub mod benchmark_results;
pub mod machine;
pub mod suite;
