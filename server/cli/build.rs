//! Tells the linker how to make optimised binaries smaller, and fit for a new layout.

use std::env;

/// Sets the linker flags. They apply only to a native optimised build for x86-64 Linux, where Rust links with its own
/// LLD.
fn main() {
    println!("cargo:rerun-if-changed=build.rs");

    let is = |name: &str, value: &str| env::var(name).is_ok_and(|flag_value| flag_value == value);
    let is_native = ["HOST", "TARGET"].iter().all(|name| is(name, "x86_64-unknown-linux-gnu"));
    if is("OPT_LEVEL", "0") || !is_native || env::var_os("RUSTUP_TOOLCHAIN").is_none() {
        return;
    }

    // Each crate has its own copies of generic functions. Folding them also saves misses of the instruction cache.
    println!("cargo:rustc-link-arg-bins=-Wl,--icf=all");

    // BOLT moves functions only in a binary that has kept its relocations; see `bench/layout`. They must not be packed
    // (`-z pack-relative-relocs`), because BOLT 22 then writes them to wrong places in the file.
    println!("cargo:rustc-link-arg-bins=-Wl,--emit-relocs");
}
