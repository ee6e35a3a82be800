//! Compiles select lists and RETURNING lists over the rows of one table. Pure logic, without I/O.

use catalog::{TableDescriptor, error::SqlResult, types::Datum};
use scalar::{CompileError, Compiler, Env, Scalar};
use sqlparser::ast::{Expr, SelectItem, SelectItemQualifiedWildcardKind, UnaryOperator};
use syntax::identifier::folded;

use crate::field::Field;

/// PostgreSQL's name for an expression without a better one.
const UNNAMED_COLUMN: &str = "?column?";

/// A compiled select list.
#[derive(Clone, Debug)]
pub struct Projection {
    /// The result columns.
    pub fields: Vec<Field>,
    output_exprs: Vec<Scalar>,
}

impl Projection {
    /// Compiles a select list over the compiler's table.
    pub fn compile(
        compiler: &mut Compiler<'_>,
        table: &TableDescriptor,
        items: &[SelectItem],
    ) -> Result<Self, CompileError> {
        let mut projection = Projection { fields: Vec::new(), output_exprs: Vec::new() };
        for item in items {
            match item {
                SelectItem::UnnamedExpr(expr) => {
                    projection.push_column(compiler, table, expr, default_column_name(expr)?)?
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    projection.push_column(compiler, table, expr, folded(alias))?
                }
                SelectItem::Wildcard(options) if options.opt_exclude.is_none() && options.opt_rename.is_none() => {
                    projection.push_all_columns(table);
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _)
                    if name.0.len() == 1 =>
                {
                    // For `name.*`, check that `name` refers to the table by compiling a reference to `name.<first
                    // column>`.
                    let qualifier = name.0[0].as_ident().ok_or(CompileError::Unknown)?.clone();
                    let first = table.columns.iter().find(|column| !column.hidden).ok_or(CompileError::Unknown)?;
                    let column = sqlparser::ast::Ident::with_quote('"', first.name.clone());
                    compiler.expr(&Expr::CompoundIdentifier(vec![qualifier, column]))?;
                    projection.push_all_columns(table);
                }
                _ => return Err(CompileError::Unknown),
            }
        }
        Ok(projection)
    }

    /// Compiles `expr`, and appends it as the result column `name`.
    fn push_column(
        &mut self,
        compiler: &mut Compiler<'_>,
        table: &TableDescriptor,
        expr: &Expr,
        name: String,
    ) -> Result<(), CompileError> {
        let typed = compiler.result(expr)?;
        if let Scalar::Column(at) = typed.scalar {
            self.fields.push(column_field(table, at, name));
        } else {
            self.fields.push(Field::computed(name, typed.column_type));
        }
        self.output_exprs.push(typed.scalar);
        Ok(())
    }

    fn push_all_columns(&mut self, table: &TableDescriptor) {
        for (at, column) in table.visible() {
            self.fields.push(column_field(table, at, column.name.clone()));
            self.output_exprs.push(Scalar::Column(at));
        }
    }

    /// Marks the columns of the table that are read.
    pub fn mark_columns(&self, needed_columns: &mut [bool]) {
        for scalar in &self.output_exprs {
            mark(scalar, needed_columns);
        }
    }

    /// Returns the selected columns' positions in the table. Returns `None` unless the select list consists only of
    /// plain columns and names them in the table's order.
    pub fn plain_columns(&self) -> Option<impl Iterator<Item = usize>> {
        let column = |scalar: &Scalar| if let Scalar::Column(at) = scalar { Some(*at) } else { None };
        let columns = self.output_exprs.iter().map(column);
        let are_plain = columns.clone().all(|at| at.is_some());
        let are_in_table_order = are_plain && columns.clone().is_sorted_by(|one, next| one < next);
        are_in_table_order.then(|| columns.flatten())
    }

    /// The same as [`Projection::eval`] for a row that is not needed afterwards. Plain columns are moved, not copied.
    pub fn consume(&self, row: &mut [Datum], env: &Env<'_>, out: &mut Vec<Datum>) -> SqlResult<()> {
        let Some(columns) = self.plain_columns() else { return self.eval(&Env { row, ..*env }, out) };
        out.extend(columns.map(|at| std::mem::take(&mut row[at])));
        Ok(())
    }

    /// Evaluates the select list for the row in `env`, and appends the values to `out`.
    pub fn eval(&self, env: &Env<'_>, out: &mut Vec<Datum>) -> SqlResult<()> {
        for scalar in &self.output_exprs {
            out.push(scalar.eval(env)?);
        }
        Ok(())
    }
}

/// Marks the columns that an expression reads.
pub fn mark(scalar: &Scalar, needed_columns: &mut [bool]) {
    scalar.any(&mut |part| {
        match part {
            Scalar::Column(at) => needed_columns[*at] = true,
            Scalar::General(expression) => {
                for at in expression.columns() {
                    needed_columns[at] = true;
                }
            }
            _ => {}
        }
        // `any` stops at the first `true`, and all parts must be visited.
        false
    });
}

/// Returns the result column description (for RowDescription) of a table's column.
pub fn column_field(table: &TableDescriptor, at: usize, name: String) -> Field {
    let column = &table.columns[at];
    Field {
        name,
        table_oid: table.id,
        column_id: i16::try_from(column.id).unwrap_or(0),
        column_type: column.column_type,
        format: catalog::types::Format::Text,
    }
}

/// Returns the column name that PostgreSQL gives to an expression without an alias. Fails with `CompileError::Unknown`
/// except in simple cases.
fn default_column_name(expr: &Expr) -> Result<String, CompileError> {
    Ok(match expr {
        Expr::Identifier(name) => folded(name),
        Expr::CompoundIdentifier(parts) => parts.last().map(folded).unwrap_or_default(),
        Expr::Nested(inner) => default_column_name(inner)?,
        Expr::BinaryOp { .. } | Expr::IsNull(_) | Expr::IsNotNull(_) => UNNAMED_COLUMN.to_owned(),
        Expr::Value(value) if !matches!(value.value, sqlparser::ast::Value::Boolean(_)) => UNNAMED_COLUMN.to_owned(),
        Expr::UnaryOp { op: UnaryOperator::Minus | UnaryOperator::Not, .. } => UNNAMED_COLUMN.to_owned(),
        _ => return Err(CompileError::Unknown),
    })
}
