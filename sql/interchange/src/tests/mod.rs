//! Tests of whole files and folders. The suite `./dev compat arrow` has all types, and other programs' files.

mod casts;
mod folders;

use arrow::array::RecordBatch;
use bytes::Bytes;
use catalog::{
    error::SqlResult,
    types::{ColumnType, Datum, FormatSettings, PgType, text},
};
use parquet::file::metadata::ParquetMetaDataReader;
use table::spill::SpillSpace;

use crate::{
    Encoder, Export, ExportSpec, FileReader, FileWriter, Import, ReceivedFile,
    decode::{Target, copy_lines},
};

/// Encodes the literals as a column `x`.
fn column(of: ColumnType, literals: &[&'static str]) -> SqlResult<RecordBatch> {
    let datum = |row: usize, _| text::parse(&Bytes::from(literals[row]), of, &FormatSettings::default());
    Encoder::new([("x", of)]).encode_rows(literals.len(), datum)
}

fn file_of(batch: &RecordBatch) -> Vec<u8> {
    let mut writer = FileWriter::new(batch.schema_ref()).unwrap();
    [writer.write(batch).unwrap(), writer.finish().unwrap()].concat()
}

fn received(bytes: &[u8]) -> ReceivedFile {
    let mut file = ReceivedFile::new(&SpillSpace::in_memory(1 << 20)).unwrap();
    file.append(bytes).unwrap();
    file
}

/// Returns the column `x` of a file as lines of COPY.
fn lines_of(bytes: &[u8], of: ColumnType) -> SqlResult<String> {
    let mut lines = Vec::new();
    for batch in FileReader::open(received(bytes), &[], &["x"], false)? {
        lines.extend(
            copy_lines(&batch?, &[Target::of(of.pg_type.oid())], &FormatSettings::default())?
                .collect::<SqlResult<Vec<_>>>()?,
        );
    }
    Ok(String::from_utf8(lines.concat()).unwrap())
}

fn builtin(oid: u32) -> ColumnType {
    PgType::from_oid(oid).unwrap().plain()
}

#[test]
fn extreme_values_come_back() {
    for (of, literals) in [
        (PgType::Date.plain(), &["-infinity", "4714-11-24 BC", "5874897-12-31", "infinity"][..]),
        (PgType::TimestampTz.plain(), &["-infinity", "4714-11-24 00:00:00+00 BC", "infinity"]),
        (PgType::Float8.plain(), &["NaN", "-0", "5e-324", "1.7976931348623157e308"]),
        (ColumnType::numeric(38, 37).unwrap(), &["-0.0000000000000000000000000000000000001"]),
        (ColumnType::numeric(50, 2).unwrap(), &["1.50", "NaN"]),
        (builtin(pg::oid::INTERVAL), &["-1 years -2 mons +3 days 1200:00:00.000001"]),
        (PgType::Int4Array.plain(), &["{}", "{\"1\",NULL}"]),
    ] {
        let lines = lines_of(&file_of(&column(of, literals).unwrap()), of).unwrap();
        assert_eq!(Vec::from_iter(lines.lines()), literals);
    }
}

#[test]
fn values_that_would_change_are_refused() {
    for (of, literal) in [
        (ColumnType::numeric(5, 2).unwrap(), "NaN"),
        (builtin(pg::oid::TIME), "24:00"),
        (PgType::Int4Array.plain(), "{{1},{2}}"),
        (PgType::Int4Array.plain(), "[0:1]={1,2}"),
    ] {
        assert_eq!(column(of, &[literal]).unwrap_err().sqlstate.0, "0A000", "{literal}");
    }
}

#[test]
fn floats_have_no_minimum_and_maximum() {
    let has_statistics = |of: PgType, literals| {
        let file = Bytes::from(file_of(&column(of.plain(), literals).unwrap()));
        ParquetMetaDataReader::new().parse_and_finish(&file).unwrap().row_group(0).column(0).statistics().is_some()
    };
    assert!(!has_statistics(PgType::Float8, &["1", "NaN", "1"]) && !has_statistics(PgType::Float4Array, &["{1,NaN}"]));
    assert!(has_statistics(PgType::Int4, &["1"]));
}

#[test]
fn a_changed_byte_gives_an_error_or_the_same_rows() {
    let of = PgType::Int8.plain();
    let file = file_of(&column(of, &["1", "20", "300"]).unwrap());
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(lines_of(&changed, of).ok().is_none_or(|lines| lines == "1\n20\n300\n"), "byte {at}");
        assert_eq!(lines_of(&file[..at], of).unwrap_err().sqlstate.0, "22P04");
    }
}

#[tokio::test]
async fn an_export_has_only_the_parts_of_the_successful_attempt() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("file://{}", folder.path().display());
    let encoder = Encoder::new([("x", PgType::Int4.plain())]);
    let mut export = Export::new(&url, encoder.schema()).unwrap();
    export.begin().await.unwrap();

    let refusal = async || Import::open(&url).await.err().map(|error| error.sqlstate.0);
    assert_eq!(refusal().await, Some("55000"));

    let mut rival = Export::new(&url, encoder.schema()).unwrap();
    assert_eq!(rival.begin().await.unwrap_err().sqlstate.0, "58P02");
    rival.abort().await.unwrap();

    let names = || {
        let entries = std::fs::read_dir(folder.path()).unwrap();
        std::collections::BTreeSet::from_iter(entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()))
    };
    let id = names().first().unwrap().trim_start_matches("INCOMPLETE-").trim_end_matches(".parquet").to_owned();
    let spec = serde_json::json!({ "url": url, "id": id, "columns": [["x", pg::oid::INT4, -1]] }).to_string();
    let attempt = async |rows| {
        let (encoder, mut writer) = ExportSpec::decode(spec.as_bytes()).unwrap().open().unwrap();
        writer.write(&encoder.encode_rows(rows, |_, _| Ok(Datum::Int4(7))).unwrap()).unwrap();
        writer.store_part().await.unwrap()
    };

    attempt(5).await;
    export.adopt(&attempt(2).await.to_batch()).unwrap();
    assert_eq!(export.finish().await.unwrap(), 2);
    assert_eq!(Vec::from_iter(names()), ["_flaredb_export.json", "part-000001.parquet"]);
    assert_eq!(refusal().await, None);

    std::fs::remove_file(folder.path().join("part-000001.parquet")).unwrap();
    assert_eq!(refusal().await, Some("22P04"));
}
