//! Finds and fetches the Parquet files that a URL names: one file, an export of FlareDB, or any other folder.

use catalog::error::{SqlError, SqlResult, SqlState};
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt};
use table::spill::SpillSpace;

use crate::{
    export::{Manifest, PartFile},
    location::{INCOMPLETE, Location, MANIFEST, io_error},
    parquet_file::ReceivedFile,
};

/// The files that a COPY FROM still has to read.
pub struct Import {
    location: Location,
    files: std::vec::IntoIter<ObjectMeta>,
}

impl Import {
    /// Lists the files. In a folder without a manifest, these are all `*.parquet`, except hidden ones.
    ///
    /// Fails with 58P01 if there is none, 55000 for an unfinished export, 22P04 for a damaged one, 22023 for a bad URL,
    /// and 58030 for an I/O error.
    pub async fn open(url: &str) -> SqlResult<Self> {
        let location = Location::open(url)?;
        let files = match location.store.head(&location.path).await {
            Ok(file) if file.size > 0 || location.directory.is_some() => vec![file],
            _ => list_folder(&location).await?,
        };
        if files.is_empty() {
            return Err(SqlError::new(SqlState("58P01"), format!("there is no Parquet file at \"{url}\"")));
        }
        Ok(Import { location, files: files.into_iter() })
    }

    /// Copies the next file to `space`, and returns it with its path. Fails with 58030, or 53100 if the disk is full.
    pub async fn next_file(&mut self, space: &SpillSpace) -> SqlResult<Option<(String, ReceivedFile)>> {
        let Some(ObjectMeta { location: path, .. }) = self.files.next() else { return Ok(None) };
        let mut chunks = self.location.store.get(&path).await.map_err(io_error)?.into_stream();
        let mut file = ReceivedFile::new(space)?;
        while let Some(chunk) = chunks.try_next().await.map_err(io_error)? {
            file.append(&chunk)?;
        }
        Ok(Some((path.to_string(), file)))
    }
}

async fn list_folder(location: &Location) -> SqlResult<Vec<ObjectMeta>> {
    let mut files = location.list().await?;
    if files.iter().any(|file| file.location.filename().is_some_and(|name| name.starts_with(INCOMPLETE))) {
        let message = format!("the export at \"{}\" is incomplete", location.url);
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail("Its COPY is still running, or has failed."));
    }

    // The manifest is not looked up in the listing, which may have been made while the export ended.
    let manifest = match location.store.get(&location.file(MANIFEST)).await {
        Err(object_store::Error::NotFound { .. }) => {
            files.retain(|file| {
                let mut names = file.location.prefix_match(&location.path).into_iter().flatten();
                file.location.extension() == Some("parquet") && !names.any(|name| name.as_ref().starts_with(['_', '.']))
            });
            return Ok(files);
        }
        response => response.map_err(io_error)?.bytes().await.map_err(io_error)?,
    };

    let damage = |detail: String| {
        SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, format!("the export at \"{}\" is damaged", location.url))
            .with_detail(detail)
    };
    let Manifest { parts } =
        serde_json::from_slice(&manifest).map_err(|error| damage(format!("{MANIFEST}: {error}")))?;

    let listed = |part: &PartFile| {
        let path = location.file(&part.name);
        let listed_file = files.binary_search_by(|file| file.location.cmp(&path)).ok().map(|at| files[at].clone());
        let whole = listed_file.filter(|file| file.size == part.bytes.unsigned_abs());
        whole.ok_or_else(|| damage(format!("The file \"{}\" is missing or has another size.", part.name)))
    };
    parts.iter().map(listed).collect()
}
