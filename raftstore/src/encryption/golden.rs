//! Fixed bytes of the encrypted formats, which every later release must read. Python's `cryptography` has computed them.

use std::io::Write;

use super::{DataKeys, Encryption, Key, KeyId, KeyRing, MasterKeys};

/// A file `KEYS` of generation 5, under a master key of ones.
const KEYS: [&str; 5] = [
    "464c4152454b590100000000000000051419f280e4c4a8bb",
    "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb",
    "3b645c83c7519b22e271b15f7040012f11ed8394997dca2caddeb55e4f813f851a027f530b0f",
    "c2f9d17c1e7083e55becb210da07ab58face8b2ccb3549cdacd50eb8c45fe6d0f8504b3f6525",
    "b74ebbbb",
];

/// A file of RocksDB under the data key in [`KEYS`]: the header up to its salt, the salt, the checksum and the content.
const FILE: [&str; 4] = [
    "464c415245454e01aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa0000000768a9a23dce76f3dd",
    "cccccccccccccccccccccccccccccccccccccccccccccccc",
    "0b22c13c",
    "6aebb1be027543a9841292dcc48fdb9a2d9d8adccda84830a57fa05efec258d69900",
];

/// Returns the bytes that pieces of hexadecimal text stand for.
pub(crate) fn decode_hex(pieces: &[&str]) -> Vec<u8> {
    hex::decode(pieces.concat()).unwrap()
}

/// Returns the data keys in [`KEYS`].
pub(crate) fn data_keys() -> DataKeys {
    let master_keys = MasterKeys { current: Key::new(&[1; Key::BYTES]), previous: Vec::new() };
    let unsealed = master_keys.unseal(&[decode_hex(&KEYS)]).unwrap();
    assert_eq!(unsealed.generation, 5);
    DataKeys::decode(&unsealed.content).unwrap()
}

#[test]
fn the_golden_keys_are_read() {
    let keys = data_keys();
    assert_eq!(keys.ring_id, [0xaa; 16]);
    assert_eq!(Vec::from_iter(keys.list()), [(KeyId(7), 1_800_000_000_000)]);
    assert_eq!(keys.current().1.as_bytes(), &[2; Key::BYTES]);
}

#[test]
fn the_golden_file_is_read() {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(&decode_hex(&FILE)).unwrap();

    let encryption = Encryption::from(KeyRing::new(data_keys()));
    assert_eq!(encryption.read(file.path()).unwrap(), b"more than two blocks of plain text");
}
