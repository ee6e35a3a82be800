//! The deparser turns analysed trees back into SQL text. It looks every name up by oid.
//!
//! ```text
//!   stored    SELECT pg_object_17.f(t.v) AS f FROM app.t WHERE (t.n > 1) ORDER BY 1
//!   display    SELECT f(v) AS f⏎   FROM t⏎  WHERE (n > 1)⏎  ORDER BY (f(v))
//!   plan      (n > 1)
//! ```
//!
//! A stored text analyses to the same tree under an empty search path, whatever overloads are created later. Each
//! new definition is checked for that (`round_trip`). A text for display is that of PostgreSQL's `pg_get_viewdef` and its
//! kin, byte for byte, since dumps and ORMs read it.

mod call;
mod constant;
mod definition;
mod expr;
mod from;
mod json;
mod names;
mod namespace;
mod printer;
mod query;
mod round_trip;
mod routine;
mod whole_row;
mod write;
mod xml;

use std::sync::{Arc, LazyLock};

use pg::{
    Result, SessionSnapshot, aliases,
    catalog::Catalog,
    tree::{Expr, Query},
};

use self::printer::{Casts, Output, Printer};
pub(crate) use self::round_trip::{store_expression, stored_text_reader};
pub use self::{
    names::{identifier, literal},
    round_trip::{check_same_trees, select_of},
    routine::ArgumentList,
    whole_row::has_named_row,
};

/// The settings under which stored texts are written and read.
static STORED_SETTINGS: LazyLock<SessionSnapshot> = LazyLock::new(SessionSnapshot::without_path);

/// The rows whose columns a stand-alone expression, or the outermost level around a query, can read.
#[derive(Clone, Copy, Debug)]
pub enum Rows<'a> {
    /// No row, as in a default, a domain's check or a function's body.
    None,
    /// Relation 0 is the table with this oid, as in a check, an index key or a policy.
    Table(u32),
    /// Relation 0 has columns of these names, as in a table that the catalog does not have yet.
    Columns(&'a [String]),
    /// Relations 0 and 1 are OLD and NEW of the table with this oid, as in a trigger or a rule.
    OldAndNew(u32),
}

/// The purpose of a text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Stored,
    /// For display, with parentheses around every operation.
    Plain,
    /// For display, with only the parentheses that precedence clearly needs.
    Pretty,
}

/// Writes trees and the names of objects as SQL.
#[derive(Clone)]
pub struct Deparser<'a> {
    /// The catalog whose names are written.
    catalog: &'a Arc<dyn Catalog>,
    /// The catalog under which the trees were analysed.
    old: &'a Arc<dyn Catalog>,
    session: &'a SessionSnapshot,
    /// The oids of the schemas whose objects need no qualifier.
    path: Vec<u32>,
    style: Style,
    /// The length beyond which a select list or FROM continues on a new line. `None` keeps each on one line.
    line_length: Option<usize>,
    is_indented: bool,
    /// The function whose body is written, and the names of its arguments.
    function: Option<(&'a str, &'a [String])>,
}

impl<'a> Deparser<'a> {
    /// Writes text to store: on one line, names qualified or pinned (`pg_object_17.f`), constants in ISO and UTC.
    pub fn stored(catalog: &'a Arc<dyn Catalog>) -> Self {
        Deparser { style: Style::Stored, ..Deparser::display(catalog, &STORED_SETTINGS, false).on_one_line() }
    }

    /// Writes text as `pg_get_expr` and its kin do for this session.
    pub fn display(catalog: &'a Arc<dyn Catalog>, session: &'a SessionSnapshot, pretty: bool) -> Self {
        let path = catalog.search_path(&session.schemas);
        let style = if pretty { Style::Pretty } else { Style::Plain };
        Deparser {
            catalog,
            old: catalog,
            session,
            path,
            style,
            line_length: Some(0),
            is_indented: true,
            function: None,
        }
    }

    /// Declares that the trees were analysed under `old`, before objects were renamed or columns were added or dropped.
    pub fn analysed_under(self, old: &'a Arc<dyn Catalog>) -> Self {
        Deparser { old, ..self }
    }

    /// Shows parameters by the names of a function's input arguments. An unnamed one is an empty string.
    pub fn in_function(self, name: &'a str, arguments: &'a [String]) -> Self {
        Deparser { function: Some((name, arguments)), ..self }
    }

    /// Fills the lines of select lists and of FROM up to a length. With a negative one, they are never broken.
    pub fn wrapping_at(self, length: i32) -> Self {
        Deparser { line_length: usize::try_from(length).ok(), ..self }
    }

    /// Writes no line breaks.
    pub fn on_one_line(self) -> Self {
        Deparser { is_indented: false, ..self }
    }

    fn is_stored(&self) -> bool {
        self.style == Style::Stored
    }

    fn is_pretty(&self) -> bool {
        self.style == Style::Pretty
    }

    fn is_string(&self, ty: u32) -> bool {
        self.old.type_of(ty).is_some_and(|row| row.category == b'S')
    }

    /// Returns the text that `write` gives. The markers of a stored text put their objects ahead of the built-in ones,
    /// so a text with markers is written again under that path, which qualifies the built-in names that they hide.
    fn with_marked_path(&self, write: impl Fn(&Deparser<'_>) -> Result<String>) -> Result<String> {
        let text = write(self)?;
        if !self.is_stored() {
            return Ok(text);
        }

        // A stored text spells out casts, so it may be too deep to be read again although its statement was not.
        pg::parse::nesting::check_depth(&text)?;
        if aliases::marked_ids(&text).is_empty() {
            return Ok(text);
        }

        let path = self.catalog.search_path(&self.session.clone().with_markers(&text).schemas);
        write(&Deparser { path, ..self.clone() })
    }

    /// Writes an expression. An implicit cast at its top is left out, as an assignment applies it again.
    pub fn expression(&self, expr: &Expr, rows: Rows<'_>) -> Result<String> {
        if let Rows::Table(oid) = rows
            && let Some((old, new)) = self.old.relation(oid).zip(self.catalog.relation(oid))
            && let Some((narrowed, names)) = crate::narrow::over_read_columns(expr, &old, &new)
        {
            return self.expression(&narrowed, Rows::Columns(&names));
        }

        let root = self.root_query(rows)?;
        self.with_marked_path(|names| Printer::new(names, &root)?.text(|printer| printer.expr(expr, Casts::Hidden)))
    }

    /// Writes an index or partition key that is an expression: in parentheses, unless it looks like a call.
    pub fn key(&self, expr: &Expr, rows: Rows<'_>) -> Result<String> {
        let text = self.expression(expr, rows)?;
        Ok(if call::looks_like_call(expr) { text } else { format!("({text})") })
    }

    /// Writes an expression of a plan. `reference` gives the text of its columns and subplans.
    pub fn plan_expression(&self, expr: &Expr, reference: &dyn Fn(&Expr) -> Option<String>) -> Result<String> {
        let root = Query::default();
        let mut printer = Printer::new(self, &root)?;
        printer.reference = Some(reference);
        printer.text(|printer| printer.expr(expr, Casts::Shown))
    }

    /// Writes the query of a view. `columns` replace the names of its output columns, unless empty.
    pub fn view_query(&self, query: &Query, columns: &[String]) -> Result<String> {
        let root = Query::default();
        self.with_marked_path(|names| {
            Printer::new(names, &root)?.text(|printer| printer.query(query, Output { names: columns, is_named: true }))
        })
    }

    /// Writes a SELECT, INSERT, UPDATE, DELETE or MERGE (`Query::modify`) of a rule or of a BEGIN ATOMIC body.
    pub fn statement(&self, query: &Query, rows: Rows<'_>) -> Result<String> {
        let root = self.root_query(rows)?;
        self.with_marked_path(|names| {
            let mut printer = Printer::new(names, &root)?;
            printer.state.indent = isize::from(self.function.is_some());
            printer.text(|printer| printer.query(query, Output { names: &[], is_named: self.function.is_none() }))
        })
    }
}
