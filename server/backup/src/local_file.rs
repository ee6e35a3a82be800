//! Writes the files of a location that is a local directory.
//!
//! `object_store` creates all missing parents of a file. After a directory was moved or unmounted, that would put an
//! almost empty one in its place.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

/// Creates or replaces the file `name` in `directory` atomically, without a sync. `name` may begin with one folder,
/// which is created. Fails if `directory` is missing.
pub(crate) fn write(directory: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    if let Some((folder, _)) = name.split_once('/')
        && let Err(error) = fs::create_dir(directory.join(folder))
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }

    let (staging_path, mut file) = create_staging_file(directory, name)?;
    let outcome = file.write_all(content).and_then(|()| fs::rename(&staging_path, directory.join(name)));
    if outcome.is_err() {
        // A staging file that stays behind only takes space.
        let _ = fs::remove_file(&staging_path);
    }
    outcome
}

/// Creates a new file named `name#NUMBER`. `object_store` leaves such names out of its listings.
fn create_staging_file(directory: &Path, name: &str) -> io::Result<(PathBuf, File)> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!("{name}#{number}"));
        match File::create_new(&path) {
            Ok(file) => return Ok((path, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_has_vanished_is_not_created_again() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("backups");
        for name in ["schedule.json", "log/1.json"] {
            assert_eq!(write(&directory, name, b"a").unwrap_err().kind(), io::ErrorKind::NotFound);
        }
        assert!(!directory.exists());
    }

    #[test]
    fn a_file_is_replaced_beside_the_remains_of_an_interrupted_write() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), "log/1.json", b"old").unwrap();
        fs::write(directory.path().join("log/1.json#1"), b"torn").unwrap();

        write(directory.path(), "log/1.json", b"new").unwrap();
        assert_eq!(fs::read(directory.path().join("log/1.json")).unwrap(), b"new");
        assert_eq!(fs::read_dir(directory.path().join("log")).unwrap().count(), 2);
    }
}
