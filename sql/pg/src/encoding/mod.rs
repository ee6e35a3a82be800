//! The character encodings of clients and of COPY data (manual, 24.3). Pure logic, without I/O.
//!
//! Every database is in UTF-8, so each conversion has UTF-8 on one side.

mod table;

use std::{borrow::Cow, sync::OnceLock};

use rupg_common::{Error, Result};

use self::table::{ByteLayout, ConversionTable, push_code};

/// The encodings that need a conversion: PostgreSQL's name, the label of the nearest encoding in `encoding_rs`, and the
/// form.
const CONVERTED: &[(&str, &str, ByteLayout)] = &[
    ("LATIN1", "windows-1252", ByteLayout::Single),
    ("LATIN2", "iso-8859-2", ByteLayout::Single),
    ("LATIN3", "iso-8859-3", ByteLayout::Single),
    ("LATIN4", "iso-8859-4", ByteLayout::Single),
    ("LATIN5", "windows-1254", ByteLayout::Single),
    ("LATIN6", "iso-8859-10", ByteLayout::Single),
    ("LATIN7", "iso-8859-13", ByteLayout::Single),
    ("LATIN8", "iso-8859-14", ByteLayout::Single),
    ("LATIN9", "iso-8859-15", ByteLayout::Single),
    ("LATIN10", "iso-8859-16", ByteLayout::Single),
    ("ISO_8859_5", "iso-8859-5", ByteLayout::Single),
    ("ISO_8859_6", "iso-8859-6", ByteLayout::Single),
    ("ISO_8859_7", "iso-8859-7", ByteLayout::Single),
    ("ISO_8859_8", "iso-8859-8", ByteLayout::Single),
    ("KOI8R", "koi8-r", ByteLayout::Single),
    ("KOI8U", "koi8-u", ByteLayout::Single),
    ("WIN866", "ibm866", ByteLayout::Single),
    ("WIN874", "windows-874", ByteLayout::Single),
    ("WIN1250", "windows-1250", ByteLayout::Single),
    ("WIN1251", "windows-1251", ByteLayout::Single),
    ("WIN1252", "windows-1252", ByteLayout::Single),
    ("WIN1253", "windows-1253", ByteLayout::Single),
    ("WIN1254", "windows-1254", ByteLayout::Single),
    ("WIN1255", "windows-1255", ByteLayout::Single),
    ("WIN1256", "windows-1256", ByteLayout::Single),
    ("WIN1257", "windows-1257", ByteLayout::Single),
    ("WIN1258", "windows-1258", ByteLayout::Single),
    ("SJIS", "shift_jis", ByteLayout::ShiftJis),
    ("EUC_JP", "euc-jp", ByteLayout::EucJp),
    ("EUC_CN", "gbk", ByteLayout::Euc),
    ("EUC_KR", "euc-kr", ByteLayout::Euc),
    ("GBK", "gbk", ByteLayout::Double),
    ("UHC", "euc-kr", ByteLayout::Double),
    ("BIG5", "big5", ByteLayout::Double),
    ("GB18030", "gb18030", ByteLayout::Gb18030),
];

/// The table of each of [`CONVERTED`], built at its first use.
static TABLES: [OnceLock<ConversionTable>; CONVERTED.len()] = [const { OnceLock::new() }; CONVERTED.len()];

/// A character encoding. The default is UTF-8.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(EncodingKind);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum EncodingKind {
    #[default]
    Utf8,
    /// SQL_ASCII: bytes pass unchanged, and must be UTF-8.
    Unconverted,
    /// A position in [`CONVERTED`].
    Converted(usize),
}

fn format_bytes(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("0x{byte:02x}"))).join(" ")
}

fn invalid_bytes_error(encoding: &str, bytes: &[u8]) -> Error {
    pg_error!(CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"{encoding}\": {}", format_bytes(bytes))
}

fn untranslatable_error(bytes: &[u8], from: &str, to: &str) -> Error {
    let character = format!("character with byte sequence {} in encoding \"{from}\"", format_bytes(bytes));
    pg_error!(UNTRANSLATABLE_CHARACTER, "{character} has no equivalent in encoding \"{to}\"")
}

impl Encoding {
    /// Looks up an encoding by one of PostgreSQL's names, of which only letters and digits count. Returns `None` for an
    /// unknown name, and fails with 0A000 for an encoding that FlareDB lacks.
    pub fn named(name: &str) -> Result<Option<Encoding>> {
        let Some(name) = rupg_func::encoding(name) else { return Ok(None) };
        Ok(Some(Encoding(match (name, CONVERTED.iter().position(|(candidate, ..)| *candidate == name)) {
            (_, Some(at)) => EncodingKind::Converted(at),
            ("UTF8", _) => EncodingKind::Utf8,
            ("SQL_ASCII", _) => EncodingKind::Unconverted,
            _ => {
                pg_bail!(FEATURE_NOT_SUPPORTED, "the encoding {name} is not supported yet");
            }
        })))
    }

    /// Returns PostgreSQL's name of the encoding.
    pub fn name(self) -> &'static str {
        match self.0 {
            EncodingKind::Utf8 => "UTF8",
            EncodingKind::Unconverted => "SQL_ASCII",
            EncodingKind::Converted(at) => CONVERTED[at].0,
        }
    }

    /// Returns whether text in this encoding may differ from its UTF-8.
    pub fn converts(self) -> bool {
        matches!(self.0, EncodingKind::Converted(_))
    }

    /// Returns whether the encoding is not UTF-8, and has characters of several bytes.
    pub(crate) fn is_multibyte(self) -> bool {
        matches!(self.0, EncodingKind::Converted(at) if CONVERTED[at].2 != ByteLayout::Single)
    }

    /// Returns the length of the whole characters at the start of `bytes` that take `least` bytes or a few more.
    pub(crate) fn whole_characters(self, bytes: &[u8], least: usize) -> usize {
        let mut length = 0;
        if let EncodingKind::Converted(at) = self.0 {
            while length < least.min(bytes.len()) {
                length += CONVERTED[at].2.length(&bytes[length..]);
            }
        } else {
            let continues = |byte: &&u8| **byte & 0xc0 == 0x80;
            length = least + bytes.iter().skip(least).take(3).take_while(continues).count();
        }
        length.min(bytes.len())
    }

    /// Returns what converting `bytes` needs; `None` if they stay as they are.
    fn conversion_table(self, bytes: &[u8]) -> Option<(ByteLayout, &'static ConversionTable)> {
        let EncodingKind::Converted(at) = self.0 else { return None };
        if bytes.is_ascii() {
            return None;
        }

        let (name, label, form) = CONVERTED[at];
        let standard = || encoding_rs::Encoding::for_label(label.as_bytes()).expect("the Encoding Standard has it");
        Some((form, TABLES[at].get_or_init(|| ConversionTable::new(name, form, standard()))))
    }

    /// Converts text in this encoding to UTF-8. Fails with 22021 for malformed bytes, and with 22P05 for a code without
    /// a character. Text that needs no conversion is not checked.
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, [u8]>> {
        if self.conversion_table(bytes).is_none() {
            return Ok(Cow::Borrowed(bytes));
        }
        let mut out = Vec::with_capacity(2 * bytes.len());
        match self.decode_prefix(bytes, &mut out)? {
            [] => Ok(Cow::Owned(out)),
            incomplete => Err(invalid_bytes_error(self.name(), incomplete)),
        }
    }

    /// Like [`Encoding::decode`], for a piece of a stream. Appends to `out`, also up to an error. Returns the bytes of
    /// an incomplete last character.
    pub fn decode_prefix<'a>(self, mut rest: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8]> {
        let Some((form, table)) = self.conversion_table(rest) else {
            out.extend_from_slice(rest);
            return Ok(&[]);
        };

        while let Some(code) = rest.split_off(..form.length(rest)) {
            let character = match code {
                [ascii @ 0..=0x7f] => char::from(*ascii),
                _ if !form.is_valid(code) => return Err(invalid_bytes_error(self.name(), code)),
                _ => table.character(code).ok_or_else(|| untranslatable_error(code, self.name(), "UTF8"))?,
            };
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Ok(rest)
    }

    /// Counts the characters of text in this encoding, which must be multibyte. Fails with 22021 for malformed bytes.
    pub(crate) fn count_characters(self, mut rest: &[u8]) -> Result<usize> {
        let form = if let EncodingKind::Converted(at) = self.0 { CONVERTED[at].2 } else { ByteLayout::Single };
        let mut count = 0;
        while !rest.is_empty() {
            let code = rest.split_off(..form.length(rest).min(rest.len())).unwrap_or_default();
            if !matches!(code, [1..=0x7f]) && !form.is_valid(code) {
                return Err(invalid_bytes_error(self.name(), code));
            }
            count += 1;
        }
        Ok(count)
    }

    /// Converts UTF-8 to this encoding. Fails with 22P05 for a character that the encoding lacks.
    pub fn encode(self, text: &[u8]) -> Result<Cow<'_, [u8]>> {
        self.encode_with(text, |character| {
            Err(untranslatable_error(character.to_string().as_bytes(), "UTF8", self.name()))
        })
    }

    /// Like [`Encoding::encode`], but writes `?` for a character that the encoding lacks.
    pub fn encode_lossy(self, text: &[u8]) -> Cow<'_, [u8]> {
        self.encode_with(text, |_| Ok(b'?'.into())).unwrap_or(Cow::Borrowed(text))
    }

    fn encode_with(self, text: &[u8], missing: impl Fn(char) -> Result<u32>) -> Result<Cow<'_, [u8]>> {
        let Some((_, table)) = self.conversion_table(text) else { return Ok(Cow::Borrowed(text)) };
        let mut out = Vec::with_capacity(text.len());
        for character in String::from_utf8_lossy(text).chars() {
            if character.is_ascii() {
                out.push(character as u8)
            } else {
                push_code(table.code(character).map_or_else(|| missing(character), Ok)?, &mut out)
            }
        }
        Ok(Cow::Owned(out))
    }

    /// Replaces the characters that this encoding writes as ASCII, as SJIS writes `¥` as `\`. Text must pass through
    /// this before its special characters are escaped.
    pub fn fold_ascii(self, text: &mut String) {
        let Some((ByteLayout::ShiftJis, table)) = self.conversion_table(text.as_bytes()) else { return };
        let ascii = |character: char| table.code(character).and_then(char::from_u32).filter(char::is_ascii);
        *text = text.chars().map(|character| ascii(character).unwrap_or(character)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Encoding {
        Encoding::named(name).unwrap().unwrap()
    }

    #[test]
    fn names_mean_what_they_mean_in_postgresql() {
        // In the Encoding Standard, latin1 is a label of windows-1252.
        assert_eq!(&*named("latin1").decode(b"\x80").unwrap(), "\u{80}".as_bytes());
        assert_eq!(&*named("'Windows-1252'").decode(b"\x80").unwrap(), "€".as_bytes());
        assert_eq!(named("win1252").decode(b"\x81").unwrap_err().state().as_str(), "22P05");
        assert_eq!(Encoding::named("johab").unwrap_err().state().as_str(), "0A000");
        assert_eq!(Encoding::named("ebcdic").unwrap(), None);
    }

    #[test]
    fn every_encoding_has_a_table() {
        for (name, ..) in CONVERTED {
            assert!(!named(name).encode_lossy("é".as_bytes()).is_empty());
        }
    }

    #[test]
    fn a_stream_may_end_within_a_character() {
        let mut out = Vec::new();
        assert_eq!(named("sjis").decode_prefix(b"a\x95\x5c\x95", &mut out).unwrap(), b"\x95");
        assert_eq!(out, "a表".as_bytes());
        assert_eq!(named("sjis").decode(b"\x95").unwrap_err().state().as_str(), "22021");
    }
}
