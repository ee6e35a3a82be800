//! Finds and fetches the Parquet files that a URL names: one file, an export of FlareDB, or any other [folder].

use std::collections::BTreeSet;

use catalog::error::{Severity, SqlError, SqlResult, SqlState, sql_error};
use futures::{StreamExt, TryStreamExt};
use object_store::{ObjectMeta, ObjectStoreExt, path::Path};
use table::spill::SpillSpace;

use crate::{
    export::{Manifest, PartFile},
    folder::{self, FileRole, Partition},
    location::{INCOMPLETE, Location, MANIFEST, io_error},
    parquet_file::ReceivedFile,
};

/// The number of files that are listed in search of a table's log. Checksums and statistics lie among its files.
const MAX_PROBED_FILES: usize = 1000;

/// The files that a COPY FROM still has to read.
pub struct Import {
    location: Location,
    files: std::vec::IntoIter<ObjectMeta>,
    /// The paths of the files that may have rows, and are not read.
    skipped: Vec<String>,
}

/// A file of an import.
pub struct ImportedFile {
    /// Its path, for messages.
    pub path: String,
    /// Its bytes.
    pub contents: ReceivedFile,
    /// The columns whose values are in its path.
    pub partitions: Vec<Partition>,
}

impl Import {
    /// Lists the files.
    ///
    /// Fails with 58P01 if there is none, 55000 for an unfinished export, 22P04 for a damaged one or an unknown file,
    /// 0A000 for a table format such as Delta Lake, 22023 for a bad URL, and 58030 for an I/O error.
    pub async fn open(url: &str) -> SqlResult<Self> {
        let location = Location::open(url)?;
        let (files, skipped) = match location.store.head(&location.path).await {
            Ok(file) if file.size > 0 || location.directory.is_some() => (vec![file], Vec::new()),
            _ => list_folder(&location).await?,
        };

        let import = Import { location, files: files.into_iter(), skipped };
        if import.files.len() == 0 {
            let error = SqlError::new(SqlState("58P01"), format!("there is no Parquet file at \"{url}\""));
            return Err(match import.skipped.first() {
                Some(path) => error.with_detail(format!("The file \"{path}\" is hidden by its name.")),
                None => error,
            });
        }
        Ok(import)
    }

    /// Returns the notice about the files that are hidden, or that an export's manifest lacks.
    pub fn notice(&self) -> Option<SqlError> {
        let first = self.skipped.first()?;
        let message = match self.skipped.len() - 1 {
            0 => format!("skipping the file \"{first}\""),
            others => format!("skipping the file \"{first}\" and {others} more"),
        };
        let detail = "Names that begin with \"_\" are hidden, and an export consists of the files that it lists.";
        Some(SqlError::notice(Severity::Notice, SqlState::SUCCESS, message).with_detail(detail))
    }

    /// Copies the next file to `space`. Fails with 58030, with 53100 if the disk is full, or with 22P04 for a bad name
    /// of a partition.
    pub async fn next_file(&mut self, space: &SpillSpace) -> SqlResult<Option<ImportedFile>> {
        let Some(ObjectMeta { location: path, .. }) = self.files.next() else { return Ok(None) };
        let partitions = self.partitions_of(&path)?;

        let mut chunks = self.location.store.get(&path).await.map_err(io_error)?.into_stream();
        let mut contents = ReceivedFile::new(space)?;
        while let Some(chunk) = chunks.try_next().await.map_err(io_error)? {
            contents.append(&chunk)?;
        }
        Ok(Some(ImportedFile { path: path.to_string(), contents, partitions }))
    }

    fn partitions_of(&self, file: &Path) -> SqlResult<Vec<Partition>> {
        let mut folders = Vec::from_iter(file.as_ref().split('/'));
        folders.pop();
        let (in_url, below_url) = folders.split_at(self.location.path.parts_count().min(folders.len()));

        let mut partitions = folder::partitions(below_url.iter().copied(), false)?;
        partitions
            .extend(folder::partitions(in_url.iter().copied().rev().take_while(|name| name.contains('=')), true)?);
        Ok(partitions)
    }
}

/// Returns the path of a file below the folder.
fn relative_path<'a>(location: &Location, file: &'a ObjectMeta) -> &'a str {
    let path: &str = file.location.as_ref();
    path.strip_prefix(location.path.as_ref()).unwrap_or(path).trim_start_matches('/')
}

/// Returns the files of a folder that are read, and the paths of those that are skipped with a notice.
async fn list_folder(location: &Location) -> SqlResult<(Vec<ObjectMeta>, Vec<String>)> {
    let files = location.list().await?;
    if files.iter().any(|file| file.location.filename().is_some_and(|name| name.starts_with(INCOMPLETE))) {
        return Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "the export at \"{}\" is incomplete", location.url)
            .with_detail("Its COPY is still running, or has failed."));
    }
    files.iter().try_for_each(|file| folder::check_no_log(&location.url, relative_path(location, file)))?;
    check_no_log_above(location).await?;

    // A folder of exports is read as each of them would be.
    let mut exports = BTreeSet::from([location.path.clone()]);
    let manifests = files.iter().filter(|file| file.location.filename() == Some(MANIFEST));
    let is_shown = |manifest: &&ObjectMeta| {
        let folder = relative_path(location, manifest).trim_end_matches(MANIFEST);
        folder::role_of(&format!("{folder}part.parquet"), manifest.size) == FileRole::Rows
    };
    exports.extend(manifests.filter(is_shown).filter_map(|manifest| manifest.location.parent()));

    let mut data_files = Vec::new();
    let mut whole_exports = Vec::<Path>::new();
    for export in exports {
        let is_nested = whole_exports.iter().any(|outer| export.prefix_matches(outer));
        if !is_nested && let Some(parts) = parts_of_export(location, &export, &files).await? {
            data_files.extend(parts);
            whole_exports.push(export);
        }
    }

    if !whole_exports.contains(&location.path) {
        location.check_all_listed()?;
    }

    let part_paths = BTreeSet::from_iter(data_files.iter().map(|part| part.location.clone()));
    let mut skipped = Vec::new();
    for file in files.iter().filter(|file| !part_paths.contains(&file.location)) {
        let path = relative_path(location, file);
        let is_in_export = whole_exports.iter().any(|export| file.location.prefix_matches(export));
        match folder::role_of(path, file.size) {
            FileRole::Marker => {}
            FileRole::Rows if !is_in_export => data_files.push(file.clone()),
            FileRole::Unknown if !is_in_export => {
                let message = format!("the folder \"{}\" has the unknown file \"{path}\"", location.url);
                return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message)
                    .with_hint("End its name with .parquet to have it read, or begin it with _ to have it skipped."));
            }
            FileRole::Rows | FileRole::Unknown | FileRole::Hidden => skipped.push(path.to_owned()),
        }
    }

    location.check_distinct(&data_files)?;
    Ok((data_files, skipped))
}

/// Fails with 0A000 if the folder is a partition of a table with a log, or the folder `data` of one.
async fn check_no_log_above(location: &Location) -> SqlResult<()> {
    let mut ancestors = std::iter::successors(Some(location.path.clone()), Path::parent);
    let Some(table) = ancestors.find(|path| !path.filename().is_some_and(|name| name.contains('='))) else {
        return Ok(());
    };

    let mut logs = Vec::new();
    if table != location.path {
        logs.extend(["_delta_log", ".hoodie", "_spark_metadata"].map(|name| table.clone().join(name)));
    }
    if table.filename() == Some("data") {
        logs.extend(table.parent().map(|parent| parent.join("metadata")));
    }

    for log in logs {
        let start = log.as_ref().len() - log.filename().map_or(0, str::len);
        // The credentials need not reach beyond the URL, so a listing that fails shows no log.
        let mut files = location.store.list(Some(&log)).take(MAX_PROBED_FILES);
        while let Some(Ok(file)) = files.next().await {
            folder::check_no_log(&location.url, file.location.as_ref().get(start..).unwrap_or_default())?;
        }
    }
    Ok(())
}

/// Returns the parts among the sorted `files`, if `folder` is an export of FlareDB.
async fn parts_of_export(
    location: &Location,
    folder: &Path,
    files: &[ObjectMeta],
) -> SqlResult<Option<Vec<ObjectMeta>>> {
    // The manifest is not looked up in the listing, which may have been made while the export ended.
    let manifest = match location.store.get(&folder.clone().join(MANIFEST)).await {
        Err(object_store::Error::NotFound { .. }) => return Ok(None),
        response => response.map_err(io_error)?.bytes().await.map_err(io_error)?,
    };

    let damage = |detail: String| {
        sql_error!(BAD_COPY_FILE_FORMAT, "the export at \"{}\" is damaged", location.url).with_detail(detail)
    };
    let Manifest { parts } =
        serde_json::from_slice(&manifest).map_err(|error| damage(format!("{folder}/{MANIFEST}: {error}")))?;

    let listed = |part: &PartFile| {
        let path = folder.clone().join(part.name.as_str());
        let listed_file = files.binary_search_by(|file| file.location.cmp(&path)).ok().map(|at| files[at].clone());
        let whole = listed_file.filter(|file| file.size == part.bytes.unsigned_abs());
        whole.ok_or_else(|| damage(format!("The file \"{path}\" is missing or has another size.")))
    };
    parts.iter().map(listed).collect::<SqlResult<_>>().map(Some)
}
