//! The CA and the strings as files, each of them whole or not there at all, and readable by their owner alone.

use super::{Endpoint, Format, Login};
use crate::exit::Failure;
use clap::ValueEnum;
use pgstead_api::view::ConnectionView;
use std::fs::DirBuilder;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// The name of the CA's file in a directory of connection strings.
pub const CA_NAME: &str = "ca.pem";

/// Makes a path absolute for a connection string, so that an application finds the file from any working directory.
pub fn absolute(path: &Path) -> Result<String, Failure> {
    let bad = |why: &str| Failure::usage(format!("{path:?} cannot be used in a connection string: {why}"));
    let whole = std::path::absolute(path).map_err(|error| bad(&error.to_string()))?;
    match whole.to_str() {
        Some(text) if !text.contains(char::is_control) => Ok(text.to_string()),
        _ => Err(bad("expected a path of printable characters in UTF-8")),
    }
}

/// Writes the CA and a string for each endpoint that the form knows a way to. Answers with the files.
pub fn save(folder: &Path, view: &ConnectionView, format: Format) -> Result<Vec<PathBuf>, Failure> {
    let ca = absolute(&folder.join(CA_NAME))?;
    let mut files = vec![(folder.join(CA_NAME), view.ca_pem.clone())];
    for endpoint in Endpoint::value_variants() {
        let Some(login) = Login::new(view, *endpoint, &ca).filter(|login| format.reaches(login)) else { continue };
        let name = format!("{}.{}", endpoint.file_name(), format.file_ending());
        files.push((folder.join(name), format.write(login)));
    }
    write(folder, &files)
        .map_err(|error| Failure::failed(format!("the files cannot be written into {}: {error}", folder.display())))?;
    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// All of them are complete before the first one gets its name.
pub fn write(folder: &Path, files: &[(PathBuf, String)]) -> std::io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    let mut complete = Vec::new();
    for (path, text) in files {
        if path.is_dir() {
            return Err(std::io::Error::other(format!("{} is a folder", path.display())));
        }
        // Mode 600, and removed with an error.
        let mut file = NamedTempFile::new_in(folder)?;
        writeln!(file, "{}", text.trim_end())?;
        file.as_file().sync_all()?;
        complete.push((path, file));
    }
    for (path, file) in complete {
        file.persist(path)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn files_are_written_for_their_owner_alone_and_all_of_them_or_none() {
        let place = tempfile::tempdir().unwrap();
        let folder = place.path().join("new/app");
        let files = [(folder.join("a"), "one".to_string()), (folder.join("b"), "two\n".to_string())];
        write(&folder, &files).unwrap();
        assert_eq!(std::fs::read_to_string(folder.join("b")).unwrap(), "two\n");
        assert_eq!(std::fs::metadata(folder.join("a")).unwrap().mode() & 0o777, 0o600);
        assert_eq!(std::fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);

        std::fs::create_dir(folder.join("c")).unwrap();
        let files = [(folder.join("a"), "other".to_string()), (folder.join("c"), "three".to_string())];
        write(&folder, &files).unwrap_err();
        assert_eq!(std::fs::read_to_string(folder.join("a")).unwrap(), "one\n");
        assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 3, "nothing half written is left");
    }

    #[test]
    fn a_path_is_named_from_the_root_on() {
        let here = std::env::current_dir().unwrap();
        assert_eq!(absolute(Path::new("./x/ca.pem")).unwrap(), here.join("x/ca.pem").to_str().unwrap());
        assert!(absolute(Path::new("a\nb")).unwrap_err().message.contains("printable"));
    }
}
