//! Compiles the adapter between RocksDB's encrypted file system and the store's ciphers.

use std::{env, path::PathBuf};

const ADAPTER: &str = "src/engine/rocks/encrypted_env.cc";

fn main() {
    println!("cargo:rerun-if-changed={ADAPTER}");
    let sources = env::var_os("DEP_ROCKSDB_CARGO_MANIFEST_DIR").expect("librocksdb-sys names its folder");

    // A class without type information links with a RocksDB that has such information, and with one that has none.
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        .flag("-fno-rtti")
        .define("NDEBUG", None)
        .warnings(false)
        .include(PathBuf::from(sources).join("rocksdb/include"))
        .file(ADAPTER)
        .compile("encrypted_env");
}
