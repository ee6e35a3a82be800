//! The text search dictionaries and configurations for the languages of PostgreSQL 15, as `initdb` creates them.
//!
//! The stemmers and stop word lists come from the rupg library. The oids match those of a PostgreSQL 15 server.

use super::{
    class::{PG_TS_CONFIG, PG_TS_DICT},
    definition::Definition,
    object::Address,
    row::{Comment, TextSearchConfiguration, TextSearchDictionary, TextSearchTemplate},
};
use crate::oids::PG_CATALOG;

/// The first oid that this module assigns, which is that of `dsnowball_init`. The following oids go to
/// `dsnowball_lexize`, the Snowball template, and each language's dictionary and configuration.
pub(crate) const FIRST: u32 = 13_148;
/// `pg_ts_parser.oid` of `default`.
pub const PARSER: u32 = 3722;
/// `pg_ts_dict.oid` of `simple`.
const SIMPLE: u32 = 3765;
/// The token type ids of the default text search parser, in three groups: ASCII words, other words, and tokens that are
/// not stemmed.
const ASCII_WORDS: [i32; 3] = [1, 11, 16];
const WORDS: [i32; 3] = [2, 10, 17];
const KEPT: [i32; 13] = [3, 4, 5, 6, 7, 8, 9, 15, 18, 19, 20, 21, 22];

/// The languages in oid order, each with whether it has a stop word list.
const LANGUAGES: [(&str, bool); 28] = [
    ("arabic", false),
    ("armenian", false),
    ("basque", false),
    ("catalan", false),
    ("danish", true),
    ("dutch", true),
    ("english", true),
    ("finnish", true),
    ("french", true),
    ("german", true),
    ("greek", false),
    ("hindi", false),
    ("hungarian", true),
    ("indonesian", false),
    ("irish", false),
    ("italian", true),
    ("lithuanian", false),
    ("nepali", true),
    ("norwegian", true),
    ("portuguese", true),
    ("romanian", false),
    ("russian", true),
    ("serbian", false),
    ("spanish", true),
    ("swedish", true),
    ("tamil", false),
    ("turkish", true),
    ("yiddish", false),
];

/// The languages whose ASCII words are stemmed as English.
const BESIDE_ENGLISH: [&str; 2] = ["hindi", "russian"];

/// The default value of `default_text_search_config`.
pub const DEFAULT: &str = "pg_catalog.english";

/// Returns [`DEFAULT`] as a shared string.
pub fn default() -> std::sync::Arc<str> {
    thread_local!(static SHARED: std::sync::Arc<str> = DEFAULT.into());
    SHARED.with(Clone::clone)
}

/// Returns the canonical name of a text search configuration, such as `pg_catalog.english`; `None` if it is unknown.
pub fn named(text: &str) -> Option<&'static str> {
    const SIMPLE_NAME: &str = "pg_catalog.simple";
    static KEPT_NAMES: std::sync::LazyLock<Vec<String>> =
        std::sync::LazyLock::new(|| LANGUAGES.iter().map(|(name, _)| format!("pg_catalog.{name}")).collect());
    let lower = text.trim().to_lowercase();
    let name = lower.strip_prefix("pg_catalog.").unwrap_or(&lower);
    if name == "simple" {
        return Some(SIMPLE_NAME);
    }
    let at = LANGUAGES.iter().position(|(candidate, _)| *candidate == name)?;
    KEPT_NAMES.get(at).map(String::as_str)
}

/// Adds the Snowball template, and the dictionary and the configuration of each language with their comments.
pub(crate) fn add_to(definition: &mut Definition) {
    let template = FIRST + 2;
    let namespace = PG_CATALOG;
    definition.push(TextSearchTemplate {
        oid: template,
        name: "snowball".into(),
        namespace,
        init: FIRST,
        lexize: FIRST + 1,
    });

    let languages = || (template + 1..).step_by(2).zip(LANGUAGES);
    let english = languages().find(|(_, (name, _))| *name == "english").map_or(SIMPLE, |(oid, _)| oid);
    for (stems, (language, has_stop_words)) in languages() {
        let stop_words = if has_stop_words { format!(", stopwords = '{language}'") } else { String::new() };
        let options = Some(format!("language = '{language}'{stop_words}"));
        definition.push(TextSearchDictionary {
            oid: stems,
            name: format!("{language}_stem"),
            namespace,
            template,
            options,
        });

        let ascii = if BESIDE_ENGLISH.contains(&language) { english } else { stems };
        let groups = [(&KEPT[..], SIMPLE), (&ASCII_WORDS, ascii), (&WORDS, stems)].into_iter();
        let mappings =
            groups.flat_map(|(tokens, dictionary)| tokens.iter().map(move |token| (*token, vec![dictionary])));
        let oid = stems + 1;
        let name = language.to_owned();
        let mappings = mappings.collect();
        definition.push(TextSearchConfiguration { oid, name, namespace, parser: PARSER, mappings });

        for (class, oid, noun) in [(PG_TS_DICT, stems, "snowball stemmer"), (PG_TS_CONFIG, oid, "configuration")] {
            definition
                .push(Comment { subject: Address::new(class, oid), text: format!("{noun} for {language} language") });
        }
    }
}
