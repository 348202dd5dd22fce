//! Makes the files of a new data directory durable. There are a thousand even in an empty cluster, so their writes overlap.

use pgstead_nofollow as fs;
use rustix::fs::Advice;
use std::io;
use std::path::Path;

/// A file system commits concurrent fsyncs together.
const THREADS: usize = 16;

/// Has the disk begin with a file that was just written. It is only a hint, and it drops the file's clean pages from the cache.
pub(crate) fn begin_writing(file: &fs::File) {
    let _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

/// Syncs `data_dir`, and the files and directories with these paths in it.
pub(crate) fn sync_all(data_dir: &Path, files: &[&String], directories: &[String]) -> io::Result<()> {
    in_threads(files, |file| fs::open(data_dir.join(file))?.sync_all())?;
    in_threads(directories, |directory| fs::open_dir(data_dir.join(directory))?.sync_all())?;
    fs::open_dir(data_dir)?.sync_all()
}

/// Syncs a whole data directory. It fails at any link but `pg_wal`.
pub(crate) fn sync_tree(data_dir: &Path) -> io::Result<()> {
    let (mut files, mut directories, mut unread) = (Vec::new(), Vec::new(), vec![data_dir.to_path_buf()]);
    let pg_wal = data_dir.join("pg_wal");
    while let Some(directory) = unread.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            if entry.file_type()?.is_dir() || path == pg_wal {
                unread.push(path);
            } else {
                begin_writing(&fs::open(&path)?);
                files.push(path);
            }
        }
        directories.push(directory);
    }
    in_threads(&files, |file| fs::open(file)?.sync_all())?;
    in_threads(&directories, |directory| fs::open_dir(directory)?.sync_all())
}

fn in_threads<T: Sync>(all: &[T], sync: impl Fn(&T) -> io::Result<()> + Sync) -> io::Result<()> {
    let sync = &sync;
    std::thread::scope(|scope| {
        let shares = all.chunks(all.len().div_ceil(THREADS).max(1));
        let threads: Vec<_> = shares.map(|share| scope.spawn(move || share.iter().try_for_each(sync))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("syncing does not panic"))
    })
}
