//! The extension `unaccent`, which removes accents from letters. Full-text search uses its dictionary through
//! `functions::text_search`.
//!
//! Indexes store its results, so a database keeps its [`Rules`] until ALTER EXTENSION … UPDATE. The symbol of the
//! extension's functions says which they are.

use std::{collections::BTreeMap, sync::LazyLock};

use rupg_common::Result;
use rupg_types::Value;
use unicode_normalization::{UnicodeNormalization, char::is_combining_mark};

use super::{Extension, text_argument};
use crate::{
    catalog::{self, TextSearchDictionary},
    interrupt,
    oids::is_user_defined,
    parse::parsed::not_yet,
};

pub(super) const EXTENSION: Extension = Extension {
    name: "unaccent",
    version: "1.1",
    comment: "text search dictionary that removes accents",
    script: include_str!("unaccent.sql"),
    functions: &[
        ("unaccent_dict", |_, arguments| call(Rules::Postgres18, arguments)),
        ("unaccent", |_, arguments| call(Rules::Postgres15, arguments)),
        ("unaccent_by", |_, arguments| call(Rules::Postgres15, arguments)),
    ],
    ..Extension::EMPTY
};

/// An edition of the standard rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// Those of an extension that was created up to cluster version 8.
    Postgres15,
    /// They also replace raised and mathematical letters, and put a blank before a fraction.
    Postgres18,
}

impl Rules {
    /// Returns the rules of the extension's function with this symbol (`pg_proc.prosrc`).
    pub fn of_symbol(symbol: &str) -> Rules {
        if matches!(symbol, "unaccent" | "unaccent_by") { Rules::Postgres15 } else { Rules::Postgres18 }
    }

    /// Returns the rules of the dictionary with this oid, or `None` unless it has the template `unaccent`.
    pub(crate) fn of_dictionary(dictionary: u32) -> Option<Rules> {
        let catalog = catalog::current();
        let dictionary = catalog.text_search_dictionary(dictionary).filter(|row| is_unaccent_dictionary(row))?;
        let template = catalog.text_search_template(dictionary.template)?;
        Some(Rules::of_symbol(&catalog.function(template.lexize)?.source))
    }

    /// Returns whether a new installation of the extension has other rules.
    pub fn is_outdated(self) -> bool {
        self != Rules::Postgres18
    }
}

/// The options of a dictionary with the standard rules, as `pg_ts_dict.dictinitoption` shows them.
pub const OPTIONS: &str = "rules = 'unaccent'";

/// Returns whether a dictionary has the template `unaccent`, which is the only one that is not built in.
pub fn is_unaccent_dictionary(dictionary: &TextSearchDictionary) -> bool {
    is_user_defined(dictionary.template)
}

/// Runs `unaccent(text)` with `rules`, or `unaccent(regdictionary, text)` with those of the dictionary.
fn call(rules: Rules, arguments: &[Value]) -> Result<Value> {
    let [dictionary, _] = arguments else { return unaccent(text_argument(arguments, 0), rules).map(Value::Text) };
    let rules = dictionary.as_oid().and_then(Rules::of_dictionary);
    let rules = rules.ok_or_else(|| not_yet("unaccent with another dictionary"))?;
    unaccent(text_argument(arguments, 1), rules).map(Value::Text)
}

/// Rare letters and signs, each followed by its spelling, which may be empty or the sign itself.
const RARE: &str = "\
    ˋ` ᴀA ᴁAE ᴃB ᴄC ᴅD ᴆD ᴇE ᴊJ ᴋK ᴌL ᴍM ᴏO ᴘP ᴛT ᴜU ᴠV ᴡW ᴢZ ᵫue ᵬb ᵭd ᵮf ᵯm ᵰn ᵱp ᵲr ᵳr ᵴs ᵵt ᵶz ᵺth ᵻI ᵽp \
    ᵾU ᶀb ᶁd ᶂf ᶃg ᶄk ᶅl ᶆm ᶇn ᶈp ᶉr ᶊs ᶌv ᶍx ᶎz ᶏa ᶑd ᶒe ᶓe ᶖi ᶙu \u{1f71}\u{1f71} \u{1f73}\u{1f73} \
    \u{1f75}\u{1f75} \u{1f77}\u{1f77} \u{1f79}\u{1f79} \u{1f7b}\u{1f7b} \u{1f7d}\u{1f7d} \u{1fbb}\u{1fbb} \
    \u{1fc9}\u{1fc9} \u{1fcb}\u{1fcb} \u{1fd3}\u{1fd3} \u{1fdb}\u{1fdb} \u{1fe3}\u{1fe3} \u{1feb}\u{1feb} \
    \u{1ff9}\u{1ff9} \u{1ffb}\u{1ffb} ⁅[ ⁆] ⁎* ₠CE ₢Cr ₣Fr. ₤L. ₧Pts \u{20dd} \u{20de} \u{20df} \u{20e0} \
    \u{20e2} \u{20e3} \u{20e4} ℌx ℘P ℞Rx \u{2189}0/3 ∣| ∥|| ≪<< ≫>> ⦅(( ⦆)) ⩴::= ⩵== ⩶=== ⱮM ⱱv ⱲW ⱳw ⱴv ⱸe ⱺo \
    ⱾS ⱿZ \u{3007}0 〈< 〉> 《<< 》>> 〔[ 〕] 〘[ 〙] 〚[ 〛] 〝\" 〞\" ㍱hPa ㍲da ㍳AU ㍴bar ㍵oV ㍶pc ㍷dm \
    ㍺IU ㎀pA ㎁nA ㎃mA ㎄kA ㎅KB ㎆MB ㎇GB ㎈cal ㎉kcal ㎊pF ㎋nF ㎎mg ㎏kg ㎐Hz ㎑kHz ㎒MHz ㎓GHz ㎔THz ㎙fm \
    ㎚nm ㎜mm ㎝cm ㎞km ㎧m/s ㎩Pa ㎪kPa ㎫MPa ㎬GPa ㎭rad ㎮rad/s ㎰ps ㎱ns ㎳ms ㎴pV ㎵nV ㎷mV ㎸kV ㎹MV \
    ㎺pW ㎻nW ㎽mW ㎾kW ㎿MW ㏂a.m. ㏃Bq ㏄cc ㏅cd ㏆C/kg ㏇Co. ㏈dB ㏉Gy ㏊ha ㏋HP ㏌in ㏍KK ㏎KM ㏏kt ㏐lm \
    ㏑ln ㏒log ㏓lx ㏔mb ㏕mil ㏖mol ㏗pH ㏘p.m. ㏙PPM ㏚PR ㏛sr ㏜Sv ㏝Wb ㏞V/m ㏟A/m ꜰF ꜱS ꜲAA ꜳaa ꜴAO ꜵao \
    ꜶAU ꜷau ꜸAV ꜹav ꜺAV ꜻav ꜼAY ꜽay ꝀK ꝁk ꝂK ꝃk ꝄK ꝅk ꝆL ꝇl ꝈL ꝉl ꝊO ꝋo ꝌO ꝍo ꝎOO ꝏoo ꝐP ꝑp ꝒP ꝓp ꝔP ꝕp ꝖQ ꝗq \
    ꝘQ ꝙq ꝞV ꝟv ꝠVY ꝡvy ꝤTH ꝥth ꝦTH ꝧth ꝱd ꝲl ꝳm ꝴn ꝵr ꝶR ꝷt ꝹD ꝺd ꝻF ꝼf ꞆT ꞇt ꞐN ꞑn ꞒC ꞓc ꞠG ꞡg ꞢK ꞣk ꞤN ꞥn \
    ꞦR ꞧr ꞨS ꞩs ꞪH ︐, ︑, ︒. ︓: ︔; ︕! ︖? ︙... ︰.. ︱- ︲- ︵( ︶) ︷{ ︸} ︹[ ︺] ︽<< ︾>> ︿< ﹀> \
    ﹇[ ﹈] ﹑, ﹘- ﹝[ ﹞] ｟(( ｠)) ｡. ､, ￩<- ￫->";

fn rare_spelling(letter: char) -> Option<&'static str> {
    static SPELLINGS: LazyLock<BTreeMap<char, &str>> = LazyLock::new(|| {
        RARE.split(' ').filter_map(|pair| pair.chars().next().map(|sign| (sign, &pair[sign.len_utf8()..]))).collect()
    });
    if letter.is_ascii() { None } else { SPELLINGS.get(&letter).copied() }
}

/// Returns a text without accents. Fails only if the statement is interrupted.
pub(crate) fn unaccent(text: &str, rules: Rules) -> Result<String> {
    let mut out = String::with_capacity(text.len());
    for letter in text.chars() {
        interrupt::step(1)?;
        // The blank keeps 1½ from becoming 11/2.
        if rules == Rules::Postgres18 && matches!(letter, '¼'..='¾' | '⅐'..='⅟' | '↉') {
            out.push(' ');
        }

        match rare_spelling(letter).or_else(|| ascii_spelling(letter)) {
            _ if rules == Rules::Postgres18 && is_variant_of_letter(letter) => out.extend(base_letters(letter)),
            Some(spelling) => out.push_str(spelling),
            None if is_decomposed(letter) => out.extend(base_letters(letter)),
            None => out.push(letter),
        }
    }
    Ok(out)
}

/// Returns the Unicode decomposition of a character without its combining marks.
fn base_letters(letter: char) -> impl Iterator<Item = char> {
    let parts = std::iter::once(letter).nfkd().filter(|part| !is_combining_mark(*part));
    parts.map(|part| if part == '⁄' { '/' } else { part })
}

/// Returns true if PostgreSQL 18 replaces this character with its [`base_letters`], where 15 may not.
fn is_variant_of_letter(letter: char) -> bool {
    matches!(
        u32::from(letter),
        // Raised and lowered letters.
        0xaa | 0xba | 0x2b0 | 0x2b2..=0x2b3 | 0x2b7..=0x2b8 | 0x2e1..=0x2e3 | 0x1d2c | 0x1d2e..=0x1d31 | 0x1d33..=0x1d3c
        | 0x1d3e..=0x1d43 | 0x1d47..=0x1d49 | 0x1d4d..=0x1d50 | 0x1d52 | 0x1d56..=0x1d58 | 0x1d5b | 0x1d5d..=0x1d6a
        | 0x1d9c | 0x1da0 | 0x1dbb | 0x1dbf | 0x2071 | 0x207f | 0x2090..=0x2093 | 0x2095..=0x209c | 0x2c7c..=0x2c7d
        | 0xa7f2..=0xa7f4 | 0x107a5
        // Greek symbols and letters with an oxia, and the signs of units.
        | 0xb5 | 0x3d0..=0x3d2 | 0x3d5..=0x3f9 | 0x1f71..=0x1f7d | 0x1fbb | 0x1fbe | 0x1fc9..=0x1fcb | 0x1fd3..=0x1fdb
        | 0x1fe3..=0x1feb | 0x1ff9..=0x1ffb | 0x210c | 0x2126..=0x212b | 0x213c..=0x213f
        // Mathematical letters.
        | 0x1d400..=0x1d6a3 | 0x1d6a8..=0x1d6b8 | 0x1d6ba..=0x1d6c0 | 0x1d6c2..=0x1d6da | 0x1d6e2..=0x1d6f2
        | 0x1d6f4..=0x1d6fa | 0x1d6fc..=0x1d714 | 0x1d71c..=0x1d72c | 0x1d72e..=0x1d734 | 0x1d736..=0x1d74e
        | 0x1d756..=0x1d766 | 0x1d768..=0x1d76e | 0x1d770..=0x1d788 | 0x1d790..=0x1d7a0 | 0x1d7a2..=0x1d7a8
        | 0x1d7aa..=0x1d7c2
    )
}

/// Returns true if PostgreSQL's `unaccent` replaces this character with its Unicode decomposition minus the combining
/// marks, as it replaces `é` with `e`.
fn is_decomposed(letter: char) -> bool {
    matches!(
        u32::from(letter),
        // Latin letters and combining accents.
        0xbc..=0x1e1 | 0x1e6..=0x1ed | 0x1f0..=0x1fb | 0x200..=0x233 | 0x300..=0x362 | 0x1e00..=0x1e99 | 0x1ea0..=0x1ef9
        // Greek letters, and the Cyrillic letter io.
        | 0x386 | 0x388..=0x3ce | 0x401 | 0x451 | 0x1f00..=0x1fbc | 0x1fc2..=0x1fcc | 0x1fd0..=0x1fdb | 0x1fe0..=0x1fec
        | 0x1ff2..=0x1ffc
        // Punctuation, symbols that look like letters, and numbers.
        | 0x2024..=0x2026 | 0x203c | 0x2047..=0x2049 | 0x2100..=0x2106 | 0x2109..=0x210e | 0x2110..=0x211d | 0x2121
        | 0x2124 | 0x2128 | 0x212c..=0x2134 | 0x2139..=0x213b | 0x2145..=0x217f | 0x2474..=0x24b5 | 0x1f100..=0x1f129
        // Ligatures, and small and wide forms.
        | 0xfb00..=0xfb06 | 0xfe50..=0xfe6b | 0xff01..=0xff5e
    )
}

/// The ASCII spelling of a letter or sign that Unicode does not decompose.
fn ascii_spelling(letter: char) -> Option<&'static str> {
    Some(match letter {
        '©' => "(C)",
        '®' => "(R)",
        '±' => "+/-",
        '×' => "*",
        'Þ' => "TH",
        'ẞ' => "SS",
        'ĸ' => "q",
        'Ŋ' | 'ɴ' => "N",
        'ŋ' => "n",
        'ɢ' => "G",
        'ʻ' | 'ʽ' => "'",
        '″' => "\"",
        '⁄' => "/",
        '、' => ",",
        '。' => ".",
        '\u{ad}' | '—' | '―' => "-",
        _ => return deunicode::deunicode_char(letter).filter(|_| is_transliterated(letter)),
    })
}

/// Returns true if PostgreSQL's `unaccent` replaces this character with the same ASCII text as the crate `deunicode`.
fn is_transliterated(letter: char) -> bool {
    matches!(
        u32::from(letter),
        // Latin letters with strokes and hooks.
        0xa1 | 0xab | 0xbb..=0x183 | 0x187..=0x18c | 0x190..=0x193 | 0x195..=0x19a | 0x19d..=0x19e | 0x1a2..=0x1a5
        | 0x1ab..=0x1ae | 0x1b2..=0x1b6 | 0x1e4..=0x1e5 | 0x221 | 0x224..=0x240 | 0x243..=0x244 | 0x246..=0x249
        | 0x24c..=0x24f | 0x1e9a | 0x1e9c..=0x1e9d | 0x1efa..=0x1eff | 0x2c60..=0x2c6c
        // Phonetic letters.
        | 0x253 | 0x255..=0x257 | 0x25b | 0x25f..=0x261 | 0x266..=0x268 | 0x26a..=0x26d | 0x271..=0x273 | 0x276
        | 0x27c..=0x27e | 0x280 | 0x282 | 0x288..=0x289 | 0x28b | 0x28f..=0x291 | 0x299 | 0x29b..=0x29d | 0x29f..=0x2a0
        | 0x2a3 | 0x2a5..=0x2a6 | 0x2aa..=0x2ab
        // Quotes, dashes and other signs.
        | 0x2b9..=0x2bc | 0x2c2..=0x2c4 | 0x2c6 | 0x2c8 | 0x2d0 | 0x2d6..=0x2d7 | 0x2dc | 0x2010..=0x2016
        | 0x2018..=0x201f | 0x2032 | 0x2039..=0x203a | 0x20b9..=0x20ba | 0x2117 | 0x2212 | 0x2215..=0x2216
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored indexes have these results.
    #[test]
    fn the_older_rules_stay() {
        assert_eq!(unaccent("é 1½ ª µ ℌ 𝐀 \u{1f71}", Rules::of_symbol("unaccent")).unwrap(), "e 11/2 ª µ x 𝐀 \u{1f71}");
    }
}
