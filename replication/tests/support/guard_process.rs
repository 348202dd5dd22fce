//! The guard as a standalone program for tests. It takes the product's arguments for `guard` and `enter`.

use pgstead_replication::container::enter_main;
use pgstead_replication::guard::{GuardOptions, guard_main};
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        [_, "enter", ..] => enter_main(std::env::args_os().skip(2)),
        [_, "guard", ref container @ .., "--run-dir", run_dir, "--data-dir", data_dir] => {
            let container = container.last().map(ToString::to_string);
            guard_main(GuardOptions { run_dir: run_dir.into(), data_dir: data_dir.into(), container })
        }
        _ => {
            eprintln!("expected: guard [--container <description>] --run-dir <dir> --data-dir <dir>");
            ExitCode::FAILURE
        }
    }
}
