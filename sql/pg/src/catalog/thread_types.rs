//! Manages the rupg library's thread-local list of user-defined types and functions.
//!
//! Replacing that list takes time proportional to its length. A running statement may switch between several lists for
//! every row, because its functions, its stored expressions and value encoding each have their own. So while a
//! statement runs, lists that do not conflict are merged instead of replaced.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    marker::PhantomData,
    sync::Arc,
};

use rupg_pgcatalog::builtin::{self, SessionType};

/// A list of user-defined types, functions and operators. If two entries have the same oid, lookups find the first.
/// Lists are compared by pointer.
pub(crate) type TypeList = Arc<[SessionType]>;

/// The maximum number of lists of user-defined types that one thread keeps registered at once. Without a limit, a
/// procedure that changes the schema in a loop would add a list in each iteration.
const MAX_MERGED: usize = 256;

thread_local! {
    static INSTALLED: RefCell<Vec<TypeList>> = const { RefCell::new(Vec::new()) };
    /// The address of the type list in [`INSTALLED`] that this thread most recently asked to register. Registering the
    /// same list again can then be skipped.
    static LAST: Cell<usize> = const { Cell::new(0) };
    static RETENTIONS: Cell<usize> = const { Cell::new(0) };
}

/// While this guard exists, [`include()`] adds to the user-defined types registered on this thread instead of replacing
/// them.
pub(crate) struct RetainTypesGuard(PhantomData<*const ()>);

impl RetainTypesGuard {
    pub(crate) fn new() -> Self {
        RETENTIONS.set(RETENTIONS.get() + 1);
        RetainTypesGuard(PhantomData)
    }
}

impl Drop for RetainTypesGuard {
    fn drop(&mut self) {
        RETENTIONS.set(RETENTIONS.get() - 1);
    }
}

pub(crate) fn is_retained() -> bool {
    RETENTIONS.get() > 0
}

fn address(list: &TypeList) -> usize {
    list.as_ptr().addr()
}

/// Returns true if `list` is currently registered in the rupg library's thread-local list of types and functions.
pub(crate) fn is_installed(list: &TypeList) -> bool {
    INSTALLED.with_borrow(|lists| lists.iter().any(|candidate| Arc::ptr_eq(candidate, list)))
}

/// Makes `list` the only user-defined types and functions that the rupg library knows on this thread.
pub(crate) fn replace(list: &TypeList) {
    if !INSTALLED.with_borrow(|lists| matches!(&lists[..], [only] if Arc::ptr_eq(only, list))) {
        builtin::use_session_types(list.to_vec());
        INSTALLED.set(vec![Arc::clone(list)]);
    }
    LAST.set(address(list));
}

/// Ensures that the rupg library on this thread knows the types and functions of `list`.
#[inline]
pub(crate) fn include(list: &TypeList) {
    if LAST.replace(address(list)) != address(list) && !is_installed(list) {
        install(list);
    }
}

#[cold]
fn install(list: &TypeList) {
    let mut lists = INSTALLED.take();
    lists.push(Arc::clone(list));
    match (is_retained() && lists.len() <= MAX_MERGED).then(|| merge(&lists)).flatten() {
        Some(merged) => {
            builtin::use_session_types(merged);
            INSTALLED.set(lists);
        }
        None => replace(list),
    }
}

/// Merges several lists of user-defined types, functions and operators into one. Returns `None` if two lists define the
/// same object differently.
fn merge(lists: &[TypeList]) -> Option<Vec<SessionType>> {
    let (mut first, mut merged) = (BTreeMap::new(), Vec::new());
    for (number, list) in lists.iter().enumerate() {
        for entry in list.iter() {
            let (owner, last_met, visible) = first.entry(merge_key(entry)).or_insert((number, number, entry));
            if *owner == number {
                merged.push(entry.clone());
            } else if std::mem::replace(last_met, number) != number && *visible != entry {
                return None;
            }
        }
    }
    Some(merged)
}

/// Returns the key that identifies an entry when type lists are merged: `(kind, oid, schema, left operand type)`. The
/// oid alone is not enough, because one function or operator may be listed in several schemas or for several types.
fn merge_key(entry: &SessionType) -> (u8, u32, u32, u32) {
    match entry {
        SessionType::Domain(domain) => (0, domain.rows.oid, 0, 0),
        SessionType::Row(row) => (0, row.oid, 0, 0),
        SessionType::Enum(row) => (0, row.oid, 0, 0),
        SessionType::Range(row) => (0, row.oid, 0, 0),
        SessionType::Function(row) => (1, row.oid, row.namespace, 0),
        SessionType::Aggregate(row) => (2, row.fnoid, 0, 0),
        SessionType::Operator(row) => (3, row.oid, row.namespace, row.left),
    }
}

/// Runs `work`, and then restores the user-defined types that were registered with the rupg library on this thread. Use
/// this around code that may replace them, such as the deparser.
pub(crate) fn with_types_restored<T>(work: impl FnOnce() -> T) -> T {
    let before = INSTALLED.with_borrow(|lists| lists.iter().find(|list| address(list) == LAST.get()).cloned());
    let result = work();
    before.iter().for_each(|list| if is_installed(list) { include(list) } else { replace(list) });
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row_type(oid: u32, name: &str) -> TypeList {
        let (name, array_name) = (name.to_owned(), format!("_{name}"));
        let row = builtin::SessionRowType { oid, name, array: oid + 1, array_name, namespace: 2200, relation: oid + 2 };
        [SessionType::Row(row)].into()
    }

    #[test]
    fn a_running_statement_keeps_its_types_unless_they_are_contradicted() {
        let type_names = || [20_000, 30_000].map(|oid| builtin::type_by_oid(oid).map_or("", |row| row.name));
        let (a, b, renamed) = (row_type(20_000, "a"), row_type(30_000, "b"), row_type(20_000, "c"));
        include(&a);
        include(&b);
        assert_eq!(type_names(), ["", "b"]);
        let _statement = RetainTypesGuard::new();
        include(&a);
        assert_eq!(type_names(), ["a", "b"]);
        with_types_restored(|| {
            include(&renamed);
            assert_eq!(type_names(), ["c", ""]);
        });
        assert_eq!(type_names(), ["a", ""]);
    }
}
