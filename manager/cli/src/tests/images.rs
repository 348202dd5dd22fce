//! `image`: both sources, the list, and the login's options. The fake node pulls nothing.

use super::deployment;

#[tokio::test]
async fn an_image_is_added_listed_shown_and_removed() {
    let all = deployment().await;
    let added = all.run("image add gis registry.example/postgis:15").await;
    assert!(added.out.contains("is added: Postgres 15.14") && added.out.contains("2 of 3"), "{}", added.out);
    assert!(added.err.contains("n3 cannot run the image (n3: its daemon does not run as root)"), "{}", added.err);
    assert_eq!(all.run("image add gis registry.example/postgis:15 --output json").await.json()["changed"], false);

    let table = all.run("image list").await.out;
    assert!(table.contains("5e5e5e5e5e5e ") && table.contains("2 of 3"), "{table}");
    assert!(all.run("image show gis").await.out.contains("postgis 3.5.2"));
    all.run("image remove gis").await.result.unwrap();
    assert!(all.run("image list").await.out.starts_with("no images"));
    let failure = all.run("image show gis").await.result.unwrap_err();
    assert!(failure.message.contains("`pgstead image list`"), "{}", failure.message);
}

#[tokio::test]
async fn an_archive_is_uploaded_in_parts_and_only_once() {
    let (all, directory) = (deployment().await, tempfile::tempdir().unwrap());
    let file = directory.path().join("gis.tar");
    let add = format!("image add gis --file {}", file.display());
    std::fs::write(&file, "").unwrap();
    assert!(all.run(&add).await.result.unwrap_err().message.contains("it is empty"));
    std::fs::write(&file, vec![b'['; 400_000]).unwrap();
    let (first, second) = (all.run(&add).await, all.run(&add).await);
    assert_eq!(first.err.matches("uploading").count(), 3, "{}", first.err);
    assert!(second.out.contains("already added") && !second.err.contains("uploading"), "{}", second.err);
}

#[tokio::test]
async fn a_user_needs_a_password() {
    let failure =
        deployment().await.run("image add gis postgres:17 --user ci --password-stdin").await.result.unwrap_err();
    assert!(failure.message.contains("--user needs a password"), "{}", failure.message);
}
