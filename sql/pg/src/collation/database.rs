//! The locale of a database, from which its collation "default" follows (manual, 24.1).

use rupg_common::{Error, Result};

use super::{Collation, CollationDefinition, Collator, DEFAULT, LetterRules, LexemeCases, LocaleProvider};
use crate::parse::parsed::not_yet;

/// The locale of a database, as `pg_database` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseLocale {
    /// LC_COLLATE: the C library's name for the order of texts.
    pub collate: String,
    /// LC_CTYPE: the C library's name for the cases and classes of letters.
    pub ctype: String,
    /// ICU_LOCALE or BUILTIN_LOCALE, which takes the place of both unless the provider is the C library.
    pub of_provider: Option<CollationDefinition>,
    /// Whether `of_provider` also decides the case of letters in text search, `initcap` and `casefold`, as in
    /// PostgreSQL 18. A database of cluster version 8 follows the C library there, and its keys hold those results.
    pub has_provider_cases: bool,
}

/// The last part of the stored form of a locale with [`DatabaseLocale::has_provider_cases`].
const PROVIDER_CASES: &str = "provider cases";

impl Default for DatabaseLocale {
    /// The locale of a database that names none: texts are in byte order, and all letters have cases.
    fn default() -> Self {
        DatabaseLocale {
            collate: "C".to_owned(),
            ctype: "C.UTF-8".to_owned(),
            of_provider: None,
            has_provider_cases: false,
        }
    }
}

impl DatabaseLocale {
    /// Returns the stored form, which is empty for the default.
    pub fn stored(&self) -> Vec<String> {
        if *self == Self::default() {
            return Vec::new();
        }

        let locale = self.of_provider.as_ref().map(|definition| definition.locale.as_str());
        let cases = self.has_provider_cases.then_some(PROVIDER_CASES);
        let provider = (self.provider() == LocaleProvider::Builtin || cases.is_some()).then(|| self.provider().name());
        let parts = [self.collate.as_str(), self.ctype.as_str()].into_iter().chain(locale).chain(provider).chain(cases);
        parts.map(str::to_owned).collect()
    }

    /// Returns the provider of the collation "default".
    pub fn provider(&self) -> LocaleProvider {
        self.of_provider.as_ref().map_or(LocaleProvider::Libc, |definition| definition.provider)
    }

    /// Reads the stored form.
    pub fn of_stored(stored: &[String]) -> Self {
        let [collate, ctype, rest @ ..] = stored else { return Self::default() };
        let provider = rest.get(1).and_then(|name| LocaleProvider::named(name)).unwrap_or(LocaleProvider::Icu);
        let of_provider = rest.first().map(|locale| CollationDefinition::new(provider, locale));
        let has_provider_cases = rest.get(2).is_some_and(|part| part == PROVIDER_CASES);
        DatabaseLocale { collate: collate.clone(), ctype: ctype.clone(), of_provider, has_provider_cases }
    }

    /// Returns the collation "default". The locale must have passed [`DatabaseLocale::check`].
    pub fn collation(&self) -> Result<Collation> {
        let classes = CollationDefinition::new(LocaleProvider::Libc, &self.ctype);
        let ctype = LetterRules::of_locale(&classes);
        if let Some(definition) = &self.of_provider {
            let order = Collation::new(DEFAULT, definition)?;
            if !self.has_provider_cases {
                return Ok(Collation { ctype, lexeme_cases: LexemeCases::simple(ctype), is_builtin: false, ..order });
            }
            return Ok(Collation { ctype, lexeme_cases: LexemeCases::of_collation(order), ..order });
        }
        let order = Collation::new(DEFAULT, &CollationDefinition::new(LocaleProvider::Libc, &self.collate))?;
        Ok(Collation { is_ascii: classes.has_ascii_ctype(), ctype, lexeme_cases: LexemeCases::simple(ctype), ..order })
    }

    /// Fails with 42809 for an unknown name of the C library, with 22023 for an invalid one of ICU, and with 0A000 for
    /// a locale that FlareDB cannot follow. Fails like [`Collator::admit`] for `role`.
    pub fn check(&self, role: &str) -> Result<()> {
        let of_library = [&self.collate, &self.ctype].map(|name| CollationDefinition::new(LocaleProvider::Libc, name));
        of_library.iter().chain(&self.of_provider).try_for_each(|definition| Collator::admit(definition, role))?;

        let is_turkic = |name: &String, category: &str| {
            let invalid = |_| pg_error!(WRONG_OBJECT_TYPE, "invalid {category} locale name: \"{name}\"");
            let collation =
                Collation::new(DEFAULT, &CollationDefinition::new(LocaleProvider::Libc, name)).map_err(invalid)?;
            Ok::<_, Error>(collation.collator.is_some_and(|collator| collator.is_turkic()))
        };

        if is_turkic(&self.collate, "LC_COLLATE")? != is_turkic(&self.ctype, "LC_CTYPE")? && self.of_provider.is_none()
        {
            return Err(not_yet("a Turkic locale for only one of LC_COLLATE and LC_CTYPE"));
        }
        self.collation().map(drop)
    }
}
