//! The definition of a collation, and the translation of its locale to the options of `icu_collator` (manual, 24.2.2.3;
//! Unicode Technical Standard 35, part 5).

use std::fmt;

use icu_collator::{
    CollatorBorrowed, CollatorPreferences,
    options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength},
};
use icu_locale_core::Locale;
use rupg_common::{Error, Result, SqlState};

use super::predefined::is_language;
use crate::parse::parsed::not_yet;

/// ICU's older names of the keywords and values of a locale, as in `@colStrength=secondary`, and their short forms.
const OLD_SPELLINGS: [(&str, &str); 19] = [
    ("colbackwards", "kb"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("colalternate", "ka"),
    ("colcaselevel", "kc"),
    ("colcasefirst", "kf"),
    ("colnumeric", "kn"),
    ("colnormalization", "kk"),
    ("collation", "co"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
    ("non-ignorable", "noignore"),
    ("yes", "true"),
    ("no", "false"),
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
];

/// The library whose locale names a collation uses (`pg_collation.collprovider`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocaleProvider {
    /// Names of the C library, such as `en_US.UTF-8`. ICU's rules for the language stand in for that library's own.
    Libc,
    /// Language tags of ICU, such as `de-u-co-phonebk`.
    Icu,
    /// The locales `C`, `C.UTF-8` and `PG_UNICODE_FAST`. All have the order of bytes, and differ in the cases of letters.
    Builtin,
}

/// What CREATE COLLATION or CREATE DATABASE says about a collation. It is displayed in its stored form, such as
/// `icu:nondeterministic:und-u-ks-level2`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CollationDefinition {
    /// How to read `locale`.
    pub provider: LocaleProvider,
    /// The name of the locale, as written.
    pub locale: String,
    /// Whether texts that the locale takes for equal are ordered by their bytes, so that only identical ones are equal.
    pub is_deterministic: bool,
}

impl LocaleProvider {
    /// The name that CREATE COLLATION uses.
    pub fn name(self) -> &'static str {
        match self {
            LocaleProvider::Libc => "libc",
            LocaleProvider::Icu => "icu",
            LocaleProvider::Builtin => "builtin",
        }
    }

    /// The letter of `pg_collation.collprovider`.
    pub fn letter(self) -> &'static str {
        if self == LocaleProvider::Libc { "c" } else { &self.name()[..1] }
    }

    /// Looks up a provider by name, in any case.
    pub fn named(name: &str) -> Option<LocaleProvider> {
        [LocaleProvider::Libc, LocaleProvider::Icu, LocaleProvider::Builtin]
            .into_iter()
            .find(|candidate| candidate.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for CollationDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ties = if self.is_deterministic { "deterministic" } else { "nondeterministic" };
        write!(f, "{}:{ties}:{}", self.provider.name(), self.locale)
    }
}

impl CollationDefinition {
    /// Creates the definition of a deterministic collation.
    pub fn new(provider: LocaleProvider, locale: &str) -> Self {
        let locale = if (provider, locale) == (LocaleProvider::Builtin, "C.UTF8") { "C.UTF-8" } else { locale };
        CollationDefinition { provider, locale: locale.to_owned(), is_deterministic: true }
    }

    /// Reads the stored form. Returns `None` for any other text.
    pub fn parse(stored: &str) -> Option<Self> {
        let (provider, rest) = stored.split_once(':')?;
        let (ties, locale) = rest.split_once(':')?;
        Some(CollationDefinition {
            is_deterministic: ties == "deterministic",
            ..Self::new(LocaleProvider::named(provider)?, locale)
        })
    }

    /// Returns whether the locale is one of these names of the C library, or the built-in provider's of that name.
    fn is_named(&self, names: &[&str]) -> bool {
        let is_listed = names.iter().any(|name| name.eq_ignore_ascii_case(&self.locale));
        match self.provider {
            LocaleProvider::Libc => is_listed,
            LocaleProvider::Icu => false,
            LocaleProvider::Builtin => is_listed && matches!(self.locale.as_str(), "C" | "C.UTF-8"),
        }
    }

    /// Returns true if texts need no collator: they are ordered by their bytes, and letters have simple cases.
    pub fn is_bytewise(&self) -> bool {
        self.is_named(&["C", "POSIX", "C.utf8", "C.UTF-8", ""])
    }

    /// Returns true if only ASCII letters have a case.
    pub(crate) fn has_ascii_ctype(&self) -> bool {
        self.is_named(&["C", "POSIX"])
    }

    /// The first part of the locale's name, such as `de`.
    pub(crate) fn language(&self) -> &str {
        self.locale.split(['-', '_', '.', '@']).next().unwrap_or_default()
    }

    /// Returns the language tag for an ICU locale that is empty or has keywords in the older syntax, such as
    /// `de-u-co-phonebk` for `de@collation=phonebook`. Returns `None` for any other locale.
    pub fn standard_form(&self) -> Option<String> {
        if self.provider != LocaleProvider::Icu || !(self.locale.is_empty() || self.locale.contains('@')) {
            return None;
        }
        let (language, mut keywords) = split_icu_locale(&self.locale);
        let mut tag = if language.is_empty() { "und".to_owned() } else { language };
        keywords.sort();
        tag.push_str(if keywords.is_empty() { "" } else { "-u" });
        for (key, value) in keywords {
            tag.push_str(&if value == "true" { format!("-{key}") } else { format!("-{key}-{value}") });
        }
        Locale::try_from_str(&tag).ok().map(|locale| locale.to_string())
    }

    /// Creates ICU's collator. Fails with 22023 for an invalid locale, and with 0A000 for an option that `icu_collator`
    /// would silently ignore.
    pub(super) fn open_icu_collator(&self) -> Result<CollatorBorrowed<'static>> {
        let mut options = CollatorOptions::default();
        let (mut tag, keywords) = match self.provider {
            LocaleProvider::Icu => split_icu_locale(&self.locale),
            // These locales have a collator only for their cases of letters.
            LocaleProvider::Builtin if matches!(self.locale.as_str(), "PG_UNICODE_FAST" | "C.UTF-8") => {
                ("und".to_owned(), Vec::new())
            }
            LocaleProvider::Builtin => return Err(self.invalid_locale_error()),
            LocaleProvider::Libc => {
                // The GNU C library passes over blanks, punctuation and symbols, except those of currencies.
                options.alternate_handling = Some(AlternateHandling::Shifted);
                options.max_variable = Some(MaxVariable::Symbol);
                (self.libc_tag().ok_or_else(|| self.invalid_locale_error())?, Vec::new())
            }
        };

        // ICU uses its root rules for a name that is not that of a language.
        if !(2..=3).contains(&tag.split('-').next().unwrap_or_default().len()) && tag != "posix" {
            tag = "und".to_owned();
        }
        if tag.ends_with("posix") || tag.contains("-x-") {
            return Err(not_yet(&format!("the locale \"{}\"", self.locale)));
        }

        let mut extension = "-u";
        for (key, value) in &keywords {
            match (key.as_str(), value.as_str()) {
                ("kn", "true" | "false")
                | ("kf", "upper" | "lower" | "false")
                | ("co", "standard" | "phonebk" | "trad" | "pinyin" | "stroke" | "emoji" | "eor") => {
                    tag += &format!("{}-{key}-{value}", std::mem::take(&mut extension));
                }
                // The rules for Canada's French are the root's with this option.
                ("kb", "true") if matches!(tag.as_str(), "und" | "en" | "fr") => tag = "fr-ca".to_owned(),
                _ => set_option(&mut options, key, value).ok_or_else(|| match key.as_str() {
                    "ks" | "ka" | "kc" | "kf" | "kn" | "kv" => self.invalid_locale_error(),
                    _ => not_yet(&format!("the option {key}-{value} of a collation")),
                })?,
            }
        }

        let locale = Locale::try_from_str(&tag).map_err(|_| self.invalid_locale_error())?;
        CollatorBorrowed::try_new(CollatorPreferences::from(&locale), options).map_err(|_| self.invalid_locale_error())
    }

    /// Translates a name such as `de_AT.UTF-8` to `de-AT`. Returns `None` for another form, language or encoding.
    fn libc_tag(&self) -> Option<String> {
        let (name, encoding) = self.locale.split_once('.').unwrap_or((&self.locale, "utf8"));
        let (language, region) = name.split_once('_')?;
        let is_known = is_language(language)
            && region.len() == 2
            && ["utf8", "utf-8"].iter().any(|candidate| candidate.eq_ignore_ascii_case(encoding));
        is_known.then(|| format!("{language}-{region}"))
    }

    fn invalid_locale_error(&self) -> Error {
        let locale = &self.locale;
        let message = match self.provider {
            LocaleProvider::Icu => format!("could not open collator for locale \"{locale}\": U_ILLEGAL_ARGUMENT_ERROR"),
            LocaleProvider::Libc => format!("could not create locale \"{locale}\": No such file or directory"),
            LocaleProvider::Builtin => {
                return pg_error!(WRONG_OBJECT_TYPE, "invalid locale name \"{locale}\" for builtin provider");
            }
        };
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
    }
}

/// Splits the name of an ICU locale into its language tag and its keywords with their values, all in lower case.
fn split_icu_locale(locale: &str) -> (String, Vec<(String, String)>) {
    let lower = locale.to_ascii_lowercase();
    let (name, old) = lower.split_once('@').unwrap_or((&lower, ""));
    let name = name.split('.').next().unwrap_or_default().replace('_', "-");
    let (tag, extension) = name.split_once("-u-").unwrap_or((&name, ""));

    let mut keywords: Vec<(String, String)> = Vec::new();
    for part in extension.split('-').filter(|part| !part.is_empty()) {
        match keywords.last_mut() {
            Some((_, value)) if part.len() > 2 && value.is_empty() => value.push_str(part),
            Some((_, value)) if part.len() > 2 => value.extend(["-", part]),
            _ => keywords.push((part.to_owned(), String::new())),
        }
    }
    for (_, value) in &mut keywords {
        if value.is_empty() {
            value.push_str("true");
        }
    }

    let short = |word: &str| OLD_SPELLINGS.iter().find(|(old, _)| *old == word).map_or(word, |(_, new)| new).to_owned();
    for setting in old.split(';').filter(|setting| !setting.is_empty()) {
        let (key, value) = setting.split_once('=').unwrap_or((setting, ""));
        keywords.push((short(key), short(value)));
    }

    (tag.to_owned(), keywords)
}

/// Applies a keyword that `icu_collator` takes only as an option. Returns `None` for any other keyword or value.
fn set_option(options: &mut CollatorOptions, key: &str, value: &str) -> Option<()> {
    match (key, value) {
        ("ks", "level1") => options.strength = Some(Strength::Primary),
        ("ks", "level2") => options.strength = Some(Strength::Secondary),
        ("ks", "level3") => options.strength = Some(Strength::Tertiary),
        ("ks", "level4") => options.strength = Some(Strength::Quaternary),
        ("ks", "identic") => options.strength = Some(Strength::Identical),
        ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
        ("ka", "noignore") => options.alternate_handling = Some(AlternateHandling::NonIgnorable),
        ("kc", "true") => options.case_level = Some(CaseLevel::On),
        ("kc", "false") => options.case_level = Some(CaseLevel::Off),
        ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
        ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
        ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
        ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
        // The collator always normalizes.
        ("kk", "true") | ("kb", "false") => {}
        _ => return None,
    }
    Some(())
}
