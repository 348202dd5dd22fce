//! Tests that the list of software in use has what Postgres loads only late.

use crate::support::*;
use pgstead_replication::instance::OwnLogins;
use pgstead_types::Epoch;

#[tokio::test]
async fn collations_dictionaries_and_libraries_of_roles_count_as_used() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let before = leader.instance.software_used(Epoch(1)).await.unwrap();
    assert!(before.text_search_files.is_empty() && !before.libraries.contains("auto_explain"), "{before:?}");
    let logins = OwnLogins::watch(&leader.instance.config());
    let needs_no_login = async || {
        let count = logins.count();
        assert_eq!(leader.instance.software_used(Epoch(1)).await.unwrap(), before);
        (logins.count() == count).then_some(())
    };
    until("an idle Postgres is not asked again", needs_no_login).await;
    let sql = "CREATE COLLATION public.late (locale = 'POSIX'); CREATE TABLE public.people (name text COLLATE public.late);
        CREATE ROLE audited; ALTER ROLE audited SET session_preload_libraries = 'auto_explain';
        CREATE TEXT SEARCH DICTIONARY public.spelling
          (TEMPLATE = ispell, DictFile = ispell_sample, AffFile = 'ispell_sample', StopWords = english);
        CREATE TEXT SEARCH DICTIONARY public.topics (TEMPLATE = thesaurus, DictFile = thesaurus_sample, Dictionary = english_stem)";
    leader.admin().await.batch_execute(sql).await.unwrap();
    let used = leader.instance.software_used(Epoch(1)).await.unwrap();
    assert!(used.locales.contains("POSIX") && used.libraries.contains("auto_explain"), "{used:?}");
    let files = ["english.stop", "ispell_sample.affix", "ispell_sample.dict", "thesaurus_sample.ths"];
    assert_eq!(Vec::from_iter(&used.text_search_files), files);
}
