//! The file formats of a backup. This module does no I/O.
//!
//! ```text
//!   manifests/ID.json     { "sha256": of the compact JSON of "manifest", "manifest": Manifest }     ID has 20 digits
//!   files/SHA256.zst      one Zstandard frame with one sorted run (kv/src/sorted_run.rs), named by its checksum
//! ```

use std::io::Read;

use anyhow::{Context, anyhow, ensure};
use kv::SortedRun;
use proto::wire::BackupFile;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The version of the backup format, which covers the manifest and the data files.
pub const FORMAT: u32 = 1;
/// The Zstandard compression level. It is the fastest standard one, because a backup competes with SQL clients for CPU.
const LEVEL: i32 = 1;
/// The size limit of a decompressed backup file, in bytes. Files of table rows have only about 16 MiB, but the whole
/// catalog has to fit into a single file.
const RUN_BYTES_MAX: u64 = 256 << 20;

/// Describes one backup and lists all its files. A restore needs no earlier manifest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// The cluster version at the time of the backup, which says what storage formats the files may use. It is omitted
    /// for version 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<u32>,
}

/// The manifest's entry for one data file of the backup.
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

    fn checksum(&self) -> anyhow::Result<String> {
        Ok(hex::encode(Sha256::digest(serde_json::to_vec(self)?)))
    }

    /// Encodes the manifest as JSON, with its checksum.
    pub fn encode(&self) -> anyhow::Result<Vec<u8>> {
        Ok(serde_json::to_vec_pretty(&ChecksummedManifest { sha256: self.checksum()?, manifest: self })?)
    }

    /// Decodes a manifest file. Fails on an unknown format or a wrong checksum.
    pub fn decode(bytes: &[u8]) -> anyhow::Result<Manifest> {
        let sealed: ChecksummedManifest<serde_json::Value> =
            serde_json::from_slice(bytes).context("the manifest is damaged")?;
        let format = &sealed.manifest["format"];
        ensure!(*format == FORMAT, "the manifest has format {format}, and this build reads format {FORMAT}");
        let (version, latest) = (sealed.manifest["cluster_version"].as_u64().unwrap_or(1), proto::version::LATEST);
        ensure!(
            version <= latest.into(),
            "the backup has cluster version {version}, and this build reads up to {latest}"
        );
        let manifest: Manifest = serde_json::from_value(sealed.manifest).context("the manifest is damaged")?;
        ensure!(manifest.checksum()? == sealed.sha256, "the manifest is damaged: its checksum is wrong");
        Ok(manifest)
    }
}

impl FileEntry {
    /// Creates the entry for a file whose range starts at `start`.
    pub fn of(start: &[u8], file: &BackupFile) -> FileEntry {
        let (bytes, sha256) = (file.content.len() as u64, Sha256::digest(&file.content).to_vec());
        FileEntry { start: start.to_vec(), rows: file.rows, run_bytes: file.run_bytes, bytes, sha256 }
    }

    /// The file's path, relative to the backup location.
    pub fn path(&self) -> String {
        format!("files/{}.zst", hex::encode(&self.sha256))
    }

    /// Returns whether `content` has this entry's checksum.
    pub fn matches(&self, content: &[u8]) -> bool {
        Sha256::digest(content)[..] == self.sha256
    }
}

/// Compresses a sorted run into a backup file.
pub fn pack(run: &SortedRun) -> std::io::Result<BackupFile> {
    let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
    // Zstandard's checksum also protects the transfer between a node and the backup command.
    compressor.include_checksum(true)?;
    Ok(BackupFile {
        content: compressor.compress(run.bytes())?.into(),
        rows: run.rows().count() as u64,
        run_bytes: run.bytes().len() as u64,
    })
}

/// Decompresses and parses a backup file.
pub fn unpack(content: &[u8]) -> anyhow::Result<SortedRun> {
    let mut run = Vec::new();
    zstd::Decoder::with_buffer(content)?.take(RUN_BYTES_MAX).read_to_end(&mut run)?;
    ensure!((run.len() as u64) < RUN_BYTES_MAX, "a file of the backup is too large");
    SortedRun::parse(run.into()).map_err(|reason| anyhow!(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_and_newer_formats_are_noticed() {
        let mut rows = kv::SortedRunBuilder::default();
        rows.push(b"key", b"value");
        let run = rows.sort().unwrap();
        let file = pack(&run).unwrap();
        assert_eq!(unpack(&file.content).unwrap(), run);
        assert!(unpack(&file.content[..file.content.len() - 1]).is_err());

        let entry = FileEntry::of(b"k", &file);
        let manifest = Manifest {
            cluster_version: Some(2),
            format: FORMAT,
            id: 7,
            cluster: u64::MAX,
            next_id: 9,
            catalog: entry.clone(),
            files: vec![entry],
        };
        let text = String::from_utf8(manifest.encode().unwrap()).unwrap();
        assert_eq!(Manifest::decode(text.as_bytes()).unwrap(), manifest);
        let refusal = |from, to| Manifest::decode(text.replace(from, to).as_bytes()).unwrap_err().to_string();
        assert!(refusal("\"next_id\": 9", "\"next_id\": 8").contains("checksum"));
        assert!(refusal("\"format\": 1", "\"format\": 2").contains("format 2"));
    }
}
