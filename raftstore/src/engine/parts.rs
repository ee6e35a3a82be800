//! Exports a key range of the state engine as sorted files ("parts"). Each file holds the records of one column family.

use bytes::Bytes;
use proto::KeyRange;

use super::{Cf, EngineError, Files, Snapshot};

/// The column families that hold user data, in the order in which snapshots export and ingest them.
pub const PART_FAMILIES: [Cf; 2] = [Cf::Data, Cf::Lock];
/// An exported file is closed when its records reach this size: small enough that a broken transfer costs seconds, and
/// big enough that a region needs few files.
const TARGET_EXPORT_FILE_BYTES: usize = 8 << 20;
/// The read size for computing a checksum.
const CHECKSUM_READ_BYTES: usize = 1 << 20;

/// The description of one file of an exported key range. The file's name is derived from its index in the export
/// ([`part_name`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The column family of the part's records.
    pub cf: Cf,
    /// The size of the exported file, in bytes.
    pub bytes: u64,
    /// CRC-32 of the file.
    pub checksum: u32,
}

/// Returns the file name of the exported file at `index`, such as `0000.sst` for the first.
pub fn part_name(index: usize) -> String {
    format!("{index:04}.sst")
}

/// Writes one sorted file of an exported key range.
pub(super) trait PartWriter {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), EngineError>;
    fn finish(self: Box<Self>) -> Result<(), EngineError>;
}

/// The writer of a new exported file, or the error from creating it.
type ExportFileWriterResult<'w> = Result<Box<dyn PartWriter + 'w>, EngineError>;

/// Exports `range` of `snapshot` as sorted files. `open` creates the writer for a file name.
pub(super) fn export_range<'w>(
    files: &dyn Files,
    snapshot: &dyn Snapshot,
    range: &KeyRange,
    folder: &str,
    open: &mut dyn FnMut(&str) -> ExportFileWriterResult<'w>,
) -> Result<Vec<Part>, EngineError> {
    let mut parts = Vec::new();
    for cf in PART_FAMILIES {
        let mut cursor = snapshot.cursor(cf, &range.start, &range.end);
        let mut has_record = cursor.seek_to_first()?;
        while has_record {
            let name = part_name(parts.len());
            let mut writer = open(&name)?;
            let mut bytes = 0;
            while has_record && bytes < TARGET_EXPORT_FILE_BYTES {
                let key = cursor.key();
                let value = cursor.value();
                writer.put(key, value)?;
                bytes += key.len() + value.len();
                has_record = cursor.next()?;
            }
            writer.finish()?;

            let (bytes, checksum) = size_and_checksum(files, folder, &name)?;
            parts.push(Part { cf, bytes, checksum });
        }
    }
    Ok(parts)
}

/// Size and checksum of a file.
fn size_and_checksum(files: &dyn Files, folder: &str, file: &str) -> Result<(u64, u32), EngineError> {
    let mut hasher = crc32fast::Hasher::new();
    let mut offset = 0;
    loop {
        let block: Bytes = files.read(folder, file, offset, CHECKSUM_READ_BYTES)?;
        if block.is_empty() {
            return Ok((offset, hasher.finalize()));
        }
        hasher.update(&block);
        offset += block.len() as u64;
    }
}

/// Checks that the folder's files have the sizes and checksums listed in `parts`.
pub fn check_parts(files: &dyn Files, folder: &str, parts: &[Part]) -> Result<(), EngineError> {
    for (index, part) in parts.iter().enumerate() {
        let (bytes, checksum) = size_and_checksum(files, folder, &part_name(index))?;
        if bytes != part.bytes || checksum != part.checksum {
            let reason = format!("part {index} of {folder} has {bytes} bytes and checksum {checksum:08x}");
            return Err(EngineError::Corrupt(format!("{reason}, not {} and {:08x}", part.bytes, part.checksum)));
        }
    }
    Ok(())
}
