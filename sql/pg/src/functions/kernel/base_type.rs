//! The base types of extensions. An extension describes each with a [`BaseType`].
//!
//! In memory, a value is a [`Value::Text`](rupg_types::Value::Text) holding the type's output text, so the kernels print it unchanged.

use std::{cell::RefCell, collections::BTreeMap};

pub(crate) use crate::catalog::base_type::{BaseType, Cast, TypmodChecks};

use super::{below_domains, element_type};
use crate::{catalog, oids::is_user_defined};

/// The results of [`find_by_oid`] for existing types, and the generations of the catalogs that they are valid for.
type Implementations = ((u64, u64), BTreeMap<u32, Option<&'static BaseType>>);

thread_local! {
    static IMPLEMENTATIONS: RefCell<Implementations> = RefCell::default();
}

/// Returns the extension-defined type with exactly this oid, without looking through domains.
pub(crate) fn find_by_oid(oid: u32) -> Option<&'static BaseType> {
    if !is_user_defined(oid) {
        return None;
    }

    let generations = super::types::catalog_generations();
    let cached = IMPLEMENTATIONS
        .with_borrow(|(valid_for, types)| types.get(&oid).copied().filter(|_| *valid_for == generations));
    if let Some(base) = cached {
        return base;
    }

    let base = catalog::search(|catalog| {
        let is_base = catalog::extension_types::is_base_type(&*catalog.type_of(oid)?);
        Some(if is_base { catalog.definition(oid)?.base_type } else { None })
    })?;
    IMPLEMENTATIONS.with_borrow_mut(|(valid_for, types)| {
        if std::mem::replace(valid_for, generations) != generations {
            types.clear();
        }
        types.insert(oid, base);
    });
    base
}

/// If `oid` is an extension-defined type or a domain over one, returns that type's oid and definition.
pub(crate) fn find_through_domains(oid: u32) -> Option<(u32, &'static BaseType)> {
    if !is_user_defined(oid) {
        return None;
    }
    let find = |oid: u32| Some((oid, find_by_oid(oid)?));
    find(oid).or_else(|| find(below_domains(oid)))
}

/// Like [`find_through_domains`], and also for an array of such a type.
pub(crate) fn find_through_arrays(oid: u32) -> Option<(u32, &'static BaseType)> {
    if !is_user_defined(oid) {
        return None;
    }
    find_through_domains(oid).or_else(|| find_through_domains(element_type(oid)?))
}
