//! Generates the gRPC stubs, and tells the linker how to make the release binary smaller.
//! The messages themselves are `proto::wire`'s; no `protoc` is needed.

use std::{env, fs, path::PathBuf, process::Command};

fn main() {
    shrink_release();
    println!("cargo:rerun-if-changed=../proto/proto");
    let mut compiler = protox::Compiler::new(["../proto/proto"]).expect("the folder of .proto files exists");
    compiler.include_imports(true).include_source_info(true);
    compiler
        .open_files(["raft", "kv", "pd", "admin", "backup", "public"].map(|f| format!("flaredb/v1/{f}.proto")))
        .expect("the .proto files parse");

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out.join("flaredb.bin"), compiler.encode_file_descriptor_set()).expect("OUT_DIR is writable");
    tonic_prost_build::configure()
        .extern_path(".flaredb.v1", "::proto::wire")
        .compile_fds(compiler.file_descriptor_set())
        .expect("stubs are generated");
}

/// Only for a native build on the target where Rust links with its own LLD.
fn shrink_release() {
    let is = |name: &str, value: &str| env::var(name).is_ok_and(|said| said == value);
    let is_native = ["HOST", "TARGET"].iter().all(|name| is(name, "x86_64-unknown-linux-gnu"));
    if !is("PROFILE", "release") || !is_native || env::var_os("RUSTUP_TOOLCHAIN").is_none() {
        return;
    }
    println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");
    // Packed relocations need glibc 2.36.
    let libc = Command::new("getconf").arg("GNU_LIBC_VERSION").output().map(|out| out.stdout).unwrap_or_default();
    if String::from_utf8_lossy(&libc).trim().strip_prefix("glibc 2.").and_then(|minor| minor.parse().ok())
        >= Some(36u32)
    {
        println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
