//! Prepares expressions for `pg_get_viewdef` and similar functions, so that a dump keeps its meaning when restored.
//!
//! The rupg library writes every operator unqualified, but `pg_dump` restores with an empty search path, where `=`
//! compares `citext` as `text`. So each operator that its name alone would not find is replaced by a stand-in
//! operator named `OPERATOR(schema.name)`. Every stored definition is printed through [`DeparsePreparer`].

use std::borrow::Cow;

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query, SortGroup, node};
use rupg_catalog::{Catalog, NewTrigger, Operator, Trigger};
use rupg_common::Result;
use rupg_pgcatalog::builtin;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::types,
    extensions::{base_type, object_names},
    oids,
    oids::{MAX_OBJECTS, OWNER, PG_CATALOG, PUBLIC},
    parse::walk::visit_mut,
    runtime::Runtime,
};

/// Ends the name of a stand-in operator for ANY or ALL. No name or constant of a statement can contain it.
const LIST: char = '\0';

/// Prepares one definition for deparsing, by replacing operators outside the search path with stand-in operators named
/// `OPERATOR(schema.name)`.
pub(crate) struct DeparsePreparer<'a> {
    names: &'a AnalyzerCatalog,
    /// The search path.
    schemas: &'a [String],
    /// The names of the dummy operators created so far, in oid order. Each is literally named `OPERATOR(schema.name)`,
    /// so that the deparser prints the real operator with its schema.
    placeholder_operators: Vec<String>,
}

/// Returns the oid of the dummy operator `OPERATOR(schema.name)` with the index `place`. These oids come from a
/// reserved range that no real object uses.
fn placeholder_oid(place: usize) -> u32 {
    oids::object_oid_range(MAX_OBJECTS - 3).start + place as u32
}

impl<'a> DeparsePreparer<'a> {
    pub(crate) fn new(names: &'a AnalyzerCatalog, schemas: &'a [String]) -> Self {
        types::install_catalog_types(names);
        DeparsePreparer { names, schemas, placeholder_operators: Vec::new() }
    }

    /// Returns true if the catalog has user-defined operators or extension types. Only then do expressions need
    /// adjusting before the rupg library deparses them.
    pub(crate) fn is_needed(&self) -> bool {
        let catalog = self.names.catalog();
        catalog.operators().next().is_some() || base_type::installed_types(catalog).next().is_some()
    }

    /// Adjusts the query of a view so that the rupg library deparses it correctly.
    pub(crate) fn prepare_query(&mut self, query: &mut Query) {
        base_type::retype(query, self.names.catalog(), None);
        visit_mut(query, &mut |query| {
            query.exprs_mut().into_iter().for_each(|expr| self.qualify_operators(expr));
            let windows = query.windows.iter_mut().flat_map(|window| &mut window.order);
            query.sort.iter_mut().chain(windows).for_each(|key| self.qualify_sort_key(key));
        });
    }

    /// Prepares an expression for deparsing: restores its `citext` types, and schema-qualifies the operators that are
    /// not on the search path. `stored` and the result are a serialized expression tree, or a list of them.
    pub(crate) fn prepare_stored(&mut self, stored: &str) -> Result<String> {
        if !self.is_needed() {
            return Ok(stored.to_owned());
        }
        match node::read(stored) {
            Ok(expr) => node::write(&self.prepare_expr(expr)),
            Err(_) => self.prepare_stored_list(stored),
        }
    }

    fn prepare_stored_list(&mut self, stored: &str) -> Result<String> {
        node::write_list(&Vec::from_iter(node::read_list(stored)?.into_iter().map(|expr| self.prepare_expr(expr))))
    }

    fn prepare_expr(&mut self, mut expr: Expr) -> Expr {
        base_type::retype_expr(&mut expr);
        self.qualify_operators(&mut expr);
        expr
    }

    /// Returns the catalog to deparse with. Its stored expressions call dummy operators named `OPERATOR(schema.name)`
    /// in place of operators outside the search path, so that those are printed with their schemas.
    pub(crate) fn finish(mut self) -> Result<Cow<'a, AnalyzerCatalog>> {
        if !self.is_needed() {
            return Ok(Cow::Borrowed(self.names));
        }
        let (mut names, mut catalog) = (self.names.clone(), Catalog::clone(self.names.catalog()));
        catalog.change_stored_exprs(&mut |stored, _| Ok(self.prepare_stored(stored).ok()))?;
        for trigger in self.names.catalog().triggers() {
            let Some(condition) = &trigger.qual else { continue };
            set_condition(&mut catalog, trigger.clone(), self.prepare_stored(condition)?)?;
        }
        for table in self.names.catalog().relations() {
            let Some(mut key) = table.partition_key.clone() else { continue };
            key.exprs = key.exprs.map(|stored| self.prepare_stored(&stored)).transpose()?;
            catalog.set_partition_key(table.oid, key)?;
        }
        for function in self.names.catalog().functions().filter(|function| function.argdefaults.is_some()) {
            let defaults =
                function.argdefaults.as_deref().map(|stored| self.prepare_stored_list(stored)).transpose()?;
            catalog.alter_function(function.oid, |function| function.argdefaults = defaults)?;
        }
        for statistics in self.names.catalog().stat_exts() {
            let exprs = statistics.exprs.as_deref().map(|stored| self.prepare_stored_list(stored)).transpose()?;
            catalog.alter_stat_ext(statistics.oid, |statistics| statistics.exprs = exprs);
        }
        for (place, name) in self.placeholder_operators.iter().enumerate() {
            catalog.set_next_oid(placeholder_oid(place));
            catalog.create_operator(Operator::shell(name, PUBLIC, OWNER, 0, 0));
        }
        names.set_catalog(catalog);
        Ok(Cow::Owned(names))
    }

    fn qualify_operators(&mut self, expr: &mut Expr) {
        expr.each_mut(0, &mut |expr, depth| {
            match &mut expr.kind {
                _ if depth > 0 => return true,
                // The analyser applies an extension type's modifier in a second cast. PostgreSQL shows only one.
                ExprKind::Relabel(cast, _) if cast.ty == expr.ty && base_type::find_by_oid(cast.ty).is_some() => {
                    if let ExprKind::CoerceViaIo(operand, _) = &cast.kind {
                        *cast = operand.clone();
                    }
                }
                ExprKind::Func(Func { oid, args, form: FuncForm::Operator(operator), .. }) => {
                    let is_made = self.names.catalog().operator(*operator).is_some();
                    let signature = extension_type_operator(*oid, args)
                        .filter(|_| !is_made)
                        .or_else(|| OperatorSignature::from_oid(*operator));
                    if let Some(name) = signature.and_then(|signature| self.qualified_operator(signature)) {
                        *operator = self.add_placeholder(name);
                    }
                }
                ExprKind::Agg(call) => call.order.iter_mut().for_each(|key| self.qualify_sort_key(key)),
                // The rupg library would write `???` for a user-defined type in a `regoperator`.
                ExprKind::Const(value) if object_names::value_has_reg_oids(expr.ty, value) => {
                    let session_snapshot =
                        SessionSnapshot { schemas: self.schemas.to_vec(), ..SessionSnapshot::default() };
                    let runtime = Runtime::for_output(&session_snapshot, self.names);
                    *value = object_names::to_printable(expr.ty, value, &runtime).into_owned();
                }
                ExprKind::ScalarArrayOp { func, any, args } => {
                    if let Some(name) = self.array_operator(*func, args) {
                        let operator =
                            self.add_placeholder(format!("{name} {}{LIST}", if *any { "ANY" } else { "ALL" }));
                        // The array in `ANY (…)` or `ALL (…)` needs parentheses, but the deparser would not print them.
                        // So wrap the array in `COALESCE(…)`; `strip_coalesce_markers` later removes the word COALESCE
                        // from the text.
                        let (mut args, form) = (std::mem::take(args), FuncForm::Operator(operator));
                        args[1].kind = ExprKind::Coalesce(vec![args[1].clone()]);
                        expr.kind = ExprKind::Func(Func { oid: *func, args, form, variadic: false, retset: false });
                    }
                }
                _ => {}
            }
            false
        });
    }

    /// Qualifies the operator of ORDER BY … USING, if it is a user's.
    fn qualify_sort_key(&mut self, key: &mut SortGroup) {
        let signature =
            self.names.catalog().operator(key.operator).and_then(|operator| OperatorSignature::from_oid(operator.oid));
        if let Some(name) = signature.and_then(|signature| self.qualified_operator(signature)) {
            key.operator = self.add_placeholder(name);
        }
    }

    /// Returns the text of the operator in `x op ANY (array)`, whose node has only the operator's `function`. Returns
    /// `None` if the rupg library, which knows only the built-in operators, prints it correctly.
    fn array_operator(&self, function: u32, args: &[Expr]) -> Option<String> {
        let built_in =
            || OperatorSignature::from_oid(builtin::operators().iter().find(|row| row.code == function)?.oid);
        if let Some(signature) = extension_type_operator(function, args).or_else(built_in) {
            return self.qualified_operator(signature);
        }
        let signature =
            OperatorSignature::from_oid(self.names.catalog().operators().find(|row| row.code == function)?.oid)?;
        Some(self.qualified_operator(signature).unwrap_or_else(|| signature.name.to_owned()))
    }

    /// Returns `OPERATOR(schema.name)`, or `None` if the name alone finds the operator under the search path.
    fn qualified_operator(&self, signature: OperatorSignature) -> Option<String> {
        let catalog = self.names.catalog();
        let name_of = |namespace: u32| match namespace {
            PUBLIC => Some("public"),
            PG_CATALOG => Some("pg_catalog"),
            _ => catalog.schema(namespace).map(|schema| schema.name.as_str()),
        };
        // A search path that does not list `pg_catalog` begins with it.
        let rank = |namespace: u32| {
            let listed = self.schemas.iter().position(|searched| Some(searched.as_str()) == name_of(namespace));
            listed.map(|at| at + 1).or((namespace == PG_CATALOG).then_some(0))
        };
        let is_hidden = |place: usize| {
            let mut rivals =
                builtin::operators_named(signature.name).filter(|row| (row.left, row.right) == signature.operand_types);
            rivals.any(|row| rank(row.namespace).is_some_and(|other| other < place))
        };
        let schema = name_of(signature.namespace).filter(|_| rank(signature.namespace).is_none_or(is_hidden))?;
        Some(format!("OPERATOR({}.{})", rupg_func::quote_identifier(schema), signature.name))
    }

    /// Returns the oid of a stand-in operator that deparses as `name`.
    fn add_placeholder(&mut self, name: String) -> u32 {
        let place = self
            .placeholder_operators
            .iter()
            .position(|operator| *operator == name)
            .unwrap_or(self.placeholder_operators.len());
        if place == self.placeholder_operators.len() {
            self.placeholder_operators.push(name);
        }
        placeholder_oid(place)
    }
}

/// What name lookup compares of an operator.
#[derive(Clone, Copy)]
struct OperatorSignature {
    namespace: u32,
    name: &'static str,
    operand_types: (u32, u32),
}

impl OperatorSignature {
    fn from_oid(operator: u32) -> Option<Self> {
        let row = builtin::operator_by_oid(operator)?;
        Some(OperatorSignature { namespace: row.namespace, name: row.name, operand_types: (row.left, row.right) })
    }
}

/// Replaces the WHEN condition of a trigger.
fn set_condition(catalog: &mut Catalog, trigger: Trigger, condition: String) -> Result<()> {
    let constraint = trigger.constraint != 0;
    // Replacing a constraint trigger would make it a plain one. So free its name, and create it again over the old
    // rows: first its constraint, then itself with the next oid.
    if constraint {
        let unused = format!("\0{}", trigger.oid);
        catalog.rename_trigger(trigger.oid, &unused)?;
        catalog.rename_constraint(trigger.constraint, &unused)?;
        catalog.set_next_oid(trigger.oid - 1);
    }
    let Trigger { name, relation, function, kind, args, columns, old_table, new_table, parent, enabled, .. } = trigger;
    let new = NewTrigger {
        name,
        relation,
        function,
        kind,
        args,
        columns,
        old_table,
        new_table,
        qual: Some(condition),
        constraint,
        constraint_relation: trigger.constraint_relation,
        deferrable: trigger.deferrable,
        deferred: trigger.deferred,
        parent,
        enabled,
    };
    catalog.create_trigger(new, true, &[]).map(drop)
}

/// Extension types such as `citext` have their own versions of some built-in operators. If this call uses one, as
/// decided by the left operand's type, returns that operator.
fn extension_type_operator(function: u32, args: &[Expr]) -> Option<OperatorSignature> {
    let (base, _) = base_type::find_through_domains(args.first()?.ty)?;
    let (namespace, name) = (builtin::type_by_oid(base)?.namespace, base_type::comparison_operator_name(function)?);
    Some(OperatorSignature { namespace, name, operand_types: (base, base) })
}

/// Removes the COALESCE keywords that were inserted only to make the deparser parenthesize an ANY or ALL list.
pub(crate) fn strip_coalesce_markers(text: &str) -> String {
    text.replace(&format!("{LIST} COALESCE("), " (")
}
