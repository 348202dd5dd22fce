//! The options that the benchmarks share, and the form in which they print a series of figures.

use anyhow::Context;
use pgstead_cluster_tests::pgstead_binary;
use std::path::PathBuf;

/// The number in `ROUNDS`, or `default`.
pub fn rounds_or(default: usize) -> anyhow::Result<usize> {
    match std::env::var("ROUNDS") {
        Ok(text) => text.parse().ok().filter(|rounds| *rounds > 0).context("ROUNDS must be a number above 0"),
        Err(_) => Ok(default),
    }
}

/// The parts that `PARTS` names, or all of them.
pub fn parts_of(known: &[&'static str]) -> anyhow::Result<Vec<&'static str>> {
    let named = std::env::var("PARTS").unwrap_or_default();
    let find = |name: &str| {
        let part = known.iter().copied().find(|part| *part == name);
        part.with_context(|| format!("PARTS names {name:?}; expected some of {}", known.join(",")))
    };
    let parts =
        named.split([',', ' ']).filter(|name| !name.is_empty()).map(find).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(if parts.is_empty() { known.to_vec() } else { parts })
}

/// The binary under test, and then the one that `BESIDE` names.
pub fn binaries() -> anyhow::Result<Vec<PathBuf>> {
    let mut binaries = vec![pgstead_binary()?];
    if let Some(path) = std::env::var_os("BESIDE").filter(|path| !path.is_empty()) {
        let missing = || format!("BESIDE is {}; expected the path of a pgstead binary", path.display());
        binaries.push(std::fs::canonicalize(&path).with_context(missing)?);
    }
    Ok(binaries)
}

/// The median, with the lowest and the highest value. It is empty without values.
pub fn summary(values: &[f64], decimals: usize) -> String {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    let (Some(lowest), Some(highest)) = (values.first(), values.last()) else { return String::new() };
    let median = f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2]);
    format!("{median:.decimals$} ({lowest:.decimals$} to {highest:.decimals$})")
}

/// The summary of the ratios within each round. A change in the machine's speed between rounds cancels out in them.
pub fn ratio(ours: &[f64], theirs: &[f64]) -> String {
    summary(&ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect::<Vec<_>>(), 2)
}
