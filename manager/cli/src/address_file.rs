//! Reads another server's connection string from a file, together with the certificates that it names.

use crate::exit::Failure;
use crate::secret_file;
use pgstead_types::server_address::ServerAddress;
use std::io::BufRead;
use std::path::Path;

/// Relative paths in the string begin at the file's directory.
pub fn read(option: &str, path: &Path, input: &mut dyn BufRead) -> Result<ServerAddress, Failure> {
    if path.to_string_lossy().contains("://") {
        let why = "other users can see a command's arguments; write the URI into a file, or pipe it in with -";
        return Err(Failure::usage(format!("{option} takes a file, because {why}")));
    }
    let text: String = secret_file::read(option, path, input)?;
    let directory = path.parent().unwrap_or(Path::new(""));
    let read_pem = |file: &str| {
        secret_file::read_pem("that parameter", &directory.join(file), &mut std::io::empty())
            .map_err(|failure| failure.message)
    };
    ServerAddress::parse(&text, read_pem)
        .map_err(|why| Failure::usage(format!("the file given with {option} cannot be used: {why}")))
}
