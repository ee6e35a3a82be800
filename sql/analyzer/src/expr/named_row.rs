//! Reads the stored form of a whole row whose fields are not simply the columns of its source; see `deparse::whole_row`.

use pg::{
    Result, SqlState, Value, oid,
    tree::{Expr, ExprKind, JoinRow},
};

use crate::{analyzer::Analyzer, scope::relation_row, syntax::error_at};

/// The name of the mark, in `pg_catalog`.
pub(crate) const NAMED_ROW: &str = "pg_named_row";

impl Analyzer<'_> {
    /// Analyses `pg_named_row(x.*, name, …)`. The row has the columns of `x` for which a name is given.
    pub(super) fn named_row(&self, args: &[Expr], at: Option<usize>) -> Result<Expr> {
        let misuse = || {
            let message = format!("{NAMED_ROW} takes a whole row, and a name or NULL for each of its columns");
            error_at(SqlState::SYNTAX_ERROR, message, at)
        };
        let (source, names) = args.split_first().ok_or_else(misuse)?;
        let whole = match &source.kind {
            ExprKind::JoinRow(row) => JoinRow::clone(row),
            ExprKind::Var(var) if var.attnum == 0 && source.ty == oid::RECORD => {
                relation_row(self.relation_of(*var).ok_or_else(misuse)?, var.relation, var.levels_up)
            }
            _ => return Err(misuse()),
        };
        if names.len() != whole.fields.len() {
            return Err(misuse());
        }

        let mut row = JoinRow { alias: whole.alias, names: Vec::new(), fields: Vec::new() };
        for (name, field) in names.iter().zip(whole.fields) {
            match name.as_const() {
                Some(Value::Null) => {}
                Some(Value::Text(name)) => {
                    row.names.push(name.clone());
                    row.fields.push(field);
                }
                _ => return Err(misuse()),
            }
        }
        Ok(Expr::new(ExprKind::JoinRow(Box::new(row)), oid::RECORD).at(at))
    }
}
