//! The environment in which RocksDB encrypts its files. `encrypted_env.cc` passes RocksDB's calls to this module.
//!
//! RocksDB's own provider is not used: it draws its counters from a generator that is seeded by the clock.

#![allow(unsafe_code)]

use std::slice;

use librocksdb_sys as ffi;
use rocksdb::Env;

use crate::encryption::{Encryption, FileCipher, HEADER_BYTES, KeyLookupError, KeyRing};

/// The result of a callback.
#[repr(C)]
enum Outcome {
    Done = 0,
    Damaged = 1,
    Failed = 2,
}

/// What `encrypted_env.cc` calls. RocksDB does so from many threads at once.
#[repr(C)]
struct Callbacks {
    keys: *mut std::ffi::c_void,
    header_bytes: usize,
    write_header: unsafe extern "C" fn(&KeyRing, *mut u8, usize) -> Outcome,
    new_cipher: unsafe extern "C" fn(&KeyRing, *const u8, usize, &mut Option<Box<FileCipher>>) -> Outcome,
    apply_cipher: unsafe extern "C" fn(&FileCipher, u64, *mut u8, usize),
    drop_cipher: extern "C" fn(Box<FileCipher>),
    drop_keys: extern "C" fn(Box<KeyRing>),
}

unsafe extern "C" {
    // The C++ side only passes the pointers to Rust's types back.
    #[allow(improper_ctypes)]
    fn flaredb_new_encrypted_env(callbacks: Callbacks) -> *mut ffi::rocksdb_env_t;
}

/// Returns the environment for a store's files; `None` if they are not encrypted.
pub(super) fn encrypted_env(encryption: &Encryption) -> Option<Env> {
    let keys = Box::into_raw(Box::new(encryption.key_ring()?.clone())).cast();
    let callbacks =
        Callbacks { keys, header_bytes: HEADER_BYTES, write_header, new_cipher, apply_cipher, drop_cipher, drop_keys };
    // SAFETY: the result is a new `rocksdb_env_t`, which nothing else owns. It frees `keys` once, by `drop_keys`.
    Some(unsafe { Env::from_raw(flaredb_new_encrypted_env(callbacks)) })
}

unsafe extern "C" fn write_header(keys: &KeyRing, header: *mut u8, length: usize) -> Outcome {
    match keys.new_file_header() {
        Ok(bytes) if bytes.len() == length => {
            // SAFETY: RocksDB passes a buffer of `length` bytes.
            unsafe { header.copy_from_nonoverlapping(bytes.as_ptr(), length) };
            Outcome::Done
        }
        _ => Outcome::Failed,
    }
}

unsafe extern "C" fn new_cipher(
    keys: &KeyRing,
    header: *const u8,
    length: usize,
    cipher: &mut Option<Box<FileCipher>>,
) -> Outcome {
    // SAFETY: RocksDB passes the `length` bytes that it has read, and its slices are never null.
    let header = unsafe { slice::from_raw_parts(header, length) };
    match keys.file_cipher(header) {
        Ok(file_cipher) => {
            *cipher = Some(Box::new(file_cipher));
            Outcome::Done
        }
        Err(KeyLookupError::Damaged) => Outcome::Damaged,
        Err(KeyLookupError::NewerKey(_)) => Outcome::Failed,
    }
}

unsafe extern "C" fn apply_cipher(cipher: &FileCipher, offset: u64, data: *mut u8, length: usize) {
    // SAFETY: RocksDB passes a buffer of `length` bytes, more than none, that only this thread uses.
    cipher.apply(offset, unsafe { slice::from_raw_parts_mut(data, length) });
}

extern "C" fn drop_cipher(_: Box<FileCipher>) {}

extern "C" fn drop_keys(_: Box<KeyRing>) {}
