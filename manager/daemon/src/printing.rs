//! Replaces the standard printing macros in this crate. Those panic when the reader has closed the pipe, as `head` does, and a
//! command such as `pool create` must not end half-way for that.

use std::fmt::Arguments;
use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

static FIRST_FAILURE: OnceLock<io::Error> = OnceLock::new();

pub fn to_stdout(text: Arguments<'_>) {
    if let Err(error) = io::stdout().write_fmt(text) {
        FIRST_FAILURE.get_or_init(|| error);
    }
}

/// Writes to standard error and ignores a failure, because there is nowhere else to report it.
pub fn to_stderr(text: Arguments<'_>) {
    let _ = io::stderr().write_fmt(text);
}

/// The exit code of a command that has succeeded. It is a failure if output was lost, as for the operator's commands. A closed pipe gives
/// no message.
pub fn exit_code() -> ExitCode {
    let Some(error) = FIRST_FAILURE.get() else { return ExitCode::SUCCESS };
    if error.kind() != ErrorKind::BrokenPipe {
        to_stderr(format_args!("pgstead: the output cannot be written: {error}\n"));
    }
    ExitCode::FAILURE
}

macro_rules! print {
    ($($text:tt)*) => { $crate::printing::to_stdout(format_args!($($text)*)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($text:tt)*) => { $crate::printing::to_stdout(format_args!("{}\n", format_args!($($text)*))) };
}

macro_rules! eprint {
    ($($text:tt)*) => { $crate::printing::to_stderr(format_args!($($text)*)) };
}

macro_rules! eprintln {
    ($($text:tt)*) => { $crate::printing::to_stderr(format_args!("{}\n", format_args!($($text)*))) };
}
