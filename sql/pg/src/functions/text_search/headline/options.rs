//! The options of `ts_headline`.

use rupg_analyze::tsdict;
use rupg_common::{Error, Result, SqlState};

use crate::interrupt;

/// The memory that a byte of a list of options may take while it is parsed.
const MEMORY_FACTOR: usize = 48;
/// The longest marker or delimiter, in bytes.
const MAX_MARKER_BYTES: usize = i16::MAX as usize;

pub(super) struct Options {
    pub min_words: i32,
    pub max_words: i32,
    /// An excerpt does not end with a word of at most so many bytes.
    pub short_word: i32,
    pub max_fragments: i32,
    pub highlights_all: bool,
    pub start_marker: String,
    pub stop_marker: String,
    pub delimiter: String,
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
}

impl Options {
    /// Reads a list such as `MaxWords=10, StartSel=<em>`.
    pub(super) fn parse(list: &str) -> Result<Self> {
        let mut options = Options {
            min_words: 15,
            max_words: 35,
            short_word: 3,
            max_fragments: 0,
            highlights_all: false,
            start_marker: "<b>".to_owned(),
            stop_marker: "</b>".to_owned(),
            delimiter: " ... ".to_owned(),
        };

        interrupt::allocate(list.len() * MEMORY_FACTOR)?;
        for (name, value) in tsdict::deserialize(list)? {
            match name.to_ascii_lowercase().as_str() {
                "minwords" => options.min_words = rupg_types::int4_in(&value)?,
                "maxwords" => options.max_words = rupg_types::int4_in(&value)?,
                "shortword" => options.short_word = rupg_types::int4_in(&value)?,
                "maxfragments" => options.max_fragments = rupg_types::int4_in(&value)?,
                "highlightall" => {
                    let value = value.to_ascii_lowercase();
                    options.highlights_all = matches!(value.as_str(), "1" | "on" | "t" | "true" | "y" | "yes");
                }
                "startsel" => options.start_marker = value,
                "stopsel" => options.stop_marker = value,
                "fragmentdelimiter" => options.delimiter = value,
                _ => return Err(invalid(format!("unrecognized headline parameter: \"{name}\""))),
            }
        }
        options.check().map(|()| options)
    }

    fn check(&self) -> Result<()> {
        let rules = [
            (self.min_words < self.max_words, "MinWords must be less than MaxWords"),
            (self.min_words > 0, "MinWords must be positive"),
            (self.short_word >= 0, "ShortWord must be >= 0"),
            (self.max_fragments >= 0, "MaxFragments must be >= 0"),
        ];
        if let Some((_, message)) = rules.iter().find(|(holds, _)| !holds && !self.highlights_all) {
            return Err(invalid(*message));
        }

        let markers =
            [("StartSel", &self.start_marker), ("StopSel", &self.stop_marker), ("FragmentDelimiter", &self.delimiter)];
        match markers.iter().find(|(_, marker)| marker.len() > MAX_MARKER_BYTES) {
            Some((name, _)) => Err(invalid(format!("value for \"{name}\" is too long"))),
            None => Ok(()),
        }
    }
}
