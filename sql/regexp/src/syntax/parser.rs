//! Builds the tree of a pattern from its tokens, and bounds its depth and its size.

use std::collections::HashMap;

use super::{
    Node, SetId, Tree,
    lexer::{Lexer, Token},
};
use crate::{Invalid, Options, Result, budget::Budget, char_set::CharSet, options::Flavor};

/// The deepest nesting of parentheses. It bounds the recursion of every pass over the tree and over its parts.
const MAX_DEPTH: usize = 5_000;
/// The most atoms and branches of a pattern, together with the ranges of its different sets.
const MAX_SIZE: usize = 1 << 20;

struct Parser<'a> {
    lexer: Lexer<'a>,
    sets: HashMap<CharSet, SetId>,
    /// For each group that has been opened, whether it has also been closed.
    is_closed: Vec<bool>,
    has_references: bool,
    depth: usize,
    /// Inside of a lookahead or lookbehind, parentheses capture nothing.
    is_in_lookaround: bool,
    size: usize,
}

pub(crate) fn parse(pattern: &str, options: Options, budget: &mut Budget) -> Result<Tree> {
    let mut parser = Parser {
        lexer: Lexer::new(pattern, options, budget)?,
        sets: HashMap::new(),
        is_closed: Vec::new(),
        has_references: false,
        depth: 0,
        is_in_lookaround: false,
        size: 0,
    };
    let root = parser.alternatives()?;

    let mut sets = parser.lexer.budget.filled(CharSet::default(), parser.sets.len())?;
    for (set, id) in parser.sets {
        sets[id as usize] = set;
    }
    let Lexer { group_count, options, .. } = parser.lexer;
    Ok(Tree { root, sets, group_count, has_references: parser.has_references, options })
}

impl Parser<'_> {
    fn alternatives(&mut self) -> Result<Node> {
        let first = self.branch()?;
        if self.lexer.token != Token::Bar {
            return Ok(first);
        }

        let mut branches = vec![first];
        while self.lexer.token == Token::Bar {
            self.grow(1)?;
            self.lexer.advance()?;
            let branch = self.branch()?;
            self.lexer.budget.push(&mut branches, branch)?;
        }
        Ok(Node::Alternatives(branches))
    }

    fn branch(&mut self) -> Result<Node> {
        let mut items = Vec::new();
        loop {
            self.grow(1)?;
            let item = match self.lexer.token {
                Token::End | Token::Bar => break,
                Token::Close if self.depth > 0 => break,
                Token::Constraint(constraint) => self.lexer.advance().map(|()| Node::Constraint(constraint))?,
                Token::OpenLookaround { side, is_positive } => {
                    let was_in_lookaround = std::mem::replace(&mut self.is_in_lookaround, true);
                    let body = Box::new(self.parenthesized()?);
                    self.is_in_lookaround = was_in_lookaround;
                    Node::Lookaround { side, is_positive, body }
                }
                Token::OpenGroup { is_capturing } => {
                    let group = self.group(is_capturing)?;
                    self.quantified(group)?
                }
                _ => {
                    let atom = self.simple_atom()?;
                    self.quantified(atom)?
                }
            };
            self.lexer.budget.push(&mut items, item)?;
        }
        Ok(Node::Sequence(items))
    }

    fn group(&mut self, is_capturing: bool) -> Result<Node> {
        if !is_capturing || self.is_in_lookaround {
            return self.parenthesized();
        }

        self.lexer.budget.push(&mut self.is_closed, false)?;
        self.lexer.group_count += 1;
        let number = self.lexer.group_count;
        let body = Box::new(self.parenthesized()?);
        self.is_closed[number - 1] = true;
        Ok(Node::Group { number, body })
    }

    fn parenthesized(&mut self) -> Result<Node> {
        if self.depth == MAX_DEPTH {
            return Err(Invalid::TooComplex.into());
        }
        self.depth += 1;
        self.lexer.advance()?;
        let body = self.alternatives()?;
        self.depth -= 1;

        if self.lexer.token != Token::Close {
            return Err(Invalid::Parentheses.into());
        }
        self.lexer.advance()?;
        Ok(body)
    }

    /// Reads an atom that contains no other. It is not inlined, to keep the frames of the recursion small.
    #[inline(never)]
    fn simple_atom(&mut self) -> Result<Node> {
        let options = self.lexer.options;
        let set = match self.lexer.token {
            Token::Reference(number) => return self.reference(number),
            Token::Literal(code) => CharSet::of_codes(&self.lexer.cases(code)),
            Token::Close if options.flavor == Flavor::Extended => CharSet::of_codes(&[')'.into()]),
            Token::Close => return Err(Invalid::Parentheses.into()),
            Token::AnyCharacter if options.stops_at_newline => {
                CharSet { is_negated: true, ..CharSet::of_codes(&['\n'.into()]) }
            }
            Token::AnyCharacter => CharSet { is_negated: true, ..CharSet::default() },
            Token::Class { class, is_complemented } => {
                CharSet { classes: class.bit(), is_negated: is_complemented, ..CharSet::default() }
            }
            Token::OpenBracket => self.lexer.bracket()?,
            _ => return Err(Invalid::QuantifierOperand.into()),
        };
        self.lexer.advance()?;
        self.intern(set).map(Node::Set)
    }

    fn reference(&mut self, number: usize) -> Result<Node> {
        if self.is_in_lookaround || self.is_closed.get(number - 1) != Some(&true) {
            return Err(Invalid::BackReference.into());
        }
        self.has_references = true;
        self.lexer.advance()?;
        Ok(Node::Reference(number))
    }

    #[inline(never)]
    fn quantified(&mut self, atom: Node) -> Result<Node> {
        let quantifier = match self.lexer.token {
            Token::Quantifier(quantifier) => quantifier,
            Token::OpenBound => self.lexer.bound()?,
            _ => return Ok(atom),
        };
        self.lexer.advance()?;
        Ok(Node::Repetition(Box::new(atom), quantifier))
    }

    fn intern(&mut self, mut set: CharSet) -> Result<SetId> {
        set.normalize();
        if let Some(id) = self.sets.get(&set) {
            return Ok(*id);
        }

        self.grow(set.ranges.len())?;
        if self.sets.len() == self.sets.capacity() {
            self.lexer.budget.allocate(3 * self.sets.len() * size_of::<(CharSet, SetId)>())?;
        }
        let id = self.sets.len() as SetId;
        self.sets.insert(set, id);
        Ok(id)
    }

    fn grow(&mut self, amount: usize) -> Result<()> {
        self.size += amount;
        if self.size > MAX_SIZE { Err(Invalid::TooComplex.into()) } else { Ok(()) }
    }
}
