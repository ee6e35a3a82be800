//! RocksDB's options: for the database, for each column family, and for table files.

use proto::keyspace::PREFIX_LEN;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, Env, InfoLogger, LogLevel, Options,
    SliceTransform,
};

use super::backlog;
use crate::engine::{Cf, GROUP_SUFFIX_LEN};

/// RocksDB's memory and thread settings. The defaults let three processes fit on a small machine.
#[derive(Clone, Copy, Debug)]
pub struct RocksOptions {
    /// The size of the cache of uncompressed blocks, in bytes. All column families share it.
    pub block_cache_bytes: usize,
    /// The size of one memtable of the `data` column family, in bytes. The `lock` column family's memtables are half as
    /// big.
    pub memtable_bytes: usize,
    /// The number of RocksDB's background threads for flushes and compactions.
    pub background_jobs: i32,
    /// The limit on open files. Each costs a file descriptor and some KiB. A read of any other file must open it first.
    pub open_files: i32,
}

impl Default for RocksOptions {
    fn default() -> Self {
        RocksOptions { block_cache_bytes: 256 << 20, memtable_bytes: 64 << 20, background_jobs: 2, open_files: 1024 }
    }
}

/// The limit on all memtables together, as a multiple of the data memtable's size. Beyond it RocksDB flushes the
/// oldest.
const TOTAL_MEMTABLE_SIZE_FACTOR: usize = 3;

/// The limit on RocksDB's write-ahead log, in bytes. Beyond it the oldest memtable is flushed, so that crash recovery
/// takes only seconds.
const MAX_WAL_BYTES: u64 = 256 << 20;

/// Bloom filter bits per key, for about 1 % false positives.
const BLOOM_BITS_PER_KEY: f64 = 10.0;

/// The size of the files that compactions of `data` write, as in TiKV. A wave of deletions moves through the keys, and
/// each of its flushes has whole files rewritten. With RocksDB's 64 MiB, the same file is rewritten several times.
const TARGET_DATA_SST_BYTES: u64 = 8 << 20;

/// The size of the sliding window, in records, in which a file's deletions are counted.
const DELETION_WINDOW_RECORDS: usize = 16 << 10;

/// An SST file is compacted if any `DELETION_WINDOW_RECORDS` consecutive records contain this many deletions.
const COMPACTION_TRIGGER_DELETIONS: usize = 8 << 10;

/// An SST file is marked for compaction if at least this fraction of all its records are deletions.
const COMPACTION_TRIGGER_DELETION_RATIO: f64 = 0.5;

/// A RocksDB option that works around needless compactions. By default, RocksDB immediately rewrites each file that was
/// ingested while a snapshot was open (see `tests/upstream/rocksdb_ingest_rewrite.sh`). That cannot be turned off, so
/// it is delayed by 30 days.
const DELAY_BOTTOMMOST_COMPACTION_OPTION: &str = "bottommost_file_compaction_delay=2592000";

/// A RocksDB option that records a checksum of each whole SST file in the manifest.
const FILE_CHECKSUMS_OPTION: &str = "file_checksum_gen_factory=FileChecksumGenCrc32cFactory";

/// A RocksDB option that keeps write groups small. The members of a group fill the memtables side by side, which the
/// apply pool needs. But they end together, so a small batch must not be joined by a large one of the apply thread.
/// RocksDB lets a small batch's group grow by an eighth of this limit.
const SMALL_WRITE_GROUPS_OPTION: &str = "max_write_batch_group_size_bytes=262144";

/// A RocksDB option with which a memtable remembers its last insertion for each table and index, and searches from
/// there. The keys of a transaction alternate between indexes, but within each they ascend, and often lie side by side.
const INSERT_HINTS_OPTION: &str = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.";

/// A RocksDB option that turns the preallocation of files off. It would take a memtable's size, about 70 MB, for an
/// empty write-ahead log. It only makes frequent syncs cheaper, and commits sync the Raft log instead.
const NO_PREALLOCATION_OPTION: &str = "allow_fallocate=false";

pub(super) fn database_options(options: RocksOptions, env: Option<&Env>) -> Options {
    let settings = [FILE_CHECKSUMS_OPTION, SMALL_WRITE_GROUPS_OPTION, NO_PREALLOCATION_OPTION].join(";");
    let mut db = Options::default().get_options_from_string(settings.as_str()).expect("RocksDB has the options");
    if let Some(env) = env {
        db.set_env(env);
    }

    // A writer that waits must sleep. If it yields on a busy machine, it loses its core for a whole time slice.
    db.set_enable_write_thread_adaptive_yield(false);
    db.create_if_missing(true);
    db.create_missing_column_families(true);
    db.set_wal_recovery_mode(rocksdb::DBRecoveryMode::PointInTime);
    // Without this, recovery skips a missing or shortened file in the middle of the write-ahead log.
    db.set_track_and_verify_wals_in_manifest(true);

    // Avoid a system call per write: the WAL buffer is flushed only when full, at a memtable switch, and in `sync`.
    db.set_manual_wal_flush(true);
    db.set_max_total_wal_size(MAX_WAL_BYTES);
    db.set_db_write_buffer_size(options.memtable_bytes * TOTAL_MEMTABLE_SIZE_FACTOR);
    db.set_max_background_jobs(options.background_jobs);

    db.set_bytes_per_sync(1 << 20);
    // Otherwise one sync writes all of a large transaction at once, and the syncs of the Raft log wait behind it.
    db.set_wal_bytes_per_sync(1 << 20);

    db.set_max_open_files(options.open_files);
    db.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Info, forward_rocksdb_log));
    db.set_stats_dump_period_sec(0);
    db.set_paranoid_checks(true);
    db
}

/// Passes a message of RocksDB to the node's log, under the target `rocksdb`.
fn forward_rocksdb_log(level: LogLevel, message: &str) {
    /// RocksDB gives these notes as warnings for healthy files that it ingests.
    const HARMLESS_ROCKSDB_WARNINGS: [&str; 3] =
        ["Tail prefetch size", "opened without unique ID", "File ingestion handle destroyed"];
    let message = message.trim_end();
    match level {
        LogLevel::Error | LogLevel::Fatal => tracing::error!(target: "rocksdb", "{message}"),
        LogLevel::Warn if !HARMLESS_ROCKSDB_WARNINGS.iter().any(|note| message.contains(note)) => {
            tracing::warn!(target: "rocksdb", "{message}");
        }
        _ => tracing::debug!(target: "rocksdb", "{message}"),
    }
}

/// The table options of all SST files, including ingested ones.
pub(super) fn table_options() -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_bloom_filter(BLOOM_BITS_PER_KEY, false);
    table.set_block_size(16 << 10);
    table.set_format_version(5);
    table
}

/// Returns the SST options for the column family `cf`. The Bloom filters of `data` index keys without their version
/// suffix, and those of the other families index whole keys. With `None`, filters index both, so that the file can be
/// ingested into any family.
pub(super) fn sst_file_options(table: BlockBasedOptions, cf: Option<Cf>) -> Options {
    with_sst_file_options(Options::default(), table, cf)
}

fn with_sst_file_options(mut options: Options, mut table: BlockBasedOptions, cf: Option<Cf>) -> Options {
    if cf == Some(Cf::Data) {
        options = options.get_options_from_string(DELAY_BOTTOMMOST_COMPACTION_OPTION).expect("RocksDB has the option");
    }
    if matches!(cf, None | Some(Cf::Data)) {
        // The filters of a large table do not fit into the block cache. In partitions, a miss reads 4 KiB of one
        // instead of megabytes.
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        // SST files record this name, and RocksDB ignores the prefix filter of a file with another name.
        let groups = SliceTransform::create(
            "flaredb.KeyGroup.8",
            bloom_filter_prefix,
            Some(|key| key.len() >= GROUP_SUFFIX_LEN),
        );
        options.set_prefix_extractor(groups);
    }

    table.set_whole_key_filtering(cf != Some(Cf::Data));
    options.set_block_based_table_factory(&table);
    options.set_compression_type(DBCompressionType::Lz4);
    options
}

fn bloom_filter_prefix(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(GROUP_SUFFIX_LEN)]
}

pub(super) fn column_family_options(cf: Cf, memtable_bytes: usize, cache: &Cache) -> Options {
    let mut table = table_options();
    table.set_block_cache(cache);
    table.set_cache_index_and_filter_blocks(true);
    table.set_pin_l0_filter_and_index_blocks_in_cache(true);

    let hints = Options::default().get_options_from_string(format!("{INSERT_HINTS_OPTION}{PREFIX_LEN}"));
    let mut family = with_sst_file_options(hints.expect("RocksDB has the option"), table, Some(cf));
    backlog::disable_write_stalls(&mut family);
    family.set_level_compaction_dynamic_level_bytes(true);
    // Reads must skip tombstones until they are compacted away, so compact files with many deletions early.
    family.add_compact_on_deletion_collector_factory(
        DELETION_WINDOW_RECORDS,
        COMPACTION_TRIGGER_DELETIONS,
        COMPACTION_TRIGGER_DELETION_RATIO,
    );

    match cf {
        Cf::Data => {
            // Most reads are for rows that are not in the memtable, and a Bloom filter lets them skip it.
            family.set_memtable_prefix_bloom_ratio(0.02);
            family.set_write_buffer_size(memtable_bytes);
            family.set_target_file_size_base(TARGET_DATA_SST_BYTES);
            // Nearly each flushed file spans all keys, so its compaction rewrites the whole first level.
            family.set_max_bytes_for_level_base(2 * memtable_bytes as u64);
        }
        Cf::Lock => {
            // Nearly every lock lookup finds nothing, so give the memtable a filter too.
            family.set_memtable_prefix_bloom_ratio(0.05);
            family.set_memtable_whole_key_filtering(true);
            family.set_write_buffer_size(memtable_bytes / 2);
        }
        Cf::Meta => family.set_write_buffer_size(4 << 20),
    }
    family
}
