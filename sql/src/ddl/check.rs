//! CHECK constraints: bound when they are made, and compiled once for each descriptor.

use std::sync::{Arc, LazyLock};

use catalog::{
    Table, TableDescriptor,
    descriptor::CheckDescriptor,
    error::{SqlError, SqlResult, SqlState},
    types::{Datum, FormatSettings, PgType},
};
use pg::{
    binding::{TextKind, columns_of, has_subquery},
    ddl::CheckClause,
};

use super::Pending;
use crate::{
    descriptor_cache::DescriptorCache,
    row_engine::Expression,
    scalar::{self, Compiler, Env, Scalar, StatementInputs},
};

/// A compiled constraint.
#[derive(Clone, Debug)]
pub struct Check {
    /// Its name.
    pub name: String,
    scalar: SqlResult<Scalar>,
    /// The result may depend on the user, the time or a setting.
    pub is_mutable: bool,
    /// The session that writes the rows.
    session: Option<Arc<FormatSettings>>,
}

impl Check {
    /// For rows of `table`.
    pub fn new(table: &TableDescriptor, check: &CheckDescriptor) -> Self {
        let scalar = compile(&check.expr, table);
        Check { name: check.name.clone(), is_mutable: scalar.as_ref().is_ok_and(is_mutable), scalar, session: None }
    }

    /// A table's CHECK constraints, and the condition of its partition bound.
    pub fn of(table: &Table) -> (Vec<Check>, Option<Check>) {
        static COMPILED: LazyLock<DescriptorCache<(Vec<Check>, Option<Check>)>> =
            LazyLock::new(DescriptorCache::default);
        if table.checks.is_empty() && table.family.partition.is_none() {
            return (Vec::new(), None);
        }
        Arc::unwrap_or_clone(COMPILED.get(table, || {
            let bound = table.family.partition.as_ref().map(|own| CheckDescriptor::unnamed(own.constraint.clone()));
            (
                table.checks.iter().map(|check| Check::new(table, check)).collect(),
                bound.map(|own| Check::new(table, &own)),
            )
        }))
    }

    /// The same constraint for the rows of a session. `settings` must have the time of its transaction.
    pub fn in_session(self, settings: &FormatSettings) -> Self {
        Check { session: self.is_mutable.then(|| Arc::new(settings.clone())), ..self }
    }

    /// It is not false for the row.
    pub fn holds(&self, row: &[Datum]) -> SqlResult<bool> {
        let of_session =
            self.session.as_deref().map(|settings| Env { row, params: &[], now_us: settings.now_us, settings });
        let scalar = self.scalar.as_ref().map_err(SqlError::clone)?;
        Ok(scalar.truth(&of_session.unwrap_or_else(|| Env::of_row(row)))? != Some(false))
    }
}

/// A new constraint of a table; `taken` are the names of its other constraints.
pub fn described(
    pending: &Pending,
    table: &TableDescriptor,
    said: CheckClause,
    id: u32,
    taken: &[String],
) -> SqlResult<CheckDescriptor> {
    if has_subquery(&said.expr) {
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use subquery in check constraint"));
    }
    let (catalog, expr) = (&pending.catalog, pending.bind(table, TextKind::Expression, &said.expr)?);
    let columns = columns_of(&expr);
    if columns.iter().any(|name| table.position(name).is_none()) {
        return Err(SqlError::unsupported("a system column or a whole row in a check constraint"));
    }
    compile(&expr, &catalog.saying(table, &expr))?;
    let name = match said.name {
        Some(name) if taken.contains(&name) => {
            let message = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        Some(name) => name,
        None => {
            let mut one = columns.iter();
            let column = one.next().filter(|_| one.next().is_none()).map_or("", String::as_str);
            catalog.free_name(&table.schema, [&table.name, column], "check", taken)
        }
    };
    Ok(CheckDescriptor { id, name, expr, not_valid: false, no_inherit: said.no_inherit })
}

/// Compiles a bound condition. 42804 for an expression of another type.
pub fn compile(text: &str, table: &TableDescriptor) -> SqlResult<Scalar> {
    let simple =
        scalar::stored(text).and_then(|expr| Compiler::over(table, None, StatementInputs::default()).expr(&expr).ok());
    match simple.filter(|typed| typed.column_type.pg_type == PgType::Bool) {
        Some(typed) => Ok(typed.scalar),
        None => Ok(Scalar::General(Arc::new(Expression::check(text, table)?))),
    }
}

fn is_mutable(scalar: &Scalar) -> bool {
    scalar.any(&mut |part| match part {
        Scalar::Call(function, _) => !function.is_immutable(),
        other => matches!(other, Scalar::Now | Scalar::General(_)),
    })
}
