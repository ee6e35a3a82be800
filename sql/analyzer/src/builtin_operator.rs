//! Resolves operators over built-in types for callers that have no statement to analyse, such as key plans.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError, RwLock},
};

use pg::{Builtin, SessionSnapshot, catalog::MemoryCatalog, tree::Expr};

use crate::Analyzer;

/// The resolved operators, by name and operand types. Callers use only a few operators, so it stays small.
type OperatorCache = BTreeMap<(&'static str, Vec<u32>), Option<Arc<Builtin>>>;

static OPERATORS: RwLock<OperatorCache> = RwLock::new(BTreeMap::new());

/// Returns the operator that PostgreSQL chooses for one or two operands of built-in types, or `None` if there is none
/// or the choice is ambiguous. The type `unknown` stands for a literal.
pub fn builtin_operator(name: &'static str, operands: &[u32]) -> Option<Arc<Builtin>> {
    let key = (name, operands.to_vec());
    if let Some(cached) = OPERATORS.read().unwrap_or_else(PoisonError::into_inner).get(&key) {
        return cached.clone();
    }

    let catalog = MemoryCatalog::builtin();
    let session = SessionSnapshot::default();
    let mut operands = operands.iter().rev().copied().map(Expr::null);
    let right = operands.next()?;
    let left = operands.next();
    let call = Analyzer::new(&catalog, &session).operator(&[name], left, right, None);
    let resolved = call.ok().and_then(|call| Builtin::of_operator(name, &call)).map(Arc::new);

    OPERATORS.write().unwrap_or_else(PoisonError::into_inner).insert(key, resolved.clone());
    resolved
}
