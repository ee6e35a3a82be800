//! The storage formats of the public KV service: keys, values, namespace records and scan tokens. Pure logic, without
//! I/O.
//!
//! ```text
//! keyspace 2 ‖ 0 ‖ 0 ‖ bytes(name)          1u8 ‖ mode u8 ‖ id u64            the namespace of this name
//! keyspace 3 ‖ id ‖ 0 ‖ bytes(key)          strong:    1u8 ‖ value
//!                                           eventual:  see `lww`
//!
//! bytes(b)   b with each 00 escaped as 00 FF, followed by 00 01: prefix-free, and sorts like b
//! token      1u8 ‖ id u64 ‖ read_ts u64 ‖ reverse u8 ‖ border                a scan's resume point, opaque to clients
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use proto::{KeyRange, Timestamp, keyspace};

/// The format version, the first byte of every record and token.
pub const VERSION: u8 = 1;
/// Maximum length of a namespace's name, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

const ESCAPED_ZERO_MARKER: u8 = 0xff;
const TERMINATOR: u8 = 0x01;

/// The consistency guarantee of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Linearizable: a write returns once a quorum has it, and every later read sees it.
    Strong,
    /// Eventually consistent: any node accepts a write, and any replica serves reads. The write with the latest
    /// timestamp wins.
    Eventual,
}

/// A namespace of the public KV service: a named, separate set of keys with one consistency mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// The namespace's name, by which clients refer to it.
    pub name: String,
    /// The consistency mode, which never changes.
    pub mode: Mode,
    /// The id in the prefix of the namespace's keys.
    pub id: u64,
}

/// Validates a namespace's name. The error says what is wrong.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed =
        |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'_' | b'-' | b'.');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        return Err(format!(
            "namespace {name:?}: a name has 1 to {NAME_BYTES_MAX} of the characters a-z, 0-9, '_', '-' and '.'"
        ));
    }
    Ok(())
}

fn escape(bytes: &[u8], out: &mut BytesMut) {
    for &byte in bytes {
        out.put_u8(byte);
        if byte == 0 {
            out.put_u8(ESCAPED_ZERO_MARKER);
        }
    }
    out.put_slice(&[0, TERMINATOR]);
}

/// Reverses `escape`. Returns `None` unless `bytes` is exactly one escaped string with its terminator.
fn unescape(mut bytes: &[u8]) -> Option<Bytes> {
    let mut out = BytesMut::with_capacity(bytes.len());
    loop {
        let (&byte, rest) = bytes.split_first()?;
        match (byte, rest.first()) {
            (0, Some(&ESCAPED_ZERO_MARKER)) => {
                out.put_u8(0);
                bytes = &rest[1..];
            }
            (0, Some(&TERMINATOR)) => return (rest.len() == 1).then(|| out.freeze()),
            (0, _) => return None,
            (byte, _) => {
                out.put_u8(byte);
                bytes = rest;
            }
        }
    }
}

/// Encodes a client's key as it is stored in regions.
pub fn encode(namespace_id: u64, key: &[u8]) -> Bytes {
    escape_after(&keyspace::index_prefix(keyspace::NAMESPACE_DATA_KEYSPACE, namespace_id, 0), key)
}

fn escape_after(prefix: &[u8], key: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(prefix.len() + key.len() + 2);
    out.put_slice(prefix);
    escape(key, &mut out);
    out.freeze()
}

/// Decodes a stored key into the client's key. Returns `None` if it is not a namespace's key.
pub fn decode(key: &[u8]) -> Option<Bytes> {
    let (_, _, 0, rest) = keyspace::split_prefix(key)? else { return None };
    unescape(rest)
}

/// Returns the stored range of the keys `start..end`. An empty `end` means the end of the namespace.
pub fn range(namespace_id: u64, start: &[u8], end: &[u8]) -> KeyRange {
    let all_keys = keyspace::index_range(keyspace::NAMESPACE_DATA_KEYSPACE, namespace_id, 0);
    let end = if end.is_empty() { all_keys.end } else { encode(namespace_id, end) };
    KeyRange::new(encode(namespace_id, start), end)
}

/// Returns the key of the record that defines the namespace `name`.
pub fn registry_key(name: &str) -> Bytes {
    escape_after(&registry().start, name.as_bytes())
}

/// Returns the range of all namespace records.
pub fn registry() -> KeyRange {
    keyspace::index_range(keyspace::NAMESPACES_KEYSPACE, 0, 0)
}

/// Encodes the record that defines a namespace: its mode and its id.
pub fn encode_namespace(mode: Mode, namespace_id: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(10);
    out.put_u8(VERSION);
    out.put_u8(match mode {
        Mode::Strong => 1,
        Mode::Eventual => 2,
    });
    out.put_u64(namespace_id);
    out.freeze()
}

/// Decodes a record from [`encode_namespace`]. Returns `None` if it is malformed or has another format version.
pub fn decode_namespace(mut record: &[u8]) -> Option<(Mode, u64)> {
    if record.len() != 10 || record.get_u8() != VERSION {
        return None;
    }
    let mode = match record.get_u8() {
        1 => Mode::Strong,
        2 => Mode::Eventual,
        _ => return None,
    };
    Some((mode, record.get_u64()))
}

/// Encodes a value for storage in a strongly consistent namespace, by prefixing the format version.
pub fn encode_value(value: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(1 + value.len());
    out.put_u8(VERSION);
    out.put_slice(value);
    out.freeze()
}

/// Decodes a record from [`encode_value`]. Returns `None` if it has another format version.
pub fn decode_value(record: Bytes) -> Option<Bytes> {
    (record.first() == Some(&VERSION)).then(|| record.slice(1..))
}

/// The resume point of a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The id of the namespace.
    pub namespace_id: u64,
    /// The scan's snapshot.
    pub read_ts: Timestamp,
    /// Whether the scan runs in reverse.
    pub reverse: bool,
    /// The encoded key at which the scan continues: the start of the remaining range, or its end in a reverse scan.
    pub border: Bytes,
}

impl Token {
    /// Encodes the token for the client.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(18 + self.border.len());
        out.put_u8(VERSION);
        out.put_u64(self.namespace_id);
        out.put_u64(self.read_ts.0);
        out.put_u8(u8::from(self.reverse));
        out.put_slice(&self.border);
        out.freeze()
    }

    /// Decodes a client's token. Returns `None` if it is malformed.
    pub fn decode(mut token: Bytes) -> Option<Token> {
        // The fixed part has 18 bytes: version, namespace id, timestamp and direction.
        if token.len() < 18 || token.get_u8() != VERSION {
            return None;
        }

        let namespace_id = token.get_u64();
        let read_ts = Timestamp(token.get_u64());
        let reverse = match token.get_u8() {
            0 => false,
            1 => true,
            _ => return None,
        };
        Some(Token { namespace_id, read_ts, reverse, border: token })
    }
}

/// Returns a boundary after an encoded key and all its versions, and before all later keys. Appending a zero byte would
/// not work: that sorts before the key's own versions, which end in inverted timestamps.
pub fn after(key: &[u8]) -> Bytes {
    let mut out = BytesMut::from(key);
    if let Some(last) = out.last_mut() {
        *last = TERMINATOR + 1;
    }
    out.freeze()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_order_as_the_clients_do_and_none_is_a_prefix(a: Vec<u8>, b: Vec<u8>) {
            let ka = encode(7, &a);
            let kb = encode(7, &b);
            prop_assert_eq!(ka.cmp(&kb), a.cmp(&b));
            prop_assert_eq!(decode(&ka), Some(Bytes::from(a.clone())));
            prop_assert!(a == b || !kb.starts_with(&ka));
            prop_assert!(range(7, b"", b"").contains(&ka) && !range(8, b"", b"").contains(&ka));
            prop_assert!(ka < after(&ka) && (kb <= ka || after(&ka) <= kb));
        }

        #[test]
        fn tokens_survive_and_random_bytes_are_refused_or_read(
            border: Vec<u8>, read_ts: u64, namespace_id: u64, reverse: bool, junk: Vec<u8>,
        ) {
            let token = Token { namespace_id, read_ts: Timestamp(read_ts), reverse, border: border.into() };
            prop_assert_eq!(Token::decode(token.encode()), Some(token));
            let _ = (Token::decode(junk.clone().into()), decode(&junk), decode_namespace(&junk), decode_value(junk.into()));
        }
    }

    #[test]
    fn names_are_plain() {
        assert!(check_name("a-b_c.9").is_ok());
        for bad in ["", "A", "a b", "ä", &"x".repeat(65)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        assert_eq!(decode_namespace(&encode_namespace(Mode::Eventual, 101)), Some((Mode::Eventual, 101)));
    }
}
