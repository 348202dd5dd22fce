//! Makes the clusters of a testbed those of an ordinary site: a real locale, a time zone with summer time, and a second database.

use pgstead_types::spec::ClusterSpec;

/// `scripts/setup.sh` compiles it if the machine lacks it.
pub const LOCALE: &str = "en_US.UTF-8";
/// The database with an ICU locale.
pub const ICU_DATABASE: &str = "wörter";
pub(crate) const WITH_ICU: &str = "TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de-DE'";

/// The settings of an ordinary site's clusters.
const ORDINARY: [(&str, &str); 2] = [("timezone", "Europe/Berlin"), ("shared_preload_libraries", "pg_stat_statements")];

/// Whether the tests' clusters are those of an ordinary site. `scripts/test.sh` sets the variable for the quick and the wide tier.
fn is_ordinary() -> bool {
    std::env::var_os("PGSTEAD_TEST_SITE").is_some_and(|site| site == "ordinary")
}

/// Gives a spec an ordinary site's locale and settings, unless it has its own.
pub fn make_ordinary(spec: &mut ClusterSpec) {
    if is_ordinary() && spec.image.is_none() {
        spec.locale = spec.locale.take().or(spec.encoding.is_none().then(|| LOCALE.to_string()));
        for (name, value) in ORDINARY {
            spec.settings.entry(name.to_string()).or_insert(value.to_string());
        }
    }
}

/// The same for the options of `cluster create`.
pub fn with_ordinary_options(options: &str) -> String {
    let mut all = options.to_string();
    if is_ordinary() && !options.contains("--image") {
        if !options.contains("--locale") && !options.contains("--encoding") {
            all += &format!(" --locale {LOCALE}");
        }
        for (name, value) in ORDINARY.into_iter().filter(|(name, _)| !options.contains(name)) {
            all += &format!(" --set {name}={value}");
        }
    }
    all
}

/// A script for psql that gives a new cluster of an ordinary site a second role, and a database with an ICU locale that has an index on
/// text. On a build without ICU, that database has the cluster's locale.
pub(crate) fn objects(spec: &ClusterSpec) -> Option<String> {
    let script = format!(
        "CREATE ROLE büro;
         SELECT 'CREATE DATABASE {ICU_DATABASE} OWNER büro ' ||
             CASE WHEN EXISTS (SELECT FROM pg_collation WHERE collname = 'de-DE-x-icu') THEN $${WITH_ICU}$$ ELSE '' END \\gexec
         \\connect {ICU_DATABASE}
         CREATE EXTENSION pg_stat_statements;
         CREATE TABLE words (word text PRIMARY KEY);
         INSERT INTO words VALUES ('ä'), ('Z');"
    );
    (is_ordinary() && spec.locale.as_deref() == Some(LOCALE)).then_some(script)
}
