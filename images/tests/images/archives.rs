//! Importing archives, and the checks that every layer passes on its way into the store.

use crate::support::{Image, assert_fails, descriptor, gzip, index, node, noise, tar};
use pgstead_images::{Digest, Layer, Progress, import_archive};
use serde_json::json;

#[test]
fn an_oci_archive_may_be_compressed_and_mix_compressions() {
    let tars = ["a", "b", "c"].map(|name| tar().file(name, name).end());
    let image = Image::of_blobs(vec![gzip(&tars[0]), zstd::encode_all(&*tars[1], 1).unwrap(), tars[2].clone()], &tars);
    for archive in [image.archive(), gzip(&image.archive())] {
        let contents = node().import(&archive).unwrap();
        assert_eq!(contents.digest, Digest::of(&image.manifest));
        assert_eq!(
            contents.layers,
            tars.each_ref().map(|tar| Layer { diff_id: Digest::of(tar), bytes: tar.len() as u64 })
        );
        assert_eq!(contents.env, [("A".into(), "b=c".into())]);
    }
}

#[test]
fn an_old_docker_archive_is_named_by_its_configuration() {
    let layer = tar().file("a", "a").end();
    let config = Image::of(&[layer.clone(), layer.clone()]).config;
    let name = format!("{}.json", Digest::of(&config).hex());
    let manifest = json!([{ "Config": name, "RepoTags": null, "Layers": ["1/layer.tar", "2/layer.tar"] }]);
    let archive = tar().file("1/layer.tar", layer).symlink("2/layer.tar", "../1/layer.tar").file(&name, &config);
    let contents = node().import(&archive.file("manifest.json", manifest.to_string()).end()).unwrap();
    assert_eq!((contents.digest, contents.layers.len()), (Digest::of(&config), 2));
}

#[test]
fn each_wrong_file_gets_its_own_error() {
    let node = node();
    let good = Image::of(&[tar().file("a", noise(1, 8192)).end()]).archive();
    for (archive, expected) in [
        (Vec::new(), "NotTar"),
        (b"FROM postgres".to_vec(), "NotTar"),
        (noise(2, 4096), "NotTar"),
        (good[..4000].to_vec(), "Truncated"),
        (gzip(&good)[..4000].to_vec(), "Truncated"),
        (tar().file(".dockerenv", "").file("etc/passwd", "").end(), "FileSystem"),
        (tar().file("notes", "").end(), "NoImage"),
        (tar().file("index.json", index(&[descriptor(b"a"), descriptor(b"b")])).end(), "SeveralImages"),
        (tar().file("index.json", index(&[descriptor(b"a")])).end(), "MissingPart"),
        (Image::of(&vec![tar().end(); 129]).archive(), "LayerCount"),
    ] {
        assert_fails(node.import(&archive), expected);
    }
    assert_fails(import_archive(&node.store, node.directory.path(), &Progress::new()), "NotAFile");
    assert_eq!((node.count("layers"), node.count("tmp")), (0, 0));
}

#[test]
fn a_bomb_and_a_wrong_diff_id_are_not_stored() {
    let node = node();
    let (one, other) = (tar().file("a", "1").end(), tar().file("a", "2").end());
    assert_fails(node.import(&Image::of_blobs(vec![gzip(&one)], &[other]).archive()), "WrongDiffId");
    let bomb = gzip(&vec![0; 1 << 20]).repeat(200);
    assert_fails(node.import(&Image::of_blobs(vec![bomb.clone()], &[one]).archive()), "Bomb");
    assert_fails(node.import(&bomb), "Bomb");
    assert_eq!((node.count("layers"), node.count("tmp")), (0, 0));
}
