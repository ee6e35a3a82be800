//! `uuid-ossp`: UUIDs of versions 1, 3, 4 and 5 (RFC 9562).

use std::sync::{
    OnceLock,
    atomic::{AtomicU64, Ordering},
};

use md5::Md5;
use rupg_common::Result;
use rupg_types::Value;
use sha1::Sha1;

use super::{Extension, digest_of, text_argument};

pub(super) const EXTENSION: Extension = Extension {
    name: "uuid-ossp",
    version: "1.1",
    comment: "generate universally unique identifiers (UUIDs)",
    script: include_str!("uuid_ossp.sql"),
    functions: &[
        ("uuid_nil", |_, _| Ok(Value::Uuid([0; 16]))),
        ("uuid_ns_dns", |_, _| Ok(namespace(0x10))),
        ("uuid_ns_url", |_, _| Ok(namespace(0x11))),
        ("uuid_ns_oid", |_, _| Ok(namespace(0x12))),
        ("uuid_ns_x500", |_, _| Ok(namespace(0x14))),
        ("uuid_generate_v1", |call, _| Ok(time_based_uuid(call.session.clock(), clock_seq_and_node()))),
        ("uuid_generate_v1mc", |call, _| Ok(time_based_uuid(call.session.clock(), random()))),
        ("uuid_generate_v3", |_, arguments| name_based_uuid(arguments, 3)),
        ("uuid_generate_v4", |_, _| Ok(Value::Uuid(version_4()))),
        ("uuid_generate_v5", |_, arguments| name_based_uuid(arguments, 5)),
    ],
    ..Extension::EMPTY
};

/// The number of 100-nanosecond intervals from 1582-10-15 to 2000-01-01.
const GREGORIAN: u64 = 0x01D3_BFDE_63B0_0000;

/// Returns one of the predefined namespace UUIDs of RFC 9562 (DNS, URL, OID or X.500). They differ only in the byte
/// `last_byte`.
fn namespace(last_byte: u8) -> Value {
    Value::Uuid([0x6B, 0xA7, 0xB8, last_byte, 0x9D, 0xAD, 0x11, 0xD1, 0x80, 0xB4, 0x00, 0xC0, 0x4F, 0xD4, 0x30, 0xC8])
}

/// Sets the version and variant bits of a UUID.
fn with_version_bits(mut bytes: [u8; 16], version: u8) -> [u8; 16] {
    bytes[6] = (bytes[6] & 0x0F) | (version << 4);
    bytes[8] = (bytes[8] & 0x3F) | 0x80;
    bytes
}

fn random() -> [u8; 16] {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the system gives random bytes");
    bytes
}

/// Returns a random UUID.
pub(super) fn version_4() -> [u8; 16] {
    with_version_bits(random(), 4)
}

/// Returns random bytes, fixed for the life of the process, that serve as the MAC address and clock sequence of version
/// 1 UUIDs.
fn clock_seq_and_node() -> [u8; 16] {
    static NODE: OnceLock<[u8; 16]> = OnceLock::new();
    *NODE.get_or_init(random)
}

/// Returns a version 1 UUID with the clock sequence and node from `bytes`. The node's multicast bit is set to show that
/// it is not a real MAC address.
/// `now_us` is in microseconds since 2000-01-01 UTC. Every call gets a distinct timestamp.
fn time_based_uuid(now_us: i64, mut bytes: [u8; 16]) -> Value {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = GREGORIAN.saturating_add_signed(now_us.saturating_mul(10));
    let later = |last: u64| Some(now.max(last + 1));
    let time = LAST.try_update(Ordering::Relaxed, Ordering::Relaxed, later).map_or(now, |last| now.max(last + 1));
    bytes[0..4].copy_from_slice(&(time as u32).to_be_bytes());
    bytes[4..6].copy_from_slice(&((time >> 32) as u16).to_be_bytes());
    bytes[6..8].copy_from_slice(&((time >> 48) as u16).to_be_bytes());
    bytes[10] |= 1;
    Value::Uuid(with_version_bits(bytes, 1))
}

/// Returns a UUID of version 3 (MD5) or 5 (SHA-1), which is a hash of the two arguments: a namespace UUID and a name.
fn name_based_uuid(arguments: &[Value], version: u8) -> Result<Value> {
    let Some(Value::Uuid(namespace)) = arguments.first() else { return Ok(Value::Null) };
    let name = text_argument(arguments, 1).as_bytes();
    let hash = match version {
        3 => digest_of::<Md5>(&[namespace, name])?,
        _ => digest_of::<Sha1>(&[namespace, name])?,
    };
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    Ok(Value::Uuid(with_version_bits(bytes, version)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_give_the_uuids_of_postgresql() {
        let uuid_of =
            |version| match name_based_uuid(&[namespace(0x10), Value::text("www.example.com")], version).unwrap() {
                Value::Uuid(bytes) => bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(),
                _ => String::new(),
            };
        assert_eq!(uuid_of(3), "5df418813aed351588a72f4a814cf09e");
        assert_eq!(uuid_of(5), "2ed6657de927568b95e12665a8aea6a2");
        let [one, other] = [0, 0].map(|now| time_based_uuid(now, clock_seq_and_node()));
        assert_ne!(one, other);
        let Value::Uuid(bytes) = one else { panic!() };
        assert_eq!((bytes[6] >> 4, bytes[8] >> 6), (1, 2));
    }
}
