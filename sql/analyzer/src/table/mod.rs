//! The expressions in a table's definition: defaults, generated columns, checks, index keys, and partitioning.

mod partition_bound;
mod partition_constraint;
mod partition_key;

use std::sync::Arc;

use pg::{
    Error, Result, SqlState,
    ast::Node,
    catalog::{Catalog, Relation, Volatility},
    oid,
    oids::is_user_defined,
    pg_bail, pg_error,
    tree::{Expr, ExprKind},
};

pub use self::{
    partition_bound::{bound_text, read_bound},
    partition_constraint::ConstraintBuilder,
};
pub use crate::resolve::text_cast::type_cast_to_text;
use crate::{Analyzer, Coercion, ExpressionScope, Place, syntax::error_at};

/// The names of the system columns, by their number from −1 downwards.
pub(crate) const SYSTEM_COLUMNS: [&str; 6] = ["ctid", "xmin", "cmin", "xmax", "cmax", "tableoid"];
/// The number of the system column `tableoid`.
const TABLE_OID: i16 = -6;

/// The column that gets the value of an expression.
#[derive(Clone, Copy, Debug)]
pub struct AssignedColumn<'a> {
    /// The column's name, for errors.
    pub name: &'a str,
    /// The oid of its type.
    pub ty: u32,
    /// Its type modifier.
    pub typmod: i32,
}

/// Returns the first column reference in an expression whose number passes `test`, with its position in the text.
pub(crate) fn find_column(expr: &Expr, test: impl Fn(i16) -> bool) -> Option<(i16, Option<usize>)> {
    expr.find(0, &mut |part, _| part.as_var().filter(|var| test(var.attnum)).map(|var| (var.attnum, part.location)))
}

/// Returns the name of the first system column other than `tableoid` that an expression reads, with its position.
fn find_system_column(expr: &Expr) -> Option<(&'static str, Option<usize>)> {
    let (number, at) = find_column(expr, |number| number < 0 && number != TABLE_OID)?;
    Some((SYSTEM_COLUMNS.get(usize::from(number.unsigned_abs()) - 1)?, at))
}

/// Returns the oid of the function that a node calls itself.
pub fn called_function(expr: &Expr) -> Option<u32> {
    match &expr.kind {
        ExprKind::Func(call) => Some(call.oid),
        ExprKind::ScalarArrayOp { func, .. } => Some(*func),
        ExprKind::NullIf { equal, .. } | ExprKind::Distinct { equal, .. } => Some(*equal),
        _ => None,
    }
}

/// The hint for a new relation that has the name of a type.
pub const ROW_TYPE_HINT: &str = "A relation has an associated type of the same name, so you must use a name that doesn't conflict \
                                 with any existing type.";

/// Returns the greatest declared volatility of all that an expression calls, as it is written. Default arguments count,
/// and so do the input and output functions of a cast through text.
pub fn volatility(catalog: &dyn Catalog, expr: &Expr) -> Result<Volatility> {
    let declared = |function: u32| catalog.function(function).map_or(Volatility::Immutable, |row| row.volatility);
    let functions = |ty: u32| catalog.type_of(catalog.base_type(ty, -1).0).map(|row| row.functions).unwrap_or_default();
    let function = called_function(expr).and_then(|oid| catalog.function(oid));
    let mut greatest = match (&expr.kind, &function) {
        // These operators stand for a cast to `text` and a concatenation.
        (ExprKind::Func(call), Some(row)) if matches!(row.name.as_str(), "textanycat" | "anytextcat") => {
            call.args.iter().map(|operand| declared(functions(operand.ty).output)).fold(Volatility::Immutable, Ord::max)
        }
        (_, Some(row)) => row.volatility,
        (ExprKind::CoerceViaIo(operand, _), _) => {
            declared(functions(operand.ty).output).max(declared(functions(expr.ty).input))
        }
        (ExprKind::SqlValue(_), _) => Volatility::Stable,
        _ if pg::eval::is_mutable_json(expr) => Volatility::Stable,
        _ => Volatility::Immutable,
    };

    if let (ExprKind::Func(call), Some(row)) = (&expr.kind, &function)
        && let Some(missing @ 1..) = row.input_types.len().checked_sub(call.args.len())
    {
        let is_named = call.args.iter().any(|argument| matches!(argument.kind, ExprKind::NamedArg(_)));
        for default in catalog.default_arguments(row)?.iter().rev().take(if is_named { usize::MAX } else { missing }) {
            greatest = greatest.max(match pg::tree::behaviour(default).0 {
                pg::tree::Volatility::Immutable => Volatility::Immutable,
                pg::tree::Volatility::Stable => Volatility::Stable,
                pg::tree::Volatility::Volatile => Volatility::Volatile,
            });
        }
    }

    expr.children().into_iter().try_fold(greatest, |greatest, child| Ok(greatest.max(volatility(catalog, child)?)))
}

impl Analyzer<'_> {
    /// Analyses an expression over the row of a table, with the checks of its `place`. With a `column`, the value is
    /// cast as by assignment, or else the analysis fails with 42804.
    pub fn table_expression(
        &mut self,
        table: &Arc<Relation>,
        node: &Node,
        place: Place,
        column: Option<AssignedColumn<'_>>,
    ) -> Result<Expr> {
        let generated = column.filter(|_| place == Place::GeneratedColumn).map(|column| column.name);
        if let Some(narrow) = crate::narrow::NarrowTable::new(table, node, generated)
            && let Ok(expr) = self.expression_over(&narrow.table, node, place, column)
        {
            return Ok(narrow.widen(expr));
        }

        // An error's hint may name any column.
        self.expression_over(table, node, place, column)
    }

    fn expression_over(
        &mut self,
        table: &Arc<Relation>,
        node: &Node,
        place: Place,
        column: Option<AssignedColumn<'_>>,
    ) -> Result<Expr> {
        let expr = self.standalone(node, place, ExpressionScope::Table(table), None)?;
        if let (Place::Check, Some((name, at))) = (place, find_system_column(&expr)) {
            let message = format!("system column \"{name}\" reference in check constraint is invalid");
            return Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, at));
        }
        if place == Place::GeneratedColumn {
            self.check_generation(table, &expr, column.map_or("", |column| column.name))?;
        }

        let Some(AssignedColumn { name, ty, typmod }) = column else { return Ok(expr) };
        let from = expr.ty;
        let Some(mut assigned) = self.coerce(expr, ty, typmod, Coercion::Assignment, None)? else {
            let to = self.type_text(ty);
            let from = self.type_text(from);
            let message = format!("column \"{name}\" is of type {to} but default expression is of type {from}");
            return Err(Error::new(SqlState::DATATYPE_MISMATCH, message)
                .with_hint("You will need to rewrite or cast the expression."));
        };

        if place == Place::GeneratedColumn {
            self.check_immutable_generation(&assigned)?;
        }
        self.assign_collations(&mut assigned)?;
        Ok(assigned)
    }

    /// Checks the expression of the generated column `name`.
    fn check_generation(&self, table: &Relation, expr: &Expr, name: &str) -> Result<()> {
        let invalid = |message: String, at| error_at(SqlState::INVALID_OBJECT_DEFINITION, message, at);
        if let Some((name, at)) = find_system_column(expr) {
            let message = format!("cannot use system column \"{name}\" in column generation expression");
            return Err(error_at(SqlState::INVALID_COLUMN_REFERENCE, message, at));
        }

        let is_generated = |number| number == 0 || table.column(number).is_some_and(|read| read.generated.is_some());
        if let Some((number, at)) = find_column(expr, is_generated) {
            return Err(match table.column(number) {
                Some(read) => invalid(
                    format!("cannot use generated column \"{}\" in column generation expression", read.name),
                    at,
                )
                .with_detail("A generated column cannot reference another generated column."),
                None => invalid("cannot use whole-row variable in column generation expression".to_owned(), at)
                    .with_detail("This would cause the generated column to depend on its own value."),
            });
        }

        self.check_immutable_generation(expr)?;
        let Some((_, column)) = table.column_named(name).filter(|(_, column)| column.is_virtual) else { return Ok(()) };
        let refusal = |message: String, kind: &str, at| {
            let detail =
                format!("Virtual generated columns that make use of user-defined {kind}s are not yet supported.");
            error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at).with_detail(detail)
        };
        if self.type_row(column.ty)?.domain().is_some() {
            pg_bail!(FEATURE_NOT_SUPPORTED, "virtual generated column \"{name}\" cannot have a domain type");
        }
        if is_user_defined(column.ty) {
            return Err(refusal(
                format!("virtual generated column \"{name}\" cannot have a user-defined type"),
                "type",
                None,
            ));
        }

        let of_user = expr.find(0, &mut |part, _| match called_function(part).filter(|oid| is_user_defined(*oid)) {
            Some(_) => Some(("function", part.place())),
            None => is_user_defined(part.ty).then(|| ("type", part.place())),
        });
        let Some((kind, at)) = of_user else { return Ok(()) };
        Err(refusal(format!("generation expression uses user-defined {kind}"), kind, at))
    }

    fn check_immutable_generation(&self, expr: &Expr) -> Result<()> {
        if expr.ty == oid::UNKNOWN || volatility(&**self.catalog, expr)? == Volatility::Immutable {
            Ok(())
        } else {
            Err(pg_error!(INVALID_OBJECT_DEFINITION, "generation expression is not immutable"))
        }
    }
}

/// Returns the name that an output column with a stored expression would have; `None` for `?column?`.
pub fn column_name(expression: &str) -> Option<String> {
    crate::query::figure_name(&pg::binding::TextKind::Expression.parse(expression).ok()?.pop()?)
}
