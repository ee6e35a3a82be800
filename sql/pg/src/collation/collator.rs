//! Collators, which turn texts into keys whose bytes have the order of a collation.

use std::{
    cell::Cell,
    cmp::Ordering,
    collections::BTreeMap,
    fmt,
    sync::{Mutex, PoisonError, RwLock},
};

use icu_collator::{CollationKeySink, CollatorBorrowed};
use rupg_common::{Error, Result};

use super::{CollationDefinition, LocaleProvider};
use crate::interrupt;

/// The version of the keys that this build computes. It must change with the versions of `icu_collator` and its data,
/// with the options that a locale is translated to, and with `push_punctuation_level`. Indexes record it.
pub const KEY_VERSION: &str = "icu4x-2.4.1";

/// The most locales that new collations and databases may open in a process, because collators are never freed.
const MAX_COLLATORS: usize = 100_000;

/// All collators that this process has used, indexed by their ids. Like row types, they are never freed.
static COLLATORS: RwLock<Vec<&'static CollatorEntry>> = RwLock::new(Vec::new());

/// For each role, the number of locales that its statements have opened.
#[derive(Default)]
struct LocaleShares(BTreeMap<String, usize>);

impl LocaleShares {
    /// Counts one more locale. A role may open only as many as it leaves room for, so one that opens all it can refuses
    /// nobody else.
    fn take(&mut self, role: &str) -> Result<()> {
        let room = MAX_COLLATORS - self.0.values().sum::<usize>();
        let opened = self.0.entry(role.to_owned()).or_default();
        if *opened >= room {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "too many different collations are in use");
        }
        *opened += 1;
        Ok(())
    }
}

struct CollatorEntry {
    id: u32,
    rules: CollatorRules,
}

enum CollatorRules {
    Locale(CollationDefinition, Box<CollatorBorrowed<'static>>),
    /// The collators of the fields of a row.
    Fields(Vec<Option<Collator>>),
}

impl CollatorRules {
    fn has_definition(&self, definition: &CollationDefinition) -> bool {
        matches!(self, CollatorRules::Locale(own, _) if own == definition)
    }
}

/// The order of texts in a locale, or of rows that have such texts as fields. Equal definitions give equal collators.
#[derive(Clone, Copy)]
pub struct Collator(&'static CollatorEntry);

/// Collects a sort key, and checks for interrupts as it grows.
struct KeySink(Vec<u8>);

impl CollationKeySink for KeySink {
    type Error = Error;
    type State = ();
    type Output = ();

    #[inline]
    fn write(&mut self, (): &mut (), bytes: &[u8]) -> Result<()> {
        /// The bytes of a key between two checks.
        const STRIDE: usize = 4096;

        let before = self.0.len();
        self.0.extend_from_slice(bytes);
        if self.0.len() / STRIDE == before / STRIDE { Ok(()) } else { interrupt::step(STRIDE) }
    }

    fn finish(&mut self, (): ()) -> Result<()> {
        Ok(())
    }
}

impl PartialEq for Collator {
    fn eq(&self, other: &Self) -> bool {
        self.0.id == other.0.id
    }
}

impl Eq for Collator {}

impl fmt::Debug for Collator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.rules {
            CollatorRules::Locale(definition, _) => write!(f, "{definition}"),
            CollatorRules::Fields(fields) => fields.fmt(f),
        }
    }
}

impl Collator {
    /// Returns the collator of a definition that is not bytewise. Fails with 22023 for an invalid locale, and with
    /// 0A000 for an unsupported option. No limit applies, because stored texts depend on their collation; a user's new
    /// definition needs [`Collator::admit`] first.
    pub fn new(definition: &CollationDefinition) -> Result<Self> {
        let has_definition = |rules: &CollatorRules| rules.has_definition(definition);
        match Self::find(has_definition) {
            Some(collator) => Ok(collator),
            None => Ok(Self::register(
                has_definition,
                CollatorRules::Locale(definition.clone(), Box::new(definition.open_icu_collator()?)),
            )),
        }
    }

    /// Opens the locale of a new collation or database. Fails with 54000 beyond the share that `role`, the session's
    /// user, has of the process's collators. An invalid definition passes, and is left to [`Collator::new`].
    pub fn admit(definition: &CollationDefinition, role: &str) -> Result<()> {
        static SHARES: Mutex<LocaleShares> = Mutex::new(LocaleShares(BTreeMap::new()));

        let has_definition = |rules: &CollatorRules| rules.has_definition(definition);
        if definition.is_bytewise() || Self::find(has_definition).is_some() {
            return Ok(());
        }
        let Ok(collator) = definition.open_icu_collator() else { return Ok(()) };

        SHARES.lock().unwrap_or_else(PoisonError::into_inner).take(role)?;
        Self::register(has_definition, CollatorRules::Locale(definition.clone(), Box::new(collator)));
        Ok(())
    }

    /// Returns the collator of a definition in its stored form; see [`Collator::stored`].
    pub fn of_stored(stored: &str) -> Result<Self> {
        Self::new(
            &CollationDefinition::parse(stored).ok_or_else(|| Error::internal(format!("no collation: {stored}")))?,
        )
    }

    /// Returns the collator of rows whose fields have these collators, or `None` if no field has one.
    pub(crate) fn for_row_fields(fields: &[Option<Collator>]) -> Option<Self> {
        fields.iter().flatten().next()?;
        let is_it =
            |rules: &CollatorRules| matches!(rules, CollatorRules::Fields(stored_fields) if stored_fields == fields);
        Some(Self::find(is_it).unwrap_or_else(|| Self::register(is_it, CollatorRules::Fields(fields.to_vec()))))
    }

    fn find(is_it: impl Fn(&CollatorRules) -> bool) -> Option<Self> {
        let all = COLLATORS.read().unwrap_or_else(PoisonError::into_inner);
        all.iter().copied().find(|entry| is_it(&entry.rules)).map(Collator)
    }

    /// Registers a collator, unless another thread has just done so.
    fn register(is_it: impl Fn(&CollatorRules) -> bool, rules: CollatorRules) -> Self {
        let mut all = COLLATORS.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(collator) = all.iter().copied().find(|entry| is_it(&entry.rules)) {
            return Collator(collator);
        }
        let entry: &'static CollatorEntry = Box::leak(Box::new(CollatorEntry { id: all.len() as u32, rules }));
        all.push(entry);
        Collator(entry)
    }

    /// The number by which plans name the collator. It means nothing to another process.
    pub(super) fn id(self) -> u32 {
        self.0.id
    }

    pub(super) fn by_id(id: u32) -> Option<Self> {
        // This runs for each row, on many threads at once, so it avoids the lock.
        thread_local!(static LAST: Cell<Option<Collator>> = const { Cell::new(None) });
        if LAST.get().is_none_or(|last| last.id() != id) {
            let all = COLLATORS.read().unwrap_or_else(PoisonError::into_inner);
            LAST.set(all.get(id as usize).copied().map(Collator));
        }
        LAST.get()
    }

    /// For the collator of a row, returns those of its fields.
    pub(crate) fn field_collators(self) -> Option<&'static [Option<Collator>]> {
        match &self.0.rules {
            CollatorRules::Locale(..) => None,
            CollatorRules::Fields(fields) => Some(fields),
        }
    }

    /// The definition of the collation. `None` for the collator of a row.
    pub fn definition(self) -> Option<&'static CollationDefinition> {
        match &self.0.rules {
            CollatorRules::Locale(definition, _) => Some(definition),
            CollatorRules::Fields(_) => None,
        }
    }

    /// Returns the text by which records and other nodes name the collator.
    pub fn stored(self) -> String {
        self.definition().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns false if texts with different bytes may be equal.
    pub fn is_deterministic(self) -> bool {
        match &self.0.rules {
            CollatorRules::Locale(definition, _) => definition.is_deterministic,
            CollatorRules::Fields(fields) => fields.iter().flatten().all(|field| field.is_deterministic()),
        }
    }

    /// Returns bytes that compare as the text does in the locale. None of them is zero. Fails like
    /// [`interrupt::allocate`].
    pub(crate) fn sort_key(self, text: &str) -> Result<Vec<u8>> {
        /// The levels of a key are collected in buffers that grow, and then copied.
        const BYTES_PER_BYTE: usize = 12;

        interrupt::allocate(BYTES_PER_BYTE * text.len())?;
        let mut key = KeySink(Vec::with_capacity(3 * text.len() + 16));
        if let CollatorRules::Locale(definition, collator) = &self.0.rules
            && definition.provider != LocaleProvider::Builtin
        {
            collator.write_sort_key_to(text, &mut key)?;
            if definition.provider == LocaleProvider::Libc {
                push_punctuation_level(text, &mut key.0);
            }
        }
        Ok(key.0)
    }

    /// Returns bytes that compare as the text does: its sort key, and under a deterministic collation also a zero byte
    /// and the text itself. Indexes store these bytes; see [`KEY_VERSION`].
    pub fn key(self, text: &str) -> Vec<u8> {
        interrupt::shielded(|| self.checked_key(text)).expect("only an interrupt fails a key")
    }

    /// Like [`Collator::key`], for a text of any length. Fails like [`interrupt::allocate`].
    pub(crate) fn checked_key(self, text: &str) -> Result<Vec<u8>> {
        let mut key = self.sort_key(text)?;
        if self.is_deterministic() {
            key.push(0);
            key.extend_from_slice(text.as_bytes());
        }
        Ok(key)
    }

    /// Compares two texts as their [keys](Collator::key) compare, but computes these only if the locale finds a tie.
    pub(crate) fn compare(self, left: &str, right: &str) -> Ordering {
        let order = match &self.0.rules {
            CollatorRules::Locale(definition, _) if definition.provider == LocaleProvider::Builtin => Ordering::Equal,
            _ if left == right => return Ordering::Equal,
            CollatorRules::Locale(_, collator) => collator.compare(left, right),
            CollatorRules::Fields(_) => Ordering::Equal,
        };
        order.then_with(|| self.key(left).cmp(&self.key(right)))
    }

    /// Returns the text within a [`Collator::key`] of a deterministic collation.
    pub fn text_in(key: &[u8]) -> Option<&[u8]> {
        key.get(key.iter().rposition(|byte| *byte == 0)? + 1..)
    }
}

/// Appends the last level of a sort key for a locale of the GNU C library. That library looks at blanks, punctuation
/// and symbols only if all else is equal. They then sort before letters and digits, and by their code points.
///
/// The level lists each such character after the number of other characters before it.
fn push_punctuation_level(text: &str, key: &mut Vec<u8>) {
    const LEVEL_SEPARATOR: u8 = 1;
    const EMPTY_RUN: u8 = 2;

    let mut run = EMPTY_RUN;
    key.push(LEVEL_SEPARATOR);
    for letter in text.chars() {
        // The ranges are spelled out, because the standard library's classes change with its version of Unicode.
        let is_punctuation = match letter {
            '$' | '0'..='9' | 'A'..='Z' | 'a'..='z' => false,
            _ => matches!(letter, '\x01'..='\u{bf}' | '\u{2000}'..='\u{2bff}' | '\u{1f000}'..='\u{1faff}'),
        };

        run += u8::from(!is_punctuation);
        if is_punctuation || run == u8::MAX {
            key.push(std::mem::replace(&mut run, EMPTY_RUN));
        }
        if is_punctuation {
            key.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    key.push(run);
}

#[cfg(test)]
mod tests {
    use super::*;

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
    fn a_role_that_opens_all_it_can_leaves_room_for_others() {
        let mut shares = LocaleShares::default();
        let open_all = |role: &str| (0..MAX_COLLATORS).take_while(|_| shares.take(role).is_ok()).count();
        assert_eq!(["ann", "bob", "eve"].map(open_all), [50_000, 25_000, 12_500]);
    }

    /// The order is that of `strcoll` in the GNU C library 2.36.
    #[test]
    fn a_libc_locale_looks_at_punctuation_last() {
        let collator = Collator::new(&CollationDefinition::new(LocaleProvider::Libc, "en_US.UTF-8")).unwrap();
        let texts = ["", "$b", "1-1", "11", "a", "A", " ab", "a b", "a-b", "a_b", "a’b", "ab", "ab.", "aB", "äb", "_z"];
        for pair in texts.windows(2) {
            assert!(collator.key(pair[0]) < collator.key(pair[1]), "{pair:?}");
            assert!(collator.compare(pair[0], pair[1]).is_lt(), "{pair:?}");
        }
        let long = |before: usize| collator.key(&format!("{}-{}", "a".repeat(before), "a".repeat(600 - before)));
        assert!((0..600).all(|before| long(before) < long(before + 1)));
    }

    #[test]
    fn a_deterministic_key_contains_its_text() {
        let collator = Collator::new(&CollationDefinition::new(LocaleProvider::Libc, "en_US.UTF-8")).unwrap();
        for text in ["", "Zoë", "a b"] {
            assert_eq!(Collator::text_in(&collator.key(text)), Some(text.as_bytes()));
        }
    }

    #[test]
    fn both_spellings_of_an_option_have_the_same_effect() {
        let [short, long] =
            ["und-u-ks-level2", "@colStrength=secondary"].map(|locale| format!("icu:nondeterministic:{locale}"));
        assert_eq!(hex(&short, "Abc"), hex(&long, "aBC"));
        assert_ne!(hex(&short, "abc"), hex(&short, "äbc"));
    }

    #[test]
    fn options_that_the_library_ignores_are_refused() {
        for locale in ["und-u-kr-latn-digit", "sv-u-kb-true", "en-US-u-va-posix", "en-US-POSIX", "de-u-co-search"] {
            let error = Collator::new(&CollationDefinition::new(LocaleProvider::Icu, locale)).unwrap_err();
            assert_eq!(error.state().as_str(), "0A000", "{locale}");
        }
    }
}
