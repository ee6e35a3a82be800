//! Variable substitution (manual, 43.11.1): rewrites the variables in a statement as parameters, so that the statement
//! can be analysed like one from a client.
//!
//! ```text
//!   SELECT total, r.id FROM t WHERE k = n     →     SELECT $1 AS total, $2 AS id FROM t WHERE k = $3
//! ```
//!
//! A name that may also be a column is left in place at first, and becomes a parameter only if the analyser does not
//! find that column. If the analyser finds it, `#variable_conflict` decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

use plpgsql::{TypeClass, VariableConflict, VariableId};
use rupg_analyze::{Env, figure_colname, types};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{Alias, CoercionForm, CommonTableExpr, List, Node, RangeVar, SelectStmt, WindowDef};
use rupg_types::{Value, oid};

use super::{FunctionCall, types::RowShape};
use crate::{
    analyze::{compat::utility_parameters::variable_reference, returning::row_references},
    compat::source::scope::{NameScope, is_star},
    functions::trigger_functions::SystemColumns,
    parse::{
        collate::MARKER,
        in_lists::push_children,
        parsed::{not_yet, quoted},
        tokens::{Edits, Tokens},
    },
};

/// The columns that every table has.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "ctid", "xmin", "xmax", "cmin", "cmax"];

/// The position that stands for a system column of a trigger's row OLD or NEW.
const SYSTEM_FIELD: usize = usize::MAX;

/// The variable, or the field of one, that a parameter stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VariableParameter {
    pub variable: VariableId,
    /// The field's position at the time of analysis, and its name.
    pub field: Option<(usize, String)>,
    pub oid: u32,
    pub type_mod: i32,
    /// The oid of the collation, or 0 for that of the type.
    collation: u32,
}

/// How the variables of a statement have been rewritten, and what that depends on.
#[derive(Default)]
pub(super) struct VariableBinding {
    pub parameters: Vec<VariableParameter>,
    /// The shapes that the variables had which are parameters as a whole, unless they are scalars.
    shapes: Vec<(VariableId, Option<Rc<RowShape>>)>,
    /// The variable in WHERE CURRENT OF with its value, which has become a part of the text.
    cursor: Option<(VariableId, Value)>,
}

impl VariableBinding {
    /// Returns whether the rewritten statement suits the current types of the variables.
    #[inline]
    pub(super) fn matches_variable_types(&self, call: &FunctionCall<'_, '_>) -> bool {
        self.shapes.iter().all(|(id, shape)| call.shapes[*id] == *shape)
            && self.cursor.as_ref().is_none_or(|(id, name)| call.values[*id] == *name)
    }

    /// Returns the current value of the parameter at a 0-based position. A field is found by its name. Fails with 42703
    /// if its record has lost it, and with 42804 if its type has changed since the analysis.
    #[inline]
    pub(super) fn argument(&self, position: usize, call: &FunctionCall<'_, '_>) -> Result<Value> {
        let VariableParameter { variable, field, oid: analysed, .. } = &self.parameters[position];
        let Some((at, name)) = field else { return Ok(call.values[*variable].clone()) };
        let shape = call.shapes[*variable]
            .as_ref()
            .filter(|candidate| candidate.fields.get(*at).is_some_and(|field| field.name == *name));
        let (shape, at) = match shape {
            Some(shape) => (shape, *at),
            None if *at == SYSTEM_FIELD => return call.system_column(*variable, name),
            None => call.field(*variable, name)?,
        };
        if shape.fields[at].oid != *analysed {
            let ([now, before], number) = ([shape.fields[at].oid, *analysed].map(types::name), position + 1);
            let message =
                format!("type of parameter {number} ({now}) does not match that when preparing the plan ({before})");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message));
        }
        Ok(match &call.values[*variable] {
            Value::Record(row) => row.values.get(at).cloned().unwrap_or(Value::Null),
            _ => Value::Null,
        })
    }

    /// Returns the current values of all parameters. Fails like [`VariableBinding::argument`].
    pub(super) fn arguments(&self, call: &FunctionCall<'_, '_>) -> Result<Vec<Value>> {
        (0..self.parameters.len()).map(|position| self.argument(position, call)).collect()
    }
}

/// What a parse tree says about its names. Numbers are the locations of nodes.
#[derive(Default)]
struct NameReferences {
    /// The parts of each column reference and parameter.
    references: BTreeMap<i32, Vec<String>>,
    /// The references `name.*` that stand in a list, where they are expanded.
    expanded_stars: BTreeSet<i32>,
    /// The keys of ORDER BY and the like that name an output column.
    output_keys: BTreeSet<i32>,
    /// The keys of GROUP BY that have the name of an output column. They mean it unless an input column has that name.
    group_keys: BTreeSet<i32>,
    /// The locations of XMLTABLE.
    xml_tables: Vec<i32>,
    /// The keys that may name an output column which comes from `*`.
    possible_output_keys: BTreeSet<i32>,
    /// The items of select lists that have no alias, with the names of their columns.
    unaliased_targets: Vec<(i32, String)>,
    /// The FROM items and written tables of all query levels.
    relations: Vec<Node>,
    /// The names that can qualify a column.
    qualifiers: BTreeSet<String>,
    /// The references in RETURNING that may mean its row OLD or NEW.
    returned_rows: BTreeSet<i32>,
    with_queries: Vec<CommonTableExpr>,
    /// The name behind WHERE CURRENT OF.
    cursor: Option<String>,
    /// The columns that ON CONFLICT names to find its index.
    arbiter_columns: Vec<(i32, String)>,
    /// The statement is CALL, whose output arguments must stay bare parameters.
    is_call: bool,
}

fn frame_offsets(window: &mut WindowDef) -> impl Iterator<Item = &mut Node> {
    window.startOffset.iter_mut().chain(&mut window.endOffset)
}

impl NameReferences {
    fn walk(&mut self, node: &mut Node) {
        self.record_node(node);
        let mut more: Vec<&mut Node> = Vec::new();
        match &mut *node {
            Node::CallStmt(call) => {
                more.extend(call.funccall.iter_mut().flat_map(|function_call| function_call.args.iter_mut().flatten()))
            }
            Node::FuncCall(call) => more.extend(call.over.as_deref_mut().into_iter().flat_map(frame_offsets)),
            Node::WindowDef(window) => more.extend(frame_offsets(window)),
            Node::ResTarget(target) => more.extend(target.indirection.iter_mut().flatten()),
            Node::InsertStmt(insert) => {
                more.extend(insert.cols.iter_mut().flatten());
                let infer = insert.onConflictClause.as_deref_mut().and_then(|clause| clause.infer.as_deref_mut());
                more.extend(infer.and_then(|infer| infer.whereClause.as_mut()));
            }
            Node::XmlSerialize(xml) => more.extend(&mut xml.expr),
            Node::RangeTableFunc(table) => {
                more.extend(table.docexpr.iter_mut().chain(&mut table.rowexpr));
                more.extend(table.namespaces.iter_mut().chain(&mut table.columns).flatten());
            }
            Node::RangeTableFuncCol(column) => more.extend(column.colexpr.iter_mut().chain(&mut column.coldefexpr)),
            Node::RangeTableSample(sample) => {
                more.extend(sample.args.iter_mut().chain([&mut sample.relation, &mut sample.repeatable]).flatten());
            }
            _ => {}
        }
        more.into_iter().for_each(|inner| self.walk(inner));
        let mut inner = Vec::new();
        push_children(node, &mut inner);
        inner.into_iter().for_each(|inner| self.walk(inner));
    }

    fn record_node(&mut self, node: &Node) {
        // In PostgreSQL 15, RETURNING has no rows OLD and NEW that could hide those of a trigger.
        if !crate::dialect::is_postgres15() {
            self.returned_rows.extend(row_references(node).into_iter().map(|reference| reference.location));
        }
        match node {
            Node::ColumnRef(_) | Node::ParamRef(_) => self.references.extend(variable_reference(node)),
            Node::ResTarget(target) if target.name.is_none() => match &target.val {
                Some(star) if is_star(star) => self.expanded_stars.extend(variable_reference(star).map(|(at, _)| at)),
                value => self.unaliased_targets.push((target.location, figure_colname(value.as_ref()))),
            },
            Node::RowExpr(row) => self.record_stars(&row.args),
            Node::MergeWhenClause(clause) => self.record_stars(&clause.values),
            Node::SelectStmt(select) => self.record_select(select),
            Node::CommonTableExpr(query) => self.with_queries.push(CommonTableExpr::clone(query)),
            Node::CurrentOfExpr(current) => self.cursor = current.cursor_name.as_deref().map(str::to_owned),
            Node::InsertStmt(insert) if insert.returningClause.is_some() || insert.onConflictClause.is_some() => {
                if let Some(infer) = insert.onConflictClause.as_ref().and_then(|clause| clause.infer.as_ref()) {
                    for key in infer.indexElems.iter().flatten() {
                        let Node::IndexElem(key) = key else { continue };
                        self.arbiter_columns.extend(key.name.as_deref().map(|name| (infer.location, name.to_owned())));
                    }
                }
                self.qualifiers.insert("excluded".to_owned());
                self.record_table(insert.relation.as_deref());
            }
            Node::CallStmt(_) => self.is_call = true,
            Node::UpdateStmt(update) => self.record_table(update.relation.as_deref()),
            Node::DeleteStmt(delete) => self.record_table(delete.relation.as_deref()),
            Node::MergeStmt(merge) => self.record_table(merge.relation.as_deref()),
            Node::RangeVar(table) => self.record_table(Some(table)),
            Node::RangeSubselect(query) => self.record_relation(node, query.alias.as_deref()),
            Node::JoinExpr(join) => {
                self.record_relation(node, join.alias.as_deref().or(join.join_using_alias.as_deref()))
            }
            Node::RangeTableFunc(table) => {
                self.qualifiers.extend(table.alias.is_none().then(|| "xmltable".to_owned()));
                self.xml_tables.push(table.location);
                self.record_relation(node, table.alias.as_deref());
            }
            Node::JsonTable(table) => {
                self.qualifiers.extend(table.alias.is_none().then(|| "json_table".to_owned()));
                self.record_relation(node, table.alias.as_deref());
            }
            Node::RangeFunction(function) => {
                if let (None, Some(Some(Node::List(call)))) = (&function.alias, function.functions.first()) {
                    self.qualifiers.insert(figure_colname(call.first().and_then(Option::as_ref)));
                }
                self.record_relation(node, function.alias.as_deref());
            }
            _ => {}
        }
    }

    fn record_stars(&mut self, items: &List) {
        self.expanded_stars.extend(
            items.iter().flatten().filter(|item| is_star(item)).filter_map(variable_reference).map(|(at, _)| at),
        );
    }

    fn record_relation(&mut self, item: &Node, alias: Option<&Alias>) {
        self.qualifiers.extend(alias.and_then(|alias| alias.aliasname.as_deref()).map(str::to_owned));
        self.relations.push(item.clone());
    }

    fn record_table(&mut self, table: Option<&RangeVar>) {
        let Some(table) = table else { return };
        if table.alias.is_none() {
            self.qualifiers
                .extend([&table.schemaname, &table.relname].into_iter().flatten().map(|part| part.to_string()));
        }
        self.record_relation(&Node::RangeVar(Box::new(table.clone())), table.alias.as_deref());
    }

    fn record_select(&mut self, select: &SelectStmt) {
        select.larg.iter().chain(&select.rarg).for_each(|side| self.record_select(side));
        for row in select.valuesLists.iter().flatten() {
            if let Node::List(row) = row {
                self.record_stars(row);
            }
        }
        let first = std::iter::successors(Some(select), |select| select.larg.as_deref()).last().unwrap_or(select);
        let (mut outputs, mut has_star) = (BTreeSet::new(), false);
        for target in first.targetList.iter().flatten() {
            let Node::ResTarget(target) = target else { continue };
            has_star |= target.val.as_ref().is_some_and(is_star);
            outputs.insert(target.name.as_deref().map_or_else(|| figure_colname(target.val.as_ref()), str::to_owned));
        }
        self.record_group_keys(&select.groupClause, &outputs);
        for key in select.sortClause.iter().chain(&select.distinctClause).flatten() {
            let key = if let Node::SortBy(item) = key { item.node.as_ref() } else { Some(key) };
            match key.filter(|key| matches!(key, Node::ColumnRef(_))).and_then(variable_reference) {
                Some((at, name)) if name.len() == 1 && outputs.contains(&name[0]) => _ = self.output_keys.insert(at),
                Some((at, name)) if name.len() == 1 && has_star => _ = self.possible_output_keys.insert(at),
                _ => {}
            }
        }
    }

    /// Notes the keys of GROUP BY or of a grouping set that have the name of one of the columns `outputs`.
    fn record_group_keys(&mut self, keys: &List, outputs: &BTreeSet<String>) {
        for key in keys.iter().flatten() {
            match key {
                Node::GroupingSet(set) => self.record_group_keys(&set.content, outputs),
                Node::RowExpr(row) if row.row_format == CoercionForm::COERCE_IMPLICIT_CAST => {
                    self.record_group_keys(&row.args, outputs);
                }
                Node::ColumnRef(_) => {
                    let output =
                        variable_reference(key).filter(|(_, name)| name.len() == 1 && outputs.contains(&name[0]));
                    self.group_keys.extend(output.map(|(at, _)| at));
                }
                _ => {}
            }
        }
    }

    /// Returns a superset of the column names that the statement can see; `None` if some are unknown before analysis.
    fn visible_columns(&self, env: &dyn Env) -> Option<BTreeSet<String>> {
        let (tables, mut with_queries) = (NameScope::new(env, &[]), NameScope::new(env, &[]));
        with_queries.queries.clone_from(&self.with_queries);
        let mut names = BTreeSet::new();
        for relation in &self.relations {
            for column in with_queries.columns(relation) {
                names.insert(column?);
            }
            // A WITH query hides a table of its name only in a part of the statement.
            if let Node::RangeVar(_) = relation {
                names.extend(tables.columns(relation).into_iter().flatten().chain(SYSTEM_COLUMNS.map(str::to_owned)));
            }
        }
        Some(names)
    }
}

/// A reference whose name is that of a variable.
struct VariableCandidate {
    /// The reference's tokens.
    tokens: Range<usize>,
    names: Vec<String>,
    /// The parameter, or the reason why the variable has no such field.
    parameter: Result<VariableParameter>,
    is_expanded: bool,
    is_replaced: bool,
    /// A column of this name is no conflict.
    defers_to_column: bool,
    /// The reference is a key of GROUP BY that may mean an output column. It is analysed within an expression first,
    /// where only input columns are visible.
    is_probe: bool,
}

impl VariableCandidate {
    /// Returns whether `error` says that no column has the reference's name.
    fn is_unknown_column_error(&self, error: &Error, tokens: &Tokens<'_>, mentions: &NameReferences) -> bool {
        let is_at = |token: usize| error.position() == Some(tokens.span(token..token + 1).start);
        // An error within XMLTABLE has the position of its keyword.
        let mut tables = mentions.xml_tables.iter().filter_map(|location| tokens.token_index(*location));
        let is_inside =
            |first: usize| is_at(first) && (first..tokens.scan_until(first + 2, &[])).contains(&self.tokens.start);
        let forms = [format!("\"{}\"", self.names[0]), format!(" {} ", self.names.join("."))];
        matches!(error.state(), SqlState::UNDEFINED_COLUMN | SqlState::UNDEFINED_TABLE)
            && !self.is_replaced
            && (is_at(self.tokens.start)
                || (tables.any(is_inside) && forms.iter().any(|form| error.message().contains(form))))
    }
}

/// Returns error 42702 for a name at this byte offset that is both a variable and a column.
fn ambiguous_name_error(name: &str, at: usize) -> Error {
    Error::new(SqlState::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
        .with_detail("It could refer to either a PL/pgSQL variable or a table column.")
        .at(at)
}

impl FunctionCall<'_, '_> {
    /// Rewrites the variables of a statement, and analyses it. `tree` is parsed from `text`. `analyse` gets a rewritten
    /// text with the types of its parameters, and may be called several times.
    ///
    /// Fails with 42702 if a name is both a variable and a column. The position of an error refers to `text`.
    pub(super) fn bind<T>(
        &self,
        text: &str,
        mut tree: Node,
        scope: plpgsql::Scope,
        mut analyse: impl FnMut(&str, &[u32]) -> Result<T>,
    ) -> Result<(T, VariableBinding, Edits)> {
        let (tokens, mut mentions) = (Tokens::new(text), NameReferences::default());
        mentions.walk(&mut tree);
        let mut candidates = self.variable_candidates(&tokens, &mentions, scope)?;
        let refuses = self.function.program.options.variable_conflict == VariableConflict::Error;
        let start = |candidate: &VariableCandidate| tokens.span(candidate.tokens.clone()).start;
        let is_variable = |(_, name): &&(i32, String)| self.function.program.lookup(scope, &[name.as_str()]).is_some();
        if let Some((at, name)) = mentions.arbiter_columns.iter().find(is_variable).filter(|_| refuses) {
            return Err(ambiguous_name_error(name, usize::try_from(*at).unwrap_or(0)));
        }
        // The conflict that may have caused an error. It is certain once the statement works with the variables.
        let mut suspected = None;
        loop {
            let (binding, edits) = self.parameter_edits(&tokens, &mentions, &candidates, scope);
            let types = Vec::from_iter(binding.parameters.iter().map(|parameter| parameter.oid));
            let attempt = analyse(edits.apply(text).as_deref().unwrap_or(text), &types)
                .map_err(|error| edits.map_error_position(error));
            if let Err(error) = &attempt
                && let Some(at) =
                    candidates.iter().position(|candidate| candidate.is_unknown_column_error(error, &tokens, &mentions))
            {
                if candidates[at].is_probe {
                    candidates.remove(at);
                } else {
                    candidates[at].parameter.clone()?;
                    candidates[at].is_replaced = true;
                }
                continue;
            }
            if candidates.iter().any(|candidate| candidate.is_probe) {
                for input in candidates.iter_mut().filter(|candidate| candidate.is_probe) {
                    (input.is_probe, input.is_replaced) = (false, !refuses);
                }
                continue;
            }
            let is_conflict = |candidate: &&VariableCandidate| {
                refuses && !candidate.is_replaced && !candidate.defers_to_column && candidate.parameter.is_ok()
            };
            let conflict = candidates
                .iter()
                .find(is_conflict)
                .map(|candidate| ambiguous_name_error(&candidate.names.join("."), start(candidate)));
            let error = match attempt {
                Ok(result) => return suspected.or(conflict).map_or(Ok((result, binding, edits)), Err),
                Err(error) => error,
            };
            if conflict.is_none() {
                return Err(error);
            }
            suspected = conflict;
            candidates.iter_mut().for_each(|candidate| {
                candidate.is_replaced |= !candidate.defers_to_column && candidate.parameter.is_ok()
            });
        }
    }

    /// Returns a system column of OLD or NEW, which is NULL if the trigger has no such row.
    #[cold]
    fn system_column(&self, variable: VariableId, name: &str) -> Result<Value> {
        let columns = self.system_columns.get(variable).filter(|_| !self.values[variable].is_null());
        columns.map_or(Ok(Value::Null), |columns| columns.get(name))
    }

    /// Describes a variable, or a field of it, as a parameter.
    fn parameter(&self, variable: VariableId, field: Option<&str>) -> Result<VariableParameter> {
        let Some(name) = field else {
            let ((oid, type_mod), collation) = (self.type_of(variable), self.function.collation_of(variable));
            return Ok(VariableParameter { variable, field: None, oid, type_mod, collation });
        };
        let (shape, at) = match self.field(variable, name) {
            Err(error) if error.state() == SqlState::UNDEFINED_COLUMN && SYSTEM_COLUMNS.contains(&name) => {
                let column_type = SystemColumns::type_of(name).filter(|_| variable < self.system_columns.len());
                let oid = column_type.ok_or_else(|| not_yet(&format!("{name} as a field of a record")))?;
                let field = Some((SYSTEM_FIELD, name.to_owned()));
                return Ok(VariableParameter { variable, field, oid, type_mod: -1, collation: 0 });
            }
            found => found?,
        };
        let (field, collation) = (&shape.fields[at], shape.collations.get(at).copied().unwrap_or(0));
        Ok(VariableParameter {
            variable,
            field: Some((at, name.to_owned())),
            oid: field.oid,
            type_mod: field.type_mod,
            collation,
        })
    }

    /// Finds the references that name a variable. Those that cannot be a column are marked as replaced.
    fn variable_candidates(
        &self,
        tokens: &Tokens<'_>,
        mentions: &NameReferences,
        scope: plpgsql::Scope,
    ) -> Result<Vec<VariableCandidate>> {
        let (program, mut candidates) = (&self.function.program, Vec::new());
        let (runtime, columns) = (self.frame.runtime(), std::cell::OnceCell::new());
        for (location, names) in mentions.references.iter().filter(|(at, _)| !mentions.output_keys.contains(*at)) {
            let Some(at) = tokens.token_index(*location) else { continue };
            let (parts, is_numbered) =
                (Vec::from_iter(names.iter().map(String::as_str)), tokens.word(at).starts_with('$'));
            let Some((variable, used)) = program.lookup(scope, &parts) else {
                if is_numbered {
                    let error =
                        Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter {}", parts[0]));
                    return Err(error.at(tokens.span(at..at + 1).start));
                }
                continue;
            };
            let parameter = match parts[used..] {
                [] | ["*"] => self.parameter(variable, None),
                [name] => self.parameter(variable, Some(name)),
                _ => continue,
            };
            let is_column = || {
                let column_names: &Option<BTreeSet<String>> =
                    columns.get_or_init(|| mentions.visible_columns(&*runtime));
                parts.len() == 1 && column_names.as_ref().is_none_or(|column_names| column_names.contains(parts[0]))
            };
            let is_probe = mentions.group_keys.contains(location);
            if is_probe && (program.options.variable_conflict == VariableConflict::UseColumn || !is_column()) {
                continue;
            }
            let yields = mentions.possible_output_keys.contains(location);
            let asks = !is_numbered && program.options.variable_conflict != VariableConflict::UseVariable;
            let is_relation = mentions.qualifiers.contains(parts[0]) || mentions.returned_rows.contains(location);
            let is_replaced = !(yields || is_probe || asks && (is_relation || is_column()));
            if is_replaced {
                parameter.clone()?;
            }
            candidates.push(VariableCandidate {
                tokens: at..at + 2 * parts.len() - 1,
                names: names.clone(),
                parameter,
                is_expanded: mentions.expanded_stars.contains(location),
                is_replaced,
                defers_to_column: yields,
                is_probe,
            });
        }
        Ok(candidates)
    }

    /// Returns the edits that turn the replaced candidates into parameters. Output columns keep their names.
    fn parameter_edits(
        &self,
        tokens: &Tokens<'_>,
        mentions: &NameReferences,
        candidates: &[VariableCandidate],
        scope: plpgsql::Scope,
    ) -> (VariableBinding, Edits) {
        let (program, mut binding, mut edits) = (&self.function.program, VariableBinding::default(), Edits::default());
        let view = self.frame.view();
        let replaced = || candidates.iter().filter(|candidate| candidate.is_replaced);
        for candidate in replaced() {
            let Ok(parameter) = &candidate.parameter else { continue };
            let number =
                1 + binding.parameters.iter().position(|candidate| candidate == parameter).unwrap_or_else(|| {
                    binding.parameters.push(parameter.clone());
                    binding.parameters.len() - 1
                });
            if program.variables[parameter.variable].data_type.class != TypeClass::Scalar
                && parameter.field.is_none()
                && binding.shapes.iter().all(|shape| shape.0 != parameter.variable)
            {
                binding.shapes.push((parameter.variable, self.shapes[parameter.variable].clone()));
            }
            let collation = parameter.collation;
            let of_type = view.names.type_collation(parameter.oid).filter(|_| collation != 0 && !mentions.is_call);
            let text = match of_type {
                Some(type_collation) if type_collation.oid != collation => {
                    format!(" (pg_catalog.{MARKER}(${number}, '{collation}')) ")
                }
                _ if candidate.is_expanded => format!(" ${number}.* "),
                _ => format!(" ${number} "),
            };
            edits.replace(tokens.span(candidate.tokens.clone()), text);
        }
        for probe in candidates.iter().filter(|candidate| candidate.is_probe) {
            edits.insert_after(tokens, probe.tokens.end - 1, " IS NULL ".to_owned());
        }
        for (location, name) in &mentions.unaliased_targets {
            let Some(start) = tokens.token_index(*location) else { continue };
            let mut namesakes =
                replaced().filter(|candidate| candidate.tokens.start >= start && candidate.names.last() == Some(name));
            if let Some(first) = namesakes.next()
                && let end = tokens.target_end(start)
                && first.tokens.start < end
            {
                edits.insert_after(tokens, end - 1, format!(" AS {} ", quoted(name)));
            }
        }
        if let Some(name) = &mentions.cursor
            && let Some((id, _)) = program.lookup(scope, &[name.as_str()])
            && let (oid::REFCURSOR, Value::Text(cursor)) = (self.type_of(id).0, &self.values[id])
            && let Some(at) = (0..tokens.all.len())
                .find(|at| tokens.is_any_of(*at, &["current"]) && tokens.is_any_of(at + 1, &["of"]))
        {
            edits.replace(tokens.span(at + 2..at + 3), format!(" {} ", quoted(cursor)));
            binding.cursor = Some((id, self.values[id].clone()));
        }
        (binding, edits)
    }
}
