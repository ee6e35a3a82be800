//! The files of a backup location as bytes: a local directory, or a prefix in a bucket of the crate `object_store`.
//!
//! A location is written once. Callers give each attempt at a file a new name, because a put that has failed may still
//! arrive later. So nothing relies on conditional puts, and a bucket may forbid changes and deletions.

use std::{
    fmt, fs,
    os::unix::fs::DirBuilderExt,
    path::{self, PathBuf},
};

use anyhow::{Context, anyhow, bail, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream};
use interchange::local_file::{self, FileAccess};
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, PutMode, local::LocalFileSystem, path::Path, prefix::PrefixStore,
};
use platform::clock::on_thread;

/// The error of an access to the location, as opposed to a missing or damaged file.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct UnreachableLocation(String);

/// Converts an error without its source chain, because the library's messages already include their causes.
fn flatten_error(error: object_store::Error) -> anyhow::Error {
    UnreachableLocation(error.to_string()).into()
}

/// Returns whether `place` is a URL. Fails for one that is mistyped, which would otherwise name a local directory.
fn is_url(place: &str) -> anyhow::Result<bool> {
    let Some((scheme, rest)) = place.split_once(':') else { return Ok(false) };
    let is_scheme = !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
    ensure!(
        !is_scheme || rest.starts_with("//"),
        "{place} is no URL: buckets begin with s3://, gs:// or az://. For a directory of that name, write ./{place}"
    );
    Ok(is_scheme)
}

/// Returns `place` in a form that means the same in every working directory.
pub fn absolute_place(place: &str) -> anyhow::Result<String> {
    if is_url(place)? {
        return Ok(place.to_owned());
    }
    let text = path::absolute(place)?.into_os_string().into_string();
    text.ok().with_context(|| format!("the path of {place} is not UTF-8"))
}

/// Returns whether `place` has a password or a query, which must not be stored or shown.
pub(crate) fn has_secrets(place: &str) -> bool {
    url::Url::parse(place).is_ok_and(|url| url.password().is_some() || url.query().is_some())
}

/// A directory or a prefix in a bucket. It is displayed as the user has named it.
pub(crate) struct Location {
    store: Box<dyn ObjectStore>,
    directory: Option<PathBuf>,
    name: String,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl Location {
    /// Opens `DIR`, `s3://…`, `gs://…` or `az://…`. With `create`, a missing local directory is created.
    pub fn open(place: &str, create: bool) -> anyhow::Result<Location> {
        let name = place.to_owned();
        if is_url(place)? {
            let (bucket, prefix) = interchange::open_bucket(place).map_err(|error| anyhow!("{}", error.message))?;
            return Ok(Location { store: Box::new(PrefixStore::new(bucket, prefix)), directory: None, name });
        }

        if create {
            create_directory(place.as_ref()).with_context(|| format!("{place} cannot be made"))?;
        }
        let directory = fs::canonicalize(place).with_context(|| format!("{place} cannot be opened"))?;
        let store = Box::new(LocalFileSystem::new_with_prefix(&directory).map_err(flatten_error)?);
        Ok(Location { store, directory: Some(directory), name })
    }

    /// Returns whether this is a bucket, whose lifecycle rules may archive or delete a file at some age.
    pub fn is_bucket(&self) -> bool {
        self.directory.is_none()
    }

    /// Returns the files in a folder, in any order.
    pub async fn list(&self, folder: &str) -> anyhow::Result<Vec<ObjectMeta>> {
        self.store.list(Some(&folder.into())).try_collect().await.map_err(flatten_error)
    }

    /// Returns the paths of the files in a folder that sort after `offset`. A bucket does not even send the others.
    pub async fn paths_after(&self, folder: &str, offset: &str) -> anyhow::Result<Vec<String>> {
        let files = self.store.list_with_offset(Some(&folder.into()), &offset.into());
        files.map_ok(|file| file.location.to_string()).try_collect().await.map_err(flatten_error)
    }

    /// Returns the paths of the files in a folder, in any order.
    pub async fn paths(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let files = self.store.list(Some(&folder.into()));
        files.map_ok(|file| file.location.to_string()).try_collect().await.map_err(flatten_error)
    }

    /// Describes a file, or returns `None` if it is missing.
    pub async fn head(&self, path: &str) -> anyhow::Result<Option<ObjectMeta>> {
        match self.store.head(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // Unlike a listing, the library leaves the bucket's prefix in this path.
            found => Ok(Some(ObjectMeta { location: path.into(), ..found.map_err(flatten_error)? })),
        }
    }

    /// Reads a file. Fails if it is missing.
    pub async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        match self.store.get(&path.into()).await {
            Err(object_store::Error::NotFound { .. }) => bail!("{path} is missing in {self}"),
            found => found.map_err(flatten_error)?.bytes().await.map_err(flatten_error),
        }
    }

    /// Stores a new file. On success a directory has synced it, and a bucket has given it back.
    pub async fn put(&self, path: &str, content: Bytes) -> anyhow::Result<()> {
        if let Some(directory) = self.directory.clone() {
            let name = path.to_owned();
            let written = on_thread(move || local_file::write(&directory, &name, &[content], FileAccess::Owner));
            return written.await.with_context(|| format!("{path} cannot be written"));
        }

        // The answer may be lost, and a bucket that forbids changes then refuses the repetition. So the read decides.
        let outcome = self.store.put(&path.into(), content.clone().into()).await;
        if let Err(error @ object_store::Error::Generic { .. }) = outcome {
            return Err(flatten_error(error));
        }
        match self.get(path).await {
            Ok(stored) if stored == content => Ok(()),
            Ok(_) if outcome.is_ok() => {
                // If the file stays, readers pass over it for its checksum.
                let _ = self.delete(vec![path.to_owned()]).await;
                bail!("{self} has stored {path} wrongly")
            }
            read => Err(outcome.err().map(flatten_error).or(read.err()).unwrap_or_else(|| anyhow!("{path} differs"))),
        }
    }

    /// Stores a file unless it exists, also if another process tries that at the same time. Some buckets ignore the
    /// condition, so the caller must have seen that the file is missing.
    pub async fn put_if_absent(&self, path: &str, content: Bytes) -> anyhow::Result<()> {
        let Some(directory) = &self.directory else {
            return match self.store.put_opts(&path.into(), content.into(), PutMode::Create.into()).await {
                Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
                Err(error) => Err(flatten_error(error)),
            };
        };

        // Unlike a rename, a link fails if its name is taken.
        let staged = format!("{path}#{}", u64::from_be_bytes(crate::encryption::random_bytes()?));
        self.put(&staged, content).await?;
        let linked = fs::hard_link(directory.join(&staged), directory.join(path));
        fs::remove_file(directory.join(&staged))?;
        match linked {
            Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
                Err(error).with_context(|| format!("{path} cannot be written"))
            }
            _ => Ok(fs::File::open(directory)?.sync_all()?),
        }
    }

    /// Deletes all of these files that it can, and fails if one stays. Those that are already gone are no error.
    pub async fn delete(&self, paths: Vec<String>) -> anyhow::Result<()> {
        let paths = stream::iter(paths).map(|path| Ok(Path::from(path))).boxed();
        let first_failure = self.store.delete_stream(paths).fold(None, |first, outcome| {
            let failure = outcome.err().filter(|error| !matches!(error, object_store::Error::NotFound { .. }));
            future::ready(first.or(failure))
        });
        first_failure.await.map_or(Ok(()), |error| Err(flatten_error(error)))
    }
}

/// Creates a directory durably, for its owner alone: a backup holds all rows and all password verifiers.
fn create_directory(directory: &path::Path) -> std::io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    fs::File::open(directory.join(".."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_names_no_directory() {
        for place in ["s3:/bucket/x", "s3:bucket", "GS:/x", "file:/backups"] {
            assert!(is_url(place).unwrap_err().to_string().contains("is no URL"), "{place}");
        }
        assert!(is_url("s3://bucket/x").unwrap());
        for place in ["backups", "./s3:/x", "/mnt/2027-01-08T10:00", "2027-01-08T10:00"] {
            assert!(!is_url(place).unwrap(), "{place}");
        }
    }
}
