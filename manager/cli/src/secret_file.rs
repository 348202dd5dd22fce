//! Keys and credentials come from files or standard input, never from arguments, which every user of a host can see.

use crate::exit::Failure;
use crate::spec_file::decode;
use std::fmt::Display;
use std::io::{BufRead, Read};
use std::path::Path;
use std::str::FromStr;

const BYTES_MAX: u64 = 64 << 10;

/// Reads a secret from a file, or from `input` if the path is `-`. An error names the option and not the path, which may be the secret
/// itself.
pub fn read<T: FromStr<Err: Display>>(option: &str, path: &Path, input: &mut dyn BufRead) -> Result<T, Failure> {
    read_text(option, path, input, "it is neither UTF-8 nor UTF-16")
}

/// Reads a certificate or its key, as [`read`] does.
pub fn read_pem(option: &str, path: &Path, input: &mut dyn BufRead) -> Result<String, Failure> {
    let binary = "it is binary; expected PEM. Convert DER with `openssl x509 -inform DER -in FILE` or `openssl pkey \
                  -inform DER -in FILE`, and PKCS #12 with `openssl pkcs12 -nodes -in FILE`";
    read_text(option, path, input, binary)
}

fn read_text<T: FromStr<Err: Display>>(
    option: &str,
    path: &Path,
    input: &mut dyn BufRead,
    if_binary: &str,
) -> Result<T, Failure> {
    let bad = |why: &dyn Display| Failure::usage(format!("the file given with {option} cannot be used: {why}"));
    let mut bytes = Vec::new();
    let read = match path == Path::new("-") {
        true => input.take(BYTES_MAX + 1).read_to_end(&mut bytes),
        false => std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    if read.map_err(|error| bad(&error))? as u64 > BYTES_MAX {
        return Err(bad(&"it is larger than 64 KiB; expected a few lines"));
    }
    decode(&bytes).ok_or_else(|| bad(&if_binary))?.parse().map_err(|why| bad(&why))
}
