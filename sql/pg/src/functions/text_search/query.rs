//! The functions that build a `tsquery` from a text (manual, 12.3.2), and `querytree`.

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_types::{
    QueryItem, TSQUERY_AND, TSQUERY_MAX_DISTANCE, TSQUERY_NOT, TSQUERY_OR, TSQUERY_PHRASE, TsQueryMode, TsQueryPush,
    TypeError, Value,
};

use super::{configuration::Configuration, query_at, text_at};
use crate::interrupt;

/// The operand that holds the place of a stop word until the query is complete. No lexeme is empty.
const STOP_WORD: &str = "";

/// How a function reads its text.
#[derive(Clone, Copy)]
pub(crate) struct Syntax {
    mode: TsQueryMode,
    /// The operator between the words of one operand.
    between: u8,
}

impl Syntax {
    pub(crate) const STANDARD: Syntax = Syntax { mode: TsQueryMode::Standard, between: TSQUERY_PHRASE };
    pub(crate) const PLAIN: Syntax = Syntax { mode: TsQueryMode::Plain, between: TSQUERY_AND };
    pub(crate) const PHRASE: Syntax = Syntax { mode: TsQueryMode::Plain, between: TSQUERY_PHRASE };
    pub(crate) const WEB: Syntax = Syntax { mode: TsQueryMode::Web, between: TSQUERY_PHRASE };

    /// Implements `to_tsquery` or one of its kin.
    pub(crate) fn call(self, call: &Call<'_>, arguments: &[Value]) -> Result<Value> {
        let (configuration, arguments) = Configuration::of_call(call, arguments)?;
        self.parse(&configuration, text_at(arguments, 0)?).map(Value::TsQuery)
    }

    pub(super) fn parse(self, configuration: &Configuration<'_>, text: &str) -> Result<Vec<QueryItem>> {
        interrupt::allocate(parser_bytes(text))?;
        let folded = configuration.folding.text(text)?;

        // The callback cannot return our type of error, so it ends the parser with another one.
        let mut failure = None;
        let mut operand = |items: &mut TsQueryPush<'_>, operand: &str, weight: u8, is_prefix: bool| {
            let pushed = self.push_operand(configuration, items, operand, weight, is_prefix);
            pushed.map_err(|error| {
                let sqlstate = failure.insert(error).state();
                TypeError { sqlstate, message: String::new(), detail: None, hint: None, context: None }
            })
        };
        let parsed = rupg_types::tsquery_parse_with(&folded, self.mode, &mut operand);
        if let Some(failure) = failure {
            return Err(failure);
        }
        let (items, was_emptied) = parsed.map_err(|mut error| {
            if let Some(start) = error.message.strip_suffix(&format!("\"{folded}\"")) {
                error.message = format!("{start}\"{text}\"");
            }
            Error::from(error)
        })?;

        let notice = |message: String| configuration.session.warn(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
        if items.is_empty() && !was_emptied {
            notice(format!("text-search query doesn't contain lexemes: \"{text}\""));
            return Ok(items);
        }

        let mut pruned = Pruned::of(&items)?;
        if !items.is_empty() {
            pruned.copy_without_stop_words(0)?;
        }
        if pruned.postfix.is_empty() {
            notice("text-search query contains only stop words or doesn't contain lexemes, ignored".to_owned());
        }
        Ok(pruned.finish())
    }

    /// Adds the words of an operand. Only the stop words between two lexemes count, for the distance of a phrase.
    fn push_operand(
        self,
        configuration: &Configuration<'_>,
        items: &mut TsQueryPush<'_>,
        operand: &str,
        weight: u8,
        is_prefix: bool,
    ) -> Result<()> {
        let mut has_lexeme = false;
        let mut stop_words = 0_usize;
        configuration.each_word(operand, |word| {
            let Some(lexeme) = word else {
                stop_words += usize::from(has_lexeme);
                return Ok(());
            };

            for _ in 0..std::mem::take(&mut stop_words) {
                items.value(STOP_WORD.to_owned(), 0, false)?;
                items.operator(self.between, 1);
            }
            items.value(lexeme, weight, is_prefix)?;
            if std::mem::replace(&mut has_lexeme, true) {
                items.operator(self.between, 1);
            }
            Ok(())
        })?;

        if !has_lexeme {
            items.value(STOP_WORD.to_owned(), 0, false)?;
        }
        Ok(())
    }
}

/// Returns the memory that rupg's parser may take for a query.
pub(crate) fn parser_bytes(text: &str) -> usize {
    /// An item is in a list that doubles, and then in its copy.
    const ITEM_BYTES: usize = 3 * size_of::<QueryItem>();
    /// Shorter texts are not worth counting.
    const SHORT_BYTES: usize = 1024;

    let separators = if text.len() < SHORT_BYTES {
        text.len()
    } else {
        text.bytes().filter(|byte| !byte.is_ascii_alphabetic()).count()
    };
    2 * separators * ITEM_BYTES + 4 * text.len()
}

/// The distances that the stop words at the left and the right end of a subtree would have added to a phrase.
#[derive(Clone, Copy, Default)]
struct Margins {
    left: u32,
    right: u32,
}

/// A copy of a query from which some subtrees are left out.
struct Pruned<'a> {
    items: &'a [QueryItem],
    /// The copy in reverse, so that an operator can be left out after its operands have been seen.
    postfix: Vec<QueryItem>,
}

impl<'a> Pruned<'a> {
    fn of(items: &'a [QueryItem]) -> Result<Self> {
        interrupt::allocate(size_of_val(items))?;
        Ok(Pruned { items, postfix: Vec::with_capacity(items.len()) })
    }

    fn finish(mut self) -> Vec<QueryItem> {
        self.postfix.reverse();
        self.postfix
    }

    /// Adds an operator whose right operand begins at `right_start`.
    fn push_binary(&mut self, op: u8, distance: u16, right_start: usize) {
        let left = (self.postfix.len() - right_start + 1) as u32;
        self.postfix.push(QueryItem::Operator { op, distance, left });
    }

    fn copy_without_stop_words(&mut self, at: usize) -> Result<Margins> {
        interrupt::step(1)?;
        let start = self.postfix.len();
        let item = &self.items[at];
        let &QueryItem::Operator { op, distance, left } = item else {
            if !matches!(item, QueryItem::Operand { word, .. } if word == STOP_WORD) {
                self.postfix.push(item.clone());
            }
            return Ok(Margins::default());
        };
        if op == TSQUERY_NOT {
            let margins = self.copy_without_stop_words(at + 1)?;
            if self.postfix.len() > start {
                self.postfix.push(item.clone());
            }
            return Ok(margins);
        }

        let first = self.copy_without_stop_words(at + left as usize)?;
        let right_start = self.postfix.len();
        let second = self.copy_without_stop_words(at + 1)?;

        // Both margins of a subtree that is gone are its whole width.
        let is_phrase = op == TSQUERY_PHRASE;
        let gap = first.right.saturating_add(distance.into()).saturating_add(second.left);
        Ok(match (right_start > start, self.postfix.len() > right_start) {
            (true, true) if is_phrase => {
                self.push_binary(op, gap.min(TSQUERY_MAX_DISTANCE.into()) as u16, right_start);
                Margins { left: first.left, right: second.right }
            }
            (true, true) => {
                self.push_binary(op, 0, right_start);
                Margins::default()
            }
            (true, false) if is_phrase => Margins { right: gap, ..first },
            (true, false) => first,
            (false, true) if is_phrase => Margins { left: gap, ..second },
            (false, true) => second,
            (false, false) => {
                let width = if is_phrase { gap } else { first.left.max(second.left) };
                Margins { left: width, right: width }
            }
        })
    }

    /// Copies the part of a subtree that an index can search. Returns whether there is one.
    fn copy_without_negations(&mut self, at: usize) -> Result<bool> {
        interrupt::step(1)?;
        let &QueryItem::Operator { op, distance, left } = &self.items[at] else {
            self.postfix.push(self.items[at].clone());
            return Ok(true);
        };
        if op == TSQUERY_NOT {
            return Ok(false);
        }

        let start = self.postfix.len();
        let has_left = self.copy_without_negations(at + left as usize)?;
        let right_start = self.postfix.len();
        let has_right = self.copy_without_negations(at + 1)?;
        if has_left && has_right {
            self.push_binary(op, distance, right_start);
        } else if op == TSQUERY_OR {
            self.postfix.truncate(start);
        }
        Ok(self.postfix.len() > start)
    }
}

/// Implements `querytree`.
pub(crate) fn indexable_part(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let items = query_at(arguments, 0)?;
    let mut pruned = Pruned::of(items)?;
    if !items.is_empty() && !pruned.copy_without_negations(0)? {
        return Ok(Value::text("T"));
    }

    let mut text = Vec::new();
    rupg_types::tsquery_deparse(&pruned.finish(), &mut text);
    Ok(Value::text(String::from_utf8_lossy(&text)))
}
