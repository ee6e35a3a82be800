//! The format of long values, which lie beside their rows as in PostgreSQL's TOAST. Pure logic, without I/O.
//!
//! ```text
//!   chunk key   prefix of TOAST_INDEX ‖ value id ‖ chunk number u32
//!   chunk       256 KiB of the value, as an LZ4 block if that saves an eighth
//!   pointer     value id ‖ size u32 ‖ stored size u32 ‖ SHA-256 of the value
//!   value id    timestamp u64 ‖ serial number u64
//! ```
//!
//! A value id is never used again, and belongs to one field of one row. So a chunk never changes, and the row's lock
//! protects it. A pointer does not name its storage id, so a raw copy of a table is valid. Its digest shows that an
//! UPDATE assigns an equal value, without a read of the old one.

use std::borrow::Cow;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use catalog::{
    error::{SqlError, SqlResult, sql_bail, sql_error},
    types::Datum,
};
use proto::{
    Timestamp,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, TOAST_INDEX, index_prefix},
};
use sha2::{Digest, Sha256};

use super::row::{self, Fields, Payload, StoredValue};

/// A field of more bytes is stored beside its row.
pub const MAX_INLINE_FIELD_BYTES: usize = 8 << 10;
/// If a row's variable-length fields have more bytes together, the largest are stored beside it.
pub const MAX_INLINE_ROW_BYTES: usize = 64 << 10;
/// The bytes of a value that one chunk holds, before compression.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The maximum size of a value in bytes, as in PostgreSQL (`MaxAllocSize`).
pub const MAX_VALUE_BYTES: usize = (1 << 30) - 1;
/// The length of an encoded [`Pointer`].
pub const POINTER_LEN: usize = VALUE_ID_LEN + 2 * size_of::<u32>() + DIGEST_LEN;
const VALUE_ID_LEN: usize = 2 * size_of::<u64>();
const DIGEST_LEN: usize = 32;

/// Identifies a long value in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueId {
    /// A timestamp that only the writer has: the start of its transaction, or of its bulk load.
    pub writer_ts: Timestamp,
    /// Tells the writer's values apart, also from those of a writer with the same timestamp in another cluster.
    pub serial: u64,
}

impl ValueId {
    /// Returns the key of one of the value's chunks, which are numbered from 0.
    pub fn chunk_key(self, storage_id: u64, chunk_number: u32) -> Bytes {
        let mut key = BytesMut::with_capacity(PREFIX_LEN + VALUE_ID_LEN + size_of::<u32>());
        key.put_slice(&index_prefix(SQL_KEYSPACE, storage_id, TOAST_INDEX));
        key.put_u64(self.writer_ts.0);
        key.put_u64(self.serial);
        key.put_u32(chunk_number);
        key.freeze()
    }
}

/// What a row holds in place of a long value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pointer {
    /// The id under which the chunks are stored.
    pub id: ValueId,
    /// The bytes of the value.
    pub size: u32,
    /// The bytes of its chunks, after compression.
    pub stored_size: u32,
    digest: [u8; DIGEST_LEN],
}

impl Pointer {
    /// Decodes the payload of a pointer field.
    pub fn decode(encoded: &[u8; POINTER_LEN]) -> Self {
        let mut rest = &encoded[..];
        let id = ValueId { writer_ts: Timestamp(rest.get_u64()), serial: rest.get_u64() };
        let mut pointer = Pointer { id, size: rest.get_u32(), stored_size: rest.get_u32(), digest: [0; DIGEST_LEN] };
        rest.copy_to_slice(&mut pointer.digest);
        pointer
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(POINTER_LEN);
        out.put_u64(self.id.writer_ts.0);
        out.put_u64(self.id.serial);
        out.put_u32(self.size);
        out.put_u32(self.stored_size);
        out.put_slice(&self.digest);
        out
    }

    /// Returns the datum that stands for the value in a row that is written back.
    pub fn to_datum(&self) -> Datum {
        Datum::Toasted(self.encode().into())
    }

    /// Returns the number of the value's chunks.
    pub fn chunk_count(&self) -> u32 {
        self.size.div_ceil(CHUNK_BYTES as u32)
    }

    /// Returns the keys of the value's chunks, in order.
    pub fn chunk_keys(&self, storage_id: u64) -> impl Iterator<Item = Bytes> + use<> {
        let id = self.id;
        (0..self.chunk_count()).map(move |number| id.chunk_key(storage_id, number))
    }

    /// Returns whether this points to a value that equals `value`.
    pub fn is_for(&self, value: &[u8]) -> bool {
        self.size as usize == value.len() && self.digest == digest_of(value)
    }

    /// Returns the error for a chunk that does not exist (XX001).
    pub fn missing_chunk(&self, table: &str) -> SqlError {
        let ValueId { writer_ts, serial } = self.id;
        sql_error!(DATA_CORRUPTED, "missing chunk for toast value {}.{serial} in \"{table}\"", writer_ts.0)
    }
}

fn digest_of(value: &[u8]) -> [u8; DIGEST_LEN] {
    Sha256::digest(value).into()
}

/// Returns bytes that identify a row version, whether its long values are inline, beside it or fetched.
pub(super) fn canonical_form(value: &[u8]) -> SqlResult<Cow<'_, [u8]>> {
    if !row::has_pointers(value) && value.len() <= MAX_INLINE_FIELD_BYTES {
        return Ok(Cow::Borrowed(value));
    }

    let mut out = Vec::new();
    let mut fields = Fields::new(StoredValue::Lent(value))?;
    while let Some(field) = fields.next_raw_field()? {
        out.put_u32(field.column_id);
        match (field.pointer, field.payload) {
            (Some(pointer), _) => out.put_slice(&Pointer::decode(pointer).digest),
            (None, Payload::Bytes(bytes)) => out.put_slice(&digest_of(bytes)),
            (None, _) => out.put_slice(field.encoded),
        }
    }
    Ok(Cow::Owned(out))
}

/// A long value that has yet to be stored.
#[derive(Clone, Debug)]
pub struct NewValue {
    /// The pointer that its row holds.
    pub pointer: Pointer,
    chunks: Vec<Bytes>,
}

impl NewValue {
    /// Cuts `value` into chunks and compresses them. Fails with 54000 above [`MAX_VALUE_BYTES`].
    pub(super) fn new(id: ValueId, value: &Bytes) -> SqlResult<Self> {
        if value.len() > MAX_VALUE_BYTES {
            sql_bail!(PROGRAM_LIMIT_EXCEEDED, "value is too big: size {}, maximum size {MAX_VALUE_BYTES}", value.len());
        }

        let mut chunks = Vec::new();
        for piece in value.chunks(CHUNK_BYTES) {
            let block = lz4_flex::block::compress(piece);
            let gains = block.len() < piece.len() - piece.len() / 8;
            chunks.push(if gains { Bytes::copy_from_slice(&block) } else { value.slice_ref(piece) });
        }

        let stored_size = chunks.iter().map(Bytes::len).sum::<usize>() as u32;
        let pointer = Pointer { id, size: value.len() as u32, stored_size, digest: digest_of(value) };
        Ok(NewValue { pointer, chunks })
    }

    /// Returns the keys and values of the chunks, in key order.
    pub fn into_chunks(self, storage_id: u64) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.pointer.chunk_keys(storage_id).zip(self.chunks)
    }
}

/// Restores a piece of a value from its chunk. `piece` has the piece's length. Fails with XX001 if the chunk is corrupt.
pub fn unpack_chunk(chunk: &[u8], piece: &mut [u8]) -> SqlResult<()> {
    if chunk.len() == piece.len() {
        piece.copy_from_slice(chunk);
        return Ok(());
    }
    if lz4_flex::block::decompress_into(chunk, piece).ok() != Some(piece.len()) {
        sql_bail!(DATA_CORRUPTED, "compressed lz4 data is corrupt");
    }
    Ok(())
}

/// The pointers of one row version, each with its column's id. They include those of dropped columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pointers(Vec<ColumnPointer>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct ColumnPointer {
    column_id: u32,
    pointer: Pointer,
    /// Whether the row's next version keeps the pointer if it has an equal value.
    is_reusable: bool,
}

impl Pointers {
    /// The pointers of a row that has no long value, or does not exist.
    pub const NONE: Pointers = Pointers(Vec::new());

    /// Reads the pointers of a stored row, before or after it was detoasted. Fails with XX001 if the row is corrupt.
    #[inline]
    pub fn of_row(value: &[u8]) -> SqlResult<Self> {
        if row::has_pointers(value) { Self::read(value) } else { Ok(Self::NONE) }
    }

    fn read(value: &[u8]) -> SqlResult<Self> {
        let mut pointers = Vec::new();
        let mut fields = Fields::new(StoredValue::Lent(value))?;
        while let Some(field) = fields.next_raw_field()? {
            if let Some(pointer) = field.pointer.map(Pointer::decode) {
                pointers.push(ColumnPointer { column_id: field.column_id, pointer, is_reusable: true });
            }
        }
        Ok(Pointers(pointers))
    }

    /// Returns whether the row has no long value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the pointer of the column with this id.
    pub fn get(&self, column_id: u32) -> Option<&Pointer> {
        self.0.iter().find(|entry| entry.column_id == column_id).map(|entry| &entry.pointer)
    }

    /// Returns the pointer that the row's next version keeps, if the column with this id has `value` there.
    pub(super) fn reusable_for(&self, column_id: u32, value: &[u8]) -> Option<&Pointer> {
        let entry = self.0.iter().find(|entry| entry.column_id == column_id && entry.is_reusable)?;
        entry.pointer.is_for(value).then_some(&entry.pointer)
    }

    /// Makes the row's next version store the value of the column with this id anew, even if that is equal.
    pub fn forbid_reuse(&mut self, column_id: u32) {
        for entry in self.0.iter_mut().filter(|entry| entry.column_id == column_id) {
            entry.is_reusable = false;
        }
    }

    /// Returns all pointers, in the order of their columns' ids.
    pub fn iter(&self) -> impl Iterator<Item = &Pointer> {
        self.0.iter().map(|entry| &entry.pointer)
    }
}

/// What a new row version changes in its table's long values.
#[derive(Clone, Debug, Default)]
pub struct ToastWrites {
    /// The values to store.
    pub new_values: Vec<NewValue>,
    /// The values of the old version that the new one does not keep.
    pub freed_values: Vec<Pointer>,
}

impl ToastWrites {
    /// Returns whether no chunk is written or deleted.
    pub fn is_empty(&self) -> bool {
        self.new_values.is_empty() && self.freed_values.is_empty()
    }
}
