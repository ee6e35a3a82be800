//! The framing of every catalog record: a version byte, then a Protobuf message. Pure logic, without I/O.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use crate::error::{SqlError, SqlResult, sql_error};

pub(crate) const VERSION: u8 = 1;

/// Encodes a record, prefixed with the format version.
pub fn versioned(record: &impl Message) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + record.encoded_len());
    out.put_u8(VERSION);
    record.encode(&mut out).expect("a BytesMut grows");
    out.freeze()
}

pub(super) fn corruption_error(reason: impl Into<String>) -> SqlError {
    sql_error!(DATA_CORRUPTED, "a descriptor does not decode: {}", reason.into())
}

/// Decodes a stored catalog record. Fails with XX001 if it is corrupt or has another format version.
pub fn record_of<R: Message + Default>(bytes: &[u8]) -> SqlResult<R> {
    let (version, body) = bytes.split_first().ok_or_else(|| corruption_error("it is empty"))?;
    if *version != VERSION {
        return Err(corruption_error(format!("its format is {version}, this build knows {VERSION}")));
    }
    R::decode(body).map_err(|e| corruption_error(e.to_string()))
}
