//! The memory pool and the temporary files that all statements of a node share.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use catalog::error::{SqlError, SqlResult, SqlState, sql_bail, sql_error};
use kv::WriteQuota;

use super::{
    cipher::{NonceAndTag, SpillCipher},
    driver::{FileDriver, TemporaryFile},
};
use crate::counters::{Counter, Counters};
use memory::{KeptMemory, OperatorMemory, SessionMemory};

/// The memory, in bytes, that each query operator may use without reserving it from the shared pool. So an operator can
/// always make progress, and a short statement never touches the pool. Reservations also grow in steps of this size.
const FLOOR_BYTES: usize = 256 << 10;
/// That memory counts for the operator's session in steps of this many bytes.
const FLOOR_STEP_BYTES: usize = 4 << 10;
/// An operator's unreserved memory is also limited to the pool's size divided by this number. Otherwise operators would
/// never spill to disk in tests, which use tiny pools.
const FLOORS_IN_POOL: usize = 16;
/// However little memory the process has left, the pool keeps its size divided by this number. With only their floors,
/// operators would read their files too often.
const SHRINK_DIVISOR: usize = 16;
/// The memory that the process has left is measured each time the pool has granted this many bytes.
const MEASURE_BYTES: usize = 2 << 20;
/// The default size of a SQL node's memory pool for queries, in bytes. It applies if no limit is configured.
const DEFAULT_MEMORY_BYTES: usize = 512 << 20;
/// The free disk space, in bytes, that temporary files must leave. It protects the KV store on the same disk, which
/// gives up its Raft leaderships if free space falls to half of this amount.
const DISK_RESERVE_BYTES: u64 = 1 << 30;
/// The disk's free space is checked each time a pool has written this many bytes to its files.
const DISK_CHECK_BYTES: u64 = 16 << 20;

/// A memory pool with temporary files. Clones share both.
#[derive(Clone, Debug)]
pub struct SpillSpace(Arc<Pool>, Option<Arc<SpaceUser>>);

/// The session that uses a pool.
#[derive(Debug)]
struct SpaceUser {
    /// Where closed temporary files are counted, under the oid `database`.
    counters: Arc<Counters>,
    database: u32,
    quota: Arc<SessionQuota>,
}

/// Limits the operators, the temporary files and the writes of one session.
#[derive(Debug)]
pub struct SessionQuota {
    memory: Arc<SessionMemory>,
    /// `temp_file_limit` in bytes; `u64::MAX` for no limit.
    max_file_bytes: AtomicU64,
    file_bytes: AtomicU64,
    writes: Arc<WriteQuota>,
}

impl SessionQuota {
    /// Creates the quota of a session, whose files and writes have no limit yet.
    pub fn new(memory: Arc<SessionMemory>) -> Self {
        SessionQuota {
            memory,
            max_file_bytes: AtomicU64::new(u64::MAX),
            file_bytes: AtomicU64::new(0),
            writes: Arc::default(),
        }
    }

    /// Returns the limit on what the session's current transaction stores.
    pub fn writes(&self) -> &Arc<WriteQuota> {
        &self.writes
    }

    /// Limits the total size of the session's open temporary files, in bytes. `None` lifts the limit.
    pub fn set_temp_file_limit(&self, bytes: Option<u64>) {
        self.max_file_bytes.store(bytes.unwrap_or(u64::MAX), Relaxed);
    }

    /// Takes `bytes` for a temporary file. Fails with 53400 beyond the limit.
    fn take_file_bytes(&self, bytes: u64) -> SqlResult<()> {
        let limit = self.max_file_bytes.load(Relaxed);
        let grown = |used: u64| Some(used + bytes).filter(|total| *total <= limit);
        if self.file_bytes.try_update(Relaxed, Relaxed, grown).is_err() {
            let message = format!("temporary file size exceeds \"temp_file_limit\" ({}kB)", limit >> 10);
            return Err(SqlError::new(SqlState("53400"), message));
        }
        self.memory.group().resize_file(0, bytes);
        Ok(())
    }

    fn return_file_bytes(&self, bytes: u64) {
        self.file_bytes.fetch_sub(bytes, Relaxed);
        self.memory.group().resize_file(bytes, 0);
    }
}

#[derive(Debug)]
struct Pool {
    memory_bytes: usize,
    guaranteed_bytes: usize,
    reserved_bytes: AtomicUsize,
    /// How much may be reserved: `memory_bytes`, or less if the process was short of memory at the last measurement.
    capacity: AtomicUsize,
    /// The bytes that were asked for since the last measurement.
    unmeasured_bytes: AtomicUsize,
    disk_bytes: u64,
    on_disk: AtomicU64,
    written_bytes: AtomicU64,
    driver: FileDriver,
}

impl Pool {
    /// Returns whether `fits` holds for the pool's capacity, for a request of `more` bytes. A refusal is always based on
    /// a new measurement of the process.
    fn admits(&self, more: usize, fits: impl Fn(usize) -> bool) -> bool {
        if !fits(self.memory_bytes) {
            return false;
        }
        if self.unmeasured_bytes.fetch_add(more, Relaxed) + more < MEASURE_BYTES && fits(self.capacity.load(Relaxed)) {
            return true;
        }

        let affordable = self.reserved_bytes.load(Relaxed).saturating_add_signed(memory::operator_headroom());
        let capacity = affordable.clamp(self.memory_bytes / SHRINK_DIVISOR, self.memory_bytes);
        self.capacity.store(capacity, Relaxed);
        self.unmeasured_bytes.store(0, Relaxed);
        fits(capacity)
    }
}

impl Default for SpillSpace {
    fn default() -> Self {
        SpillSpace::new(DEFAULT_MEMORY_BYTES, None)
    }
}

impl SpillSpace {
    /// Creates a pool whose files go to `folder` (`None`: the system's temporary folder) and are limited only by the
    /// disk.
    pub fn new(memory_bytes: usize, folder: Option<PathBuf>) -> Self {
        Self::with_driver(memory_bytes, u64::MAX, FileDriver::Disk(folder))
    }

    /// Creates a pool whose files are limited to `disk_bytes` in total, for tests of a full disk.
    pub fn with_quota(memory_bytes: usize, disk_bytes: u64) -> Self {
        Self::with_driver(memory_bytes, disk_bytes, FileDriver::Disk(None))
    }

    /// Creates a pool whose files are kept in memory, for the simulator and for tests.
    pub fn in_memory(memory_bytes: usize) -> Self {
        Self::with_damage(memory_bytes, |_| {})
    }

    /// Creates a pool for tests of a faulty disk. Its files are kept in memory, and `damage` gets a file's content after
    /// each write.
    pub fn with_damage(memory_bytes: usize, damage: fn(&mut Vec<u8>)) -> Self {
        Self::with_driver(memory_bytes, u64::MAX, FileDriver::Memory(damage))
    }

    fn with_driver(memory_bytes: usize, disk_bytes: u64, driver: FileDriver) -> Self {
        let pool = Pool {
            memory_bytes,
            guaranteed_bytes: (memory_bytes / FLOORS_IN_POOL).clamp(1, FLOOR_BYTES),
            reserved_bytes: Default::default(),
            capacity: Default::default(),
            unmeasured_bytes: Default::default(),
            disk_bytes,
            on_disk: Default::default(),
            written_bytes: Default::default(),
            driver,
        };
        SpillSpace(Arc::new(pool), None)
    }

    /// Returns the same pool within a session's `quota`. Its files are counted for the database with the oid `database`.
    #[must_use]
    pub fn for_session(&self, counters: Arc<Counters>, database: u32, quota: Arc<SessionQuota>) -> Self {
        SpillSpace(Arc::clone(&self.0), Some(Arc::new(SpaceUser { counters, database, quota })))
    }

    fn quota(&self) -> Option<&SessionQuota> {
        self.1.as_ref().map(|user| &*user.quota)
    }

    /// Charges `bytes` of a bulk load to the session's transaction. Fails with 53100 beyond its [`WriteQuota`].
    pub(crate) fn charge_bulk_load(&self, bytes: usize) -> SqlResult<()> {
        let Some(quota) = self.quota() else { return Ok(()) };
        Ok(quota.writes.charge(|| bytes)?)
    }

    fn has_room_in_group(&self, more: usize) -> bool {
        self.quota().is_none_or(|quota| quota.memory.group().has_room_for_operator(more))
    }

    fn charge_group(&self, before: usize, after: usize) {
        if let Some(quota) = self.quota() {
            quota.memory.group().resize_operator(before, after);
        }
    }

    /// Creates a memory reservation of zero bytes in this pool.
    pub fn reservation(&self) -> Reservation {
        Reservation {
            space: self.clone(),
            guaranteed_bytes: self.0.guaranteed_bytes,
            granted_bytes: 0,
            used_memory: OperatorMemory::default(),
            floor_memory: KeptMemory::default(),
        }
    }

    /// Creates an empty temporary file. Fails with 53100 if the disk is full, and with 58030 on another I/O error.
    pub fn file(&self) -> SqlResult<SpillFile> {
        let cipher = SpillCipher::new().map_err(write_error)?;
        Ok(SpillFile { file: self.0.driver.create().map_err(write_error)?, cipher, space: self.clone(), bytes: 0 })
    }

    /// The size of the pool, or the part of it that the session's resource group may use, in bytes.
    pub fn limit(&self) -> usize {
        self.0.memory_bytes.min(self.group_limit().map_or(usize::MAX, |limit| limit / 2))
    }

    /// Returns the memory limit of the session's resource group, in bytes.
    pub(crate) fn group_limit(&self) -> Option<usize> {
        self.session_memory()?.group().limit()?.try_into().ok()
    }

    /// Returns the memory of the session that uses the pool, if there is one.
    pub(crate) fn session_memory(&self) -> Option<&SessionMemory> {
        self.quota().map(|quota| &*quota.memory)
    }

    /// Takes `bytes` from the pool, or returns false if they are not available. Meant for DataFusion, which tracks its
    /// operators' memory itself and so needs no `Reservation`.
    pub fn try_grow(&self, bytes: usize) -> bool {
        let grown = |reserved: usize| {
            reserved.checked_add(bytes).filter(|new_total| self.0.admits(bytes, |capacity| *new_total <= capacity))
        };
        if !self.has_room_in_group(bytes) || self.0.reserved_bytes.try_update(Relaxed, Relaxed, grown).is_err() {
            return false;
        }
        self.charge_group(0, bytes);
        true
    }

    /// Charges the pool with `bytes` that are already allocated, even if that exceeds the pool's limit.
    pub fn grow(&self, bytes: usize) {
        self.0.reserved_bytes.fetch_add(bytes, Relaxed);
        self.charge_group(0, bytes);
    }

    /// Releases bytes reserved by [`SpillSpace::try_grow`] or [`SpillSpace::grow`].
    pub fn shrink(&self, bytes: usize) {
        self.0.reserved_bytes.fetch_sub(bytes, Relaxed);
        self.charge_group(bytes, 0);
    }

    /// Returns the total number of bytes ever written to the pool's files.
    pub fn written_bytes(&self) -> u64 {
        self.0.written_bytes.load(Relaxed)
    }
}

/// One holder's share of the memory pool. Dropping it returns the memory to the pool.
#[derive(Debug)]
pub struct Reservation {
    space: SpillSpace,
    guaranteed_bytes: usize,
    /// The bytes that this reservation has taken from the pool. Its holder may use `guaranteed_bytes` beyond this.
    granted_bytes: usize,
    used_memory: OperatorMemory,
    /// What is used of `guaranteed_bytes`. A session can have any number of cursors, each with its operators.
    floor_memory: KeptMemory,
}

impl Reservation {
    /// Resizes the reservation to `bytes` in total. Shrinking always succeeds. A reservation can grow to at most half
    /// of the pool memory that other reservations do not hold, and the pool shrinks while the process is short of
    /// memory. Beyond that, returns false, and the caller must spill to disk. Either way `bytes` count as
    /// [`OperatorMemory`].
    #[inline]
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        self.used_memory.set(bytes);
        self.floor_memory.set(bytes.min(self.guaranteed_bytes) / FLOOR_STEP_BYTES * FLOOR_STEP_BYTES);
        let needed = bytes.saturating_sub(self.guaranteed_bytes);
        (needed <= self.granted_bytes && self.granted_bytes - needed < self.guaranteed_bytes)
            || self.resize_grant(needed)
    }

    fn resize_grant(&mut self, needed: usize) -> bool {
        let Some(new_total) = needed.checked_next_multiple_of(self.guaranteed_bytes) else { return false };
        if new_total > self.granted_bytes && !self.space.has_room_in_group(new_total - self.granted_bytes) {
            return false;
        }

        let pool = &self.space.0;
        let mut reserved = pool.reserved_bytes.load(Relaxed);
        loop {
            let others = reserved - self.granted_bytes;
            let fits = |capacity: usize| new_total <= capacity.saturating_sub(others) / 2;
            if new_total > self.granted_bytes && !pool.admits(new_total - self.granted_bytes, fits) {
                return false;
            }

            match pool.reserved_bytes.compare_exchange_weak(reserved, others + new_total, Relaxed, Relaxed) {
                Ok(_) => break,
                Err(current) => reserved = current,
            }
        }

        self.space.charge_group(self.granted_bytes, new_total);
        self.granted_bytes = new_total;
        true
    }

    /// Returns the pool that the reservation belongs to.
    pub fn space(&self) -> &SpillSpace {
        &self.space
    }

    pub(super) fn guaranteed_bytes(&self) -> usize {
        self.guaranteed_bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

/// The place and the nonce and tag of one write to a [`SpillFile`].
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    offset: u64,
    bytes: usize,
    nonce_and_tag: NonceAndTag,
}

/// An encrypted, append-only temporary file without a buffer. It counts against the disk quota until it is dropped.
#[derive(Debug)]
pub struct SpillFile {
    file: TemporaryFile,
    cipher: SpillCipher,
    space: SpillSpace,
    bytes: u64,
}

impl SpillFile {
    /// Appends `bytes`. Fails with 53100 if the disk is full or the pool's quota is exhausted, with 53400 beyond the session's
    /// `temp_file_limit`, and with 58030 on another I/O error.
    pub fn append(&mut self, bytes: &[u8]) -> SqlResult<Extent> {
        let pool = &self.space.0;
        let offset = self.bytes;
        let length = bytes.len() as u64;

        let written = pool.written_bytes.fetch_add(length, Relaxed);
        if written / DISK_CHECK_BYTES != (written + length) / DISK_CHECK_BYTES
            && self.file.free_bytes().map_err(write_error)? < DISK_RESERVE_BYTES + length
        {
            return Err(disk_full(format!("Temporary files leave {DISK_RESERVE_BYTES} bytes of their disk free.")));
        }

        let (ciphertext, nonce_and_tag) = self.cipher.encrypt(bytes).map_err(write_error)?;
        let quota = self.space.quota();
        if let Some(quota) = quota {
            quota.take_file_bytes(length)?;
        }

        let result = if pool.on_disk.fetch_add(length, Relaxed) + length > pool.disk_bytes {
            Err(disk_full(format!("The temporary files of a node may have {} bytes.", pool.disk_bytes)))
        } else {
            self.file.append(offset, &ciphertext).map_err(write_error)
        };
        if let Err(error) = result {
            pool.on_disk.fetch_sub(length, Relaxed);
            if let Some(quota) = quota {
                quota.return_file_bytes(length);
            }
            return Err(error);
        }

        self.bytes += length;
        Ok(Extent { offset, bytes: bytes.len(), nonce_and_tag })
    }

    /// Replaces `out` with the bytes of one write. Fails with XX001 if the file was changed or truncated, and with 58030
    /// on an I/O error.
    pub fn read(&self, extent: Extent, out: &mut Vec<u8>) -> SqlResult<()> {
        out.resize(extent.bytes, 0);
        let reason = match self.file.read_at(extent.offset, out) {
            Ok(()) if self.cipher.decrypt(extent.nonce_and_tag, out) => return Ok(()),
            Ok(()) => "have a wrong checksum",
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => "are missing",
            Err(error) => {
                sql_bail!(IO_ERROR, "could not read from a temporary file: {error}");
            }
        };

        tracing::error!(offset = extent.offset, bytes = extent.bytes, "bytes of a temporary file {reason}");
        Err(sql_error!(DATA_CORRUPTED, "a temporary file is damaged")
            .with_detail(format!("The {} bytes at offset {} {reason}.", extent.bytes, extent.offset))
            .with_hint("No stored data is affected. Try again, and check the disk."))
    }

    /// Returns the file's length in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        self.space.0.on_disk.fetch_sub(self.bytes, Relaxed);
        if let Some(user) = &self.space.1 {
            user.quota.return_file_bytes(self.bytes);
            user.counters.add(Counter::TemporaryFiles, user.database, 1);
            user.counters.add(Counter::TemporaryBytes, user.database, self.bytes);
        }
    }
}

fn write_error(error: io::Error) -> SqlError {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => disk_full(error),
        _ => sql_error!(IO_ERROR, "could not write to a temporary file: {error}"),
    }
}

fn disk_full(reason: impl ToString) -> SqlError {
    sql_error!(DISK_FULL, "a temporary file of the query could not be written")
        .with_detail(reason.to_string())
        .with_hint("The query sorts or groups more than the disk may hold; read less at a time.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_gets_half_of_what_is_left_and_always_its_floor() {
        let space = SpillSpace::in_memory(1600);
        let mut first = space.reservation();
        let mut second = space.reservation();
        assert!(first.try_resize(900) && !first.try_resize(901) && !first.try_resize(usize::MAX));
        assert!(second.try_resize(500) && !second.try_resize(501) && space.reservation().try_resize(100));
        drop(first);
        assert!(second.try_resize(900) && second.try_resize(0));
        assert_eq!(space.0.reserved_bytes.load(Relaxed), 0);
    }

    #[test]
    fn a_closed_file_counts_for_its_database() {
        let counters = Arc::new(Counters::default());
        let quota = Arc::new(SessionQuota::new(SessionMemory::new(memory::GroupMemory::new())));
        let space = SpillSpace::in_memory(0).for_session(Arc::clone(&counters), 5, quota);
        space.file().unwrap().append(b"abc").unwrap();
        assert_eq!(
            [Counter::TemporaryFiles, Counter::TemporaryBytes].map(|counter| counters.get(counter, 5u32)),
            [1, 3]
        );
    }

    #[test]
    fn files_share_the_quota_until_they_are_dropped() {
        let space = SpillSpace::with_quota(0, 5);
        let mut first = space.file().unwrap();
        let mut second = space.file().unwrap();
        let mut read = Vec::new();

        first.append(b"abc").unwrap();
        assert!(second.append(b"def").is_err());
        drop(first);

        let extent = second.append(b"ghi").unwrap();
        second.read(extent, &mut read).unwrap();
        assert_eq!(read, b"ghi");
    }
}
