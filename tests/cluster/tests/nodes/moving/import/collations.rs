//! An import compares how the source and each node sort. It must accept the ordinary locales, and refuse a locale that only has their name.

use super::steps::{bed, import, refused};
use pgstead_cluster_tests::ordinary::LOCALE;
use pgstead_cluster_tests::{ForeignPostgres, postgres_bin, run};

/// The source's locale `name` is made from the definition `like`, so it sorts otherwise than this host's locale of that name.
async fn is_refused(name: &str, like: &str, a_before_capital_b: &str) -> anyhow::Result<()> {
    let (bed, source) = (bed(1).await?, ForeignPostgres::without_data(&postgres_bin()?).await?);
    let locale = source.folder().join(name).display().to_string();
    run("localedef".as_ref(), &["-i", like, "-f", "UTF-8", &locale], &[]).await?.output()?;
    let source = source.with_locales().fill(&[&format!("--locale={name}")], "").await?;
    assert_eq!(source.sql("app", "SELECT 'a' < 'B'").await?, a_before_capital_b);
    let file = source.address_file(&source.uri("app"))?;
    let import = format!("cluster import app --members 1 --allow-superuser admin --from-file {file}");
    refused(&bed, &import, &[&format!("{name} sorts differently")]).await
}

#[tokio::test]
async fn a_source_whose_c_locale_sorts_by_language_is_refused() -> anyhow::Result<()> {
    is_refused("C.UTF-8", "en_US", "t").await
}

/// musl sorts every locale by bytes.
#[tokio::test]
async fn a_source_whose_english_locale_sorts_by_bytes_is_refused() -> anyhow::Result<()> {
    is_refused(LOCALE, "C", "f").await
}

mod quick {
    use super::*;

    #[tokio::test]
    async fn a_source_with_an_english_locale_and_an_icu_database_is_imported() -> anyhow::Result<()> {
        let bed = bed(1).await?;
        let source = ForeignPostgres::start_with(&postgres_bin()?, &[&format!("--locale={LOCALE}")], "").await?;
        source.sql("app", "CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de-DE'").await?;
        source.sql("app", r#"CREATE TABLE words (word text PRIMARY KEY, named text COLLATE "en_US.utf8", swedish text COLLATE "sv-x-icu")"#).await?;
        import(&bed, &source, &source.uri("app"), "--members 1").await?;
        super::super::steps::caught_up(&bed, &source).await?;
        bed.superuser_on("app", 1, "app").await?.query_one("SELECT WHERE 'a' < 'B'", &[]).await?;
        Ok(())
    }
}
