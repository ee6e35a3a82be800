//! `ltxtquery`: a Boolean condition on the labels of a path in any order, such as `Europe & Russia*@ & !Transport`.

use rupg_common::Result;

use super::word::{LabelPattern, Scanner, is_label_letter};
use crate::interrupt;

/// The maximum nesting of parentheses and negations. It bounds the parser's recursion.
const MAX_DEPTH: usize = 256;
/// The maximum number of words and operators. It bounds the time to print a query.
const MAX_TERMS: usize = 16_384;

/// A parsed `ltxtquery`, in postfix order.
pub(super) struct TextQuery<'a>(Vec<Term<'a>>);

enum Term<'a> {
    Word(LabelPattern<'a>),
    Not,
    And,
    Or,
}

/// The type's input function: validates a query, and returns its output form.
pub(super) fn input(text: &str) -> Result<String> {
    let query = TextQuery::parse(text)?;

    let mut stack: Vec<(String, &Term<'_>)> = Vec::new();
    for term in &query.0 {
        let mut operand = || match (stack.pop(), term) {
            (Some((text, Term::Or)), _) | (Some((text, Term::And | Term::Not)), Term::Not) => format!("( {text} )"),
            (other, _) => other.map(|(text, _)| text).unwrap_or_default(),
        };
        let text = match term {
            Term::Word(word) => word.to_string(),
            Term::Not => format!("!{}", operand()),
            Term::And | Term::Or => {
                let right = operand();
                let left = operand();
                format!("{left} {} {right}", if matches!(term, Term::And) { '&' } else { '|' })
            }
        };
        interrupt::allocate(text.len())?;
        stack.push((text, term));
    }

    Ok(stack.pop().map(|(text, _)| text).unwrap_or_default())
}

/// Consumes blanks, and then `sign` if it is the next character.
fn accept(scanner: &mut Scanner<'_>, sign: char) -> bool {
    scanner.take_while(char::is_whitespace);
    scanner.accept(sign)
}

impl<'a> TextQuery<'a> {
    pub(super) fn parse(text: &'a str) -> Result<Self> {
        let mut query = TextQuery(Vec::new());
        let mut scanner = Scanner::new("ltxtquery", text);
        query.disjunction(&mut scanner, 0)?;
        scanner.finish().map(|()| query).map_err(|_| pg_error!(SYNTAX_ERROR, "syntax error"))
    }

    fn disjunction(&mut self, scanner: &mut Scanner<'a>, depth: usize) -> Result<()> {
        self.conjunction(scanner, depth)?;
        while accept(scanner, '|') {
            self.conjunction(scanner, depth)?;
            self.0.push(Term::Or);
        }
        Ok(())
    }

    fn conjunction(&mut self, scanner: &mut Scanner<'a>, depth: usize) -> Result<()> {
        self.operand(scanner, depth)?;
        while accept(scanner, '&') {
            self.operand(scanner, depth)?;
            self.0.push(Term::And);
        }
        Ok(())
    }

    fn operand(&mut self, scanner: &mut Scanner<'a>, depth: usize) -> Result<()> {
        if depth > MAX_DEPTH || self.0.len() > MAX_TERMS {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "ltxtquery is too large");
        }
        if accept(scanner, '!') {
            self.operand(scanner, depth + 1)?;
            self.0.push(Term::Not);
        } else if accept(scanner, '(') {
            self.disjunction(scanner, depth + 1)?;
            if !accept(scanner, ')') {
                pg_bail!(SYNTAX_ERROR, "syntax error");
            }
        } else if scanner.peek().is_some_and(is_label_letter) {
            self.0.push(Term::Word(scanner.read_label_pattern()?));
            if scanner.peek().is_some_and(is_label_letter) {
                pg_bail!(SYNTAX_ERROR, "modifiers syntax error");
            }
        } else {
            pg_bail!(SYNTAX_ERROR, "operand syntax error");
        }
        Ok(())
    }

    pub(super) fn matches(&self, path: &[&str]) -> Result<bool> {
        let mut stack = Vec::new();
        for term in &self.0 {
            interrupt::step(1)?;
            let mut operand = || stack.pop() == Some(true);
            let truth = match term {
                Term::Word(word) => LabelPattern::any_matches(&[*word], path)?,
                Term::Not => !operand(),
                Term::And => [operand(), operand()] == [true, true],
                Term::Or => [operand(), operand()] != [false, false],
            };
            stack.push(truth);
        }
        Ok(stack.pop() == Some(true))
    }
}
