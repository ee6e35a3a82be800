//! Writes a local file so that its name never stands for anything but its whole content.
//!
//! NFS and thin volumes report a lack of space only at the sync, so that comes before the rename. `object_store` syncs
//! nothing. It also creates all missing parents, which would put an almost empty directory in the place of one that was
//! moved or unmounted.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

/// Who may read a new file.
#[derive(Clone, Copy, Debug)]
pub enum FileAccess {
    /// Only its owner.
    Owner,
    /// Whoever the umask admits.
    Umask,
}

impl FileAccess {
    fn limit(self, mode: u32) -> u32 {
        match self {
            FileAccess::Owner => mode & 0o700,
            FileAccess::Umask => mode,
        }
    }
}

/// Stores the file `name` in `directory` atomically and durably. `name` may begin with one folder, which is created.
/// Fails if `directory` is missing.
pub fn write(directory: &Path, name: &str, content: &[impl AsRef<[u8]>], access: FileAccess) -> io::Result<()> {
    let folder = name.split_once('/').map(|(folder, _)| directory.join(folder));
    if let Some(folder) = &folder
        && let Err(error) = DirBuilder::new().mode(access.limit(0o777)).create(folder)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }

    let (staging_path, mut file) = create_staging_file(directory, name, access)?;
    let mut complete = || {
        content.iter().try_for_each(|chunk| file.write_all(chunk.as_ref()))?;
        file.sync_all()?;
        fs::rename(&staging_path, directory.join(name))
    };
    if let Err(error) = complete() {
        // A staging file that stays behind only takes space.
        let _ = fs::remove_file(&staging_path);
        return Err(error);
    }

    folder.as_deref().into_iter().chain([directory]).try_for_each(|path| File::open(path)?.sync_all())
}

/// Creates a new file named `name#NUMBER`. `object_store` leaves such names out of its listings.
fn create_staging_file(directory: &Path, name: &str, access: FileAccess) -> io::Result<(PathBuf, File)> {
    let mut number = 1_u64;
    loop {
        let path = directory.join(format!("{name}#{number}"));
        match File::options().write(true).create_new(true).mode(access.limit(0o666)).open(&path) {
            Ok(file) => return Ok((path, file)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_directory_that_has_vanished_is_not_created_again() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("backups");
        for name in ["schedule.json", "log/1.json"] {
            assert_eq!(
                write(&directory, name, &[b"a"], FileAccess::Owner).unwrap_err().kind(),
                io::ErrorKind::NotFound
            );
        }
        assert!(!directory.exists());
    }

    #[test]
    fn a_private_file_is_written_beside_the_remains_of_an_interrupted_write() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("1.json#1"), b"torn").unwrap();

        write(directory.path(), "1.json", &[b"ne", b"w!"], FileAccess::Owner).unwrap();
        let path = directory.path().join("1.json");
        assert_eq!(fs::read(&path).unwrap(), b"new!");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    }
}
