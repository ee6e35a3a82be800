//! The codes of one encoding with their characters, derived from `encoding_rs` and corrected by `differences.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

const DIFFERENCES: &str = include_str!("differences.txt");

/// How the bytes of an encoding form characters. In all forms a byte below 0x80 that starts a character is ASCII.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ByteLayout {
    Single,
    ShiftJis,
    EucJp,
    /// Two bytes from 0xA1 to 0xFE.
    Euc,
    /// Two bytes, of which the second may be ASCII.
    Double,
    Gb18030,
}

impl ByteLayout {
    /// Returns the length of the character at the start of `rest`, which may be more than `rest` has.
    pub fn length(self, rest: &[u8]) -> usize {
        match (self, rest) {
            (ByteLayout::Single, _) | (_, [0..=0x7f, ..]) | (ByteLayout::ShiftJis, [0xa1..=0xdf, ..]) => 1,
            (ByteLayout::EucJp, [0x8f, ..]) => 3,
            (ByteLayout::Gb18030, [_, b'0'..=b'9', ..]) => 4,
            _ => 2,
        }
    }

    /// Returns whether the bytes of a character beyond ASCII are well-formed, even if no character is assigned to them.
    pub fn is_valid(self, code: &[u8]) -> bool {
        match (self, code) {
            (ByteLayout::Single, [_]) | (ByteLayout::ShiftJis, [0xa1..=0xdf]) => true,
            (ByteLayout::ShiftJis, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0x7e | 0x80..=0xfc]) => true,
            (ByteLayout::EucJp, [0x8e, 0xa1..=0xdf] | [0x8f, 0xa1..=0xfe, 0xa1..=0xfe]) => true,
            (ByteLayout::EucJp | ByteLayout::Euc, [0xa1..=0xfe, 0xa1..=0xfe]) => true,
            (ByteLayout::Double, [0x80..=0xff, 1..=0xff]) => true,
            (ByteLayout::Gb18030, [0x81..=0xfe, 0x40..=0x7e | 0x80..=0xfe]) => true,
            _ => self == ByteLayout::Gb18030 && matches!(code, [0x81..=0xfe, b'0'..=b'9', 0x81..=0xfe, b'0'..=b'9']),
        }
    }
}

/// The characters of an encoding beyond ASCII. A code is a character's bytes, read as a big-endian number.
pub(super) struct ConversionTable {
    layout: ByteLayout,
    standard_encoding: &'static encoding_rs::Encoding,
    characters: BTreeMap<u32, char>,
    codes: BTreeMap<char, u32>,
}

fn code_from_bytes(code: &[u8]) -> u32 {
    code.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

/// Appends the bytes of a code.
pub(super) fn push_code(code: u32, out: &mut Vec<u8>) {
    out.extend(code.to_be_bytes().into_iter().skip_while(|byte| *byte == 0));
}

fn standard_character(standard: &'static encoding_rs::Encoding, code: &[u8]) -> Option<char> {
    let text = standard.decode_without_bom_handling_and_without_replacement(code)?;
    let mut characters = text.chars();
    characters.next().filter(|_| characters.next().is_none())
}

/// Parses `FIRST-LAST=UNICODE`, of which only `FIRST` is required.
fn parse_range(word: &str) -> Option<(RangeInclusive<u32>, u32)> {
    let (codes, unicode) = word.split_once('=').unwrap_or((word, "0"));
    let (first, last) = codes.split_once('-').unwrap_or((codes, codes));
    let hex = |digits: &str| u32::from_str_radix(digits, 16).ok();
    Some((hex(first)?..=hex(last)?, hex(unicode)?))
}

/// Returns the ranges of `differences.txt` for this encoding and kind, each with its first code point.
fn differences(name: &str, kind: &str) -> Vec<(RangeInclusive<u32>, u32)> {
    let lines = DIFFERENCES.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.strip_prefix(kind));
    lines.flat_map(str::split_whitespace).filter_map(parse_range).collect()
}

fn difference_pairs(name: &str, kind: &str) -> Vec<(u32, char)> {
    let all = differences(name, kind).into_iter().flat_map(|(codes, first)| codes.zip(first..));
    all.filter_map(|(code, unicode)| Some((code, char::from_u32(unicode)?))).collect()
}

impl ConversionTable {
    /// Builds the table of the encoding that PostgreSQL calls `name`.
    pub fn new(name: &str, form: ByteLayout, standard: &'static encoding_rs::Encoding) -> Self {
        let mut characters = BTreeMap::new();
        let mut bytes = Vec::new();
        let longer =
            [0x8100..=0xfefe, 0x8f_a1a1..=0x8f_fefe].into_iter().filter(|_| form != ByteLayout::Single).flatten();
        for code in (0x80..=0xff).chain(longer) {
            bytes.clear();
            push_code(code, &mut bytes);
            if form.is_valid(&bytes) {
                characters.extend(standard_character(standard, &bytes).map(|character| (code, character)));
            }
        }

        for code in differences(name, "unassigned").into_iter().flat_map(|(codes, _)| codes) {
            characters.remove(&code);
        }
        characters.extend(difference_pairs(name, "assigned"));

        let unwritten = BTreeSet::from_iter(differences(name, "decoded").into_iter().flat_map(|(codes, _)| codes));
        let mut codes = BTreeMap::new();
        for (code, character) in characters.iter().filter(|(code, _)| !unwritten.contains(*code)) {
            codes.entry(*character).or_insert(*code);
        }
        codes.extend(difference_pairs(name, "encoded").into_iter().map(|(code, character)| (character, code)));

        ConversionTable { layout: form, standard_encoding: standard, characters, codes }
    }

    /// Returns the character of a well-formed code. The million four-byte codes of GB18030 are computed, not listed.
    pub fn character(&self, code: &[u8]) -> Option<char> {
        let listed = self.characters.get(&code_from_bytes(code)).copied();
        listed.or_else(|| standard_character(self.standard_encoding, Some(code).filter(|code| code.len() == 4)?))
    }

    /// Returns the code of a character beyond ASCII.
    pub fn code(&self, character: char) -> Option<u32> {
        self.codes.get(&character).copied().or_else(|| {
            if self.layout != ByteLayout::Gb18030 {
                return None;
            }
            let text = character.to_string();
            let (code, _, has_failed) = self.standard_encoding.encode(&text);
            (!has_failed && code.len() == 4).then(|| code_from_bytes(&code))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_difference_parses() {
        for line in DIFFERENCES.lines().filter(|line| !line.starts_with('#')) {
            assert!(line.split(' ').skip(2).all(|word| parse_range(word).is_some()), "{line}");
        }
    }
}
