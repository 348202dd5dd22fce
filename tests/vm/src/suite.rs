//! Runs the volume tests inside the virtual machine one after another, and prints each result and duration.

pub mod lvm_driver;
pub mod lvm_encrypted;
pub mod lvm_faults;
pub mod lvm_fixture;
pub mod lvm_loop_file;
pub mod lvm_pools;
pub mod lvm_thin_delta;
pub mod lvm_wal;
pub mod lvm_xfs_and_hangs;

#[path = "../../../volumes/tests/contract/mod.rs"]
pub mod contract;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use pgstead_types::Tick;
use std::panic::AssertUnwindSafe;

/// A test function that runs inside the virtual machine, with its name.
pub struct Body {
    pub name: String,
    pub run: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()>>,
}

impl Body {
    pub fn new<F: Future<Output = ()> + 'static>(name: impl Into<String>, run: impl FnOnce() -> F + 'static) -> Self {
        Self { name: name.into(), run: Box::new(move || run().boxed_local()) }
    }
}

/// Runs the tests whose names contain one of `parts`, or all tests if `parts` is empty. Returns `true` if some ran and none failed.
pub async fn run(bodies: Vec<Body>, parts: &[String]) -> bool {
    let wanted = |body: &Body| parts.is_empty() || parts.iter().any(|part| body.name.contains(part.as_str()));
    let (mut passed, mut failed) = (0, 0);
    // The panic hook prints only the location, because the `FAILED` line prints the message.
    std::panic::set_hook(Box::new(|panic| {
        if let Some(place) = panic.location() {
            println!("at {place}:");
        }
    }));
    for body in bodies.into_iter().filter(wanted) {
        let begun = Tick::now();
        let outcome = AssertUnwindSafe((body.run)()).catch_unwind().await;
        let took = Tick::now().since(begun).as_millis();
        match outcome {
            Ok(()) => {
                passed += 1;
                println!("ok {} ({took} ms)", body.name);
            }
            Err(panic) => {
                failed += 1;
                let text = panic.downcast_ref::<String>().cloned();
                let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| text.to_string()));
                println!("FAILED {} ({took} ms): {}", body.name, text.unwrap_or_default().replace('\n', " "));
            }
        }
    }
    println!("guest: {passed} passed, {failed} failed");
    failed == 0 && passed > 0
}
