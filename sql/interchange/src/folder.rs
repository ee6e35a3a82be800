//! Tells what the files of a folder mean, from their names. Pure logic, without I/O.
//!
//! | name | meaning |
//! | --- | --- |
//! | `*.parquet`, `*.parq`, `*.pq` in any case; no suffix, as Hive and Athena write | rows |
//! | a subfolder `column=value` | a Hive partition: its files' rows have that value |
//! | `_SUCCESS`, `.*` and the like | a marker or checksum of the writer, or of a desktop |
//! | any other `_*` | hidden by Hadoop's convention; it is skipped with a notice |
//! | the log of a table format | refused, because only the log tells which files are current |
//! | anything else | refused |

use catalog::error::{SqlError, SqlResult, SqlState, sql_error};
use percent_encoding::percent_decode_str;

use crate::location::MANIFEST;

/// The value of a Hive partition whose column is NULL.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
/// The names of files and folders that have no rows, and say nothing about those of other files.
const MARKERS: [&str; 7] =
    ["_SUCCESS", "_metadata", "_common_metadata", MANIFEST, "__MACOSX", "Thumbs.db", "desktop.ini"];
/// The suffixes of Parquet files, in lower case.
const SUFFIXES: [&str; 3] = ["parquet", "parq", "pq"];
/// The codecs that may follow the suffix, as in pandas' `a.parquet.gzip`.
const CODECS: [&str; 6] = ["gzip", "gz", "snappy", "zstd", "zst", "lz4"];

/// What a file is to an import.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum FileRole {
    Rows,
    Marker,
    Hidden,
    Unknown,
}

/// A column whose value is in the path of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The column's name.
    pub column: String,
    /// Its value in all rows of the file; `None` for NULL.
    pub value: Option<String>,
    /// Whether the URL itself has this part of the path. The table then need not have the column.
    pub is_in_url: bool,
}

/// Returns what the file at `path` is. The path begins below the imported folder, and the size is in bytes.
pub(crate) fn role_of(path: &str, size: u64) -> FileRole {
    let is_marker = |name: &str| {
        let is_leftover = name.starts_with('_') && name.ends_with(".tmp");
        name.starts_with('.') || name.ends_with("_$folder$") || is_leftover || MARKERS.contains(&name)
    };
    if path.split('/').any(is_marker) {
        return FileRole::Marker;
    }

    let (folders, name) = path.rsplit_once('/').unwrap_or(("", path));
    if name.starts_with('_') || folders.split('/').any(|folder| folder.starts_with('_') && !folder.contains('=')) {
        return FileRole::Hidden;
    }

    let name = name.to_ascii_lowercase();
    match Vec::from_iter(name.split('.'))[..] {
        [_, .., suffix] if SUFFIXES.contains(&suffix) => FileRole::Rows,
        [_, .., suffix, codec] if SUFFIXES.contains(&suffix) && CODECS.contains(&codec) => FileRole::Rows,
        // Some tools mark a folder in a bucket with an empty object.
        [_] if size == 0 => FileRole::Marker,
        [_] => FileRole::Rows,
        _ if size == 0 && name.contains('=') => FileRole::Marker,
        _ => FileRole::Unknown,
    }
}

/// Returns whether `name` is that of Iceberg's table metadata, or of one of its manifests or their lists.
fn is_of_iceberg(name: &str) -> bool {
    let is_manifest = |stem: &str| {
        stem.starts_with("snap-") || stem.rsplit_once("-m").is_some_and(|(_, number)| number.parse::<u32>().is_ok())
    };
    name.trim_end_matches(".gz").ends_with(".metadata.json") || name.strip_suffix(".avro").is_some_and(is_manifest)
}

/// Fails if the file at `path` shows that the Parquet files at `url` are not the rows of their table: with 0A000 for
/// the log of a table format, and with 55000 for a job that has not ended.
pub(crate) fn check_no_log(url: &str, path: &str) -> SqlResult<()> {
    for name in path.split('/') {
        let kind = match name {
            "_delta_log" => "a Delta Lake table",
            _ if name.starts_with(".hoodie") => "a Hudi table",
            "_metadata_acid" | "_orc_acid_version" => "a transactional Hive table",
            "_spark_metadata" => "the output of a Spark stream",
            _ if is_of_iceberg(name) => "an Iceberg table",
            _ if name.starts_with("_started_") || name.starts_with("_committed_") => {
                "a folder with Databricks' commit log"
            }
            "_temporary" => {
                return Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "the folder \"{url}\" is incomplete")
                    .with_detail("It has \"_temporary\", so the job that writes it is still running, or has failed."));
            }
            _ => continue,
        };
        return Err(SqlError::unsupported(format!("COPY from {kind}"))
            .with_detail(format!("The files at \"{url}\" may have rows that \"{name}\" has deleted or not committed."))
            .with_hint("Write the table's current rows to plain Parquet files, and copy those."));
    }
    Ok(())
}

/// Returns the partitions among the names of `folders`. Fails with 22P04 if an escape stands for no UTF-8.
pub(crate) fn partitions<'a>(folders: impl Iterator<Item = &'a str>, is_in_url: bool) -> SqlResult<Vec<Partition>> {
    let unescaped = |text: &str| {
        let message = || format!("the escapes in the name of the partition \"{text}\" are not UTF-8");
        let decoded = percent_decode_str(text).decode_utf8();
        decoded.map(String::from).map_err(|_| SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message()))
    };

    let mut partitions = Vec::new();
    for (column, value) in folders.filter_map(|folder| folder.split_once('=')) {
        let value = if value == NULL_PARTITION { None } else { Some(unescaped(value)?) };
        partitions.push(Partition { column: unescaped(column)?, value, is_in_url });
    }
    Ok(partitions)
}
