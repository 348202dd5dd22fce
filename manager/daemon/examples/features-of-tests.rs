//! An empty program that `make build` and `make demo` ask for. Cargo turns on the features of dev-dependencies only if a test or an
//! example is among the targets. With them, `make test` finds every library built already.

fn main() {}
