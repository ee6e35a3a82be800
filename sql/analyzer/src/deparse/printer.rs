//! The state of one text that is being written, and its layout.

use pg::{
    Error, Result,
    tree::{Expr, Query},
};

use super::{Deparser, names::identifier, namespace::Namespace};

/// The indentation of a query within another.
pub(super) const STEP: isize = 8;
/// The indentation beyond which further levels are indented less, and then start again at the margin.
const DEEPEST_INDENT: isize = 40;

/// Whether the implicit casts at the top of an expression are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Casts {
    /// The reader applies them again, since it knows the type that is needed.
    Hidden,
    /// They decide which function, operator or common type the reader chooses.
    Shown,
}

/// The names of a query's output columns.
#[derive(Clone, Copy, Default)]
pub(super) struct Output<'t> {
    /// Names that replace those of the targets.
    pub names: &'t [String],
    /// Whether anything can see the names.
    pub is_named: bool,
}

/// What each query has of its own.
#[derive(Clone, Copy, Default)]
pub(super) struct QueryState<'t> {
    pub indent: isize,
    pub output: Output<'t>,
    /// Whether columns are written with the name of their relation.
    pub qualifies: bool,
    pub is_in_group_by: bool,
}

/// Returns the text for a column or a subplan of a plan, and `None` for any other expression.
type Reference<'t> = &'t dyn Fn(&Expr) -> Option<String>;

/// Writes one text.
pub(super) struct Printer<'t> {
    pub names: &'t Deparser<'t>,
    pub out: String,
    /// The queries around the place that is being written, outermost first. The first has the stand-alone rows.
    pub levels: Vec<Namespace<'t>>,
    pub state: QueryState<'t>,
    pub reference: Option<Reference<'t>>,
    /// Whether the statement is the action of a stored rule, which has its RETURNING as a statement of its own.
    pub splits_returning: bool,
}

/// Returns the error for a tree that analysis cannot have made.
pub(super) fn malformed(part: &str) -> Error {
    Error::internal(format!("cannot deparse {part}"))
}

impl<'t> Printer<'t> {
    pub fn new(names: &'t Deparser<'t>, root: &'t Query) -> Result<Self> {
        let state = QueryState { qualifies: root.relations.len() > 1, ..QueryState::default() };
        let levels = vec![Namespace::new(names, root, &[])?];
        Ok(Printer { names, out: String::new(), levels, state, reference: None, splits_returning: false })
    }

    /// Returns what `write` writes, in place of adding it to the text.
    pub fn text(&mut self, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<String> {
        let before = std::mem::take(&mut self.out);
        write(self)?;
        Ok(std::mem::replace(&mut self.out, before))
    }

    pub fn push(&mut self, text: &str) {
        self.out.push_str(text);
    }

    pub fn push_if(&mut self, condition: bool, text: &str) {
        if condition {
            self.push(text);
        }
    }

    /// Writes `before`, and a name with the quotes that it needs.
    pub fn name(&mut self, before: &str, name: &str) {
        self.out.extend([before, &identifier(name)]);
    }

    /// Writes `before`, and names with commas between them.
    pub fn name_list<'n>(&mut self, before: &str, names: impl IntoIterator<Item = &'n String>) {
        self.push(before);
        names.into_iter().enumerate().for_each(|(at, name)| self.name(if at == 0 { "" } else { ", " }, name));
    }

    /// Writes items with a separator between them.
    pub fn separated<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        separator: &str,
        mut write: impl FnMut(&mut Self, T) -> Result<()>,
    ) -> Result<()> {
        items.into_iter().enumerate().try_for_each(|(at, item)| {
            self.push_if(at > 0, separator);
            write(self, item)
        })
    }

    /// Writes something between two texts.
    pub fn between(&mut self, open: &str, close: &str, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.push(open);
        write(self)?;
        self.push(close);
        Ok(())
    }

    /// Writes something, in parentheses if `condition` holds.
    pub fn parenthesized_if(&mut self, condition: bool, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        if condition { self.between("(", ")", write) } else { write(self) }
    }

    fn trim(&mut self) {
        self.out.truncate(self.out.trim_end_matches(' ').len());
    }

    /// Starts a line that is `outdent` to the left of the present indentation, and then `margin` to the right.
    fn break_line(&mut self, outdent: isize, margin: isize) {
        if self.names.is_indented {
            let level = (self.state.indent - outdent).max(0);
            let excess = (level - DEEPEST_INDENT) / (STEP / 2);
            let width = margin + if level < DEEPEST_INDENT { level } else { excess % DEEPEST_INDENT };
            self.trim();
            self.out.push('\n');
            self.out.extend((0..width).map(|_| ' '));
        }
    }

    /// Changes the indentation by `change`, and starts a line with `words`.
    pub fn line(&mut self, change: isize, words: &str) {
        self.state.indent += change;
        self.break_line(0, 0);
        self.push(words);
        self.state.indent = self.state.indent.max(0);
    }

    /// Starts a line with the keywords of a clause, `margin` to the right of the query's own first column.
    pub fn clause(&mut self, words: &str, margin: isize) {
        self.break_line(STEP, margin);
        self.push(words);
    }

    /// Starts a statement or a WITH clause, whose further lines are indented.
    pub fn begin_statement(&mut self) {
        self.state.indent += STEP;
        self.push_if(self.names.is_indented, " ");
    }

    /// Adds an item of a select list or of FROM. If `may_break`, it gets a new line when the present one is too long,
    /// or when it `must_break`.
    pub fn list_item(&mut self, item: &str, may_break: bool, must_break: bool) {
        if let Some(length) = self.names.line_length.filter(|_| self.names.is_indented) {
            let used = self.out.rsplit('\n').next().map_or(0, str::len);
            if item.starts_with('\n') {
                self.trim();
            } else if may_break && (must_break || used + item.len() > length) {
                self.clause("", STEP / 2);
            }
        }
        self.push(item);
    }
}
