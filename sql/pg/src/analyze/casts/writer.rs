//! Writes the chosen casts into the text of a statement.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::{Env, Params, figure_colname};
use rupg_common::{Error, Result};
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::Node;

use super::{
    choice::{CastResolver, OperandCast},
    has_string_side,
    probe::TypeProber,
    sites::{CastPlacement, CoercionRule, InsertSource, outer_query, push_expr_children},
};
use crate::{
    AnalyzerCatalog, Kind, ParsedStatement, SessionSnapshot,
    analyze::binding::{
        full_name,
        source::{SourceEditor, parse_tree},
    },
    catalog::aliases,
    compat::source::scope::is_star,
    oids::{OWNER, object_of},
    parse::{
        cast_marks,
        parsed::{not_yet, parse, qualified_name, quoted},
        tokens::{Edits, Tokens},
    },
    runtime::Runtime,
};

/// Texts to insert before and after byte ranges of a statement. Of two equal ranges, the earlier is the inner one.
#[derive(Default)]
struct RangeInsertions(Vec<((usize, usize), (String, String))>);

impl RangeInsertions {
    fn into_edits(self) -> Edits {
        let (mut insertions, mut edits) = (BTreeMap::<usize, String>::new(), Edits::default());
        // The parse tree repeats the source of `SET (a, b) = …`.
        let mut seen = BTreeSet::new();
        for ((start, end), (before, after)) in self.0.iter().filter(|bracket| seen.insert(*bracket)) {
            insertions.entry(*start).or_default().insert_str(0, before);
            insertions.entry(*end).or_default().push_str(after);
        }
        insertions.into_iter().for_each(|(at, text)| edits.replace(at..at, text));
        edits
    }

    /// Adds an alias to each output column whose expression is edited, so that the column keeps its name.
    fn keep_output_names(&mut self, node: &mut Node, tokens: &Tokens<'_>) {
        let mut inner = Vec::new();
        push_expr_children(node, &mut inner);
        inner.into_iter().for_each(|inner| self.keep_output_names(inner, tokens));
        if let Node::ResTarget(target) = node
            && target.name.is_none()
            && !target.val.as_ref().is_some_and(is_star)
            && let Some(first) = tokens.token_index(target.location)
            && let bytes = tokens.span(first..tokens.target_end(first))
            && self.0.iter().any(|((start, _), _)| bytes.contains(start))
        {
            let alias = format!(" AS {} ", quoted(&figure_colname(target.val.as_ref())));
            self.0.push(((bytes.end, bytes.end), (String::new(), alias)));
        }
    }

    /// Puts a new query around the source of an INSERT.
    fn wrap_insert_source(&mut self, source: InsertSource, tokens: &Tokens<'_>) -> Option<()> {
        let mut first = (tokens.token_index(source.table)?..).step_by(2).find(|at| tokens.word(at + 1) != ".")? + 1;
        first += if tokens.is_any_of(first, &["as"]) { 2 } else { 0 };
        first = if source.has_column_list { tokens.scan_until(first + 1, &[]) + 1 } else { first };
        first += if tokens.is_any_of(first, &["overriding"]) { 3 } else { 0 };
        let end = source
            .conflict
            .and_then(|at| tokens.token_index(at))
            .unwrap_or_else(|| tokens.scan_until(first, &["returning"]));
        let bytes = tokens.span(first..end);
        self.0.push(((bytes.start, bytes.end), outer_query(source.width)));
        Some(())
    }
}

/// The edits that lead from a text to the one with its casts written out, in the order in which they were applied.
#[derive(Default)]
pub(crate) struct CastEdits(Vec<Edits>);

impl CastEdits {
    /// Maps the position of an error back to the original text.
    pub(crate) fn map_error_position(&self, error: Error) -> Error {
        self.0.iter().rev().fold(error, |error, edits| edits.map_error_position(error))
    }
}

fn unsupported_cast_error(place: &str) -> Error {
    not_yet(&format!("a user-defined cast {place}")).with_hint("Write the cast with CAST, or call its function.")
}

impl AnalyzerCatalog {
    /// Returns whether user-defined casts may apply. They apply to what a user writes, and not to a stored text, in
    /// which they were written out when it was created.
    pub(crate) fn applies_casts(&self, runtime: &Runtime<'_>) -> bool {
        !self.casts.is_empty() && runtime.authority().is_some()
    }

    /// Returns the texts that apply a cast when they stand before and after an expression.
    fn cast_prefix_and_suffix(&self, conversion: OperandCast<'_>, is_explicit: bool) -> Result<(String, String)> {
        let (cast, missing_error) = (conversion.cast, || Error::internal("a part of a cast has gone"));
        let row = builtin::type_by_oid(cast.target).ok_or_else(missing_error)?;
        let target = full_name(self.catalog(), row.namespace, row.name);
        let brackets = if conversion.is_array { "[]" } else { "" };
        let target = target.unwrap_or_else(|| qualified_name("pg_catalog", row.name)) + brackets;
        let bare = match cast.func {
            0 if has_string_side(cast) => (" CAST(".to_owned(), format!(" AS {target})")),
            0 => (" CAST(CAST(".to_owned(), format!(" AS pg_catalog.text{brackets}) AS {target})")),
            _ if conversion.is_array => {
                return Err(not_yet("a user-defined cast function for the elements of an array"));
            }
            function => {
                let schema = object_of(function).map_or_else(|| "pg_catalog".to_owned(), aliases::schema_name);
                let row = builtin::proc_by_oid(function).ok_or_else(missing_error)?;
                match qualified_name(&schema, row.name) {
                    name if row.rettype == cast.target => (format!(" {name}("), ")".to_owned()),
                    name => (format!(" CAST({name}("), format!(") AS {target})")),
                }
            }
        };
        Ok(cast_marks::add_marks(bare, &target, !is_explicit))
    }

    /// Returns the edits that write out the casts of `text`, whose parse tree is `tree`. If the flag is true, the edits
    /// only prepare the text, and the casts must be sought again.
    fn cast_edits(&self, text: &str, mut tree: Node, subject: &TypeProber<'_>, env: &dyn Env) -> Result<(Edits, bool)> {
        let chooser = CastResolver { casts: &self.casts, env };
        let types = subject.operand_types(&tree, &chooser)?;
        if types.is_empty() {
            return Ok((Edits::default(), false));
        }
        let mut converted = Vec::new();
        let mut outcome = Ok(());
        subject.each_candidate(&mut tree.clone(), &chooser, &types, &mut |site, _, known_types| {
            let is_explicit = matches!(site.rule, CoercionRule::Target(_, rupg_analyze::Context::Explicit));
            // The analyser itself converts through text, where that is written out.
            let is_needed = |conversion: &OperandCast<'_>| {
                !is_explicit || conversion.cast.func != 0 || !has_string_side(conversion.cast)
            };
            let known_types = known_types.into_iter().collect::<Option<Vec<_>>>();
            match known_types
                .filter(|_| outcome.is_ok())
                .map(|known_types| chooser.conversions(&site.rule, &known_types))
            {
                Some(Ok(chosen)) => {
                    converted.extend(site.operands.iter().zip(chosen).filter_map(|(operand, conversion)| {
                        conversion
                            .filter(is_needed)
                            .map(|conversion| (Node::clone(operand), conversion, site.placement, is_explicit))
                    }))
                }
                Some(Err(error)) => outcome = Err(error),
                None => {}
            }
        });
        outcome?;
        let (source, tokens) = (SourceEditor::new(text)?, Tokens::new(text));
        let (mut casts, mut queries) = (RangeInsertions::default(), RangeInsertions::default());
        for (operand, conversion, placement, is_explicit) in converted {
            let unplaced = || unsupported_cast_error("of this form of expression");
            match placement {
                CastPlacement::InPlace => {
                    casts.0.push((
                        source.expression_span(&operand).ok_or_else(unplaced)?,
                        self.cast_prefix_and_suffix(conversion, is_explicit)?,
                    ));
                }
                CastPlacement::Outside(query) => queries.wrap_insert_source(query, &tokens).ok_or_else(unplaced)?,
                CastPlacement::Nowhere => {
                    return Err(unsupported_cast_error("of a column that its query sorts or compares"));
                }
            }
        }
        if !queries.0.is_empty() {
            return Ok((queries.into_edits(), true));
        }
        casts.keep_output_names(&mut tree, &tokens);
        Ok((casts.into_edits(), false))
    }

    /// Returns `text` with the user-defined casts written out, or `None` if it needs none. `tree_of` parses the text.
    ///
    /// Fails with 0A000 for a cast that cannot be written out, and with 42725 for a call that the casts make ambiguous.
    /// Other errors are left to the real analysis.
    pub(crate) fn text_with_casts(
        &self,
        text: &str,
        tree_of: &dyn Fn(&str) -> Result<Node>,
        subject: &TypeProber<'_>,
        env: &dyn Env,
    ) -> Result<Option<(String, CastEdits)>> {
        let (mut text, mut applied, mut is_pending) = (text.to_owned(), CastEdits::default(), true);
        // A query that was put around the source of an INSERT takes its casts in place, so this ends.
        while is_pending {
            let found = self.cast_edits(&text, tree_of(&text)?, subject, env);
            let (edits, is_preparation) = found.map_err(|error| applied.map_error_position(error))?;
            let Some(edited) = edits.apply(&text) else { break };
            (text, is_pending) = (edited, is_preparation);
            applied.0.push(edits);
        }
        Ok((!applied.0.is_empty()).then_some((text, applied)))
    }

    /// Like [`Self::text_with_casts`] for a query, a write or a definition. Returns the reparsed statement.
    pub(crate) fn with_casts(
        &self,
        parsed: &ParsedStatement,
        parameters: &Params,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<(ParsedStatement, CastEdits)>> {
        if self.casts.is_empty() || parsed.has_written_casts {
            return Ok(None);
        }
        let runtime = Runtime::for_analysis(session_snapshot, self);
        if !self.applies_casts(&runtime) {
            return Ok(None);
        }
        // Blanks stand in for the earlier statements of the text, so that the locations stay the same.
        let (whole, range) = parsed.source();
        let text = " ".repeat(range.start) + &whole[range];
        let analyse = |tree: Node, env: &dyn Env| match parsed.kind() {
            Kind::Rows => rupg_analyze::analyze(&tree, env, parameters).map(drop),
            _ => {
                rupg_analyze::define(&tree, parsed.text(), env, &mut (**self.catalog()).clone(), OWNER).result.map(drop)
            }
        };
        let result = match &parsed.node {
            Node::CreateFunctionStmt(create) => create.returnType.clone().map(Node::TypeName),
            _ => None,
        };
        let results = rupg_analyze::param_types(&vec![result], &runtime).unwrap_or_default();
        let declared = parameters.variable.then_some(&parameters.types[..]);
        let subject = TypeProber { declared, results: &results, analyse: &analyse };
        let Some((text, edits)) = self.text_with_casts(&text, &parse_tree, &subject, &runtime)? else {
            return Ok(None);
        };
        let written = parse(&text)?.pop().ok_or_else(|| Error::internal("a statement is empty"))?;
        Ok(Some((ParsedStatement { is_corrected: true, has_written_casts: true, ..written }, edits)))
    }
}
