#!/usr/bin/env bash
# rupg-analyze: an explicit cast between two types takes their PL/pgSQL assignment away.
#
# Library:   crate rupg-analyze 0.1.84
# Behaviour: find_path() in the context Plpgsql converts any two types through text, but not a pair that pg_cast has as explicit.
#            So date to boolean has a path, and integer to boolean has none. PostgreSQL 15 converts all such pairs through text.
# Matters:   `flag := 1` and `n := document->'n'` are common in functions, and fail with 42804.
# Seen:      [date to boolean: ViaIo][integer to boolean: None][json to integer: ViaIo][jsonb to integer: None]
set -euo pipefail
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
mkdir "$folder/src"
cd "$folder"
cat > Cargo.toml <<'TOML'
[package]
name = "rupg-plpgsql-cast"
version = "0.0.0"
edition = "2021"
[workspace]
[dependencies]
rupg-analyze = "=0.1.84"
rupg-types = "=0.1.84"
[profile.dev]
debug = false
TOML
cat > src/main.rs <<'RS'
use rupg_analyze::{find_path, Context};
use rupg_types::oid::{BOOL, DATE, INT4, JSON, JSONB};

fn main() {
    for (name, source, target) in [
        ("date to boolean", DATE, BOOL),
        ("integer to boolean", INT4, BOOL),
        ("json to integer", JSON, INT4),
        ("jsonb to integer", JSONB, INT4),
    ] {
        print!("[{name}: {:?}]", find_path(target, source, Context::Plpgsql));
    }
}
RS
cargo build --quiet --target-dir target >&2
seen=$(./target/debug/rupg-plpgsql-cast)
echo "$seen"
[ "$seen" = "[date to boolean: ViaIo][integer to boolean: None][json to integer: ViaIo][jsonb to integer: None]" ]
