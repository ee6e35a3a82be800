//! Reads and writes `recorded_seeds.txt`, whose lines `NAME SEED` say which seed last found each planted bug.
//!
//! Tests run in parallel processes, so each access locks the file.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek, Write},
    path::{Path, PathBuf},
};

/// Prefers the run-time `CARGO_MANIFEST_DIR`, because several clones may share one target directory.
fn path() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    Path::new(&package).join("tests/it/recorded_seeds.txt")
}

fn read_all(file: &File) -> io::Result<BTreeMap<String, u64>> {
    let mut seeds = BTreeMap::new();
    for line in io::read_to_string(file)?.lines() {
        let malformed = || io::Error::other(format!("not NAME SEED: {line}"));
        let (name, seed) = line.split_once(' ').ok_or_else(malformed)?;
        seeds.insert(name.to_owned(), seed.parse().map_err(|_| malformed())?);
    }
    Ok(seeds)
}

/// Returns the seed that is recorded under `name`, if any.
pub fn get(name: &str) -> io::Result<Option<u64>> {
    let file = File::open(path())?;
    file.lock_shared()?;

    Ok(read_all(&file)?.remove(name))
}

/// Records `seed` under `name`, which has no spaces.
pub fn set(name: &str, seed: u64) -> io::Result<()> {
    let mut file = File::options().read(true).write(true).open(path())?;
    file.lock()?;

    let mut seeds = read_all(&file)?;
    seeds.insert(name.to_owned(), seed);
    let text = String::from_iter(seeds.iter().map(|(name, seed)| format!("{name} {seed}\n")));

    file.rewind()?;
    file.write_all(text.as_bytes())?;
    file.set_len(text.len() as u64)
}
