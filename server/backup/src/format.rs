//! The file formats of a backup location. This module does no I/O.
//!
//! ```text
//!   manifests/ID.json            { "sha256": of the compact JSON of "manifest", "manifest": Manifest }
//!   files/ID-N.zst               one Zstandard frame with one sorted run (`kv::SortedRun`); backup ID wrote it
//!   log/SINCE-UNTIL.json         a SegmentManifest of the change log, framed like a Manifest
//!   changes/SINCE-TERM-N.zst     one Zstandard frame with length-delimited LoggedChange messages (backup.proto)
//!   schedule.json                a LocationReservation, framed like a Manifest
//!   standbys/CLUSTER-RENEWED-POSITION.json   a StandbyMarker, framed like a Manifest; release 0.2 wrote CLUSTER.json
//!   probes/RANDOM                shows that the location can be written
//! ```
//!
//! Timestamps in names have 20 digits. With a key, each of these files is encrypted as a whole (`encryption.rs`).

use std::{
    fmt,
    io::Read,
    time::{Duration, UNIX_EPOCH},
};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use kv::SortedRun;
use prost::Message;
use proto::{
    Timestamp,
    clock_history::ClockHistory,
    version::{LATEST, OLDEST},
    wire::{BackupFile, LoggedChange},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use sha2::{Digest, Sha256};

use super::timeline::Span;

/// The folder of the backups' manifests.
pub(crate) const MANIFESTS: &str = "manifests";
/// The folder of the backups' data files.
pub(crate) const FILES: &str = "files";
/// The folder of the manifests of the change log's segments.
pub(crate) const LOG: &str = "log";
/// The folder of the change log's data files.
pub(crate) const CHANGES: &str = "changes";
/// The folder of the markers of standbys.
pub(crate) const STANDBYS: &str = "standbys";
/// The folder of files that nobody reads.
pub(crate) const PROBES: &str = "probes";
/// The path of the [`LocationReservation`].
pub(crate) const RESERVATION: &str = "schedule.json";

/// The version of the backup format, which covers the manifest and the data files.
pub const FORMAT: u32 = 1;
/// The Zstandard compression level. It is the fastest standard one, because a backup competes with SQL clients for CPU.
const LEVEL: i32 = 1;
/// The size limit of a decompressed backup file, in bytes. Files of table rows have only about 16 MiB, but the whole
/// catalog has to fit into a single file.
const RUN_BYTES_MAX: u64 = 256 << 20;

/// Describes one backup and lists all its files. A restore needs no earlier manifest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    /// The format version, [`FORMAT`].
    pub format: u32,
    /// The backup's id, which is the timestamp of its snapshot.
    pub id: u64,
    /// The id of the cluster that was backed up.
    pub cluster: u64,
    /// A value above all ids that PD had allocated at the time of the backup. A restore advances PD's id allocator past
    /// it.
    pub next_id: u64,
    /// The file with the system tables.
    pub catalog: FileEntry,
    /// The files with table rows and index entries, in key order.
    pub files: Vec<FileEntry>,
    /// The cluster version at the time of the backup, which says what storage formats the files may use.
    pub cluster_version: u32,
    /// Whether a schedule has taken the backup, and so deletes it after its retention.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scheduled: bool,
    /// Whether the cluster has encrypted stores. From cluster version 9 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted_source: bool,
    /// The cluster's clock history at the end of the backup.
    #[serde(default, skip_serializing_if = "is_without_jumps", with = "history_text")]
    pub clock_history: ClockHistory,
}

/// The manifest of a segment of the change log. Its files hold all changes after `since`, up to and including `until`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SegmentManifest {
    pub format: u32,
    pub cluster: u64,
    pub since: u64,
    pub until: u64,
    /// A value above all ids that PD had allocated at `until`.
    pub next_id: u64,
    pub cluster_version: u32,
    /// The files with the changes, which are in any order and may repeat.
    pub files: Vec<FileEntry>,
    /// The cluster's clock history after `until`.
    #[serde(default, skip_serializing_if = "is_without_jumps", with = "history_text")]
    pub clock_history: ClockHistory,
}

/// Marks a location as that of one cluster's schedule.
#[derive(Serialize, Deserialize)]
pub(crate) struct LocationReservation {
    pub format: u32,
    pub cluster: u64,
}

/// Asks the schedule of a location to keep the change log that a standby has not applied yet.
#[derive(Serialize, Deserialize)]
pub(crate) struct StandbyMarker {
    pub format: u32,
    /// The timestamp up to which the standby has applied the log.
    pub position: u64,
    /// The end of the log when the marker was written. So the marker ages by the source's clock alone.
    pub renewed_at: u64,
}

/// A manifest's entry for one data file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEntry {
    /// The start of the key range that the file covers. It may lie before the file's first key.
    #[serde(with = "hex_text")]
    pub start: Vec<u8>,
    /// The number of keys in the file.
    pub rows: u64,
    /// The uncompressed size, in bytes.
    pub run_bytes: u64,
    /// The compressed size, in bytes.
    pub bytes: u64,
    /// The SHA-256 of the compressed file.
    #[serde(with = "hex_text")]
    pub sha256: Vec<u8>,
    /// The file's path, relative to the backup location. It tells nothing about the content of an encrypted file, and
    /// is not used again after the file's deletion.
    pub name: String,
}

mod hex_text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&hex::encode(bytes))
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        hex::decode(String::deserialize(from)?).map_err(D::Error::custom)
    }
}

fn is_without_jumps(history: &ClockHistory) -> bool {
    *history == ClockHistory::default()
}

/// A clock history as the hexadecimal digits of its wire message.
mod history_text {
    use prost::Message;
    use proto::{clock_history::ClockHistory, wire};
    use serde::{Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(history: &ClockHistory, to: S) -> Result<S::Ok, S::Error> {
        super::hex_text::serialize(&history.to_wire().encode_to_vec(), to)
    }
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ClockHistory, D::Error> {
        let bytes = super::hex_text::deserialize(from)?;
        wire::ClockHistory::decode(&bytes[..]).map(ClockHistory::from).map_err(D::Error::custom)
    }
}

#[derive(Serialize, Deserialize)]
struct ChecksummedManifest<M> {
    sha256: String,
    manifest: M,
}

impl Manifest {
    /// Returns all files of the backup: first the one with the catalog, then those with rows and index entries.
    pub fn all_files(&self) -> impl Iterator<Item = &FileEntry> {
        std::iter::once(&self.catalog).chain(&self.files)
    }
}

fn checksum(manifest: &impl Serialize) -> anyhow::Result<String> {
    Ok(hex::encode(Sha256::digest(serde_json::to_vec(manifest)?)))
}

/// Encodes a manifest as JSON, with its checksum.
pub(crate) fn encode(manifest: &impl Serialize) -> anyhow::Result<Vec<u8>> {
    Ok(serde_json::to_vec_pretty(&ChecksummedManifest { sha256: checksum(manifest)?, manifest })?)
}

/// The error for a backup of a cluster version that this build does not support.
#[derive(Debug)]
pub(crate) struct UnsupportedVersion(u64);

impl fmt::Display for UnsupportedVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the backup has cluster version {}, and this build reads versions {OLDEST} to {LATEST}", self.0)?;
        if self.0 < u64::from(OLDEST) {
            f.write_str(
                ". Restore it with the old binary, dump each database with pg_dump, and load the dumps into a new \
                 cluster. Keep new backups in another place",
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for UnsupportedVersion {}

/// Returns whether `error` says that a manifest is of a version that this build cannot read, as opposed to damaged.
pub(crate) fn is_foreign(error: &anyhow::Error) -> bool {
    error.is::<UnsupportedVersion>()
}

/// Decodes the manifest of a backup or of a segment. Fails on an unknown format or a wrong checksum, and with
/// [`UnsupportedVersion`].
pub(crate) fn decode<M: Serialize + DeserializeOwned>(bytes: &[u8]) -> anyhow::Result<M> {
    let sealed = parse(bytes)?;

    // Another version may have other fields, and so another checksum: such a manifest must not be reported as damaged.
    // The manifests of version 1 name no version.
    let version = sealed.manifest["cluster_version"].as_u64().unwrap_or(1);
    if !(u64::from(OLDEST)..=u64::from(LATEST)).contains(&version) {
        ensure!(has_own_checksum(bytes), "the manifest is damaged: its checksum is wrong");
        return Err(UnsupportedVersion(version).into());
    }

    verify(sealed)
}

/// Returns whether a manifest with any fields has its checksum. None of their texts has white space.
fn has_own_checksum(bytes: &[u8]) -> bool {
    let compact = Vec::from_iter(bytes.iter().copied().filter(|byte| !byte.is_ascii_whitespace()));
    let framed =
        std::str::from_utf8(&compact).ok().and_then(|text| text.strip_prefix(r#"{"sha256":""#)?.strip_suffix('}'));
    let parts = framed.and_then(|text| text.split_once(r#"","manifest":"#));
    parts.is_some_and(|(sha256, manifest)| hex::encode(Sha256::digest(manifest)) == sha256)
}

/// Decodes a location's reservation or a standby's marker, which have no data and so no cluster version. Fails on an
/// unknown format or a wrong checksum.
pub(crate) fn decode_unversioned<M: Serialize + DeserializeOwned>(bytes: &[u8]) -> anyhow::Result<M> {
    verify(parse(bytes)?)
}

fn parse(bytes: &[u8]) -> anyhow::Result<ChecksummedManifest<serde_json::Value>> {
    let sealed: ChecksummedManifest<serde_json::Value> =
        serde_json::from_slice(bytes).context("the manifest is damaged")?;
    let format = &sealed.manifest["format"];
    ensure!(*format == FORMAT, "the manifest has format {format}, and this build reads format {FORMAT}");
    Ok(sealed)
}

fn verify<M: Serialize + DeserializeOwned>(sealed: ChecksummedManifest<serde_json::Value>) -> anyhow::Result<M> {
    let manifest: M = serde_json::from_value(sealed.manifest).context("the manifest is damaged")?;
    ensure!(checksum(&manifest)? == sealed.sha256, "the manifest is damaged: its checksum is wrong");
    Ok(manifest)
}

/// Returns the path of the manifest of the backup `id`.
pub(crate) fn manifest_path(id: u64) -> String {
    format!("{MANIFESTS}/{id:020}.json")
}

/// Returns the id of the backup whose manifest has this path.
pub(crate) fn manifest_id(path: &str) -> Option<u64> {
    path.split_once('/')?.1.strip_suffix(".json")?.parse().ok()
}

/// Returns the path of a new data file of the backup `id`.
pub(crate) fn file_path(id: u64, number: u64) -> String {
    format!("{FILES}/{id:020}-{number}.zst")
}

/// Returns the path of the manifest of a segment.
pub(crate) fn segment_path(span: Span) -> String {
    format!("{LOG}/{:020}-{:020}.json", span.since.0, span.until.0)
}

/// Returns how the paths of the manifests of the segments after `since` begin.
pub(crate) fn segment_path_prefix(since: Timestamp) -> String {
    format!("{LOG}/{:020}", since.0)
}

/// Returns the path of a marker of the standby with the cluster id `cluster`.
pub(crate) fn standby_marker_path(cluster: u64, marker: &StandbyMarker) -> String {
    format!("{STANDBYS}/{cluster:020}-{:020}-{:020}.json", marker.renewed_at, marker.position)
}

fn numbers_in_name(path: &str) -> Option<Vec<u64>> {
    path.split_once('/')?.1.strip_suffix(".json")?.split('-').map(|number| number.parse().ok()).collect()
}

/// Returns the cluster id of the standby whose marker has this path.
pub(crate) fn standby_of_marker(path: &str) -> Option<u64> {
    numbers_in_name(path)?.first().copied()
}

/// Returns the marker that has this path, if the path tells it.
pub(crate) fn standby_marker_in_name(path: &str) -> Option<StandbyMarker> {
    let [_, renewed_at, position] = numbers_in_name(path)?[..] else { return None };
    Some(StandbyMarker { format: FORMAT, position, renewed_at })
}

/// Returns the span of the segment whose manifest has this path.
pub(crate) fn segment_span(path: &str) -> Option<Span> {
    let until = path.split_once('-')?.1.strip_suffix(".json")?.parse().ok()?;
    Some(Span { since: file_timestamp(path)?, until: Timestamp(until) })
}

/// Returns the path of a data file of the segment that the term `term` begins after `since`. `number` counts the
/// attempts to store one.
pub(crate) fn changes_path(since: Timestamp, term: u64, number: u64) -> String {
    format!("{CHANGES}/{:020}-{term:020}-{number}.zst", since.0)
}

/// Returns the timestamp in the name of a data file: the id of the backup that wrote it, or its segment's start.
pub(crate) fn file_timestamp(path: &str) -> Option<Timestamp> {
    path.split_once('/')?.1.split_once('-')?.0.parse().ok().map(Timestamp)
}

/// Formats a timestamp as `--to-time` reads it: as cluster time in UTC with milliseconds, without the logical part.
/// Where a jump of the clocks has made that time ambiguous, the timestamp itself follows in parentheses.
pub fn time_text(ts: Timestamp, history: &ClockHistory) -> String {
    let unix_ms = history.unix_ms(ts);
    let time = unix_time_text(unix_ms);
    if history.timestamp_at(unix_ms).is_ok() { time } else { format!("{time} ({ts})") }
}

/// Describes a gap in the change log.
pub(crate) fn gap_text(gap: Span, history: &ClockHistory) -> String {
    let [since, until] = [gap.since, gap.until].map(|ts| time_text(ts, history));
    format!("the change log has a gap from {since} to {until}; {} is missing", segment_path(gap))
}

/// Formats milliseconds since 1970 as a time in UTC.
pub fn unix_time_text(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

/// Returns the first timestamp from `ts` on that [`time_text`] shows exactly.
pub fn rounded_up(ts: Timestamp) -> Timestamp {
    Timestamp::new(ts.prev().physical_ms() + 1, 0)
}

impl FileEntry {
    /// Creates the entry for a file whose range starts at `start`. `name` is [`FileEntry::name`].
    pub fn of(start: &[u8], file: &BackupFile, name: String) -> FileEntry {
        let bytes = file.content.len() as u64;
        let sha256 = Sha256::digest(&file.content).to_vec();
        FileEntry { start: start.to_vec(), rows: file.rows, run_bytes: file.run_bytes, bytes, sha256, name }
    }

    /// Returns whether `content` has this entry's checksum.
    pub fn matches(&self, content: &[u8]) -> bool {
        Sha256::digest(content)[..] == self.sha256
    }
}

/// Compresses the content of a data file, which holds `rows` rows or changes.
pub(crate) fn compress(content: &[u8], rows: u64) -> std::io::Result<BackupFile> {
    let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
    // Zstandard's checksum also protects the transfer between a node and the backup command.
    compressor.include_checksum(true)?;
    Ok(BackupFile { content: compressor.compress(content)?.into(), rows, run_bytes: content.len() as u64 })
}

fn decompress(file: &[u8]) -> anyhow::Result<Bytes> {
    let mut content = Vec::new();
    zstd::Decoder::with_buffer(file)?.take(RUN_BYTES_MAX).read_to_end(&mut content)?;
    ensure!((content.len() as u64) < RUN_BYTES_MAX, "a file of the backup is too large");
    Ok(content.into())
}

/// Compresses a sorted run into a backup file.
pub fn pack(run: &SortedRun) -> std::io::Result<BackupFile> {
    compress(run.bytes(), run.rows().count() as u64)
}

/// Decompresses and parses a backup file.
pub fn unpack(content: &[u8]) -> anyhow::Result<SortedRun> {
    SortedRun::parse(decompress(content)?).map_err(|reason| anyhow!(reason))
}

/// Decompresses and parses a data file of the change log.
pub(crate) fn unpack_changes(content: &[u8]) -> anyhow::Result<Vec<LoggedChange>> {
    let mut rest = decompress(content)?;
    let mut changes = Vec::new();
    while !rest.is_empty() {
        changes.push(LoggedChange::decode_length_delimited(&mut rest)?);
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_give_their_timestamps_back() {
        let span = Span { since: Timestamp(7), until: Timestamp(u64::MAX) };
        assert_eq!((manifest_id(&manifest_path(7)), segment_span(&segment_path(span))), (Some(7), Some(span)));
        let paths = [file_path(7, 1), changes_path(span.since, 9, 1), "files/0123.zst".to_owned()];
        assert_eq!(paths.map(|path| file_timestamp(&path)), [Some(span.since), Some(span.since), None]);
    }

    #[test]
    fn times_are_shown_as_the_clocks_showed_them() {
        let history = ClockHistory::default().with_jump(120_000, -60_000);
        assert_eq!(time_text(rounded_up(Timestamp::new(1_000, 1)), &history), "1970-01-01T00:00:01.001Z");
        assert_eq!(time_text(Timestamp::new(150_000, 2), &history), "1970-01-01T00:01:30.000Z (150000.2)");
        assert_eq!(time_text(Timestamp::new(240_000, 0), &history), "1970-01-01T00:03:00.000Z");
    }

    #[test]
    fn damage_and_other_formats_are_noticed() {
        let mut rows = kv::SortedRunBuilder::default();
        rows.push(b"key", b"value");
        let run = rows.sort().unwrap();
        let file = pack(&run).unwrap();
        assert_eq!(unpack(&file.content).unwrap(), run);
        assert!(unpack(&file.content[..file.content.len() - 1]).is_err());

        let entry = FileEntry::of(b"k", &file, file_path(7, 0));
        let manifest = Manifest {
            cluster_version: LATEST,
            format: FORMAT,
            id: 7,
            cluster: u64::MAX,
            next_id: 9,
            catalog: entry.clone(),
            files: vec![entry],
            scheduled: true,
            encrypted_source: true,
            clock_history: ClockHistory::default().with_jump(5, -3),
        };
        let text = String::from_utf8(encode(&manifest).unwrap()).unwrap();
        assert_eq!(decode::<Manifest>(text.as_bytes()).unwrap(), manifest);
        let refusal = |from, to| decode::<Manifest>(text.replace(from, to).as_bytes()).unwrap_err().to_string();
        assert!(refusal("\"next_id\": 9", "\"next_id\": 8").contains("checksum"));
        assert!(refusal("\"cluster_version\"", "\"cluster_wersion\"").contains("checksum"));
        assert!(refusal("\"format\": 1", "\"format\": 2").contains("format 2"));

        for (cluster_version, advice) in [(OLDEST - 1, "pg_dump"), (LATEST + 1, "this build reads")] {
            let bytes = encode(&Manifest { cluster_version, ..manifest.clone() }).unwrap();
            let error = decode::<Manifest>(&bytes).unwrap_err();
            assert!(error.is::<UnsupportedVersion>() && error.to_string().contains(advice), "{error}");
        }
    }
}
