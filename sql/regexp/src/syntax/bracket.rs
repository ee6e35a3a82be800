//! Bracket expressions (manual, 9.7.3.2).

use super::{
    lexer::{Lexer, Token},
    names,
};
use crate::{
    Invalid, Result,
    char_set::CharSet,
    locale::{Class, LAST_CASED},
    options::Flavor,
};

/// The most ranges of one bracket expression, before they are joined. Sorting them cannot be cancelled.
const MAX_RANGES: usize = 1 << 20;

/// A token inside of a bracket expression.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    Literal(u32),
    /// A hyphen that is neither first nor last.
    Hyphen,
    Escape {
        class: Class,
        is_complemented: bool,
    },
    /// The start of `[.name.]`, `[=name=]` or `[:name:]`, by the text that ends it.
    Named {
        end: &'static str,
    },
    Close,
}

/// Collects the members of a bracket expression.
struct Bracket<'l, 'a> {
    lexer: &'l mut Lexer<'a>,
    item: Item,
    set: CharSet,
}

impl Lexer<'_> {
    /// Reads the rest of a bracket expression.
    pub(super) fn bracket(&mut self) -> Result<CharSet> {
        let is_negated = self.eat("^");
        let mut set = CharSet { is_negated, ..CharSet::default() };
        if is_negated && self.options.stops_at_newline {
            set.ranges.push(('\n'.into(), '\n'.into()));
        }

        let mut bracket = Bracket { lexer: self, item: Item::Close, set };
        if let Some(first) = bracket.lexer.rest.chars().next().filter(|first| matches!(first, ']' | '-')) {
            bracket.lexer.next_char();
            bracket.item = Item::Literal(first.into());
        } else {
            bracket.advance()?;
        }

        while bracket.item != Item::Close {
            bracket.member()?;
        }
        Ok(bracket.set)
    }

    /// Returns the codes that a literal character matches.
    pub(super) fn cases(&self, code: u32) -> [u32; 2] {
        if self.options.ignores_case { self.options.locale.cases(code) } else { [code; 2] }
    }
}

impl<'a> Bracket<'_, 'a> {
    /// Moves to the next item, and returns the one before it.
    fn advance(&mut self) -> Result<Item> {
        let lexer = &mut *self.lexer;
        lexer.budget.step(1)?;
        let next = match lexer.next_char().ok_or(Invalid::Brackets)? {
            ']' => Item::Close,
            '-' if !lexer.rest.starts_with(']') => Item::Hyphen,
            '[' if lexer.rest.is_empty() => return Err(Invalid::Brackets.into()),
            '[' if lexer.eat(".") => Item::Named { end: ".]" },
            '[' if lexer.eat("=") => Item::Named { end: "=]" },
            '[' if lexer.eat(":") => Item::Named { end: ":]" },
            '\\' if lexer.options.flavor == Flavor::Advanced => match lexer.escape()? {
                Token::Literal(code) => Item::Literal(code),
                Token::Class { class, is_complemented } => Item::Escape { class, is_complemented },
                _ => return Err(Invalid::Escape.into()),
            },
            other => Item::Literal(other.into()),
        };
        Ok(std::mem::replace(&mut self.item, next))
    }

    fn member(&mut self) -> Result<()> {
        match self.item {
            Item::Hyphen | Item::Close => Err(Invalid::Range.into()),
            Item::Escape { class, is_complemented } => {
                let classes = if is_complemented { &mut self.set.complemented_classes } else { &mut self.set.classes };
                *classes |= class.bit();
                self.advance().map(drop)
            }
            Item::Named { end: ":]" } => {
                let name = self.name(":]")?;
                self.add_class(name)
            }
            Item::Named { end: "=]" } => {
                let code = self.element("=]")?;
                self.add_cases(code)
            }
            Item::Literal(_) | Item::Named { .. } => self.character_or_range(),
        }
    }

    fn character_or_range(&mut self) -> Result<()> {
        let is_literal = matches!(self.item, Item::Literal(_));
        let first = self.end_of_range()?;
        if self.item != Item::Hyphen {
            return if is_literal { self.add_cases(first) } else { self.add_range(first, first) };
        }

        self.advance()?;
        let last = self.end_of_range()?;
        if last < first {
            return Err(Invalid::Range.into());
        }
        self.add_range(first, last)
    }

    fn end_of_range(&mut self) -> Result<u32> {
        match self.item {
            Item::Literal(code) => self.advance().map(|_| code),
            Item::Hyphen => self.advance().map(|_| '-'.into()),
            Item::Named { end: ".]" } => self.element(".]"),
            _ => Err(Invalid::Range.into()),
        }
    }

    fn name(&mut self, end: &str) -> Result<&'a str> {
        let name = self.lexer.take_until(end)?.ok_or(Invalid::Brackets)?;
        self.advance()?;
        Ok(name)
    }

    fn element(&mut self, end: &str) -> Result<u32> {
        Ok(names::collating_element(self.name(end)?).ok_or(Invalid::CollatingElement)?.into())
    }

    fn add_class(&mut self, name: &str) -> Result<()> {
        let name = if self.lexer.options.ignores_case && matches!(name, "lower" | "upper") { "alpha" } else { name };
        if let Some(class) = names::class(name) {
            self.set.classes |= class.bit();
            return Ok(());
        }
        let ranges = names::fixed_class(name).ok_or(Invalid::Class)?;
        ranges.iter().try_for_each(|(first, last)| self.add((*first).into(), (*last).into()))
    }

    fn add_cases(&mut self, code: u32) -> Result<()> {
        let [lower, upper] = self.lexer.cases(code);
        self.add(lower, lower)?;
        if upper == lower { Ok(()) } else { self.add(upper, upper) }
    }

    fn add_range(&mut self, first: u32, last: u32) -> Result<()> {
        if self.lexer.options.ignores_case {
            for code in first..=last.min(LAST_CASED) {
                self.lexer.budget.step(2)?;
                for other in self.lexer.cases(code).into_iter().filter(|other| !(first..=last).contains(other)) {
                    self.add(other, other)?;
                }
            }
        }
        self.add(first, last)
    }

    fn add(&mut self, first: u32, last: u32) -> Result<()> {
        if self.set.ranges.len() == MAX_RANGES {
            return Err(Invalid::TooComplex.into());
        }
        self.lexer.budget.push(&mut self.set.ranges, (first, last))
    }
}
