//! The file or folder that a URL names, on top of the crate `object_store`.
//!
//! Only plain puts, gets, copies and full listings are used. Some S3-compatible stores ignore conditions on a put, and
//! list in any order.

use std::{collections::BTreeMap, fmt::Display, fs, path::PathBuf, sync::Arc};

use catalog::error::{SqlError, SqlResult, SqlState, sql_bail, sql_error};
use futures::TryStreamExt;
use object_store::{
    ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload,
    aws::{AmazonS3Builder, Checksum},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
    path::Path,
};
use url::Url;

use crate::{
    local_file::{self, FileAccess},
    silence_limit::SilenceLimit,
};

/// The name of the file that lists the parts of a finished export.
pub(crate) const MANIFEST: &str = "_flaredb_export.json";
/// The beginning of the name of the file that marks an unfinished export.
pub(crate) const INCOMPLETE: &str = "INCOMPLETE-";

/// Opens the bucket of a URL `s3://…`, `gs://…` or `az://…`, and returns it with the URL's path. Credentials come from
/// the cloud provider's usual environment variables. Fails with 22023 for a bad URL, and 58030 for bad credentials.
pub fn open_bucket(place: &str) -> SqlResult<(Box<dyn ObjectStore>, Path)> {
    let url = parse_url(place)?;
    let bucket: Box<dyn ObjectStore> = match url.scheme() {
        "s3" => {
            // A bucket with Object Lock refuses a put without a checksum.
            let builder = AmazonS3Builder::from_env().with_checksum_algorithm(Checksum::SHA256);
            Box::new(builder.with_url(place).with_http_connector(SilenceLimit).build().map_err(io_error)?)
        }
        "gs" => {
            let builder = GoogleCloudStorageBuilder::from_env();
            Box::new(builder.with_url(place).with_http_connector(SilenceLimit).build().map_err(io_error)?)
        }
        "az" => {
            let builder = MicrosoftAzureBuilder::from_env();
            Box::new(builder.with_url(place).with_http_connector(SilenceLimit).build().map_err(io_error)?)
        }
        other => return Err(bad_url(format!("{other}:// is not known: buckets begin with s3://, gs:// or az://"))),
    };
    Ok((bucket, Path::from_url_path(url.path()).map_err(bad_url)?))
}

fn parse_url(place: &str) -> SqlResult<Url> {
    Url::parse(place).map_err(|error| bad_url(format!("{place} is no URL: {error}")))
}

fn bad_url(reason: impl Display) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, reason.to_string())
}

pub(crate) fn io_error(error: impl Display) -> SqlError {
    SqlError::new(SqlState::IO_ERROR, error.to_string())
}

/// The library ends a listing at a name with a control character, so such a file cannot be skipped.
fn listing_error(error: object_store::Error) -> SqlError {
    let object_store::Error::InvalidPath { source: object_store::path::Error::BadSegment { path, .. } } = &error else {
        return io_error(error);
    };
    sql_error!(BAD_COPY_FILE_FORMAT, "the file {path:?} has a name that cannot be listed").with_hint(
        "Rename or delete it. macOS keeps a folder's icon in a file whose name ends with a control character.",
    )
}

/// A file or folder in a bucket or on this node.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    pub url: String,
    pub store: Arc<dyn ObjectStore>,
    pub path: Path,
    /// The path on this node, for a URL `file://…`.
    pub directory: Option<PathBuf>,
}

impl Location {
    pub fn open(place: &str) -> SqlResult<Self> {
        let url = parse_url(place)?;
        if url.query().is_some() || url.fragment().is_some() || url.password().is_some() {
            return Err(bad_url("a URL for COPY has no password, query or fragment"));
        }

        if url.scheme() != "file" {
            let (store, path) = open_bucket(place)?;
            return Ok(Location { url: place.to_owned(), store: store.into(), path, directory: None });
        }

        let directory = url.to_file_path().map_err(|()| bad_url("the URL of a file begins with file:///"))?;
        let store = Arc::new(LocalFileSystem::new());
        let path = Path::from_url_path(url.path()).map_err(bad_url)?;
        Ok(Location { url: place.to_owned(), store, path, directory: Some(directory) })
    }

    /// Returns the path of the file `name` in this folder.
    pub fn file(&self, name: &str) -> Path {
        self.path.clone().join(name)
    }

    /// Returns the files in this folder and below it, sorted by path.
    pub async fn list(&self) -> SqlResult<Vec<ObjectMeta>> {
        let mut files: Vec<ObjectMeta> =
            self.store.list(Some(&self.path)).try_collect().await.map_err(listing_error)?;
        // Some tools mark a folder with an empty object of the same name.
        files.retain(|file| file.location != self.path);
        files.sort_by(|a, b| a.location.cmp(&b.location));
        Ok(files)
    }

    /// Fails with 22P04 if this is a folder on this node with a file that [`Location::list`] passes over.
    pub fn check_all_listed(&self) -> SqlResult<()> {
        let mut folders = Vec::from_iter(self.directory.clone().filter(|directory| directory.is_dir()));
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).map_err(io_error)? {
                let entry = entry.map_err(io_error)?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.starts_with(['.', '_']) {
                    continue;
                }

                // `object_store` takes such a name for an unfinished put of its own.
                let is_staged = name.rsplit_once('#').is_some_and(|(_, suffix)| suffix.parse::<u64>().is_ok());
                let path = entry.path();
                if entry.file_type().map_err(io_error)?.is_dir() {
                    folders.push(path);
                } else if is_staged || !path.exists() {
                    let fault = if is_staged { "ends with # and a number" } else { "is a link to nothing" };
                    sql_bail!(BAD_COPY_FILE_FORMAT, "the file \"{}\" {fault}", path.display());
                }
            }
        }
        Ok(())
    }

    /// Fails with 22P04 if links make two of `files` the same file on this node.
    pub fn check_distinct(&self, files: &[ObjectMeta]) -> SqlResult<()> {
        if self.directory.is_none() {
            return Ok(());
        }

        let file_system = LocalFileSystem::new();
        let mut names = BTreeMap::new();
        for ObjectMeta { location: name, .. } in files {
            let path = file_system.path_to_filesystem(name).map_err(io_error)?;
            if let Some(other) = names.insert(path.canonicalize().map_err(io_error)?, name) {
                return Err(sql_error!(BAD_COPY_FILE_FORMAT, "a link makes \"{other}\" and \"{name}\" the same file")
                    .with_hint("Its rows would be loaded twice. Remove the link, or begin its name with _."));
            }
        }
        Ok(())
    }

    /// Stores a file durably. It appears whole or not at all.
    pub async fn put(&self, name: &str, content: PutPayload) -> SqlResult<()> {
        let Some(directory) = &self.directory else {
            return self.store.put(&self.file(name), content).await.map(drop).map_err(io_error);
        };
        fs::create_dir_all(directory).map_err(io_error)?;
        local_file::write(directory, name, content.as_ref(), FileAccess::Umask).map_err(io_error)
    }

    /// Returns whether this is a path on this node at which nothing exists.
    pub fn lacks_directory(&self) -> bool {
        self.directory.as_ref().is_some_and(|directory| !directory.exists())
    }

    /// Removes this folder, if it is on this node and empty.
    pub fn remove_empty_directory(&self) {
        drop(self.directory.as_ref().map(fs::remove_dir));
    }

    /// Deletes a file, unless it is gone already.
    pub async fn delete(&self, path: &Path) -> SqlResult<()> {
        match self.store.delete(path).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(io_error(error)),
        }
    }
}
