//! When pgstead's own code fails an assertion (a Rust panic), that process logs its call stack, as Postgres does for `backtrace_functions`.
//! pgstead does not set `RUST_BACKTRACE` for this, because the process would then record a call stack for every ordinary error too.

use std::backtrace::Backtrace;

pub fn print_backtraces() {
    if std::env::var_os("RUST_BACKTRACE").is_some() {
        return;
    }
    let print_message = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_message(panic);
        eprintln!("{}", Backtrace::force_capture());
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    const IS_CHILD: &str = "PGSTEAD_TEST_PANICS";

    #[test]
    #[expect(clippy::disallowed_methods, reason = "a hook is for a whole process, so the test starts itself again")]
    fn a_panic_names_its_functions() {
        if std::env::var_os(IS_CHILD).is_some() {
            print_backtraces();
            panic!("on purpose");
        }
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "panics::tests::a_panic_names_its_functions", "--nocapture"]);
        let said =
            String::from_utf8(child.env(IS_CHILD, "1").env_remove("RUST_BACKTRACE").output().unwrap().stderr).unwrap();
        assert!(said.contains("on purpose") && said.contains(": pgstead::panics::tests::a_panic_names"), "{said}");
    }
}
