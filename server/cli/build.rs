//! Tells the linker how to make optimised binaries smaller.

use std::{env, process::Command};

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

    // Packed relocations need glibc 2.36.
    let libc = Command::new("getconf").arg("GNU_LIBC_VERSION").output().map(|out| out.stdout).unwrap_or_default();
    let glibc_minor: Option<u32> =
        String::from_utf8_lossy(&libc).trim().strip_prefix("glibc 2.").and_then(|minor| minor.parse().ok());
    if glibc_minor >= Some(36) {
        println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
