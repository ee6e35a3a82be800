//! Texts, binary strings and bit strings. A bit string is held as a text of its digits.

mod building;
mod format;
mod search;
mod unicode;

use rupg_func::Call;
use rupg_types::Value;

use super::{Cost, Entry, Estimate};

/// `quote_ident` may double a text, and then copies it into a buffer that grows.
const QUOTE_IDENT_FACTOR: u16 = 6;

pub(super) const ENTRIES: &[Entry] = &[
    // Lengths and single elements
    Entry::cost(
        Cost::Constant,
        "textoctetlen bpcharoctetlen byteaoctetlen bitlength bitoctetlength bit_length ascii byteaGetByte byteaGetBit
         bitgetbit bittoint4 bittoint8 bytea_int2 bytea_int4 bytea_int8 bytea_uuid text_char text_name bpchar_name",
    ),
    // Short results of short arguments
    Entry::cost(
        Cost::Constant,
        "chr to_bin32 to_bin64 to_oct32 to_oct64 to_hex32 to_hex64 int2_bytea int4_bytea int8_bytea uuid_bytea
         name_text name_bpchar char_text char_bpchar booltext unicode_version icu_unicode_version",
    ),
    Entry::cost(Cost::Linear(0), "textlen bpcharlen"),
    // Comparisons and digests
    Entry::cost(
        Cost::Linear(1),
        "texteq textne text_lt text_le text_gt text_ge bttextcmp text_starts_with text_pattern_lt
         text_pattern_le text_pattern_ge text_pattern_gt bttext_pattern_cmp nameeqtext namelttext nameletext
         namegetext namegttext namenetext texteqname textltname textlename textgename textgtname textnename
         btnametextcmp bttextnamecmp text_larger text_smaller bpchareq bpcharlt bpcharle bpchargt bpcharge bpcharne
         bpcharcmp bpchar_larger bpchar_smaller bpchar_pattern_lt bpchar_pattern_le bpchar_pattern_ge
         bpchar_pattern_gt btbpchar_pattern_cmp byteaeq bytealt byteale byteagt byteage byteane byteacmp bytea_larger
         bytea_smaller biteq bitge bitgt bitle bitlt bitne bitcmp bit_bit_count bytea_bit_count hashtext
         hashtextextended hashbpchar hashbpcharextended hashbytea hashbyteaextended crc32_bytea crc32c_bytea md5_text
         md5_bytea sha224_bytea sha256_bytea sha384_bytea sha512_bytea",
    ),
    // Parts and copies
    Entry::cost(
        Cost::Linear(1),
        "text_substr text_substr_no_len text_left text_right ltrim1 rtrim1 btrim1 varchar varbit bytea_substr
         bytea_substr_no_len byteacat byteaoverlay byteaoverlay_no_len byteaSetByte byteaSetBit bytea_reverse
         bitsubstr bitsubstr_no_len bit_and bit_or bitxor bitnot unistr binary_decode length_in_encoding
         to_ascii_default to_ascii_enc to_ascii_encname",
    ),
    Entry::cost(Cost::Linear(2), "textcat textoverlay textoverlay_no_len text_reverse"),
    Entry::cost(
        Cost::Linear(3),
        "bitcat bitoverlay bitoverlay_no_len bitsetbit bitshiftleft bitshiftright lower upper initcap casefold",
    ),
    Entry::cost(Cost::Linear(QUOTE_IDENT_FACTOR), "quote_ident"),
    // A byte may become four of the escape format, in a buffer that grows.
    Entry::cost(Cost::Linear(4), "binary_encode pg_convert_from pg_convert_to pg_convert"),
    Entry::cost(Cost::Linear(64), "parse_ident"),
    Entry::cost(Cost::Linear(192), "text_to_table text_to_table_null"),
    // The forms of the types
    Entry::cost(
        Cost::Linear(1),
        "textin textout textrecv textsend varcharin varcharout varcharrecv varcharsend bpcharout bpcharsend namein
         nameout namerecv namesend charin charout charrecv charsend unknownin unknownout unknownrecv unknownsend
         cstring_in cstring_out cstring_recv cstring_send bytearecv byteasend bit_out bit_send varbit_out varbit_send",
    ),
    Entry::cost(Cost::Linear(2), "byteain"),
    Entry::cost(Cost::Linear(4), "byteaout bit_in varbit_in"),
    Entry::cost(Cost::Linear(8), "bit_recv varbit_recv"),
    Entry::cost(Cost::Estimated(padded_cost), "bpcharrecv"),
    // Our own
    Entry::own("textpos", search::text_position),
    Entry::own("byteapos", search::byte_position),
    Entry::own("bitposition", search::bit_position),
    Entry::own("replace_text", search::replace),
    Entry::own("split_part", search::split_part),
    Entry::own("translate", search::translate),
    Entry::own("ltrim", search::trim_text::<true, false>),
    Entry::own("rtrim", search::trim_text::<false, true>),
    Entry::own("btrim", search::trim_text::<true, true>),
    Entry::own("bytealtrim", search::trim_bytes::<true, false>),
    Entry::own("byteartrim", search::trim_bytes::<false, true>),
    Entry::own("byteatrim", search::trim_bytes::<true, true>),
    Entry::own("repeat", building::repeat),
    Entry::own("lpad", building::pad::<true>),
    Entry::own("rpad", building::pad::<false>),
    Entry::own("bpchar", building::fit_characters::<1>),
    Entry::own("bpcharin", building::fit_characters::<2>),
    Entry::own("bit", building::fit_bits),
    Entry::own("bitfromint4 bitfromint8", building::bits_of_integer),
    Entry::own("text_concat", building::concat),
    Entry::own("text_concat_ws", building::concat_with_separator),
    Entry::own("textanycat anytextcat", building::concat_with_any),
    Entry::own("quote_literal quote_nullable", building::quote_literal),
    Entry::own("text_format text_format_nv", format::format),
    Entry::own("unicode_normalize_func", unicode::normalize),
    Entry::own("unicode_is_normalized", unicode::is_normalized),
    Entry::own("unicode_assigned", unicode::is_assigned),
];

/// The cost of padding a received value to the length of its type, one character at a time.
fn padded_cost(_: &Call<'_>, arguments: &[Value]) -> Estimate {
    let length = integer_at(arguments, 2).max(0) as f64;
    Estimate { steps: length, bytes: bytes_at(arguments, 0).len() as f64 + 2.0 * length }
}

/// Returns the text at this position, or an empty one for NULL.
pub(super) fn text_at(arguments: &[Value], at: usize) -> &str {
    arguments.get(at).and_then(Value::as_str).unwrap_or_default()
}

/// Like [`text_at`], for a text or a binary string.
fn bytes_at(arguments: &[Value], at: usize) -> &[u8] {
    match arguments.get(at) {
        Some(Value::Bytea(bytes)) => bytes,
        _ => text_at(arguments, at).as_bytes(),
    }
}

/// Returns the integer at this position, or 0 for NULL.
fn integer_at(arguments: &[Value], at: usize) -> i64 {
    arguments.get(at).and_then(Value::as_i64).unwrap_or(0)
}
