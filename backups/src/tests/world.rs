//! A data directory, a WAL with small segments, a clock and an archive.

use super::memory::Memory;
use crate::base_format::pages::{PAGE, checksum};
use crate::wal::chain::Chain;
use crate::wal::records::POSTGRES_EPOCH_US;
use crate::*;
use pgstead_types::backups::{Location, Moment, RecoveryKey, Target};
use pgstead_types::{BackupId, Bytes, ClusterId, Lsn, Position, Timeline};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

pub const SEGMENT: usize = 4 * PAGE;
pub const TABLE: &str = "base/5/16384";
pub const KEY: RecoveryKey = RecoveryKey([7; 20]);
pub const HOUR_S: i64 = 3600;

pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 += 1;
        twox_hash::XxHash3_64::oneshot(&self.0.to_le_bytes()) as usize % bound
    }
}

/// In memory where that is offered: a restore syncs its whole file system.
pub fn folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

pub fn at(folder: &Path) -> Location {
    Location { url: folder.display().to_string(), ..Location::default() }
}

/// A valid page with a kilobyte that does not compress.
pub fn page(block: usize, seed: usize) -> Vec<u8> {
    let (mut page, mut random) = (vec![0; PAGE], Random((seed << 32 | block << 12) as u64));
    page[..1024].chunks_mut(8).for_each(|word| word.copy_from_slice(&random.below(usize::MAX).to_le_bytes()));
    let sum = checksum(&page, block as u64);
    page[8..10].copy_from_slice(&sum.to_le_bytes());
    page
}

pub fn table(pages: usize, seed: usize) -> Vec<u8> {
    (0..pages).map(|block| page(block, seed)).collect::<Vec<_>>().concat()
}

pub struct World {
    pub data: TempDir,
    pub store: Arc<Memory>,
    pub archive: Archive,
    pub chain: Chain,
    pub now: Moment,
    /// The test writes a record for each change. Otherwise backups meet WAL that they do not understand, and read every page.
    pub logs_changes: bool,
    /// From position 0 on, along the chain.
    wal: Vec<u8>,
    /// What each backup must restore as `TABLE`.
    tables: BTreeMap<BackupId, Vec<u8>>,
}

impl World {
    pub fn root(&self) -> crate::Root<'_> {
        crate::Root { files: &pgstead_nofollow::OnHost, path: self.data.path() }
    }

    pub fn new() -> Self {
        let place = folder();
        Repository::ensure(&at(place.path()), Some(&KEY)).unwrap();
        let mut repository =
            Repository::open(&Repository::unlock("near", &at(place.path()), Some(&KEY)).unwrap()).unwrap();
        let store = Arc::new(Memory::default());
        store.objects.lock().unwrap().insert("FORMAT".into(), fs::read(place.path().join("FORMAT")).unwrap());
        repository.store = store.clone();
        let chain = Chain { timeline: Timeline(1), forks: Vec::new(), segment_size: Bytes(SEGMENT as u64) };
        let (archive, now) = (repository.archive(ClusterId::from_u128(1)), "2026-01-01T00:00:00Z".parse().unwrap());
        let mut world = Self {
            data: folder(),
            store,
            archive,
            chain,
            now,
            wal: Vec::new(),
            logs_changes: false,
            tables: BTreeMap::new(),
        };
        world.write("PG_VERSION", b"15\n");
        world.write("global/pg_control", b"control");
        world.write(TABLE, &table(3, 0));
        let first = world.commit(3);
        world.fail_over(first);
        world
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
    }

    pub fn write(&self, name: &str, bytes: &[u8]) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    pub fn pass(&mut self, seconds: i64) -> Moment {
        self.now.0 += seconds * 1_000_000;
        self.now
    }

    pub fn end(&self) -> Lsn {
        Lsn(self.wal.len() as u64)
    }

    /// A second passes before it.
    pub fn commit(&mut self, xid: u32) -> Lsn {
        let stamp = self.pass(1).0 - POSTGRES_EPOCH_US;
        self.record((1, 0), xid, &[&[255, 8][..], &stamp.to_le_bytes()].concat())
    }

    pub fn change(&mut self, bytes: usize) -> Lsn {
        if self.logs_changes {
            return self.record((0, 0x20), 0, &[&[254][..], &(bytes as u32).to_le_bytes(), &vec![0; bytes]].concat());
        }
        self.record((10, 0), 0, &vec![self.chain.timeline.0 as u8; bytes])
    }

    pub fn record(&mut self, (manager, info): (u8, u8), xid: u32, body: &[u8]) -> Lsn {
        let begin = self.end();
        let header =
            [&(24 + body.len() as u32).to_le_bytes()[..], &xid.to_le_bytes(), &[0; 8], &[info, manager, 0, 0]].concat();
        let record = [&header[..], &crc32c::crc32c_append(crc32c::crc32c(body), &header).to_le_bytes(), body].concat();
        let mut rest = &record[..];
        while !rest.is_empty() {
            let at = self.wal.len();
            if at.is_multiple_of(PAGE) {
                self.wal.extend([0, 0, u8::from(rest.len() < record.len()), 0, 0, 0, 0, 0]);
                self.wal.extend([at.to_le_bytes(), rest.len().to_le_bytes()].concat());
                self.wal.resize(at + if at.is_multiple_of(SEGMENT) { 40 } else { 24 }, 0);
            }
            self.wal.extend(rest.split_off(..rest.len().min(PAGE - self.wal.len() % PAGE)).unwrap());
        }
        self.wal.resize(self.wal.len().next_multiple_of(8), 0);
        for part in self.chain.by_segment(begin..self.end()) {
            self.write(&self.segment_path(part.start, self.end()), &self.segment(part.start, self.end()));
        }
        self.end()
    }

    pub fn segment_path(&self, lsn: Lsn, end: Lsn) -> String {
        format!("pg_wal/{}", self.chain.segment_file(lsn, end))
    }

    pub fn segment(&self, lsn: Lsn, end: Lsn) -> Vec<u8> {
        let segment = self.chain.segment(lsn);
        let mut bytes = self.wal[segment.start.0 as usize..segment.end.min(end).0 as usize].to_vec();
        bytes.extend(vec![0; SEGMENT - bytes.len()]);
        bytes
    }

    /// The next leader has the WAL up to `fork`.
    pub fn fail_over(&mut self, fork: Lsn) {
        self.wal.truncate(fork.0 as usize);
        self.chain.forks.push(Position { timeline: self.chain.timeline, lsn: fork });
        self.chain.timeline = self.chain.timeline.next();
        self.write(
            &format!("pg_wal/{:08X}.history", self.chain.timeline.0),
            self.chain.history_file(self.chain.timeline).as_bytes(),
        );
        self.change(10);
    }

    pub fn sender(&self) -> Result<Sender> {
        Sender::open(
            self.archive.clone(),
            std::sync::Arc::new(pgstead_nofollow::OnHost),
            &self.path("pg_wal"),
            self.chain.timeline,
            self.chain.segment_size,
            Lsn(0),
        )
    }

    pub fn send(&self) -> Result<Position> {
        let mut sender = self.sender()?;
        while sender.send(self.end())?.is_some() {}
        sender.note_alive(self.now).map(|()| sender.sent())
    }

    /// All of a backup but its publication.
    pub fn copy(&mut self) -> Result<Manifest> {
        let (id, start) = (BackupId::from_u128(self.tables.len() as u128), self.end());
        self.tables.insert(id, fs::read(self.path(TABLE)).unwrap());
        if self.logs_changes {
            self.send()?;
        }
        let contents = copy(&self.archive, self.root(), start, Reuse::UnchangedPages, &Progress::default())?;
        self.change(100);
        Ok(Manifest {
            id,
            member: Default::default(),
            begun: self.now,
            finished: self.now,
            start,
            end: self.send()?,
            postgres_major: 15,
            processor: Default::default(),
            spec: Default::default(),
            label: "label".into(),
            control: b"control".to_vec(),
            contents,
        })
    }

    pub fn backup(&mut self) -> Result<Manifest> {
        self.copy().and_then(|manifest| publish(&self.archive, &manifest).map(|_| manifest))
    }

    pub fn catalog(&self) -> Catalog {
        Catalog::read(&self.archive).unwrap()
    }

    pub fn plan(&self, target: &Target) -> Result<Plan> {
        plan(&self.archive, &Catalog::read(&self.archive)?, target)
    }

    /// Whatever is restored without an error has the backup's table, and the WAL up to the stop and no further.
    pub fn restore(&self, target: &Target) -> Result<(Lsn, TempDir)> {
        let into = folder();
        Ok((self.restore_into(target, &into, &Progress::default())?, into))
    }

    pub fn restore_into(&self, target: &Target, into: &TempDir, progress: &Progress) -> Result<Lsn> {
        let Plan { backup, stop, .. } = self.plan(target)?;
        let restored = restore(&self.archive, backup.id, stop, into.path(), progress);
        assert_eq!(
            into.path().join("global/pg_control").exists(),
            restored.is_ok(),
            "only a whole restore can be started"
        );
        restored?;
        assert!(fs::read(into.path().join(TABLE)).unwrap() == self.tables[&backup.id], "the table differs");
        for part in self.chain.by_segment(backup.start..stop.lsn) {
            let name = self.segment_path(part.start, stop.lsn);
            assert!(fs::read(into.path().join(&name)).unwrap() == self.segment(part.start, stop.lsn), "{name} differs");
        }
        assert!(
            !into.path().join(self.segment_path(self.chain.segment(stop.lsn).end, Lsn(u64::MAX))).exists(),
            "there is later WAL"
        );
        Ok(stop.lsn)
    }

    pub fn stop(&self, target: Target) -> Lsn {
        self.restore(&target).unwrap().0
    }

    pub fn refusal(&self, target: Target) -> String {
        self.plan(&target).unwrap_err().to_string()
    }
}
