//! Writes user-defined casts into the text of a statement, because the rupg library's analyser does not know them.
//!
//! ```text
//!   INSERT INTO t VALUES ($1)       INSERT INTO t VALUES (CAST($1 AS public.mood))
//!   SELECT n::grade FROM t          SELECT CAST(pg_object_17.grade_of(n) AS public.grade)::grade AS n FROM t
//! ```
//!
//! The text is analysed, the first place that needs such a cast is rewritten, and so on until none is left. A stored
//! definition keeps the rewritten text. So, as in PostgreSQL, it depends on the function and not on the cast.

use std::ops::Range;

use rupg_analyze::{CastForm, Expr, ExprKind, Params, figure_colname, types};
use rupg_catalog::Cast;
use rupg_common::{Error, Result, SqlState};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::Node;

use super::{
    references::Collector,
    rewrite::full_name,
    sites::NameLocations,
    source::{Source, parse_tree},
};
use crate::{
    AnalyzerCatalog, ParsedStatement, SessionSnapshot,
    analyze::casts::{EXPLICIT, IMPLICIT, has_string_side},
    catalog::aliases,
    oids::object_of,
    parse::{
        in_lists::children,
        parsed::{not_yet, parse, qualified, quoted},
        tokens::Edits,
        walk::{each_node, each_own_expr},
    },
    runtime::Runtime,
};

/// The maximum number of places in one statement that get a user-defined cast. Each costs several analyses.
const MAX_CASTS: usize = 4096;
/// The name of a function that does not exist. The error for a call of it names the type of its argument.
const PROBE: &str = "pg_type_of_operand";

/// A statement with its user-defined casts written out.
pub(crate) struct WithCasts {
    pub parsed: ParsedStatement,
    edits: Vec<Edits>,
}

impl WithCasts {
    /// Maps the position of an error back to the original text.
    pub(crate) fn locate(&self, error: Error) -> Error {
        self.edits.iter().rev().fold(error, |error, edits| edits.locate(error))
    }
}

/// The outcome of an analysis: the position and the cast of an explicit conversion through text that a cast's function
/// must replace, if there is one.
type Analysis = Result<Option<(usize, Cast)>>;

/// Finds and rewrites the places of a text that need user-defined casts.
struct CastWriter<'a> {
    names: &'a AnalyzerCatalog,
    /// Parses a text into the trees to search.
    trees: &'a dyn Fn(&str) -> Result<Vec<Node>>,
    analyse: &'a dyn Fn(&str) -> Analysis,
}

/// Returns the source position of an expression node; `None` for any other node.
fn position(node: &Node) -> Option<usize> {
    let location = match node {
        Node::ColumnRef(own) => own.location,
        Node::A_Const(own) => own.location,
        Node::ParamRef(own) => own.location,
        Node::FuncCall(own) => own.location,
        Node::A_Expr(own) => own.location,
        Node::TypeCast(own) if own.location < 0 => own.typeName.as_ref()?.location,
        Node::TypeCast(own) => own.location,
        Node::CaseExpr(own) => own.location,
        Node::CoalesceExpr(own) => own.location,
        Node::MinMaxExpr(own) => own.location,
        Node::SubLink(own) => own.location,
        Node::RowExpr(own) => own.location,
        Node::A_ArrayExpr(own) => own.location,
        Node::BoolExpr(own) => own.location,
        Node::NullTest(own) => own.location,
        Node::SQLValueFunction(own) => own.location,
        _ => return None,
    };
    usize::try_from(location).ok()
}

/// Appends the expression at the position `at` and those that contain it, innermost first. Returns whether `node`
/// contains that position.
fn enclosing(node: &mut Node, at: usize, found: &mut Vec<Node>) -> bool {
    let mut inner = Vec::new();
    children(node, &mut inner);
    let contains = inner.into_iter().any(|inner| enclosing(inner, at, found)) || position(node) == Some(at);
    if contains && (position(node).is_some() || matches!(node, Node::A_Indirection(_))) {
        found.push(node.clone());
    }
    contains
}

/// Returns the bytes of `text` from which an expression was parsed.
fn extent(text: &str, node: &Node) -> Option<Range<usize>> {
    let (source, mut leftmost) = (Source::new(text).ok()?, usize::MAX);
    each_node(&mut node.clone(), &mut |part| leftmost = leftmost.min(position(part).unwrap_or(usize::MAX)));
    // The expression may begin with parentheses, which have no node.
    let before = |at: &usize| at.checked_sub(1).filter(|at| source.is(*at, "("));
    let mut starts = std::iter::successors(source.at(leftmost), before);
    let (start, end) = starts.find_map(|first| source.bytes(first, source.expression_end(first, node)?))?;
    Some(start..end)
}

fn surround(places: &[Range<usize>], (before, after): &(String, String)) -> Edits {
    let mut edits = Edits::default();
    for place in places {
        edits.replace(place.start..place.start, before.clone());
        edits.replace(place.end..place.end, after.clone());
    }
    edits
}

/// Returns the names of the source type and the target type in the error for a missing explicit or assignment cast.
fn mismatch(message: &str) -> Option<(&str, &str)> {
    let explicit = || message.strip_prefix("cannot cast type ")?.split_once(" to ");
    let assigned = |middle: &str, start: &str| {
        let (head, source) = message.rsplit_once(middle)?;
        Some((source, head.rsplit_once(start)?.1))
    };
    explicit()
        .or_else(|| assigned(" but expression is of type ", " is of type "))
        .or_else(|| assigned(", not type ", " must be type "))
}

fn misplaced() -> Error {
    not_yet("a user-defined cast in this place").with_hint("Write the cast with CAST.")
}

impl CastWriter<'_> {
    /// Returns the text with all casts written out and the edits that led there, or `None` if it needs no cast.
    fn run(&self, text: &str) -> Result<Option<(String, Vec<Edits>)>> {
        let (mut text, mut all) = (text.to_owned(), Vec::new());
        while let Some(mut edits) = self.next_edits(&text)? {
            if all.len() == MAX_CASTS {
                let message = format!("a statement can apply at most {MAX_CASTS} user-defined casts");
                return Err(Error::new(SqlState::STATEMENT_TOO_COMPLEX, message));
            }
            self.keep_column_names(&text, &mut edits)?;
            text = edits.apply(&text).ok_or_else(misplaced)?;
            all.push(edits);
        }
        Ok((!all.is_empty()).then_some((text, all)))
    }

    fn next_edits(&self, text: &str) -> Result<Option<Edits>> {
        let error = match (self.analyse)(text) {
            Ok(None) => return Ok(None),
            Ok(Some((at, cast))) => return self.explicit(text, at, &cast).map(Some),
            Err(error) => error,
        };
        if error.state() == SqlState::UNDEFINED_FUNCTION {
            return error.position().map_or(Ok(None), |at| self.implicit(text, at));
        }
        let is_explicit = error.state() == SqlState::CANNOT_COERCE;
        let types = mismatch(error.message()).filter(|_| is_explicit || error.state() == SqlState::DATATYPE_MISMATCH);
        let Some((source, target)) = types else { return Ok(None) };
        let between = |source: &str, target: &str| {
            let mut usable = self.names.casts.iter().filter(|cast| is_explicit || cast.context != EXPLICIT);
            usable.find(|cast| self.is_named(cast.source, source) && self.is_named(cast.target, target))
        };
        let of_elements = || between(source.strip_suffix("[]")?, target.strip_suffix("[]")?);
        match (between(source, target), error.position()) {
            (Some(cast), Some(at)) if is_explicit => self.explicit(text, at, cast).map(Some),
            (Some(cast), Some(at)) => self.assignment(text, at, cast).map(Some),
            (Some(_), None) => Err(misplaced()),
            (None, _) if of_elements().is_some() => Err(not_yet("a user-defined cast of the elements of an array")),
            (None, _) => Ok(None),
        }
    }

    /// Returns whether messages call the type `of`, or a domain over it, by this name.
    fn is_named(&self, of: u32, name: &str) -> bool {
        let mut known = self.names.catalog().types().map(|row| row.oid).chain([of]);
        known.any(|other| types::base(other) == of && types::name(other) == name)
    }

    /// Returns the texts that apply a cast when they stand before and after an expression.
    fn spelling(&self, cast: &Cast) -> Result<(String, String)> {
        let gone = || Error::internal("a part of a cast has gone");
        let row = builtin::type_by_oid(cast.target).ok_or_else(gone)?;
        let target = full_name(self.names.catalog(), row.namespace, row.name);
        let target = target.unwrap_or_else(|| qualified("pg_catalog", row.name));
        Ok(match cast.func {
            0 if has_string_side(cast) => (" CAST(".to_owned(), format!(" AS {target})")),
            0 => (" CAST(CAST(".to_owned(), format!(" AS pg_catalog.text) AS {target})")),
            function => {
                let schema = object_of(function).map_or_else(|| "pg_catalog".to_owned(), aliases::schema);
                let name = qualified(&schema, builtin::proc_by_oid(function).ok_or_else(gone)?.name);
                (format!(" CAST({name}("), format!(") AS {target})"))
            }
        })
    }

    /// Returns the expression at the position `at` and those that contain it, innermost first.
    fn expressions_at(&self, text: &str, at: usize) -> Result<Vec<Node>> {
        let mut found = Vec::new();
        for mut tree in (self.trees)(text)? {
            let root = if let Node::ViewStmt(view) = &mut tree { view.query.take() } else { Some(tree) };
            root.into_iter().for_each(|mut root| _ = enclosing(&mut root, at, &mut found));
        }
        Ok(found)
    }

    /// Returns the name of the type of the expression at `place`; `None` if an error precedes the end of that
    /// expression.
    fn type_at(&self, text: &str, place: &Range<usize>) -> Option<String> {
        let probe = surround(std::slice::from_ref(place), &(format!(" {PROBE}("), ")".to_owned()));
        let error = (self.analyse)(&probe.apply(text)?).err()?;
        let name = error.message().strip_prefix(&format!("function {PROBE}("))?.strip_suffix(") does not exist");
        name.map(str::to_owned)
    }

    /// Applies a cast to the operand of the `::` or CAST at the position `at`.
    fn explicit(&self, text: &str, at: usize, cast: &Cast) -> Result<Edits> {
        let operand = self.expressions_at(text, at)?.into_iter().find_map(|node| match node {
            Node::TypeCast(own) if usize::try_from(own.location) == Ok(at) => own.arg,
            _ => None,
        });
        let is_source =
            |place: &Range<usize>| self.type_at(text, place).is_some_and(|of| self.is_named(cast.source, &of));
        let place = operand.and_then(|operand| extent(text, &operand)).filter(is_source).ok_or_else(misplaced)?;
        Ok(surround(&[place], &self.spelling(cast)?))
    }

    /// Applies a cast to the assigned expression that begins at the position `at`. That is the outermost expression
    /// there which can be analysed.
    fn assignment(&self, text: &str, at: usize, cast: &Cast) -> Result<Edits> {
        // A cast in the select list of such a query would change its order or its groups.
        let compares_targets = |tree: &Node| {
            let Node::InsertStmt(insert) = tree else { return false };
            let Some(Node::SelectStmt(select)) = &insert.selectStmt else { return false };
            let mut keys = select.sortClause.iter().chain(&select.groupClause).flatten();
            !select.distinctClause.is_empty() || keys.any(is_output_reference)
        };
        let nodes =
            if (self.trees)(text)?.iter().any(compares_targets) { Vec::new() } else { self.expressions_at(text, at)? };
        let mut places = nodes.iter().rev().filter_map(|node| extent(text, node));
        match places.find_map(|place| Some((self.type_at(text, &place)?, place))) {
            Some((of, place)) if self.is_named(cast.source, &of) => Ok(surround(&[place], &self.spelling(cast)?)),
            _ => Err(misplaced()),
        }
    }

    /// Applies an implicit cast to the operands of the operator or function at the position `at`, for which the
    /// analyser has found no match. Returns `None` if no cast helps.
    fn implicit(&self, text: &str, at: usize) -> Result<Option<Edits>> {
        let casts = Vec::from_iter(self.names.casts.iter().filter(|cast| cast.context == IMPLICIT));
        let call = self.expressions_at(text, at)?.into_iter().next().filter(|_| !casts.is_empty());
        let operands = match call {
            Some(Node::FuncCall(call)) => call.args,
            Some(Node::A_Expr(operation)) => vec![operation.lexpr, operation.rexpr],
            _ => return Ok(None),
        };
        let operands = operands.into_iter().flatten().flat_map(|operand| match operand {
            Node::List(items) => items,
            Node::NamedArgExpr(named) => vec![named.arg],
            other => vec![Some(other)],
        });
        let places = operands.flatten().filter_map(|operand| extent(text, &operand));
        let typed = Vec::from_iter(places.filter_map(|place| Some((self.type_at(text, &place)?, place))));
        let resolves = |edits: &Edits| match edits.apply(text).map(|text| (self.analyse)(&text)) {
            Some(Err(error)) => edits.locate(error).position() != Some(at),
            outcome => outcome.is_some(),
        };
        let mut found = Vec::new();
        for cast in casts {
            let of_source = typed.iter().filter(|(of, _)| self.is_named(cast.source, of));
            let (places, spelling) = (Vec::from_iter(of_source.map(|(_, place)| place.clone())), self.spelling(cast)?);
            // Prefer a match that converts only one operand.
            let choices = places.chunks(1).chain([&places[..]]);
            found.extend(choices.map(|places| surround(places, &spelling)).find(resolves));
        }
        match found.len() {
            0 | 1 => Ok(found.pop()),
            _ => {
                Err(not_yet("a choice among several user-defined implicit casts")
                    .with_hint("Write the cast with CAST."))
            }
        }
    }

    /// Adds an alias to each output column whose name the edits would change.
    fn keep_column_names(&self, text: &str, edits: &mut Edits) -> Result<()> {
        let targets = |text: &str| (self.trees)(text).map(|trees| NameLocations::of(&trees).targets);
        let (old, new) = (targets(text)?, targets(&edits.apply(text).ok_or_else(misplaced)?)?);
        for ((_, old), (_, new)) in old.iter().zip(&new) {
            let name = figure_colname(Some(old));
            if name != figure_colname(Some(new)) {
                let end = extent(text, old).ok_or_else(misplaced)?.end;
                edits.replace(end..end, format!(" AS {} ", quoted(&name)));
            }
        }
        Ok(())
    }
}

/// Returns whether an item of ORDER BY or GROUP BY may refer to an output column, by its number or its name.
fn is_output_reference(key: &Node) -> bool {
    match key {
        Node::SortBy(item) => item.node.as_ref().is_some_and(is_output_reference),
        Node::ColumnRef(name) => name.fields.len() == 1,
        other => matches!(other, Node::A_Const(_)),
    }
}

impl AnalyzerCatalog {
    /// Returns whether user-defined casts may apply. They apply to what a user writes, and not to a stored text, which
    /// was rewritten when it was created.
    pub(super) fn applies_casts(&self, facts: &SessionSnapshot) -> bool {
        !self.casts.is_empty() && facts.user.authority.is_some()
    }

    /// Fails with 0A000 if a new definition still has an explicit conversion that a user-defined cast should replace.
    pub(super) fn check_without_casts(&self, conversions: &[Expr], facts: &SessionSnapshot) -> Result<()> {
        match self.applies_casts(facts) && conversions.iter().any(|own| self.explicit_conversion(own).is_some()) {
            true => Err(not_yet("a user-defined cast in this place").with_hint("Call the cast's function.")),
            false => Ok(()),
        }
    }

    fn explicit_conversion(&self, expr: &Expr) -> Option<(usize, Cast)> {
        let at = expr.location.filter(|_| matches!(expr.kind, ExprKind::CoerceViaIo(_, CastForm::Explicit)));
        at.zip(self.cast_in_place_of(expr).cloned())
    }

    /// Writes the user-defined casts into a query, a write or CREATE VIEW. Returns `None` if it needs none, and fails
    /// with 0A000 if it needs one in a place that cannot be rewritten. Other errors are left to the real analysis.
    pub(crate) fn with_casts(
        &self,
        parsed: &ParsedStatement,
        parameters: &Params,
        facts: &SessionSnapshot,
    ) -> Result<Option<WithCasts>> {
        let is_view = matches!(parsed.node, Node::ViewStmt(_));
        if !self.applies_casts(facts) || !(is_view || parsed.kind() == crate::Kind::Rows) {
            return Ok(None);
        }
        let last = |text: &str| parse(text)?.pop().ok_or_else(|| Error::internal("a statement is empty"));
        let analyse = |text: &str| -> Analysis {
            let node = match last(text)?.node {
                Node::ViewStmt(view) => view.query.ok_or_else(|| Error::internal("a view has no query"))?,
                other => other,
            };
            let (mut query, mut found) =
                (rupg_analyze::analyze(&node, &Runtime::naming(facts, self), parameters)?, None);
            // In a statement that runs at once, `apply_casts` replaces these conversions in the analysed tree.
            if is_view {
                each_own_expr(&mut query, &mut |expr| found = found.take().or_else(|| self.explicit_conversion(expr)));
            }
            Ok(found)
        };
        let writer = CastWriter { names: self, trees: &|text| Ok(vec![parse_tree(text)?]), analyse: &analyse };
        let (text, range) = parsed.source();
        let Some((text, edits)) = writer.run(&text[..range.end])? else { return Ok(None) };
        Ok(Some(WithCasts { parsed: ParsedStatement { is_corrected: true, ..last(&text)? }, edits }))
    }

    /// Returns the text of an object's statement, with the user-defined casts written out if it creates a view.
    pub(super) fn definition_with_casts(&self, text: &str, facts: &SessionSnapshot) -> Result<String> {
        let Some(parsed) = (if self.applies_casts(facts) { parse(text)?.pop() } else { None }) else {
            return Ok(text.to_owned());
        };
        let corrected = parsed.corrected(&[], || Runtime::naming(facts, self))?;
        let written = self.with_casts(corrected.as_ref().map_or(&parsed, |(own, _)| own), &Params::default(), facts)?;
        Ok(written.as_ref().map_or(text, |written| written.parsed.text()).to_owned())
    }

    /// Writes the user-defined casts into the expressions that `trees` finds in `statement`. The FROM clause `from`
    /// supplies their columns. Returns `None` if they need none.
    pub(super) fn expressions_with_casts(
        &self,
        (statement, from): (&str, &str),
        trees: &dyn Fn(&str) -> Result<Vec<Node>>,
        facts: &SessionSnapshot,
    ) -> Result<Option<String>> {
        if !self.applies_casts(facts) {
            return Ok(None);
        }
        let analyse = |text: &str| -> Analysis {
            let runtime = Runtime::naming(facts, self);
            let exprs = Collector::new(&runtime, self.catalog()).expressions(trees(text)?, from)?;
            Ok(exprs.iter().find_map(|expr| expr.find(0, &mut |expr, _| self.explicit_conversion(expr))))
        };
        Ok(CastWriter { names: self, trees, analyse: &analyse }.run(statement)?.map(|(text, _)| text))
    }
}
