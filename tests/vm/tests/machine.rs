//! Runs a short selection of the tests on real LVM in a virtual machine. `make vm` runs more.

use pgstead_vm::machine::{self, Boot};
use std::path::{Path, PathBuf};
use std::time::Duration;

fn run(programs: &[(&str, &Path)], run: &str, processors: u8) {
    let boot = Boot {
        hardware: machine::Hardware::X86_64,
        programs,
        run,
        processors,
        clock: machine::Clock::Host,
        disks: 2,
        disk_bytes: 8 << 30,
        limit: Duration::from_secs(1600),
    };
    let verdict = machine::run(&boot, |line| println!("{line}")).expect("it boots and ends");
    assert!(verdict.succeeded, "{}", verdict.said.join("\n"));
}

/// Tests that run in `make test-slow`, which selects them by the module name `slow`.
mod slow {
    use super::*;

    /// Runs the selected volume tests in a virtual machine, one after another on one processor. The tests are split into two halves that
    /// take about the same time.
    fn run_suite(bodies: &str) {
        let guest = Path::new(env!("CARGO_BIN_EXE_vm-guest"));
        run(&[("vm-guest", guest)], &format!("PGSTEAD_TEST_OWNER=105:105 exec /payload/vm-guest {bodies}"), 1);
    }

    #[test]
    fn every_promise_of_a_volume_driver_is_kept_on_real_lvm() {
        run_suite("ext4:: luks::what_is_encrypted luks::a_new_key");
    }

    #[test]
    fn pools_and_volumes_on_real_lvm_survive_faults() {
        run_suite("lvm::a");
    }

    /// `scripts/test.sh` builds the `pgstead` binary into the same directory as `vm-guest`.
    #[test]
    fn a_cluster_on_lvm_outlives_its_processes_and_its_hosts_reboot() {
        let product: PathBuf = Path::new(env!("CARGO_BIN_EXE_vm-guest")).with_file_name("pgstead");
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
        let (script, common) = (scripts.join("postgres-on-lvm.sh"), scripts.join("common.sh"));
        let programs = [("pgstead", product.as_path()), ("common.sh", &common), ("postgres-on-lvm.sh", &script)];
        run(&programs, "exec /payload/postgres-on-lvm.sh", 2);
    }
}
