//! Checks values against the constraints of domains (manual, CREATE DOMAIN), also inside rows, arrays and ranges.

use std::{cell::RefCell, collections::BTreeMap, sync::Arc};

use rupg_common::{Error, Object, Result, SqlState};
use rupg_types::{Range, Value};

use super::{RowEnvironment, Scalar};
use crate::{
    Runtime, Statement, catalog,
    functions::domains::{has_constrained_part, has_constraints, part_types},
    oids::FIRST_USER,
};

thread_local! {
    /// The constraints that this thread has compiled, by domain, with the generation of the catalog that they are from.
    static COMPILED: RefCell<(u64, BTreeMap<u32, Arc<Constraints>>)> = const { RefCell::new((0, BTreeMap::new())) };
}

/// The compiled constraints of a domain and of the domains below it.
pub(super) struct Constraints {
    domain: u32,
    not_null: bool,
    /// The name and the condition of each CHECK.
    checks: Vec<(String, Scalar)>,
}

impl Constraints {
    pub fn of(domain: u32) -> Result<Arc<Constraints>> {
        let catalog = catalog::catalog_of_type(domain);
        let cached = COMPILED.with_borrow_mut(|(generation, compiled)| {
            if std::mem::replace(generation, catalog.generation()) != catalog.generation() {
                compiled.clear();
            }
            compiled.get(&domain).cloned()
        });
        if let Some(constraints) = cached {
            return Ok(constraints);
        }

        let mut levels = std::iter::successors(catalog.type_of(domain), |row| catalog.type_of(row.domain()?.base));
        let not_null = levels.any(|row| row.domain().is_some_and(catalog::Domain::is_not_null));
        let compile = |check: &catalog::DomainCheck| (check.name.clone(), Scalar::new(check.condition.clone()));
        let checks = catalog.domain_checks(domain)?.iter().map(compile).collect();
        let constraints = Arc::new(Constraints { domain, not_null, checks });

        COMPILED.with_borrow_mut(|(generation, compiled)| {
            if *generation == catalog.generation() {
                compiled.insert(domain, Arc::clone(&constraints));
            }
        });
        Ok(constraints)
    }

    pub fn is_empty(&self) -> bool {
        !self.not_null && self.checks.is_empty()
    }

    /// Returns the error for the first constraint that a value violates: 23502 for NOT NULL, or 23514.
    pub fn violation(&self, value: &Value, runtime: &Runtime<'_>) -> Result<Option<Error>> {
        if self.not_null && value.is_null() {
            return Ok(Some(self.error(None, runtime)));
        }
        for (name, check) in &self.checks {
            // A check may cast to further domains.
            crate::interrupt::step(1)?;
            if check.eval(&mut RowEnvironment::new(std::slice::from_ref(value), &[], runtime))? == Value::Bool(false) {
                return Ok(Some(self.error(Some(name), runtime)));
            }
        }
        Ok(None)
    }

    #[cold]
    fn error(&self, check: Option<&str>, runtime: &Runtime<'_>) -> Error {
        let catalog = catalog::catalog_of_type(self.domain);
        let name = crate::kernel::format_type(&*catalog, &runtime.schemas(), self.domain, None);
        let mut error = match check {
            None => pg_error!(NOT_NULL_VIOLATION, "domain {name} does not allow null values"),
            Some(check) => {
                let message = format!("value for domain {name} violates check constraint \"{check}\"");
                Error::new(SqlState::CHECK_VIOLATION, message).with_object(Object::Constraint, check)
            }
        };

        if let Some(row) = catalog.type_of(self.domain)
            && let Some(schema) = catalog.schema(row.namespace)
        {
            error = error
                .with_object(Object::Datatype, row.name.as_str())
                .with_object(Object::Schema, schema.name.as_str());
        }
        error
    }
}

/// Checks the parts of a value, and then the value, against their domains. Returns the first violation, and fails only
/// if a CHECK cannot be evaluated.
pub fn domain_violation(type_oid: u32, value: &Value, runtime: &Runtime<'_>) -> Result<Option<Error>> {
    fn bounds(range: &Range) -> impl Iterator<Item = &Value> {
        [&range.lower, &range.upper].into_iter().filter(|bound| !bound.is_null())
    }

    if type_oid < FIRST_USER {
        return Ok(None);
    }

    runtime.activate();
    let parts: Vec<&Value> = match value {
        Value::Record(record) => record.values.iter().collect(),
        Value::Array(array) => array.values.iter().map(|value| value.as_ref().unwrap_or(&Value::Null)).collect(),
        Value::Range(range) => bounds(range).collect(),
        Value::Multirange(ranges) => ranges.iter().flat_map(bounds).collect(),
        _ => Vec::new(),
    };
    let types = if parts.is_empty() { Vec::new() } else { part_types(type_oid) };

    for (part_type, part) in types.iter().cycle().zip(parts) {
        if let Some(error) = domain_violation(*part_type, part, runtime)? {
            return Ok(Some(error));
        }
    }

    if has_constraints(type_oid) { Constraints::of(type_oid)?.violation(value, runtime) } else { Ok(None) }
}

/// Like [`domain_violation`], but fails with the violation.
pub fn check_domains(type_oid: u32, value: &Value, runtime: &Runtime<'_>) -> Result<()> {
    domain_violation(type_oid, value, runtime)?.map_or(Ok(()), Err)
}

impl Statement {
    /// Checks the parameters against their domains' constraints. Fails with 23502 or 23514 for a violation.
    pub fn check_parameters(&self, parameters: &[Value], runtime: &Runtime<'_>) -> Result<()> {
        self.parameters().iter().zip(parameters).try_for_each(|(oid, value)| check_domains(*oid, value, runtime))
    }
}

impl Runtime<'_> {
    /// Calls [`domain_violation`].
    pub(crate) fn domain_violation(&self, type_oid: u32, value: &Value) -> Result<Option<Error>> {
        domain_violation(type_oid, value, self)
    }

    /// Checks the domains nested in a literal, during analysis. A constraint that calls a user-defined function cannot
    /// run then. It is checked at execution instead, by the call that lowering adds.
    pub(crate) fn check_literal(&self, type_oid: u32, value: &Value) -> Result<()> {
        if !has_constrained_part(type_oid) {
            return Ok(());
        }
        match check_domains(type_oid, value, self) {
            Err(error) if error.state() != SqlState::FEATURE_NOT_SUPPORTED => Err(error),
            _ => Ok(()),
        }
    }
}
