//! Finds out which Postgres an unpacked image has. Its programs run only in a container, as a user that belongs to no cluster.

use super::installation::{self, Files};
use crate::error_chain::chain;
use crate::runtimes::{Runtimes, collation_libraries};
use crate::tasks;
use anyhow::{Context, anyhow, ensure};
use pgstead_images::{Contents, postgres_directories};
use pgstead_replication::container::ImageRoot;
use pgstead_replication::{PostgresPrograms, Program};
use pgstead_types::images::{Image, ImageLayer};
use pgstead_types::majors::{self, parse_version};
use pgstead_types::{Bytes, NodeId, WallTime};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The programs that a member needs beside `postgres`.
const PROGRAMS: [Program; 4] = [Program::Initdb, Program::PgBasebackup, Program::PgRewind, Program::PgControldata];

/// The variables with which Postgres and its extensions find their files. Others, such as `PGDATA`, belong to the image's entry point.
const VARIABLES: [&str; 3] = ["PATH", "LD_LIBRARY_PATH", "JAVA_HOME"];
const VARIABLE_PREFIXES: [&str; 5] = ["PROJ_", "GDAL_", "POSTGIS_", "PYTHON", "PERL"];
/// The variables appear in the arguments of processes, which every user of a host can read.
const SECRET_WORDS: [&str; 6] = ["PASSWORD", "PWD", "SECRET", "TOKEN", "KEY", "BEARER"];
const VARIABLES_MAX: usize = 32;
const VARIABLE_BYTES_MAX: usize = 1024;

/// An image's program may print anything.
const ERROR_CHARS_MAX: usize = 600;

/// Describes the image whose layers are unpacked in `root`. An image that no member could run from is refused.
pub async fn inspect(
    runtimes: &Runtimes,
    contents: &Contents,
    root: &Path,
    (name, source): (&str, &str),
    node: NodeId,
) -> anyhow::Result<Image> {
    let (directory, env) = (root.to_path_buf(), contents.env.clone());
    let found = tasks::spawn_blocking(move || postgres_directories(&directory, &env)).await?;
    let bin_dir = found.into_iter().next().context(
        "the image has no Postgres: expected `postgres` and `initdb` on its PATH, in /usr/lib/postgresql/*/bin or in /usr/pgsql-*/bin",
    )?;
    let variables = choose_variables(&contents.env);
    let image_root = ImageRoot { directory: root.to_path_buf(), variables: variables.clone() };
    let programs = runtimes.confined_for_checks(&bin_dir, Some(image_root));

    let (major, version) = observe_version(&programs, Program::Postgres).await?;
    let (oldest, newest) = (majors::OLDEST, majors::NEWEST);
    ensure!(major >= oldest, "the image has Postgres {version}; pgstead needs Postgres {oldest} or later");
    ensure!(major <= newest, "the image has Postgres {version}; this version of pgstead knows none after {newest}");
    for program in PROGRAMS {
        let (other, _) = observe_version(&programs, program).await?;
        ensure!(
            other == major,
            "the image's {} is of Postgres {other}; expected {major}, like its postgres",
            program.name()
        );
    }

    let ask =
        async |option| programs.query(Program::PgConfig, option).await.ok().map(|text| PathBuf::from(text.trim()));
    let (mut shares, mut libraries) = calc_usual_directories(&bin_dir, major);
    shares.splice(..0, ask("--sharedir").await);
    libraries.splice(..0, ask("--pkglibdir").await);
    let directory = root.to_path_buf();
    let installation = tasks::spawn_blocking(move || {
        let files = Files::OfImage(&directory);
        // Every installation has PL/pgSQL, because `initdb` creates that extension.
        let has = |directory: &Path, file: &str| files.list(directory).iter().any(|name| name == file);
        let share = shares.iter().find(|share| has(&share.join("extension"), "plpgsql.control"))?;
        Some(installation::read(files, share, libraries.iter().find(|library| has(library, "plpgsql.so"))?))
    });
    let installation = installation.await?.context(
        "the image lacks Postgres' directories of extensions and libraries, or has them in an unusual place; add pg_config to it",
    )?;
    let locales = programs.query_tool(Path::new("locale"), "-a").await.unwrap_or_default();
    let layers = contents.layers.iter();
    Ok(Image {
        name: name.to_string(),
        digest: contents.digest.to_string(),
        source: source.to_string(),
        added_at: WallTime::now(),
        added_on: node,
        architecture: contents.architecture.clone(),
        layers: layers
            .map(|layer| ImageLayer { diff_id: layer.diff_id.to_string(), size: Bytes(layer.bytes) })
            .collect(),
        bin_dir,
        variables,
        major,
        version,
        installation,
        locales: installation::locales_in(&locales),
        collation_libraries: collation_libraries::observe(&programs).await,
    })
}

async fn observe_version(programs: &PostgresPrograms, program: Program) -> anyhow::Result<(u16, String)> {
    let path = programs.path_of(program);
    let printed = programs.query(program, "--version").await.map_err(|error| {
        let why: String = chain(&error).chars().take(ERROR_CHARS_MAX).collect();
        anyhow!("pgstead needs {}, but the image lacks it or cannot run it: {why}", path.display())
    })?;
    parse_version(&printed).with_context(|| format!("the image's {} prints no version of Postgres", path.display()))
}

/// The share and library directories of Debian's and Alpine's packages, the PGDG RPMs and source builds.
fn calc_usual_directories(bin_dir: &Path, major: u16) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let prefix = bin_dir.parent().unwrap_or(bin_dir);
    let usual = |kind: &str| {
        let packaged = [format!("/usr/{kind}/postgresql/{major}"), format!("/usr/{kind}/postgresql{major}")];
        let of_red_hat = prefix.join(if kind == "lib" { "lib64" } else { kind }).join("pgsql");
        [prefix.join(kind), prefix.join(kind).join("postgresql"), of_red_hat]
            .into_iter()
            .chain(packaged.map(PathBuf::from))
            .collect()
    };
    (usual("share"), usual("lib"))
}

/// The last of several values counts, as in a container runtime.
fn choose_variables(env: &[(String, String)]) -> BTreeMap<String, String> {
    let mut chosen = BTreeMap::new();
    for (name, value) in env {
        let is_needed = VARIABLES.contains(&name.as_str());
        let is_useful = VARIABLE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
            && !SECRET_WORDS.iter().any(|word| name.contains(word))
            && name.bytes().all(|letter| letter.is_ascii_alphanumeric() || letter == b'_')
            && (chosen.len() < VARIABLES_MAX - VARIABLES.len() || chosen.contains_key(name));
        let is_plain = name.len() + value.len() <= VARIABLE_BYTES_MAX && !value.contains(char::is_control);
        if (is_needed || is_useful) && is_plain {
            chosen.insert(name.clone(), value.clone());
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_harmless_variables_are_kept_and_a_flood_does_not_push_out_the_path() {
        let named = ["PGDATA", "LD_PRELOAD", "POSTGRES_PASSWORD", "GDAL_HTTP_USERPWD", "PROJ_LIB", "PERL 5"];
        let mut env = Vec::from_iter(named.map(|name| (name.to_string(), "/x".to_string())));
        env.extend([("GDAL_DATA".into(), "x".repeat(2000)), ("PYTHONPATH".into(), "a\nb".into())]);
        assert_eq!(Vec::from_iter(choose_variables(&env).into_keys()), ["PROJ_LIB"]);

        env.extend((0..100).map(|number| (format!("GDAL_{number}"), String::new())));
        env.extend([("PATH".into(), "/old".into()), ("PATH".into(), "/new".into())]);
        let chosen = choose_variables(&env);
        assert!(chosen.len() <= VARIABLES_MAX && chosen["PATH"] == "/new");
    }

    #[test]
    fn the_usual_directories_cover_debian_and_source_builds() {
        let (shares, libraries) = calc_usual_directories(Path::new("/usr/lib/postgresql/17/bin"), 17);
        assert!(shares.contains(&"/usr/share/postgresql/17".into()));
        assert_eq!(libraries[0], Path::new("/usr/lib/postgresql/17/lib"));
        let (shares, libraries) = calc_usual_directories(Path::new("/usr/local/bin"), 17);
        assert!(shares.contains(&"/usr/local/share/postgresql".into()));
        assert!(libraries.contains(&"/usr/local/lib/postgresql".into()));
    }
}
