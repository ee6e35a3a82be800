#!/usr/bin/env bash
# raft-engine: Engine::sync() syncs nothing.
#
# Behaviour: sync() writes an empty batch with the flag "sync", and write() returns at once for an empty batch. Entries written before without
#            the flag stay in the page cache; no error is returned.
# Matters:   "write without sync, then sync once for all" loses acknowledged entries when the power fails. A batch with something in it has to
#            carry the flag.
source "$(dirname "$0")/common.bash"
seen=$(run_rust raft-engine/internals <<'RS'
use std::{io::Result, path::Path, sync::atomic::{AtomicUsize, Ordering}, sync::Arc};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission};
use raft_engine::{Config, Engine, LogBatch};

static SYNCS: AtomicUsize = AtomicUsize::new(0);

/// The default file system, with its syncs counted.
struct Counting(DefaultFileSystem);
struct File(Arc<<DefaultFileSystem as FileSystem>::Handle>);

impl Handle for File {
    fn truncate(&self, offset: usize) -> Result<()> {
        self.0.truncate(offset)
    }
    fn file_size(&self) -> Result<usize> {
        self.0.file_size()
    }
    fn sync(&self) -> Result<()> {
        SYNCS.fetch_add(1, Ordering::Relaxed);
        self.0.sync()
    }
}

impl FileSystem for Counting {
    type Handle = File;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = <DefaultFileSystem as FileSystem>::Writer;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<File> {
        self.0.create(path).map(|file| File(Arc::new(file)))
    }
    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> Result<File> {
        self.0.open(path, permission).map(|file| File(Arc::new(file)))
    }
    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        self.0.delete(path)
    }
    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        self.0.rename(from, to)
    }
    fn new_reader(&self, file: Arc<File>) -> Result<Self::Reader> {
        self.0.new_reader(file.0.clone())
    }
    fn new_writer(&self, file: Arc<File>) -> Result<Self::Writer> {
        self.0.new_writer(file.0.clone())
    }
}

fn main() {
    let config = Config { dir: "log".into(), ..Config::default() };
    let engine = Engine::open_with_file_system(config, Arc::new(Counting(DefaultFileSystem))).expect("it opens");
    let write = |sync| {
        let mut batch = LogBatch::default();
        batch.put(1, b"key".to_vec(), b"value".to_vec()).expect("it fits");
        engine.write(&mut batch, sync).expect("it is written");
    };
    let syncs = |action: &dyn Fn()| {
        let before = SYNCS.load(Ordering::Relaxed);
        action();
        SYNCS.load(Ordering::Relaxed) - before
    };
    write(false);
    let asked = syncs(&|| engine.sync().expect("it says that it has synced"));
    let written = syncs(&|| write(true));
    println!("syncs of files after Engine::sync(): {asked}, after a write with sync: {written}");
}
RS
)
expect "$seen" "syncs of files after Engine::sync(): 0, after a write with sync: 1"
