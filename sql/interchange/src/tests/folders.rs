//! Folders as other programs write them.

use arrow::array::Int64Array;
use catalog::{error::SqlResult, types::FormatSettings};
use table::spill::SpillSpace;
use tempfile::TempDir;

use super::{casts::batch_of, file_of};
use crate::{
    FileReader, Import,
    decode::{Target, copy_lines, partition_text},
};

/// Creates a folder. Each of its files has the column `x`, with the file's position among `paths`.
fn folder_of(paths: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (number, path) in (0..).zip(paths) {
        let path = folder.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, file_of(&batch_of(Int64Array::from(vec![number])))).unwrap();
    }
    folder
}

async fn open(folder: &TempDir, below: &str) -> SqlResult<Import> {
    Import::open(&format!("file://{}/{below}", folder.path().display())).await
}

/// Returns the lines of COPY for a table with the columns `names`.
async fn load(folder: &TempDir, below: &str, names: &[&str]) -> SqlResult<String> {
    let targets = vec![Target::of(pg::oid::TEXT); names.len()];
    let mut import = open(folder, below).await?;
    let mut lines = String::new();
    while let Some(file) = import.next_file(&SpillSpace::in_memory(1 << 20)).await? {
        for batch in FileReader::open(file.contents, &file.partitions, names, false)? {
            for chunk in copy_lines(&batch?, &targets, &FormatSettings::default())? {
                lines.push_str(std::str::from_utf8(&chunk?).unwrap());
            }
        }
    }
    Ok(lines)
}

#[tokio::test]
async fn all_parquet_files_are_read_and_markers_are_not() {
    let data = ["000000_0", "a.parquet", "b.PARQUET", "c.snappy.parquet", "d.parquet.gzip", "e/f.parq"];
    let markers = ["_SUCCESS", "_metadata", ".a.parquet.crc", "e/.DS_Store", "__MACOSX/._a.parquet", "e_$folder$"];
    let folder = folder_of(&[data, markers].concat());
    assert_eq!(load(&folder, "", &["x"]).await.unwrap(), "0\n1\n2\n3\n4\n5\n");
    assert!(open(&folder, "").await.unwrap().notice().is_none());
}

#[tokio::test]
async fn a_hidden_file_is_skipped_with_a_notice() {
    let folder = folder_of(&["a.parquet", "_b.parquet", "_old/c.parquet"]);
    assert_eq!(load(&folder, "", &["x"]).await.unwrap(), "0\n");
    assert_eq!(
        open(&folder, "").await.unwrap().notice().unwrap().message,
        "skipping the file \"_b.parquet\" and 1 more"
    );
}

#[tokio::test]
async fn partitions_come_from_the_path() {
    let folder = folder_of(&[
        "year=2025/_city=a%2Fb c+%25%C3%A9/a.parquet",
        "year=2026/_city=/a.parquet",
        "year=2026/_city=__HIVE_DEFAULT_PARTITION__/a.parquet",
    ]);
    let lines = load(&folder, "", &["_city", "x", "YEAR"]).await.unwrap();
    assert_eq!(lines, "a/b c+%é\t0\t2025\n\t1\t2026\n\\N\t2\t2026\n");

    let error = load(&folder, "", &["x", "_city"]).await.unwrap_err();
    assert_eq!(error.message, "the path of the Parquet file has the extra column \"year\"");

    // The partitions in the URL itself are there for a table that wants them.
    assert_eq!(load(&folder, "year=2026", &["x", "_city"]).await.unwrap(), "1\t\n2\t\\N\n");
    assert_eq!(load(&folder, "year=2026/_city=/a.parquet", &["x", "year"]).await.unwrap(), "1\t2026\n");
}

#[tokio::test]
async fn a_column_of_the_file_counts_before_its_partition() {
    assert_eq!(load(&folder_of(&["x=0.0/a.parquet"]), "", &["x"]).await.unwrap(), "0\n");
    let twice = load(&folder_of(&["y=1/y=2/a.parquet"]), "", &["x", "y"]).await.unwrap_err();
    assert_eq!(twice.message, "column \"y\" is ambiguous in the Parquet file");
}

#[tokio::test]
async fn a_folder_that_is_not_understood_is_refused_by_name() {
    for (other, below, sqlstate, name) in [
        ("_delta_log/00000000000000000000.json", "", "0A000", "Delta Lake"),
        ("data/_delta_log/00000000000000000000.json", "data/k=1", "0A000", "Delta Lake"),
        ("metadata/v1.metadata.json", "", "0A000", "Iceberg"),
        ("metadata/v1.metadata.json", "data", "0A000", "Iceberg"),
        ("metadata/0b1c-m0.avro", "data", "0A000", "Iceberg"),
        (".hoodie/hoodie.properties", "", "0A000", "Hudi"),
        ("data/k=1/.hoodie_partition_metadata", "data/k=1", "0A000", "Hudi"),
        ("data/base_0000001/_metadata_acid", "", "0A000", "Hive"),
        ("data/k=1/b.parquet#1", "", "22P04", "b.parquet#1"),
        ("_spark_metadata/0", "", "0A000", "Spark"),
        ("_committed_1", "", "0A000", "Databricks"),
        ("_temporary/0/b.parquet", "", "55000", "incomplete"),
        ("b.csv", "", "22P04", "b.csv"),
        ("data/k=1/a.parquet.bak", "", "22P04", "a.parquet.bak"),
    ] {
        let error = load(&folder_of(&["data/k=1/a.parquet", other]), below, &["x", "k"]).await.unwrap_err();
        assert!(error.sqlstate.0 == sqlstate && error.message.contains(name), "{other}: {error:?}");
    }
}

#[tokio::test]
async fn a_missing_file_is_noticed_below_the_folder_too() {
    let linked = folder_of(&["a.parquet"]);
    std::os::unix::fs::symlink("gone", linked.path().join("b.parquet")).unwrap();
    assert!(load(&linked, "", &["x"]).await.unwrap_err().message.contains("b.parquet"));

    let exports = folder_of(&["monday/a.parquet", "tuesday/stray.parquet"]);
    let manifest = exports.path().join("tuesday").join(crate::location::MANIFEST);
    std::fs::write(&manifest, r#"{"parts": []}"#).unwrap();
    assert_eq!(load(&exports, "", &["x"]).await.unwrap(), "0\n");
    std::fs::write(&manifest, r#"{"parts": [{"name": "part-000001.parquet", "rows": 1, "bytes": 9}]}"#).unwrap();
    assert!(load(&exports, "", &["x"]).await.unwrap_err().message.contains("is damaged"));
}

#[tokio::test]
async fn a_name_that_ends_the_listing_is_refused() {
    let folder = folder_of(&["a.parquet", "Icon\r", "z.parquet"]);
    let error = load(&folder, "", &["x"]).await.unwrap_err();
    assert!(error.sqlstate.0 == "22P04" && error.message.contains(r"Icon\r"), "{error:?}");
}

#[tokio::test]
async fn a_link_loads_no_file_twice() {
    let folder = folder_of(&["2026/a b%.parquet"]);
    let elsewhere = folder_of(&["b.parquet"]);
    std::os::unix::fs::symlink(elsewhere.path(), folder.path().join("2025")).unwrap();
    assert_eq!(load(&folder, "", &["x"]).await.unwrap(), "0\n0\n");

    std::os::unix::fs::symlink("2026", folder.path().join("latest")).unwrap();
    assert!(load(&folder, "", &["x"]).await.unwrap_err().message.contains("latest/a b%.parquet\" the same file"));
}

#[test]
fn a_number_in_a_path_is_no_duration() {
    let text = |value, oid| partition_text(value, Target::of(oid), &FormatSettings::default());
    assert_eq!(text("5000000", pg::oid::INTERVAL).unwrap_err().sqlstate.0, "42804");
    assert_eq!(text("00:00:05", pg::oid::INTERVAL).unwrap(), "00:00:05");
}

#[test]
fn an_instant_in_a_path_has_the_local_time_of_the_session() {
    let text = |value, oid| partition_text(value, Target::of(oid), &FormatSettings::default()).unwrap();
    assert_eq!(text("2026-03-04 00:00:00+01:00", pg::oid::DATE), "2026-03-03 23:00:00+00");
    assert_eq!(text("2026-03-04 00:00:00+01:00", pg::oid::TEXT), "2026-03-04 00:00:00+01:00");
    assert_eq!(text("2026-03-04 00:00:00", pg::oid::DATE), "2026-03-04 00:00:00");
}
