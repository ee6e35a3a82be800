//! The text search dictionaries and configurations for the languages of PostgreSQL 15, as `initdb` creates them.
//!
//! The stemmers and stop word lists come from the rupg library. The oids match those of a PostgreSQL 15 server.

use rupg_catalog::{Catalog, Function, ObjRef, PG_TS_CONFIG, PG_TS_DICT, TsConfig, TsDictionary, TsTemplate};
use rupg_common::Result;
use rupg_types::oid;

use crate::oids::{C, OWNER, PG_CATALOG};

/// The first oid that this module assigns, which is that of `dsnowball_init`. The following oids go to
/// `dsnowball_lexize`, the Snowball template, and each language's dictionary and configuration.
const FIRST: u32 = 13_148;
/// `pg_ts_parser.oid` of `default`.
const PARSER: u32 = 3722;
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

/// Adds the dictionaries and configurations of all languages to a new catalog.
pub(crate) fn add_text_search_languages(catalog: &mut Catalog) -> Result<()> {
    catalog.set_next_oid(FIRST);
    for (function, arguments) in [("dsnowball_init", 1), ("dsnowball_lexize", 4)] {
        catalog.create_function(
            c_function_row(function, "dict_snowball", vec![oid::INTERNAL; arguments], oid::INTERNAL),
            &[],
        )?;
    }
    let template =
        TsTemplate { oid: 0, name: "snowball".into(), namespace: PG_CATALOG, init: FIRST, lexize: FIRST + 1 };
    let template = catalog.create_ts_template(template)?;
    LANGUAGES.iter().try_for_each(|language| add_language(catalog, template, language))
}

/// Describes a C function from one of PostgreSQL's libraries. It is only listed in `pg_proc`, and never called.
pub(crate) fn c_function_row(name: &str, library: &str, argtypes: Vec<u32>, rettype: u32) -> Function {
    Function {
        oid: 0,
        name: name.to_owned(),
        namespace: PG_CATALOG,
        owner: OWNER,
        lang: C,
        cost: 1.0,
        rows: 0,
        support: 0,
        kind: b'f',
        strict: !argtypes.is_empty(),
        leakproof: false,
        volatile: b'v',
        parallel: b'u',
        rettype,
        retset: false,
        argtypes,
        allargtypes: Vec::new(),
        argmodes: Vec::new(),
        argnames: Vec::new(),
        argdefaults: None,
        nargdefaults: 0,
        src: name.to_owned(),
        bin: format!("$libdir/{library}"),
        body: None,
        config: Vec::new(),
        secdef: false,
    }
}

fn add_language(catalog: &mut Catalog, template: u32, (language, has_stop_words): &(&str, bool)) -> Result<()> {
    let (namespace, owner) = (PG_CATALOG, OWNER);
    let stop_words = if *has_stop_words { format!(", stopwords = '{language}'") } else { String::new() };
    let options = Some(format!("language = '{language}'{stop_words}"));
    let name = format!("{language}_stem");
    let stems = catalog.create_ts_dictionary(TsDictionary { oid: 0, name, namespace, owner, template, options })?;
    let name = (*language).to_owned();
    let config = catalog.create_ts_config(TsConfig { oid: 0, name, namespace, owner, parser: PARSER }, &[])?;
    let english = catalog.ts_dictionary_by_name(PG_CATALOG, "english_stem").map_or(stems, |dictionary| dictionary.oid);
    let ascii = if BESIDE_ENGLISH.contains(language) { english } else { stems };
    for (tokens, dictionary) in [(&KEPT[..], SIMPLE), (&ASCII_WORDS, ascii), (&WORDS, stems)] {
        catalog.add_ts_mapping(config, tokens, &[dictionary], false);
    }
    for (class, oid, text) in [
        (PG_TS_DICT, stems, format!("snowball stemmer for {language} language")),
        (PG_TS_CONFIG, config, format!("configuration for {language} language")),
    ] {
        catalog.set_description(ObjRef::new(class, oid), Some(text));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AnalyzerCatalog, SessionSnapshot, values::io};

    #[test]
    fn languages_are_known_under_postgresqls_oids() {
        let names = AnalyzerCatalog::new();
        let english = names.catalog().ts_config_by_name(PG_CATALOG, "english").unwrap();
        assert_eq!(
            (english.oid, named("English"), named("pg_catalog.simple")),
            (13_164, Some(DEFAULT), Some("pg_catalog.simple"))
        );
        assert_eq!(names.catalog().ts_config_by_name(PG_CATALOG, "yiddish").unwrap().oid, 13_206);
        assert_eq!(named("klingon"), None);
        assert!(io::named("regconfig", &SessionSnapshot::default()).is_ok());
    }
}
