//! What in a text makes the check for well-formedness more than linear.
//!
//! As long as the text is plainly well-formed, it is read as the check reads it, and the counts are exact. From the
//! first doubt on, each sign that could begin an attribute, a namespace or an error is taken to do so.

use super::{Estimate, entities};

/// A shorter text is cheap whatever it has, unless it declares entities.
const SHORT_BYTES: usize = 1024;
/// The deepest nesting of elements that the check accepts.
const MAX_DEPTH: usize = 257;

/// Counts of what the check may meet.
#[derive(Clone, Copy, Default)]
pub(super) struct Survey {
    /// The text's own bytes.
    length: f64,
    /// The bytes that entities expand to.
    pub expansion: f64,
    /// Comparisons among attributes, among the names of an enumeration, and among entities.
    pub pairs: f64,
    /// Elements and attributes, for each of which a namespace is searched and copied.
    names: f64,
    /// Errors and warnings.
    pub messages: f64,
    /// The most attributes of one element.
    attributes: f64,
    /// The most namespaces in scope.
    namespaces: f64,
    /// The length of the longest namespace.
    namespace_bytes: f64,
}

impl Survey {
    pub(super) fn of(text: &str) -> Survey {
        let has_entities = text.contains("<!ENTITY") && text.contains("<!DOCTYPE");
        if text.len() < SHORT_BYTES && !has_entities {
            return Survey::default();
        }

        let survey = if has_entities { entities::survey(text) } else { Survey::default() };
        let may_enumerate = has_entities || text.contains("<!ATTLIST");
        let mut reader = Reader { rest: text, open: Vec::new(), has_doctype: false, may_enumerate, survey };
        while let Some(length) = reader.next_length() {
            reader.rest = &reader.rest[length..];
        }

        let mut survey = reader.survey;
        survey.add(Survey::of_doubtful(reader.rest, may_enumerate));
        Survey { length: text.len() as f64, ..survey }
    }

    /// Returns the most that a part of a text can hold, however it is read. With `may_enumerate`, a `|` may part the
    /// values that a DTD allows for an attribute.
    pub(super) fn of_doubtful(text: &str, may_enumerate: bool) -> Survey {
        let mut survey = Survey::default();
        // No tag and no declaration has a `<` inside of it.
        for tag in text.split_inclusive('<') {
            let count = |is_counted: fn(&u8) -> bool| tag.bytes().filter(is_counted).count() as f64;
            let values = tag.split('=').skip(1).filter(|after| skip_space(after).starts_with(['"', '\''])).count();
            let attributes = values as f64 + if may_enumerate { count(|byte| *byte == b'|') } else { 0.0 };
            let strays = count(|byte| matches!(byte, b'&' | b'%' | 0xef) || is_control(*byte));
            let delimiters = (tag.matches("--").count() + tag.matches("]]").count()) as f64;
            let namespaces = tag.matches("xmlns").count() as f64;
            survey.add(Survey {
                pairs: attributes * attributes,
                names: 1.0 + attributes,
                messages: 2.0 * count(|byte| *byte == b'<') + attributes + strays + 2.0 * delimiters,
                attributes,
                namespaces,
                namespace_bytes: if namespaces > 0.0 { tag.len() as f64 } else { 0.0 },
                ..Survey::default()
            });
        }
        survey
    }

    pub(super) fn add(&mut self, other: Survey) {
        self.expansion += other.expansion;
        self.pairs += other.pairs;
        self.names += other.names;
        self.messages += other.messages;
        self.attributes = self.attributes.max(other.attributes);
        self.namespaces += other.namespaces;
        self.namespace_bytes = self.namespace_bytes.max(other.namespace_bytes);
    }

    pub(super) fn estimate(self) -> Estimate {
        /// A message quotes its line, and is in a buffer that doubles and is copied.
        const MESSAGE_BYTES: f64 = 600.0;
        const COPIED_BYTES_PER_STEP: f64 = 100.0;
        /// So many steps for each byte count as linear work.
        const LINEAR_STEPS: f64 = 32.0;

        if self.expansion.is_infinite() {
            return Estimate { steps: f64::INFINITY, bytes: 0.0 };
        }
        let namespace_bytes = if self.namespaces > 0.0 { self.namespace_bytes + self.expansion } else { 0.0 };
        let search = 3.0 * self.namespaces + namespace_bytes / COPIED_BYTES_PER_STEP;
        let steps = self.pairs + self.names * search + 4.0 * self.expansion;
        let bytes = 4.0 * (self.length + self.expansion) + self.attributes * namespace_bytes;
        Estimate { steps: (steps - LINEAR_STEPS * self.length).max(0.0), bytes: bytes + self.messages * MESSAGE_BYTES }
    }
}

fn is_control(byte: u8) -> bool {
    byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r')
}

/// Returns whether XML allows a character (XML 1.0, section 2.2).
fn is_character(sign: char) -> bool {
    matches!(sign, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Returns whether XML allows all characters of a text.
fn has_only_characters(text: &str) -> bool {
    // The two that are missing above the control characters both begin with this byte.
    text.bytes().all(|byte| !is_control(byte) && byte != 0xef) || text.chars().all(is_character)
}

/// Splits a text after the name with which it begins (XML 1.0, section 2.3). Rare letters count as doubtful.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let begins = |sign: char| {
        matches!(sign, 'a'..='z' | 'A'..='Z' | '_' | 'À'..='Ö' | 'Ø'..='ö' | 'ø'..='\u{2ff}' | '\u{37f}'..='\u{1fff}')
            || matches!(sign, '\u{3001}'..='\u{d7ff}')
    };
    let length = text.find(|sign: char| !begins(sign) && !matches!(sign, '0'..='9' | '-' | '.' | ':'))?;
    text.starts_with(begins).then(|| text.split_at(length))
}

fn skip_space(text: &str) -> &str {
    text.trim_start_matches([' ', '\t', '\n', '\r'])
}

/// Reads the well-formed start of a text.
struct Reader<'a> {
    rest: &'a str,
    /// The open elements, each with the number of namespaces in its scope.
    open: Vec<(&'a str, usize)>,
    has_doctype: bool,
    /// The text may declare an attribute with an enumeration.
    may_enumerate: bool,
    survey: Survey,
}

impl<'a> Reader<'a> {
    /// Counts the next piece of markup or text, and returns its length. Returns `None` at the end, and in doubt.
    fn next_length(&mut self) -> Option<usize> {
        let rest = self.rest;
        let after = match rest.as_bytes() {
            [] => return None,
            [b'<', b'/', ..] => {
                let (name, _) = self.open.pop()?;
                skip_space(rest[2..].strip_prefix(name)?).strip_prefix('>')?
            }
            [b'<', b'!', b'-', b'-', ..] => self.verbatim(&rest[4..], "--")?.strip_prefix('>')?,
            [b'<', b'!', b'[', ..] => self.verbatim(rest.strip_prefix("<![CDATA[")?, "]]>")?,
            [b'<', b'!', ..] => self.doctype()?,
            [b'<', b'?', ..] => self.instruction()?,
            [b'<', ..] => self.start_tag()?,
            _ => {
                let (text, after) = rest.split_at(rest.find('<').unwrap_or(rest.len()));
                self.text(text).filter(|()| !text.contains("]]>")).map(|()| after)?
            }
        };
        Some(rest.len() - after.len())
    }

    /// Reads character data or the value of an attribute.
    fn text(&mut self, text: &str) -> Option<()> {
        for reference in text.split('&').skip(1) {
            let (name, _) = reference.split_once(';')?;
            if name.starts_with('#') {
                entities::character(name).filter(|sign| is_character(*sign))?;
            } else if !matches!(name, "amp" | "lt" | "gt" | "quot" | "apos") {
                split_name(reference).filter(|(_, after)| after.starts_with(';'))?;
                self.survey.messages += 1.0;
            }
        }
        has_only_characters(text).then_some(())
    }

    /// Reads the inside of a comment, a CDATA section or an instruction, and returns what follows its `end`.
    fn verbatim(&mut self, text: &'a str, end: &str) -> Option<&'a str> {
        let (inside, after) = text.split_once(end).filter(|(inside, _)| has_only_characters(inside))?;
        // After an error in the DTD, the check may go on anywhere.
        if self.has_doctype {
            self.survey.add(Survey::of_doubtful(inside, self.may_enumerate));
        }
        Some(after)
    }

    fn instruction(&mut self) -> Option<&'a str> {
        let (target, data) = split_name(&self.rest[2..])?;
        if skip_space(data).len() == data.len() && !data.starts_with("?>") {
            return None;
        }
        // A malformed XML declaration ends at the first `>`.
        if target == "xml" && data.find('>') != data.find("?>").map(|at| at + 1) {
            return None;
        }
        self.survey.messages += 1.0;
        self.verbatim(data, "?>")
    }

    /// Reads the document type declaration, all of which counts as doubtful.
    fn doctype(&mut self) -> Option<&'a str> {
        let mut rest = self.rest.strip_prefix("<!DOCTYPE").filter(|_| self.open.is_empty() && !self.has_doctype)?;
        let mut is_in_subset = false;
        loop {
            rest = &rest[rest.find(['"', '\'', '<', '>', '[', ']'])?..];
            let (sign, after) = rest.split_at(1);
            rest = match sign {
                "\"" | "'" => after.split_once(sign)?.1,
                "<" if after.starts_with("!--") => after.split_once("-->")?.1,
                ">" if !is_in_subset => break,
                _ => after,
            };
            is_in_subset = sign == "[" || (is_in_subset && sign != "]");
        }

        self.has_doctype = true;
        self.survey.add(Survey::of_doubtful(&self.rest[..self.rest.len() - rest.len()], self.may_enumerate));
        Some(&rest[1..])
    }

    fn start_tag(&mut self) -> Option<&'a str> {
        let (name, mut rest) = split_name(&self.rest[1..]).filter(|_| self.open.len() < MAX_DEPTH)?;
        let mut namespaces = self.open.last().map_or(0, |(_, namespaces)| *namespaces);
        let mut attributes = Vec::new();
        while !skip_space(rest).starts_with(['>', '/']) {
            let (attribute, after) = split_name(skip_space(rest)).filter(|_| skip_space(rest).len() < rest.len())?;
            let quoted = skip_space(skip_space(after).strip_prefix('=')?);
            let quote = quoted.chars().next().filter(|first| matches!(first, '"' | '\''))?;
            let value;
            (value, rest) = quoted[1..].split_once(quote).filter(|(value, _)| !value.contains('<'))?;
            self.text(value)?;

            if attribute.starts_with("xmlns") {
                namespaces += 1;
                self.survey.namespace_bytes = self.survey.namespace_bytes.max(value.len() as f64);
            }
            self.survey.messages += f64::from(attribute == "xml:space" && !matches!(value, "default" | "preserve"));
            attributes.push(attribute);
            // So many are refused in any case, and their list must not grow without a bound.
            if attributes.len() > usize::from(u16::MAX) {
                return None;
            }
        }

        attributes.sort_unstable();
        let count = attributes.len() as f64;
        self.survey.messages += attributes.windows(2).filter(|pair| pair[0] == pair[1]).count() as f64;
        self.survey.add(Survey { pairs: count * count, names: 1.0 + count, attributes: count, ..Survey::default() });
        self.survey.namespaces = self.survey.namespaces.max(namespaces as f64);

        let rest = skip_space(rest);
        if rest.starts_with('>') {
            self.open.push((name, namespaces));
        }
        rest.strip_prefix('>').or(rest.strip_prefix("/>"))
    }
}
