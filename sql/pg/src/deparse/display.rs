//! Prepares expressions for `pg_get_viewdef` and similar functions, so that a dump keeps its meaning when restored.
//!
//! The rupg library writes every operator unqualified, but `pg_dump` restores with an empty search path, where `=`
//! compares `citext` as `text`. So each operator outside the search path is replaced by a stand-in operator named
//! `OPERATOR(schema.name)`.

use std::borrow::Cow;

use rupg_analyze::{Expr, ExprKind, Func, FuncForm, Query, node};
use rupg_catalog::{Catalog, NewTrigger, Operator, Trigger};
use rupg_common::Result;
use rupg_pgcatalog::builtin;

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::types,
    extensions::{base_type, object_names},
    oids,
    oids::{MAX_OBJECTS, OWNER, PUBLIC},
    parse::walk::visit_mut,
    runtime::Runtime,
};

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
fn stand_in(place: usize) -> u32 {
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
        visit_mut(query, &mut |query| query.exprs_mut().into_iter().for_each(|expr| self.qualify(expr)));
    }

    /// Prepares an expression for deparsing: restores its `citext` types, and schema-qualifies the operators that are
    /// not on the search path. `stored` and the result are a serialized expression tree, or a list of them.
    pub(crate) fn stored(&mut self, stored: &str) -> Result<String> {
        if !self.is_needed() {
            return Ok(stored.to_owned());
        }
        let mut prepared = |mut expr| {
            base_type::retype_expression(&mut expr);
            self.qualify(&mut expr);
            expr
        };
        match node::read(stored) {
            Ok(expr) => node::write(&prepared(expr)),
            Err(_) => node::write_list(&node::read_list(stored)?.into_iter().map(prepared).collect::<Vec<_>>()),
        }
    }

    /// Returns the catalog to deparse with. Its stored expressions call dummy operators named `OPERATOR(schema.name)`
    /// in place of operators outside the search path, so that those are printed with their schemas.
    pub(crate) fn finish(mut self) -> Result<Cow<'a, AnalyzerCatalog>> {
        if !self.is_needed() {
            return Ok(Cow::Borrowed(self.names));
        }
        let (mut names, mut catalog) = (self.names.clone(), Catalog::clone(self.names.catalog()));
        catalog.change_stored_exprs(&mut |stored, _| Ok(self.stored(stored).ok()))?;
        for trigger in self.names.catalog().triggers().filter(|trigger| trigger.constraint == 0) {
            let Some(condition) = &trigger.qual else { continue };
            catalog.create_trigger(with_condition(trigger.clone(), self.stored(condition)?), true, &[])?;
        }
        for table in self.names.catalog().relations() {
            let Some(mut key) = table.partition_key.clone() else { continue };
            key.exprs = key.exprs.map(|stored| self.stored(&stored)).transpose()?;
            catalog.set_partition_key(table.oid, key)?;
        }
        for (place, name) in self.operators.iter().enumerate() {
            catalog.set_next_oid(stand_in(place));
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
                    let made = self.names.catalog().operator(*operator).map(|made| (made.namespace, &*made.name));
                    let own = made.or_else(|| of_base_type(*oid, args));
                    *operator = own.and_then(|own| self.qualified(own, "")).unwrap_or(*operator);
                }
                // The rupg library would write `???` for a user-defined type in a `regoperator`.
                ExprKind::Const(value) if object_names::occur_in(expr.ty, value) => {
                    let facts = SessionSnapshot { schemas: self.schemas.to_vec(), ..SessionSnapshot::default() };
                    let runtime = Runtime::for_output(&facts, self.names);
                    *value = object_names::printable(expr.ty, value, &runtime).into_owned();
                }
                ExprKind::ScalarArrayOp { func, any, args } => {
                    let behind = if *any { " ANY" } else { " ALL" };
                    if let Some(operator) = of_base_type(*func, args).and_then(|own| self.qualified(own, behind)) {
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

    /// Returns the oid of a stand-in operator that deparses as `OPERATOR(schema.name)`, or `None` if the operator's
    /// schema is on the search path.
    fn qualified(&mut self, (namespace, name): (u32, &str), behind: &str) -> Option<u32> {
        let schema = if namespace == PUBLIC { "public" } else { &self.names.catalog().schema(namespace)?.name };
        if self.schemas.iter().any(|searched| searched == schema) {
            return None;
        }
        let name = format!("OPERATOR({}.{name}){behind}", rupg_func::quote_identifier(schema));
        if !self.operators.contains(&name) {
            self.operators.push(name.clone());
        }
        self.operators.iter().position(|known| *known == name).map(stand_in)
    }
}

/// Returns a copy of a non-constraint trigger with a new WHEN condition.
fn with_condition(trigger: Trigger, condition: String) -> NewTrigger {
    let Trigger { name, relation, function, kind, args, columns, old_table, new_table, parent, enabled, .. } = trigger;
    NewTrigger {
        name,
        relation,
        function,
        kind,
        args,
        columns,
        old_table,
        new_table,
        qual: Some(condition),
        constraint: false,
        constraint_relation: 0,
        deferrable: false,
        deferred: false,
        parent,
        enabled,
    }
}

/// Extension types such as `citext` have their own versions of some built-in operators. If this call uses one, as
/// decided by the left operand's type, returns that operator's schema and name.
fn of_base_type(function: u32, args: &[Expr]) -> Option<(u32, &'static str)> {
    let (base, _) = base_type::below(args.first()?.ty)?;
    Some((builtin::type_by_oid(base)?.namespace, base_type::own_operator(function)?))
}

/// Removes the COALESCE keywords that were inserted only to make the deparser parenthesize an ANY or ALL list.
pub(crate) fn tidied(text: &str) -> String {
    text.replace(") ANY COALESCE(", ") ANY (").replace(") ALL COALESCE(", ") ALL (")
}
