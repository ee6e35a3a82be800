//! Collators, which turn texts into keys whose bytes have the order of a collation.

use std::{
    fmt,
    sync::{PoisonError, RwLock},
};

use icu_collator::CollatorBorrowed;
use rupg_analyze::types;
use rupg_common::{Error, Result};
use rupg_types::{Value, oid};

use super::{Definition, key_type};

/// The version of the keys that this build computes. It must change with the versions of `icu_collator` and its data,
/// and with the options that a locale is translated to. Indexes record it.
pub const KEY_VERSION: &str = "icu4x-2.4.1";

/// All collators that this process has used, indexed by their ids. Like row types, they are never freed.
static COLLATORS: RwLock<Vec<&'static Entry>> = RwLock::new(Vec::new());

struct Entry {
    id: u32,
    rules: Rules,
}

enum Rules {
    Locale(Definition, Box<CollatorBorrowed<'static>>),
    /// The collators of the fields of a row.
    Fields(Vec<Option<Collator>>),
}

/// The order of texts in a locale, or of rows that have such texts as fields. Equal definitions give equal collators.
#[derive(Clone, Copy)]
pub struct Collator(&'static Entry);

impl PartialEq for Collator {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl Eq for Collator {}

impl fmt::Debug for Collator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.rules {
            Rules::Locale(definition, _) => write!(f, "{definition}"),
            Rules::Fields(fields) => fields.fmt(f),
        }
    }
}

impl Collator {
    /// Returns the collator of a definition that is not bytewise. Fails with 22023 for an invalid locale, and with
    /// 0A000 for an unsupported option.
    pub fn new(definition: &Definition) -> Result<Self> {
        let is_it = |rules: &Rules| matches!(rules, Rules::Locale(known, _) if known == definition);
        match Self::find(is_it) {
            Some(known) => Ok(known),
            None => Ok(Self::add(is_it, Rules::Locale(definition.clone(), Box::new(definition.open()?)))),
        }
    }

    /// Returns the collator of a definition in its stored form; see [`Collator::stored`].
    pub fn of_stored(stored: &str) -> Result<Self> {
        Self::new(&Definition::parse(stored).ok_or_else(|| Error::internal(format!("no collation: {stored}")))?)
    }

    /// Returns the collator of rows whose fields have these collators, or `None` if no field has one.
    pub(crate) fn of_fields(fields: &[Option<Collator>]) -> Option<Self> {
        fields.iter().flatten().next()?;
        let is_it = |rules: &Rules| matches!(rules, Rules::Fields(known) if known == fields);
        Some(Self::find(is_it).unwrap_or_else(|| Self::add(is_it, Rules::Fields(fields.to_vec()))))
    }

    fn find(is_it: impl Fn(&Rules) -> bool) -> Option<Self> {
        let all = COLLATORS.read().unwrap_or_else(PoisonError::into_inner);
        all.iter().copied().find(|entry| is_it(&entry.rules)).map(Collator)
    }

    /// Registers a collator, unless another thread has just done so.
    fn add(is_it: impl Fn(&Rules) -> bool, rules: Rules) -> Self {
        let mut all = COLLATORS.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.iter().copied().find(|entry| is_it(&entry.rules)) {
            return Collator(known);
        }
        let entry: &'static Entry = Box::leak(Box::new(Entry { id: all.len() as u32, rules }));
        all.push(entry);
        Collator(entry)
    }

    /// The number by which plans name the collator. It means nothing to another process.
    pub(super) fn id(self) -> u32 {
        self.0.id
    }

    pub(super) fn by_id(id: u32) -> Option<Self> {
        COLLATORS.read().unwrap_or_else(PoisonError::into_inner).get(id as usize).copied().map(Collator)
    }

    /// The definition of the collation. `None` for the collator of a row.
    pub fn definition(self) -> Option<&'static Definition> {
        match &self.0.rules {
            Rules::Locale(definition, _) => Some(definition),
            Rules::Fields(_) => None,
        }
    }

    /// Returns the text by which records and other nodes name the collator.
    pub fn stored(self) -> String {
        self.definition().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns false if texts with different bytes may be equal.
    pub fn is_deterministic(self) -> bool {
        match &self.0.rules {
            Rules::Locale(definition, _) => definition.is_deterministic,
            Rules::Fields(fields) => fields.iter().flatten().all(|field| field.is_deterministic()),
        }
    }

    /// Returns ICU's sort key of a text. It has no zero byte.
    pub(crate) fn sort_key(self, text: &str) -> Vec<u8> {
        let mut key = Vec::with_capacity(3 * text.len() + 8);
        if let Rules::Locale(_, collator) = &self.0.rules {
            let Ok(()) = collator.write_sort_key_to(text, &mut key);
        }
        key
    }

    /// Returns bytes that compare as the text does: its sort key, and under a deterministic collation also a zero byte
    /// and the text itself. Indexes store these bytes; see [`KEY_VERSION`].
    pub fn key(self, text: &str) -> Vec<u8> {
        let mut key = self.sort_key(text);
        if self.is_deterministic() {
            key.push(0);
            key.extend_from_slice(text.as_bytes());
        }
        key
    }

    /// Returns the text within a [`Collator::key`] of a deterministic collation.
    pub fn text_in(key: &[u8]) -> Option<&[u8]> {
        key.get(key.iter().rposition(|byte| *byte == 0)? + 1..)
    }

    /// Replaces each text within a value with its [`Collator::key`]. `is_padded` is true for the type `character` and
    /// its arrays, whose trailing blanks do not count.
    pub(crate) fn keyed(self, value: &Value, is_padded: bool) -> Value {
        let key = |collator: Collator, text: &str, is_padded| Value::Bytea(collator.key(unpadded(text, is_padded)));
        self.changed(value, is_padded, &key, key_type)
    }

    /// Puts the sort key in hexadecimal digits and a blank before each text within a value. The results keep their
    /// type, and their bytes have the order of the collation. [`Collator::unprefixed`] restores the value.
    pub(crate) fn prefixed(self, value: &Value, is_padded: bool) -> Value {
        let prefixed = |collator: Collator, text: &str, is_padded| {
            let key = collator.sort_key(unpadded(text, is_padded));
            let digits = key.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let digits = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
            Value::Text(digits.chain([' ']).chain(text.chars()).collect())
        };
        self.changed(value, is_padded, &prefixed, |of| of)
    }

    /// Undoes [`Collator::prefixed`].
    pub(crate) fn unprefixed(self, value: &Value) -> Value {
        let rest = |_: Collator, text: &str, _| Value::text(text.split_once(' ').map_or(text, |(_, rest)| rest));
        self.changed(value, false, &rest, |of| of)
    }

    /// Returns a value with `change` applied to each of its texts that has a collator. `changed_type` gives the new
    /// types of the fields of rows.
    fn changed(self, value: &Value, is_padded: bool, change: Change<'_>, changed_type: fn(u32) -> u32) -> Value {
        match value {
            Value::Text(text) => change(self, text, is_padded),
            Value::Array(array) => {
                let mut array = array.clone();
                for element in array.values.iter_mut().flatten() {
                    *element = self.changed(element, is_padded, change, changed_type);
                }
                Value::Array(array)
            }
            Value::Record(row) => {
                let mut row = rupg_types::Record::clone(row);
                for (at, (of, field)) in row.types.iter_mut().zip(&mut row.values).enumerate() {
                    let collator = match &self.0.rules {
                        Rules::Fields(fields) => fields.get(at).copied().flatten(),
                        Rules::Locale(..) => Some(self).filter(|_| types::collatable(*of) || super::is_row(*of)),
                    };
                    if let Some(collator) = collator {
                        *field = collator.changed(field, Self::is_padded(*of), change, changed_type);
                        *of = changed_type(*of);
                    }
                }
                Value::Record(Box::new(row))
            }
            other => other.clone(),
        }
    }

    /// Returns true for the type `character`, and for its arrays and domains.
    pub(crate) fn is_padded(of: u32) -> bool {
        let base = types::base(of);
        base == oid::BPCHAR || types::base(types::element(base)) == oid::BPCHAR
    }
}

/// Computes the replacement of a text from its collator, the text, and whether it has the type `character`.
type Change<'a> = &'a dyn Fn(Collator, &str, bool) -> Value;

fn unpadded(text: &str, is_padded: bool) -> &str {
    if is_padded { text.trim_end_matches(' ') } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collation::Provider;

    fn hex(stored: &str, text: &str) -> String {
        Collator::of_stored(stored).unwrap().key(text).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// If this fails after an update of `icu_collator`, change `KEY_VERSION` along with the expected keys.
    #[test]
    fn keys_keep_their_bytes() {
        assert_eq!(KEY_VERSION, "icu4x-2.4.1");
        assert_eq!(hex("icu:deterministic:und", "abc"), "2b2d2f0107010700616263");
    }

    #[test]
    fn a_deterministic_key_contains_its_text() {
        let collator = Collator::new(&Definition::new(Provider::Libc, "en_US.UTF-8")).unwrap();
        for text in ["", "Zoë", "a b"] {
            assert_eq!(Collator::text_in(&collator.key(text)), Some(text.as_bytes()));
        }
    }

    #[test]
    fn both_spellings_of_an_option_have_the_same_effect() {
        let [short, long] =
            ["und-u-ks-level2", "@colStrength=secondary"].map(|own| format!("icu:nondeterministic:{own}"));
        assert_eq!(hex(&short, "Abc"), hex(&long, "aBC"));
        assert_ne!(hex(&short, "abc"), hex(&short, "äbc"));
    }

    #[test]
    fn options_that_the_library_ignores_are_refused() {
        for locale in ["und-u-kr-latn-digit", "fr-u-kb-true", "en-US-u-va-posix", "en-US-POSIX", "de-u-co-search"] {
            let error = Collator::new(&Definition::new(Provider::Icu, locale)).unwrap_err();
            assert_eq!(error.state().as_str(), "0A000", "{locale}");
        }
    }
}
