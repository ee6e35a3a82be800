//! Tests of COPY's formats: against the results of PostgreSQL 15, and round trips through `RowWriter`.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{
    ColumnDescriptor, TableDescriptor,
    types::{Decimal, PgType},
};
use proptest::prelude::*;

use super::*;
use crate::RowWriter;

fn column(id: u32, name: &str, column_type: ColumnType, nullable: bool, default: Option<&str>) -> ColumnDescriptor {
    let default = default.map(str::to_owned);
    ColumnDescriptor { nullable, default, ..ColumnDescriptor::new(id, name, column_type) }
}

fn target(columns: Vec<ColumnDescriptor>, hidden: bool) -> Target {
    let mut columns = columns;
    if hidden {
        let id = columns.len() as u32 + 1;
        let mut row_id = column(id, "flaredb_rowid", PgType::Int8.plain(), false, None);
        row_id.hidden = true;
        columns.push(row_id);
    }

    let key = vec![if hidden { columns.len() - 1 } else { 0 }];
    let primary_key = (!hidden).then(|| "t_pkey".into());
    Target::new(Arc::new(TableDescriptor {
        primary_key,
        ..TableDescriptor::new(TableDescriptor::UNSTORED_ID, "t", columns, key)
    }))
}

fn three() -> Target {
    target(
        vec![
            column(1, "a", PgType::Int4.plain(), false, None),
            column(2, "b", PgType::Text.plain(), true, Some("'d' ")),
            column(3, "c", ColumnType::characters(PgType::Varchar, 3).unwrap(), true, None),
        ],
        false,
    )
}

fn statement(sql: &str) -> Arc<CopyStatement> {
    Arc::new(crate::options::parse(sql).unwrap())
}

fn read(target: Target, sql: &str, chunks: &[&[u8]]) -> SqlResult<Vec<Vec<Datum>>> {
    let mut input = Input::new(target, &statement(sql), &FormatSettings::default(), 0)?;
    let mut rows = Vec::new();
    for chunk in chunks {
        input.feed(Bytes::copy_from_slice(chunk));
        while let Some(InputLine::Row(row)) = input.next_row()? {
            rows.push(row);
        }
    }
    input.finish();
    while let Some(InputLine::Row(row)) = input.next_row()? {
        rows.push(row);
    }
    Ok(rows)
}

fn refusal(sql: &str, data: &[u8]) -> (&'static str, String, String) {
    let error = read(three(), sql, &[data]).unwrap_err();
    (error.sqlstate.0, error.message.clone(), error.place.clone().unwrap_or_default())
}

#[test]
fn utf16_is_an_encoding_error_in_the_first_line() {
    for (mark, bytes) in [("\u{feff}", "0xff"), ("", "0x00")] {
        let text = format!("{mark}a,b,c,d\r\n1,x,y\r\n");
        let data = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        for options in ["FORMAT csv, HEADER", "FORMAT csv, HEADER match", "FORMAT csv", "HEADER"] {
            let message = format!("invalid byte sequence for encoding \"UTF8\": {bytes}");
            let expected = ("22021", message, "COPY t, line 1".to_owned());
            assert_eq!(refusal(&format!("COPY t FROM STDIN ({options})"), &data), expected, "{options}");
        }
    }
}

#[test]
fn lines_become_rows() {
    let rows = read(three(), "COPY t FROM STDIN", &[b"1\tx\\ty\t", b"abc\n2\t\\N\t\n\\.\n"]).unwrap();
    assert_eq!(rows[0], [Datum::Int4(1), Datum::text("x\ty"), Datum::text("abc")]);
    assert_eq!(rows[1], [Datum::Int4(2), Datum::Null, Datum::text("")]);
    let rows =
        read(three(), "COPY t (c, a) FROM STDIN WITH (DELIMITER '|', NULL '', HEADER)", &[b"c|a\n|7\n"]).unwrap();
    assert_eq!(rows, [[Datum::Int4(7), Datum::text("d"), Datum::Null]]);
}

#[test]
fn csv_has_quotes_and_lines_within_them() {
    let csv = |options: &str, data: &[u8]| read(three(), &format!("COPY t FROM STDIN (FORMAT csv{options})"), &[data]);
    let rows = csv("", b"1,\"a \"\"b\"\",\n\\.\",\n2,\"\",x\n").unwrap();
    assert_eq!(rows[0], [Datum::Int4(1), Datum::text("a \"b\",\n\\."), Datum::Null]);
    assert_eq!(rows[1], [Datum::Int4(2), Datum::text(""), Datum::text("x")]);
    let rows = csv(", FORCE_NULL (b), FORCE_NOT_NULL (c)", b"1,\"\",\n").unwrap();
    assert_eq!(rows, [[Datum::Int4(1), Datum::Null, Datum::text("")]]);
    assert_eq!(csv("", b"1,\"a\n").unwrap_err().message, "unterminated CSV quoted field");
    assert_eq!(csv(", HEADER match", b"a,b,c\n1,2,3\n").unwrap().len(), 1);
    assert_eq!(
        csv(", HEADER match", b"").unwrap_err().message,
        "wrong number of fields in header line: got 1, expected 3"
    );
    assert!(csv(", HEADER", b"").unwrap().is_empty());
    let wrong = csv(", HEADER match", b"a,c,b\n").unwrap_err();
    assert_eq!(wrong.message, "column name mismatch in header line field 2: got \"c\", expected \"b\"");
}

#[test]
fn tuples_are_checked() {
    let binary = |data: &[u8]| read(three(), "COPY t (a) FROM STDIN (FORMAT binary)", &[data]);
    let mut file = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0".to_vec();
    file.extend_from_slice(&[0, 1, 0, 0, 0, 4, 0, 0, 0, 7]);
    let ended = [&file[..], &[0xff, 0xff]].concat();
    assert_eq!(binary(&ended).unwrap(), [[Datum::Int4(7), Datum::text("d"), Datum::Null]]);
    assert_eq!(binary(b"1\n").unwrap_err().message, "COPY file signature not recognized");
    assert_eq!(binary(&file[..25]).unwrap_err().message, "unexpected EOF in COPY data");
    file.extend_from_slice(&[0, 2]);
    assert_eq!(binary(&file).unwrap_err().message, "row field count is 2, expected 1");
}

#[test]
fn a_hidden_row_id_is_left_to_the_writer() {
    let target = target(vec![column(1, "a", PgType::Int4.plain(), true, None)], true);
    assert_eq!(read(target, "COPY t FROM STDIN", &[b"\\N\n"]).unwrap(), [[Datum::Null, Datum::Int8(0)]]);
}

#[test]
fn refusals_name_line_and_column() {
    let copy = "COPY t FROM STDIN";
    let is = |sqlstate, message: &str, place: &str| (sqlstate, message.to_owned(), place.to_owned());

    assert_eq!(
        refusal(copy, b"1\tx\ty\n2\tx\n"),
        is("22P04", "missing data for column \"c\"", "COPY t, line 2: \"2\tx\"")
    );
    assert_eq!(
        refusal(copy, b"1\tx\ty\tz\n"),
        is("22P04", "extra data after last expected column", "COPY t, line 1: \"1\tx\ty\tz\"")
    );
    assert_eq!(
        refusal(copy, b"1\tx\ty\none\tx\ty\n"),
        is("22P02", "invalid input syntax for type integer: \"one\"", "COPY t, line 2, column a: \"one\"")
    );
    assert_eq!(
        refusal(copy, b"1\tx\tlong\n"),
        is("22001", "value too long for type character varying(3)", "COPY t, line 1, column c: \"long\"")
    );
    assert_eq!(
        refusal(copy, b"1\t\xff\ty\n"),
        is("22021", "invalid byte sequence for encoding \"UTF8\": 0xff", "COPY t, line 1")
    );

    assert_eq!(refusal(copy, b"1\t\\0\ty\n").0, "22021");
    assert_eq!(refusal(copy, b"1\tx\ty\n2\tx\ty\r\n").2, "COPY t, line 2");
    let (sqlstate, _, place) = refusal(copy, b"\\N\tx\ty\n");
    assert_eq!((sqlstate, &place[..]), ("23502", "COPY t, line 1: \"\\N\tx\ty\""));
    assert_eq!(refusal("COPY t (nope) FROM STDIN", b"").0, "42703");
    assert_eq!(refusal("COPY t (a, a) FROM STDIN", b"").0, "42701");
}

#[test]
fn long_lines_are_cut_in_messages() {
    let line = format!("1\t{}\n", "ä".repeat(500));
    let (_, _, place) = refusal("COPY t FROM STDIN", line.as_bytes());
    assert_eq!(place, format!("COPY t, line 1: \"1\t{}...\"", "ä".repeat(98)));
}

fn datum() -> impl Strategy<Value = [Datum; 4]> {
    let null = |strategy: BoxedStrategy<Datum>| prop_oneof![1 => Just(Datum::Null), 4 => strategy];
    let text =
        prop_oneof![any::<String>(), "[\\\\\\.N\t\n\r|,\u{1}\u{8}a]{0,8}"].prop_map(|text| text.replace('\0', "0"));
    (
        null(text.prop_map(|text| Datum::text(text.as_str())).boxed()),
        null(any::<Vec<u8>>().prop_map(|bytes| Datum::Bytea(bytes.into())).boxed()),
        null(any::<i64>().prop_map(Datum::Int8).boxed()),
        null(
            (any::<i32>(), 0u8..10)
                .prop_map(|(mantissa, scale)| Datum::Numeric(Decimal::new(i128::from(mantissa), scale).unwrap()))
                .boxed(),
        ),
    )
        .prop_map(|(a, b, c, d)| [a, b, c, d])
}

proptest! {
    #[test]
    fn what_goes_out_comes_in(
        rows in proptest::collection::vec(datum(), 0..8),
        options in prop_oneof![
            Just("DELIMITER '\t'"),
            Just("DELIMITER '|'"),
            Just("DELIMITER '\u{1}', HEADER"),
            Just("FORMAT csv"),
            Just("FORMAT csv, HEADER, QUOTE '|', ESCAPE '\\'"),
            Just("FORMAT csv, NULL 'a', DELIMITER '|'"),
            Just("FORMAT binary"),
        ],
        cut in any::<proptest::sample::Index>(),
    ) {
        let types = [PgType::Text, PgType::Bytea, PgType::Int8, PgType::Numeric];
        let names = ["c1", "c2", "c3", "c4"];
        let columns = types.iter().zip(names).zip(1u32..);
        let columns = columns.map(|((pg_type, name), id)| column(id, name, pg_type.plain(), true, None)).collect();
        let sql = format!("COPY t FROM STDIN ({options})");
        let named = names.into_iter().map(str::to_owned).zip(types.map(PgType::plain));
        let mut writer = RowWriter::new(named, None, &statement(&sql).layout, &FormatSettings::default()).unwrap();
        rows.iter().for_each(|row| writer.row(row).unwrap());
        writer.finish();
        let data = writer.take().map(|messages| messages.data().clone()).unwrap_or_default();
        let (head, tail) = data.split_at(cut.index(data.len() + 1));
        let back = read(target(columns, true), &sql, &[head, tail]).unwrap();
        prop_assert_eq!(back.len(), rows.len());
        for (back, row) in back.iter().zip(&rows) {
            prop_assert_eq!(&back[..4], &row[..]);
        }
    }

    #[test]
    fn random_bytes_never_panic(chunks in proptest::collection::vec(any::<Vec<u8>>(), 0..4)) {
        let chunks: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        for format in ["text", "csv", "binary"] {
            let _ = read(three(), &format!("COPY t FROM STDIN (FORMAT {format})"), &chunks);
        }
    }
}
