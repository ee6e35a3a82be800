//! The base types of extensions. An extension describes each with a [`BaseType`].
//!
//! In memory, a value is a [`Value::Text`] holding the type's output text, so the kernels print it unchanged.

use std::{cell::RefCell, collections::BTreeMap, fmt};

use rupg_common::Result;
use rupg_types::{Recv, Value};

use super::{below_domains, element_type};
use crate::{catalog, oids::is_user_defined};

/// A cast between an extension-defined type and the type with this oid. The function is never called with NULL.
pub(crate) type Cast = (u32, fn(&Value) -> Result<Value>);

/// The definition of a data type that an extension adds. Values are held in their text form, so the callbacks below
/// take and return strings.
pub(crate) struct BaseType {
    /// The type's name (`pg_type.typname`).
    pub name: &'static str,
    /// True for a text-like type: a case-insensitive text, which has the functions and casts of `text`.
    pub is_text: bool,
    /// The input function: parses a value's text, and returns it in its output form.
    pub input: fn(&str) -> Result<String>,
    /// The receive function: decodes a value's binary format.
    pub receive: fn(&mut Recv<'_>) -> Result<String>,
    /// The send function: encodes a value in its binary format.
    pub send: fn(&str) -> Result<Vec<u8>>,
    /// Returns a text whose bytewise order matches the order of the values.
    pub sort_key: fn(&str) -> Result<String>,
    /// Returns a canonical form that is the same for all equal values. It is stored in the keys of tables and indexes.
    pub canonical: fn(&str) -> Result<String>,
    /// The rules for the type modifier, if the type takes one.
    pub modifier: Option<TypmodChecks>,
    /// The casts to this type from other types, except from string types.
    pub casts_from: &'static [Cast],
    /// The casts to non-string types. Functions that build JSON use the cast to `json`.
    pub casts_to: &'static [Cast],
}

/// The rules for an extension type's modifier, such as the 3 in `vector(3)`.
pub(crate) struct TypmodChecks {
    /// Encodes the words of a modifier, given the type's name.
    pub parse: fn(&str, &[String]) -> Result<i32>,
    /// Returns a modifier's words, in parentheses.
    pub show: fn(i32) -> String,
    /// Returns an error if the value does not fit the type modifier, such as a `vector` with other dimensions.
    /// Returns the new value if the modifier completes it, as it does the SRID of a `geometry`.
    pub fit: fn(&str, i32) -> Result<Option<String>>,
}

impl fmt::Debug for BaseType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name)
    }
}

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
