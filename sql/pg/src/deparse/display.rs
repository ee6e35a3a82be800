//! Prepares expressions for `pg_get_viewdef` and similar functions, so that a dump keeps its meaning when restored.
//!
//! The rupg library writes every operator unqualified, but `pg_dump` restores with an empty search path, where `=`
//! compares `citext` as `text`. So each operator that its name alone would not find is replaced by a stand-in
//! operator named `OPERATOR(schema.name)`. Every stored definition is printed through [`Display`].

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
pub(crate) struct Display<'a> {
    names: &'a AnalyzerCatalog,
    /// The search path.
    schemas: &'a [String],
    /// The names of the dummy operators created so far, in oid order. Each is literally named `OPERATOR(schema.name)`,
    /// so that the deparser prints the real operator with its schema.
    operators: Vec<String>,
}

/// Returns the oid of the dummy operator `OPERATOR(schema.name)` with the index `place`. These oids come from a
/// reserved range that no real object uses.
fn stand_in_oid(place: usize) -> u32 {
    oids::of_object(MAX_OBJECTS - 3).start + place as u32
}

impl<'a> Display<'a> {
    pub(crate) fn new(names: &'a AnalyzerCatalog, schemas: &'a [String]) -> Self {
        types::use_names(names);
        Display { names, schemas, operators: Vec::new() }
    }

    /// Returns true if the catalog has user-defined operators or extension types. Only then do expressions need
    /// adjusting before the rupg library deparses them.
    pub(crate) fn is_needed(&self) -> bool {
        let catalog = self.names.catalog();
        catalog.operators().next().is_some() || base_type::installed(catalog).next().is_some()
    }

    /// Adjusts the query of a view so that the rupg library deparses it correctly.
    pub(crate) fn query(&mut self, query: &mut Query) {
        base_type::retype(query, self.names.catalog(), None);
        visit_mut(query, &mut |query| {
            query.exprs_mut().into_iter().for_each(|expr| self.qualify(expr));
            let windows = query.windows.iter_mut().flat_map(|window| &mut window.order);
            query.sort.iter_mut().chain(windows).for_each(|key| self.qualify_sort_key(key));
        });
    }

    /// Prepares an expression for deparsing: restores its `citext` types, and schema-qualifies the operators that are
    /// not on the search path. `stored` and the result are a serialized expression tree, or a list of them.
    pub(crate) fn stored(&mut self, stored: &str) -> Result<String> {
        if !self.is_needed() {
            return Ok(stored.to_owned());
        }
        match node::read(stored) {
            Ok(expr) => node::write(&self.prepared(expr)),
            Err(_) => self.stored_list(stored),
        }
    }

    fn stored_list(&mut self, stored: &str) -> Result<String> {
        node::write_list(&Vec::from_iter(node::read_list(stored)?.into_iter().map(|expr| self.prepared(expr))))
    }

    fn prepared(&mut self, mut expr: Expr) -> Expr {
        base_type::retype_expression(&mut expr);
        self.qualify(&mut expr);
        expr
    }

    /// Returns the catalog to deparse with. Its stored expressions call dummy operators named `OPERATOR(schema.name)`
    /// in place of operators outside the search path, so that those are printed with their schemas.
    pub(crate) fn finish(mut self) -> Result<Cow<'a, AnalyzerCatalog>> {
        if !self.is_needed() {
            return Ok(Cow::Borrowed(self.names));
        }
        let (mut names, mut catalog) = (self.names.clone(), Catalog::clone(self.names.catalog()));
        catalog.change_stored_exprs(&mut |stored, _| Ok(self.stored(stored).ok()))?;
        for trigger in self.names.catalog().triggers() {
            let Some(condition) = &trigger.qual else { continue };
            set_condition(&mut catalog, trigger.clone(), self.stored(condition)?)?;
        }
        for table in self.names.catalog().relations() {
            let Some(mut key) = table.partition_key.clone() else { continue };
            key.exprs = key.exprs.map(|stored| self.stored(&stored)).transpose()?;
            catalog.set_partition_key(table.oid, key)?;
        }
        for function in self.names.catalog().functions().filter(|function| function.argdefaults.is_some()) {
            let defaults = function.argdefaults.as_deref().map(|stored| self.stored_list(stored)).transpose()?;
            catalog.alter_function(function.oid, |function| function.argdefaults = defaults)?;
        }
        for statistics in self.names.catalog().stat_exts() {
            let exprs = statistics.exprs.as_deref().map(|stored| self.stored_list(stored)).transpose()?;
            catalog.alter_stat_ext(statistics.oid, |statistics| statistics.exprs = exprs);
        }
        for (place, name) in self.operators.iter().enumerate() {
            catalog.set_next_oid(stand_in_oid(place));
            catalog.create_operator(Operator::shell(name, PUBLIC, OWNER, 0, 0));
        }
        names.set_catalog(catalog);
        Ok(Cow::Owned(names))
    }

    fn qualify(&mut self, expr: &mut Expr) {
        expr.each_mut(0, &mut |expr, depth| {
            match &mut expr.kind {
                _ if depth > 0 => return true,
                // The analyser applies an extension type's modifier in a second cast. PostgreSQL shows only one.
                ExprKind::Relabel(cast, _) if cast.ty == expr.ty && base_type::exactly(cast.ty).is_some() => {
                    if let ExprKind::CoerceViaIo(operand, _) = &cast.kind {
                        *cast = operand.clone();
                    }
                }
                ExprKind::Func(Func { oid, args, form: FuncForm::Operator(operator), .. }) => {
                    let is_made = self.names.catalog().operator(*operator).is_some();
                    let signature = of_base_type(*oid, args).filter(|_| !is_made).or_else(|| Signature::of(*operator));
                    if let Some(name) = signature.and_then(|signature| self.qualified(signature)) {
                        *operator = self.stand_in(name);
                    }
                }
                ExprKind::Agg(call) => call.order.iter_mut().for_each(|key| self.qualify_sort_key(key)),
                // The rupg library would write `???` for a user-defined type in a `regoperator`.
                ExprKind::Const(value) if object_names::occur_in(expr.ty, value) => {
                    let session_snapshot =
                        SessionSnapshot { schemas: self.schemas.to_vec(), ..SessionSnapshot::default() };
                    let runtime = Runtime::for_output(&session_snapshot, self.names);
                    *value = object_names::printable(expr.ty, value, &runtime).into_owned();
                }
                ExprKind::ScalarArrayOp { func, any, args } => {
                    if let Some(name) = self.array_operator(*func, args) {
                        let operator = self.stand_in(format!("{name} {}{LIST}", if *any { "ANY" } else { "ALL" }));
                        // The array in `ANY (…)` or `ALL (…)` needs parentheses, but the deparser would not print them.
                        // So wrap the array in `COALESCE(…)`; `tidied` later removes the word COALESCE from the text.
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
        let signature = self.names.catalog().operator(key.operator).and_then(|operator| Signature::of(operator.oid));
        if let Some(name) = signature.and_then(|signature| self.qualified(signature)) {
            key.operator = self.stand_in(name);
        }
    }

    /// Returns the text of the operator in `x op ANY (array)`, whose node has only the operator's `function`. Returns
    /// `None` if the rupg library, which knows only the built-in operators, prints it correctly.
    fn array_operator(&self, function: u32, args: &[Expr]) -> Option<String> {
        let built_in = || Signature::of(builtin::operators().iter().find(|row| row.code == function)?.oid);
        if let Some(signature) = of_base_type(function, args).or_else(built_in) {
            return self.qualified(signature);
        }
        let signature = Signature::of(self.names.catalog().operators().find(|row| row.code == function)?.oid)?;
        Some(self.qualified(signature).unwrap_or_else(|| signature.name.to_owned()))
    }

    /// Returns `OPERATOR(schema.name)`, or `None` if the name alone finds the operator under the search path.
    fn qualified(&self, signature: Signature) -> Option<String> {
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
                builtin::operators_named(signature.name).filter(|row| (row.left, row.right) == signature.operands);
            rivals.any(|row| rank(row.namespace).is_some_and(|other| other < place))
        };
        let schema = name_of(signature.namespace).filter(|_| rank(signature.namespace).is_none_or(is_hidden))?;
        Some(format!("OPERATOR({}.{})", rupg_func::quote_identifier(schema), signature.name))
    }

    /// Returns the oid of a stand-in operator that deparses as `name`.
    fn stand_in(&mut self, name: String) -> u32 {
        let place = self.operators.iter().position(|operator| *operator == name).unwrap_or(self.operators.len());
        if place == self.operators.len() {
            self.operators.push(name);
        }
        stand_in_oid(place)
    }
}

/// What name lookup compares of an operator.
#[derive(Clone, Copy)]
struct Signature {
    namespace: u32,
    name: &'static str,
    operands: (u32, u32),
}

impl Signature {
    fn of(operator: u32) -> Option<Self> {
        let row = builtin::operator_by_oid(operator)?;
        Some(Signature { namespace: row.namespace, name: row.name, operands: (row.left, row.right) })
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
fn of_base_type(function: u32, args: &[Expr]) -> Option<Signature> {
    let (base, _) = base_type::below(args.first()?.ty)?;
    let (namespace, name) = (builtin::type_by_oid(base)?.namespace, base_type::own_operator(function)?);
    Some(Signature { namespace, name, operands: (base, base) })
}

/// Removes the COALESCE keywords that were inserted only to make the deparser parenthesize an ANY or ALL list.
pub(crate) fn tidied(text: &str) -> String {
    text.replace(&format!("{LIST} COALESCE("), " (")
}
