//! What the entities of a text may expand to (XML 1.0, section 4).
//!
//! All that looks like a declaration or a reference counts, wherever it stands. So this needs no grammar of the DTD.

use std::collections::BTreeMap;

use super::survey::Survey;

/// The deepest nesting of references that the check accepts.
const MAX_DEPTH: usize = 40;
/// The most declarations that are examined. A text with more is refused.
const MAX_DECLARATIONS: usize = 50_000;

/// The `&` or `%` of a reference, and the name of its entity.
type Reference = (char, String);

#[derive(Default)]
struct Entities {
    /// The values that are declared for each entity, without references to characters.
    values: BTreeMap<Reference, Vec<String>>,
    declarations: usize,
    expansions: BTreeMap<Reference, Survey>,
}

/// Returns what the references of a text add to it. That is infinite for entities that contain themselves, and for
/// parameter entities that refer to others, which could put declarations together.
pub(super) fn survey(text: &str) -> Survey {
    let mut entities = Entities::default();
    if entities.declare_all(text).is_some() { entities.expand_all(text, 0) } else { unbounded() }
}

fn unbounded() -> Survey {
    let mut survey = Survey::default();
    survey.expansion = f64::INFINITY;
    survey
}

/// Returns the character that a name such as `#60` or `#x3c` refers to.
pub(super) fn character(name: &str) -> Option<char> {
    let number = name.strip_prefix('#')?;
    let (digits, radix) = number.strip_prefix('x').map_or((number, 10), |digits| (digits, 16));
    u32::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+')).and_then(char::from_u32)
}

fn without_character_references(literal: &str) -> String {
    let mut parts = literal.split('&');
    let mut value = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (sign, rest) =
            part.split_once(';').and_then(|(name, rest)| Some((character(name)?, rest))).unwrap_or(('&', part));
        value.push(sign);
        value.push_str(rest);
    }
    value
}

/// Reads what follows `<!ENTITY`, if it declares an entity with a value.
fn declaration(text: &str) -> Option<(Reference, String)> {
    let text = text.trim_ascii_start();
    let (sigil, text) = text.strip_prefix('%').map_or(('&', text), |rest| ('%', rest.trim_ascii_start()));
    let (name, rest) = text.split_at(text.find([' ', '\t', '\n', '\r', '"', '\'', '<'])?);

    let quoted = rest.trim_ascii_start();
    let quote = quoted.chars().next().filter(|first| matches!(first, '"' | '\''))?;
    let (literal, _) = quoted[1..].split_once(quote)?;
    Some(((sigil, name.to_owned()), without_character_references(literal)))
}

impl Entities {
    /// Collects the declarations of a text. Returns `None` if their effect has no bound.
    fn declare_all(&mut self, text: &str) -> Option<()> {
        for (at, keyword) in text.match_indices("<!ENTITY") {
            self.declarations += 1;
            if self.declarations > MAX_DECLARATIONS {
                return None;
            }

            let Some((reference, value)) = declaration(&text[at + keyword.len()..]) else { continue };
            if reference.0 == '%' {
                if value.contains('%') {
                    return None;
                }
                self.declare_all(&value)?;
            }
            self.values.entry(reference).or_default().push(value);
        }
        Some(())
    }

    fn expand_all(&mut self, text: &str, depth: usize) -> Survey {
        let mut survey = Survey::default();
        for sigil in ['&', '%'] {
            for (name, _) in text.split(sigil).skip(1).filter_map(|part| part.split_once(';')) {
                let reference = (sigil, name.to_owned());
                if self.values.contains_key(&reference) || self.expansions.contains_key(&reference) {
                    survey.add(self.expand(reference, depth + 1));
                    survey.pairs += self.declarations as f64;
                }
            }
        }
        survey
    }

    fn expand(&mut self, reference: Reference, depth: usize) -> Survey {
        if let Some(known) = self.expansions.get(&reference) {
            return *known;
        }
        if depth > MAX_DEPTH {
            return unbounded();
        }

        // A reference to the entity from within itself finds this.
        self.expansions.insert(reference.clone(), unbounded());
        let mut survey = Survey::default();
        for value in self.values.remove(&reference).unwrap_or_default() {
            survey.expansion += value.len() as f64;
            survey.add(Survey::of_doubtful(&value, true));
            survey.add(self.expand_all(&value, depth));
        }
        self.expansions.insert(reference, survey);
        survey
    }
}
