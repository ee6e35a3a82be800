//! The collations that every database has in the schema `pg_catalog` (manual, 24.2.2.1 and 24.2.2.2).

use std::sync::LazyLock;

use super::{C, CollationDefinition, LocaleProvider, POSIX};

/// The oid of "ucs_basic". Those of the collations after it count up from here.
const FIRST_OID: u32 = 12_340;

/// The language tags that have predefined collations. Columns store the oids, which follow from the positions in this
/// list, so new tags must go to its end.
const TAGS: &str = "\
    und af am ar az be bg bn bs ca cs cy da de el en eo es et eu fa fi fil fr ga gl gu he hi hr hu hy id \
    is it ja ka kk km kn ko lt lv mk ml mn mr ms mt nb ne nl nn no pa pl pt ro ru sk sl sq sr sv sw ta te th tr uk ur \
    uz vi zh cs-CZ da-DK de-AT de-CH de-DE el-GR en-AU en-CA en-GB en-IE en-IN en-NZ en-US es-AR es-ES es-MX fi-FI \
    fr-BE fr-CA fr-CH fr-FR he-IL hu-HU it-IT ja-JP ko-KR nb-NO nl-BE nl-NL pl-PL pt-BR pt-PT ro-RO ru-RU sv-SE tr-TR \
    uk-UA vi-VN zh-CN zh-TW zh-Hans zh-Hant";

/// The oid, name, provider and locale of the collations whose oids PostgreSQL fixes, besides "C" and "POSIX".
const FIXED: [(u32, &str, LocaleProvider, &str); 3] = [
    (811, "pg_c_utf8", LocaleProvider::Builtin, "C.UTF-8"),
    (963, "unicode", LocaleProvider::Icu, "und"),
    (6411, "pg_unicode_fast", LocaleProvider::Builtin, "PG_UNICODE_FAST"),
];

/// Returns true if a COLLATE clause of the text names a collation other than "default", "C", "POSIX" and "ucs_basic".
pub fn names_locale(text: &str) -> bool {
    let is_plain = |name: &str| ["default", "C", "POSIX", "ucs_basic"].contains(&name);
    clause_names(text).iter().any(|parts| match &parts[..] {
        [name] => !is_plain(name),
        [.., schema, name] => schema != "pg_catalog" || !is_plain(name),
        [] => false,
    })
}

/// Returns the parts of the name in each COLLATE clause of a stored text.
fn clause_names(text: &str) -> Vec<Vec<String>> {
    let may_have_clause = text.as_bytes().windows(7).any(|word| word.eq_ignore_ascii_case(b"collate"));
    let tokens = crate::parse::tokens::Tokens::new(if may_have_clause { text } else { "" });

    let part = |at: usize| match tokens.word(at).strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => tokens.word(at).to_ascii_lowercase(),
    };
    let name = |first: usize| std::iter::successors(Some(first), |at| (tokens.word(at + 1) == ".").then_some(at + 2));
    let clauses = (0..tokens.all.len()).filter(|at| tokens.is_any_of(*at, &["collate"]));
    clauses.map(|at| name(at + 1).map(part).collect()).collect()
}

/// A predefined collation other than "default".
#[derive(Debug)]
pub struct PredefinedCollation {
    /// `pg_collation.oid`.
    pub oid: u32,
    /// The collation's name.
    pub name: String,
    /// The collation's provider and locale.
    pub definition: CollationDefinition,
}

/// Returns all predefined collations except "default".
pub fn predefined() -> &'static [PredefinedCollation] {
    static ALL: LazyLock<Vec<PredefinedCollation>> = LazyLock::new(|| {
        let libc = |name: &str, locale: &str| (name.to_owned(), CollationDefinition::new(LocaleProvider::Libc, locale));
        let builtin =
            |name: &str, locale: &str| (name.to_owned(), CollationDefinition::new(LocaleProvider::Builtin, locale));

        let mut all = vec![libc("C", "C"), libc("POSIX", "POSIX"), builtin("ucs_basic", "C"), libc("C.utf8", "C.utf8")];
        for tag in TAGS.split(' ') {
            all.push((format!("{tag}-x-icu"), CollationDefinition::new(LocaleProvider::Icu, tag)));
            if let Some((language, region)) = tag.split_once('-').filter(|(_, region)| region.len() == 2) {
                let name = format!("{language}_{region}");
                let locale = format!("{language}_{region}.utf8");
                all.extend([libc(&locale, &locale), libc(&name, &locale)]);
            }
        }

        let oids = [C, POSIX].into_iter().chain(FIRST_OID..);
        let fixed = FIXED
            .map(|(oid, name, provider, locale)| (oid, (name.to_owned(), CollationDefinition::new(provider, locale))));
        oids.zip(all)
            .chain(fixed)
            .map(|(oid, (name, definition))| PredefinedCollation { oid, name, definition })
            .collect()
    });
    &ALL
}

/// Returns true for the code of a language that has a predefined collation.
pub(super) fn is_language(code: &str) -> bool {
    TAGS.split(' ').any(|tag| tag == code)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collation::Collation;

    #[test]
    fn all_have_collators_and_keep_their_oids() {
        assert!(predefined().iter().all(|builtin| Collation::new(builtin.oid, &builtin.definition).is_ok()));
        let oid = |name: &str| predefined().iter().find(|builtin| builtin.name == name).map(|builtin| builtin.oid);
        assert_eq!(["ucs_basic", "und-x-icu", "de-x-icu"].map(oid), [12_340, 12_342, 12_355].map(Some));
    }
}
