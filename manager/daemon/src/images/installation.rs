//! Lists the extensions, libraries and locales of a Postgres installation, on the host or in an image.

use pgstead_types::software::{Installation, NAMES_MAX, library_key, locale_key};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// A control file has a few lines.
const CONTROL_BYTES_MAX: u64 = 64 << 10;
/// Postgres' limit for an extension's name. The names go into the record, and an image is not trusted.
const NAME_BYTES_MAX: usize = 63;

#[derive(Clone, Copy)]
pub enum Files<'a> {
    OfHost,
    /// The root directory of an image. No link leads out of it.
    OfImage(&'a Path),
}

impl Files<'_> {
    pub fn list(self, directory: &Path) -> Vec<String> {
        match self {
            Self::OfHost => {
                let entries = fs::read_dir(directory).into_iter().flatten().flatten();
                entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
            }
            Self::OfImage(root) => pgstead_images::list_in_root(root, &directory.to_string_lossy()).unwrap_or_default(),
        }
    }

    fn read(self, file: &Path) -> Option<String> {
        let bytes = match self {
            Self::OfHost => fs::read(file),
            Self::OfImage(root) => pgstead_images::read_in_root(root, file.to_str()?, CONTROL_BYTES_MAX),
        };
        Some(String::from_utf8_lossy(&bytes.ok()?).into_owned())
    }
}

fn is_plain(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

/// `share` and `library` are the directories that `pg_config` prints. Blocks.
pub fn read(files: Files<'_>, share: &Path, library: &Path) -> Installation {
    let directory = share.join("extension");
    let extension = |file: &String| {
        let name = file.strip_suffix(".control").filter(|name| is_plain(name))?;
        let version = default_version(&files.read(&directory.join(file))?).filter(|version| is_plain(version))?;
        Some((name.to_string(), version))
    };
    let libraries = files.list(library).into_iter().filter(|file| file.ends_with(".so") && is_plain(file));
    Installation {
        extensions: files.list(&directory).iter().filter_map(extension).take(NAMES_MAX).collect(),
        libraries: libraries.map(|file| library_key(&file)).take(NAMES_MAX).collect(),
        text_search_files: files
            .list(&share.join("tsearch_data"))
            .into_iter()
            .filter(|it| is_plain(it))
            .take(NAMES_MAX)
            .collect(),
    }
}

/// Reads the output of `locale -a`.
pub fn locales_in(text: &str) -> BTreeSet<String> {
    text.lines().map(str::trim).filter(|name| is_plain(name)).take(NAMES_MAX).map(locale_key).collect()
}

/// Reads a line such as `default_version = '1.8'` from an extension's control file.
fn default_version(control: &str) -> Option<String> {
    let value = control.lines().find_map(|line| {
        let (name, value) = line.split_once('=')?;
        (name.trim() == "default_version").then_some(value)
    })?;
    let value = value.trim();
    let quoted = value.strip_prefix('\'').and_then(|value| value.split('\'').next());
    Some(quoted.unwrap_or_else(|| value.split('#').next().unwrap_or(value).trim()).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_installation_is_read_from_its_directories() {
        let directory = tempfile::tempdir().unwrap();
        let (share, library) = (directory.path().join("share"), directory.path().join("lib"));
        fs::create_dir_all(share.join("extension")).unwrap();
        fs::create_dir_all(&library).unwrap();
        for (name, text) in [
            ("hstore.control", "# hstore extension\ncomment = 'pairs = values'\ndefault_version = '1.8'\n"),
            ("plain.control", "default_version = 2.0 # the second\n"),
            ("broken.control", "comment = 'no version'\n"),
            ("long.control", &format!("default_version = {}\n", "9".repeat(100))),
            ("hstore--1.4.sql", "SELECT 1"),
        ] {
            fs::write(share.join("extension").join(name), text).unwrap();
        }
        fs::write(library.join("hstore.so"), "").unwrap();
        fs::write(library.join("pgxs"), "").unwrap();
        let found = read(Files::OfHost, &share, &library);
        let versions: Vec<_> =
            found.extensions.iter().map(|(name, version)| (name.as_str(), version.as_str())).collect();
        assert_eq!(versions, [("hstore", "1.8"), ("plain", "2.0")]);
        assert_eq!(Vec::from_iter(&found.libraries), ["hstore"]);
        assert_eq!(read(Files::OfHost, Path::new("/nowhere"), Path::new("/nowhere")), Installation::default());

        let image = Files::OfImage(directory.path());
        assert_eq!(read(image, Path::new("/share"), Path::new("/lib")), found);
        assert_eq!(
            read(image, &share, &library),
            Installation::default(),
            "a path of the host means nothing in an image"
        );
    }
}
