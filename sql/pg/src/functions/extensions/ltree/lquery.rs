//! `lquery`: a pattern for a whole path, such as `Top.*{0,2}.sport*@.!football|tennis`.

use rupg_common::{Error, Result, SqlState};

use super::word::{LabelPattern, MAX_LEVELS, Scanner};
use crate::interrupt;

/// The most alternatives between two dots, as in PostgreSQL.
const MAX_ALTERNATIVES: usize = 65_535;

/// A parsed `lquery`.
pub(super) struct PathPattern<'a>(Vec<PatternLevel<'a>>);

/// The part of a pattern between two dots.
struct PatternLevel<'a> {
    /// The alternatives, of which a label must match one. Empty for `*`, which matches any label.
    alternatives: Vec<LabelPattern<'a>>,
    is_negated: bool,
    /// The least and the greatest number of labels, if they are given in braces.
    quantifier: Option<(usize, usize)>,
}

/// The type's input function: validates a pattern, and returns its output form.
pub(super) fn input(text: &str) -> Result<String> {
    Ok(Vec::from_iter(PathPattern::parse(text)?.0.iter().map(PatternLevel::output)).join("."))
}

impl<'a> PathPattern<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let count = text.split('.').count();
        if count > MAX_LEVELS {
            let message = format!("number of lquery items ({count}) exceeds the maximum allowed ({MAX_LEVELS})");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        let mut scanner = Scanner::new("lquery", text);
        let mut items = vec![PatternLevel::parse(&mut scanner)?];
        while scanner.accept('.') {
            items.push(PatternLevel::parse(&mut scanner)?);
        }
        scanner.finish().map(|()| PathPattern(items))
    }

    /// Returns whether the pattern matches the whole path. Takes time proportional to the product of their lengths.
    pub(super) fn matches(&self, path: &[&str]) -> Result<bool> {
        // The numbers of leading labels that the items so far can consume, in ascending order.
        let mut reached = vec![0];
        for item in &self.0 {
            let (least, most) = item.bounds();
            let mut next = Vec::<usize>::new();
            let mut matched_until = 0;
            interrupt::step(1 + reached.len())?;
            for start in reached {
                matched_until = start.max(matched_until);
                while matched_until < path.len().min(start + most) && item.accepts(path[matched_until])? {
                    matched_until += 1;
                }
                let first = next.last().map_or(0, |last| last + 1).max(start + least);
                next.extend(first..=matched_until);
            }
            reached = next;
        }
        Ok(reached.last() == Some(&path.len()))
    }
}

impl<'a> PatternLevel<'a> {
    fn parse(scanner: &mut Scanner<'a>) -> Result<Self> {
        let mut item = PatternLevel { alternatives: Vec::new(), is_negated: false, quantifier: None };
        if !scanner.accept('*') {
            item.is_negated = scanner.accept('!');
            if item.is_negated && matches!(scanner.peek(), None | Some('.')) {
                let message = format!("lquery syntax error at character {}", scanner.position);
                return Err(Error::new(SqlState::SYNTAX_ERROR, message).with_detail("Empty labels are not allowed."));
            }
            item.alternatives.push(scanner.read_label_pattern()?);
            while scanner.accept('|') {
                if item.alternatives.len() == MAX_ALTERNATIVES {
                    let error = pg_error!(PROGRAM_LIMIT_EXCEEDED, "lquery level has too many variants");
                    return Err(error
                        .with_detail(format!("Number of variants exceeds the maximum allowed ({MAX_ALTERNATIVES}).")));
                }
                item.alternatives.push(scanner.read_label_pattern()?);
            }
        }

        if scanner.accept('{') {
            let low = parse_repeat_bound(scanner, "Low")?;
            let has_comma = scanner.accept(',');
            let position = scanner.position;
            let high = if has_comma {
                parse_repeat_bound(scanner, "High")?
            } else {
                Some(low.ok_or_else(|| scanner.syntax_error())?)
            };

            let low = low.unwrap_or(0);
            let high = high.unwrap_or(MAX_LEVELS);
            if low > high {
                let detail = format!("Low limit ({low}) is greater than high limit ({high}), at character {position}.");
                return Err(pg_error!(SYNTAX_ERROR, "lquery syntax error").with_detail(detail));
            }

            scanner.expect('}')?;
            item.quantifier = Some((low, high));
        }
        Ok(item)
    }

    fn bounds(&self) -> (usize, usize) {
        self.quantifier.unwrap_or(if self.alternatives.is_empty() { (0, MAX_LEVELS) } else { (1, 1) })
    }

    fn accepts(&self, label: &str) -> Result<bool> {
        interrupt::step(1)?;
        Ok(self.alternatives.is_empty() || LabelPattern::any_matches(&self.alternatives, &[label])? != self.is_negated)
    }

    fn output(&self) -> String {
        let words = Vec::from_iter(self.alternatives.iter().map(LabelPattern::to_string)).join("|");
        let count = match self.quantifier {
            None => String::new(),
            Some((low, high)) if low == high => format!("{{{low}}}"),
            Some((0, MAX_LEVELS)) => if words.is_empty() { "" } else { "{,}" }.to_owned(),
            Some((0, high)) => format!("{{,{high}}}"),
            Some((low, MAX_LEVELS)) => format!("{{{low},}}"),
            Some((low, high)) => format!("{{{low},{high}}}"),
        };
        let negation = if self.is_negated { "!" } else { "" };
        let labels = if words.is_empty() { "*" } else { words.as_str() };
        format!("{negation}{labels}{count}")
    }
}

/// Consumes a number of labels, if there is one. `which` names it in the error for a number that is too large.
fn parse_repeat_bound(scanner: &mut Scanner<'_>, which: &str) -> Result<Option<usize>> {
    let position = scanner.position;
    let digits = scanner.take_while(|sign| sign.is_ascii_digit());
    match digits.parse::<usize>() {
        _ if digits.is_empty() => Ok(None),
        Ok(limit @ 0..=MAX_LEVELS) => Ok(Some(limit)),
        _ => Err(pg_error!(PROGRAM_LIMIT_EXCEEDED, "lquery syntax error").with_detail(format!(
            "{which} limit ({digits}) exceeds the maximum allowed ({MAX_LEVELS}), at character {position}."
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_stars_need_no_backtracking() {
        let pattern = format!("{}b", "*.a.".repeat(50));
        let mut path = vec!["a"; 200];
        assert!(!PathPattern::parse(&pattern).unwrap().matches(&path).unwrap());
        path.push("b");
        assert!(PathPattern::parse(&pattern).unwrap().matches(&path).unwrap());
    }
}
