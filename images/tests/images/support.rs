//! Builds layers, images and archives, and gives each test a store of its own.

use pgstead_images::{
    Contents, Digest, ImportError, Layer, Progress, Store, UnpackError, host_architecture, import_archive,
};
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;
use tar::{EntryType, Header};

/// Writes headers itself, because `tar::Builder` refuses hostile names.
#[derive(Default)]
pub struct Tar(pub Vec<u8>);

pub fn tar() -> Tar {
    Tar::default()
}

impl Tar {
    pub fn entry(mut self, kind: EntryType, name: &str, link: &str, mode: u32, data: &[u8]) -> Self {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.as_old_mut().linkname[..link.len()].copy_from_slice(link.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(999);
        header.set_size(data.len() as u64);
        header.set_cksum();
        self.0.extend([header.as_bytes(), data].concat());
        self.0.resize(self.0.len().next_multiple_of(512), 0);
        self
    }
    pub fn file(self, name: &str, data: impl AsRef<[u8]>) -> Self {
        self.entry(EntryType::Regular, name, "", 0o644, data.as_ref())
    }
    pub fn program(self, name: &str) -> Self {
        self.entry(EntryType::Regular, name, "", 0o755, b"program")
    }
    pub fn symlink(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Symlink, name, target, 0o777, b"")
    }
    pub fn hard_link(self, name: &str, target: &str) -> Self {
        self.entry(EntryType::Link, name, target, 0o644, b"")
    }
    pub fn end(self) -> Vec<u8> {
        [self.0, vec![0; 1024]].concat()
    }
}

pub fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Bytes that do not compress.
pub fn noise(seed: u8, bytes: usize) -> Vec<u8> {
    (0..bytes / 32).flat_map(|index| *Digest::of(format!("{seed} {index}").as_bytes()).as_bytes()).collect()
}

pub fn descriptor(blob: &[u8]) -> Value {
    json!({ "digest": Digest::of(blob), "size": blob.len() })
}

pub fn index(entries: &[Value]) -> Vec<u8> {
    json!({ "schemaVersion": 2, "manifests": entries }).to_string().into_bytes()
}

pub struct Image {
    pub manifest: Vec<u8>,
    pub config: Vec<u8>,
    pub blobs: Vec<Vec<u8>>,
}

impl Image {
    pub fn of(tars: &[Vec<u8>]) -> Self {
        Self::of_blobs(tars.iter().map(|tar| gzip(tar)).collect(), tars)
    }

    pub fn of_blobs(blobs: Vec<Vec<u8>>, tars: &[Vec<u8>]) -> Self {
        let rootfs = json!({ "diff_ids": tars.iter().map(|tar| Digest::of(tar)).collect::<Vec<_>>() });
        let config = json!({ "os": "linux", "architecture": host_architecture(), "config": { "Env": ["A=b=c"] }, "rootfs": rootfs });
        let config = config.to_string().into_bytes();
        let layers: Vec<_> = blobs.iter().map(|blob| descriptor(blob)).collect();
        let manifest = json!({ "schemaVersion": 2, "config": descriptor(&config), "layers": layers });
        Self { manifest: manifest.to_string().into_bytes(), config, blobs }
    }

    pub fn parts(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.blobs.iter().chain([&self.config, &self.manifest])
    }

    pub fn archive(&self) -> Vec<u8> {
        let blobs =
            self.parts().fold(tar(), |tar, part| tar.file(&format!("blobs/sha256/{}", Digest::of(part).hex()), part));
        blobs.file("index.json", index(&[descriptor(&self.manifest)])).end()
    }
}

pub struct Node {
    pub directory: tempfile::TempDir,
    pub store: Store,
}

pub fn node() -> Node {
    // Unpacking syncs the whole file system, which takes seconds on a disk that a compiler is writing to.
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    Node { store: Store::open(&directory.path().join("store")).unwrap(), directory }
}

impl Node {
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn import(&self, archive: &[u8]) -> Result<Contents, ImportError> {
        std::fs::write(self.path("archive"), archive).unwrap();
        import_archive(&self.store, &self.path("archive"), &Progress::new())
    }

    pub fn add(&self, tar: &[u8]) -> Layer {
        let tars = [tar.to_vec()];
        self.import(&Image::of_blobs(tars.to_vec(), &tars).archive()).unwrap().layers[0]
    }

    pub fn unpack(&self, tars: &[Vec<u8>]) -> Result<PathBuf, UnpackError> {
        let layers: Vec<_> = tars.iter().map(|tar| self.add(tar).diff_id).collect();
        self.store.ensure_root(Digest::of(&tars.concat()), &layers, &Progress::new())
    }

    pub fn damage(&self, layer: Digest) {
        let path = self.path(&format!("store/layers/{}.tar.zst", layer.hex()));
        let mut bytes = std::fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 0xff;
        std::fs::write(path, bytes).unwrap();
    }

    pub fn count(&self, kind: &str) -> usize {
        std::fs::read_dir(self.path("store").join(kind)).map_or(0, Iterator::count)
    }
}

/// Asserts on the names of the error's variants and causes.
#[track_caller]
pub fn assert_fails<T: std::fmt::Debug, E: std::fmt::Debug>(result: Result<T, E>, expected: &str) {
    let found = format!("{:?}", result.unwrap_err());
    assert!(found.contains(expected), "expected {expected}, found {found}");
}
