//! Other programs' values on their way into columns. The expected values are those of PostgreSQL 18's casts.

use std::{collections::HashMap, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, BinaryArray, BooleanArray, Decimal128Array, DurationSecondArray, Float32Array, Float64Array,
        Int8Array, Int64Array, ListArray, RecordBatch, StructArray, Time32MillisecondArray, TimestampSecondArray,
    },
    datatypes::{Field, Int32Type, Schema},
};
use bytes::Bytes;
use catalog::types::{FormatSettings, text};
use parquet::{
    arrow::ArrowWriter,
    basic::Compression,
    file::{
        metadata::{KeyValue, ParquetMetaData, ParquetMetaDataReader, ParquetMetaDataWriter},
        properties::WriterProperties,
        writer::SerializedFileWriter,
    },
    schema::parser::parse_message_type,
};
use pg::oid;

use super::{builtin, file_of, lines_of, received};
use crate::{
    FileReader, Partition,
    decode::{Target, parameters},
    encode::{EXTENSION_KEY, EXTENSION_METADATA_KEY},
};

/// 2026-03-04 00:00 in Vienna, in seconds since 1970.
const MIDNIGHT_IN_VIENNA: i64 = 1_772_578_800;

pub(super) fn batch_of(array: impl Array + 'static) -> RecordBatch {
    RecordBatch::try_from_iter([("x", Arc::new(array) as ArrayRef)]).unwrap()
}

fn with_extension(array: impl Array + 'static, name: &str) -> RecordBatch {
    let metadata = HashMap::from([(EXTENSION_KEY.to_owned(), name.to_owned())]);
    let field = Field::new("x", array.data_type().clone(), true).with_metadata(metadata);
    RecordBatch::try_new(Arc::new(Schema::new(vec![field])), vec![Arc::new(array)]).unwrap()
}

/// Returns what a column of this type shows in Vienna for the first value of `batch`, or the SQLSTATE.
fn loaded(batch: &RecordBatch, type_oid: u32) -> String {
    let settings = FormatSettings { time_zone: pg::Zone::named("Europe/Vienna").unwrap(), ..FormatSettings::default() };
    let of = builtin(type_oid);
    let datum = parameters(batch, 0, &[Target::of(type_oid)], &settings)
        .and_then(|values| text::parse(values[0].as_ref().unwrap(), of, &settings));

    let mut shown = String::new();
    match datum {
        Ok(datum) => text::format(&datum, of, &settings, &mut shown),
        Err(error) => shown.push_str(error.sqlstate.0),
    }
    shown
}

#[test]
fn an_instant_is_cast_in_the_zone_of_the_session() {
    let instant = batch_of(TimestampSecondArray::from(vec![MIDNIGHT_IN_VIENNA]).with_timezone("+09:00"));
    let local = batch_of(TimestampSecondArray::from(vec![MIDNIGHT_IN_VIENNA]));
    for (type_oid, of_instant, of_local) in [
        (oid::DATE, "2026-03-04", "2026-03-03"),
        (oid::TIMESTAMP, "2026-03-04 00:00:00", "2026-03-03 23:00:00"),
        (oid::TIMESTAMPTZ, "2026-03-04 00:00:00+01", "2026-03-03 23:00:00+01"),
        (oid::TIME, "00:00:00", "23:00:00"),
        (oid::TIMETZ, "00:00:00+01", "23:00:00+01"),
        (oid::TEXT, "2026-03-04 00:00:00+01", "2026-03-03 23:00:00"),
    ] {
        assert_eq!([loaded(&instant, type_oid), loaded(&local, type_oid)], [of_instant, of_local]);
    }
}

#[test]
fn values_arrive_as_their_casts_bring_them() {
    let uuid = BinaryArray::from_vec(vec![&[0xab; 16]]);
    let decimal = |mantissa| Decimal128Array::from(vec![mantissa]).with_precision_and_scale(5, 2).unwrap();
    for (batch, type_oid, expected) in [
        (batch_of(uuid.clone()), oid::UUID, "abababab-abab-abab-abab-abababababab"),
        (batch_of(uuid), oid::TEXT, "22021"),
        (batch_of(Float64Array::from(vec![f64::INFINITY])), oid::TEXT, "Infinity"),
        (batch_of(Float32Array::from(vec![1e20])), oid::VARCHAR, "1e+20"),
        (batch_of(Time32MillisecondArray::from(vec![3_723_400])), oid::TEXT, "01:02:03.4"),
        (batch_of(DurationSecondArray::from(vec![90])), oid::TEXT, "00:01:30"),
        (batch_of(DurationSecondArray::from(vec![90])), oid::TIME, "00:01:30"),
        (batch_of(StructArray::from(batch_of(DurationSecondArray::from(vec![5])))), oid::JSONB, r#"{"x": "00:00:05"}"#),
        (batch_of(BooleanArray::from(vec![true])), oid::INT4, "1"),
        (with_extension(Int8Array::from(vec![2]), "arrow.bool8"), oid::BOOL, "t"),
        (batch_of(decimal(-200)), oid::INT4, "-2"),
        (batch_of(decimal(250)), oid::INT4, "22P02"),
        (batch_of(Int64Array::from(vec![20_260_304])), oid::DATE, "2026-03-04"),
    ] {
        assert_eq!(loaded(&batch, type_oid), expected, "{batch:?}");
    }
}

#[test]
fn a_value_whose_text_would_mean_something_else_is_refused() {
    let number = batch_of(Int64Array::from(vec![101_010]));
    for type_oid in [oid::INTERVAL, oid::TIME, oid::DATE, oid::TIMESTAMP, oid::BYTEA, oid::VARBIT] {
        assert_eq!(loaded(&number, type_oid), "42804", "{type_oid}");
    }

    let list = batch_of(ListArray::from_iter_primitive::<Int32Type, _, _>([Some([Some(1), Some(5)])]));
    assert_eq!([loaded(&list, oid::INT4RANGE), loaded(&list, oid::INTERVAL_ARRAY)], ["42804", "42804"]);
    assert_eq!(loaded(&list, oid::JSONB), "[1, 5]");

    // pandas gives a column of NULLs any type.
    let nulls = file_of(&batch_of(Float64Array::from(vec![None])));
    assert_eq!(lines_of(&nulls, builtin(oid::INTERVAL)).unwrap(), "\\N\n");
}

#[test]
fn an_unknown_extension_type_is_refused_at_any_depth() {
    let period = with_extension(Int64Array::from(vec![672]), "pandas.period");
    assert_eq!(lines_of(&file_of(&period), builtin(oid::INT8)).unwrap_err().sqlstate.0, "0A000");
    assert_eq!(loaded(&batch_of(StructArray::from(period)), oid::JSONB), "0A000");
}

/// Opens a file without rows that has these columns in Parquet's notation.
fn open_schema(columns: &str) -> Result<(), String> {
    let schema = parse_message_type(&format!("message m {{ {columns} }}")).unwrap();
    let file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::default()).unwrap().into_inner().unwrap();
    FileReader::open(received(&file), &[], &["x"], true).map(drop).map_err(|error| error.message.clone())
}

#[test]
fn a_variant_is_refused_unless_it_is_left_out() {
    let variant = "(VARIANT) { required binary metadata; required binary value; }";
    let refusal = Err("Parquet's type VARIANT, in column \"x\", is not supported yet".to_owned());
    assert_eq!(open_schema(&format!("optional group x {variant}")), refusal);
    assert_eq!(open_schema(&format!("optional group x {{ optional group y {variant} }}")), refusal);
    assert_eq!(open_schema(&format!("optional int32 x; optional group y {variant}")), Ok(()));
}

fn file_with(batch: &RecordBatch, properties: WriterProperties) -> Vec<u8> {
    let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties)).unwrap();
    writer.write(batch).unwrap();
    writer.into_inner().unwrap()
}

#[test]
fn geoparquet_names_the_system_of_its_geometries() {
    let batch = batch_of(BinaryArray::from_vec(vec![&[1]]));
    for (description, system) in [("", "\"OGC:CRS84\""), (r#", "crs": null"#, "null")] {
        let geo = format!(r#"{{"columns": {{"x": {{"encoding": "WKB"{description}}}}}}}"#);
        let properties =
            WriterProperties::builder().set_key_value_metadata(Some(vec![KeyValue::new("geo".into(), geo)]));
        let mut reader =
            FileReader::open(received(&file_with(&batch, properties.build())), &[], &["x"], false).unwrap();

        let schema = reader.next().unwrap().unwrap().schema();
        assert_eq!(schema.field(0).metadata()[EXTENSION_KEY], "geoarrow.wkb");
        assert_eq!(schema.field(0).metadata()[EXTENSION_METADATA_KEY], format!("{{\"crs\":{system}}}"));
    }
}

/// Returns a file with the number 7 in one plain page, whose footer describes its column otherwise.
fn file_with_chunk(codec: Compression, stated_codec: Compression, dictionary_offset: Option<i64>) -> Vec<u8> {
    let properties = WriterProperties::builder().set_dictionary_enabled(false).set_compression(codec).build();
    let mut file = file_with(&batch_of(Int64Array::from(vec![7])), properties);
    let old = ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(file.clone())).unwrap();

    let chunk = old.row_group(0).column(0).clone().into_builder();
    let chunk = chunk.set_compression(stated_codec).set_dictionary_page_offset(dictionary_offset).build().unwrap();
    let group = old.row_group(0).clone().into_builder().set_column_metadata(vec![chunk]).build().unwrap();
    let metadata = ParquetMetaData::new(old.file_metadata().clone(), vec![group]);
    ParquetMetaDataWriter::new(&mut file, &metadata).finish().unwrap();
    file
}

#[test]
fn the_quirks_of_old_writers_are_not_called_damage() {
    let of = builtin(oid::INT8);
    let dictionary_at_zero = file_with_chunk(Compression::SNAPPY, Compression::SNAPPY, Some(0));
    assert_eq!(lines_of(&dictionary_at_zero, of).unwrap(), "7\n");

    let unframed_lz4 = file_with_chunk(Compression::LZ4_RAW, Compression::LZ4, None);
    assert_eq!(lines_of(&unframed_lz4, of).unwrap_err().sqlstate.0, "0A000");
    // The footer has one column, whose metadata has a list as its field 15.
    let dremio = b"PAR1\x49\x1c\x19\x1c\x3c\xf9\x0c\0\0\0\0\x0b\0\0\0PAR1";
    assert_eq!(lines_of(dremio, of).unwrap_err().sqlstate.0, "0A000");
    assert_eq!(lines_of(b"PARE\0\0\0\0PARE", of).unwrap_err().sqlstate.0, "0A000");

    // In the footer, the total follows the end of the schema, and precedes the list of one row group.
    let mut without_total = file_with(&batch_of(Int64Array::from(vec![7])), WriterProperties::default());
    let total = without_total.windows(5).position(|bytes| bytes == b"\x00\x16\x02\x19\x1c").unwrap() + 2;
    without_total[total] = 0;
    assert_eq!(lines_of(&without_total, of).unwrap(), "7\n");
    without_total[total] = 4;
    assert_eq!(lines_of(&without_total, of).unwrap_err().sqlstate.0, "22P04");
}

#[test]
fn a_repeated_group_without_an_annotation_is_a_list() {
    let schema = "message m { optional group x { repeated group phone { required int64 number; } } }";
    let mut file = Vec::new();
    let schema = Arc::new(parse_message_type(schema).unwrap());
    let mut writer = SerializedFileWriter::new(&mut file, schema, Arc::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let numbers = column.typed::<parquet::data_type::Int64Type>();
    numbers.write_batch(&[5, 1, 2], Some(&[0, 1, 2, 2, 2][..]), Some(&[0, 0, 0, 0, 1][..])).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();

    // The writers of such files also leave the total of the rows, here 4, at 0.
    let total = file.windows(5).position(|bytes| bytes == b"\x00\x16\x08\x19\x1c").unwrap() + 2;
    file[total] = 0;

    let lines = lines_of(&file, builtin(oid::JSONB)).unwrap().replace(' ', "");
    let expected =
        [r"\N", r#"{"phone":[]}"#, r#"{"phone":[{"number":5}]}"#, r#"{"phone":[{"number":1},{"number":2}]}"#];
    assert_eq!(Vec::from_iter(lines.lines()), expected);
}

#[test]
fn an_index_that_pandas_has_not_stored_is_named() {
    let frame = r#"{"index_columns": [{"kind": "range", "name": "id", "start": 101, "stop": 102, "step": 1}]}"#;
    let entries = vec![KeyValue::new("pandas".into(), frame.to_owned())];
    let properties = WriterProperties::builder().set_key_value_metadata(Some(entries)).build();
    let file = file_with(&batch_of(Int64Array::from(vec![7])), properties);

    let refusal = FileReader::open(received(&file), &[], &["id", "x"], false).err().unwrap();
    assert!(refusal.message.contains("\"id\" is the index"), "{refusal:?}");
    assert_eq!(lines_of(&file, builtin(oid::INT8)).unwrap(), "7\n");
}

#[test]
fn a_file_of_another_format_is_named() {
    for (file, cause) in
        [(&b""[..], "empty"), (b"\x1f\x8b\x08\0", "gzip"), (b"ARROW1\0\0", "Feather"), (b"a,b\n1,2\n", "CSV")]
    {
        let error = format!("{:?}", lines_of(file, builtin(oid::INT8)).unwrap_err());
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_partition_named_null_is_ambiguous_only_if_duckdb_has_written_it() {
    let partitions = [Partition { column: "k".into(), value: Some("NULL".into()), is_in_url: false }];
    for (creator, refusal) in [("DuckDB version v1.1.0", Some("22P04")), ("parquet-mr", None)] {
        let properties = WriterProperties::builder().set_created_by(creator.into()).build();
        let file = received(&file_with(&batch_of(Int64Array::from(vec![7])), properties));
        assert_eq!(
            FileReader::open(file, &partitions, &["x", "k"], false).err().map(|error| error.sqlstate.0),
            refusal
        );
    }
}
