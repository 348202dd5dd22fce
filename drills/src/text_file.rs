//! Reads a file of bounded size, as editors and shells of any system write it.

use pgstead_types::Bytes;
use std::fs::File;
use std::io::Read;
use std::path::Path;

pub fn read(path: &Path, most: Bytes) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(most.0 + 1).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.len() as u64 > most.0 {
        return Err(format!("it is larger than {most}"));
    }
    pgstead_cli::decode(&bytes).ok_or_else(|| "it is neither UTF-8 nor UTF-16; save it as one of them".to_string())
}
