//! The `regclass` values of the system relations that the rupg library lacks, such as `pg_stat_activity`.
//!
//! An analyser catalog has such a relation only if the statement names it, and then under an internal oid. A `regclass`
//! must have the oid that `pg_class` shows.

use rupg_common::{Result, SqlState};
use rupg_func::{Session, quote_identifier};
use rupg_types::Value;

use super::{PG_CATALOG, TOAST_TABLES};
use crate::oids;

const PG_TOAST: &str = "pg_toast";

/// Corrects `parsed`, the rupg library's result for the `regclass` input `text`.
pub(crate) fn input(text: &str, parsed: Result<Value>, session: &dyn Session) -> Result<Value> {
    let missing = [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_SCHEMA];
    if parsed.as_ref().is_err_and(|error| !missing.contains(&error.state())) {
        return parsed;
    }
    let found = match &rupg_types::qualified_name_list(text).unwrap_or_default()[..] {
        [name] if is_system_name(name) => first_on_path(name, session),
        [.., schema, name] => system_oid(schema, name),
        _ => None,
    };
    found.map_or(parsed, |oid| Ok(Value::Oid(oid)))
}

/// Returns the text form of a `regclass` if it is one of these relations, or has the name of one and may be hidden by
/// it.
pub(crate) fn output(oid: u32, session: &dyn Session) -> Option<String> {
    let (schema, name) = system_name(oid).or_else(|| {
        let catalog = session.catalog()?;
        let relation =
            catalog.relation(oid).filter(|relation| !oids::is_system(oid) && is_system_name(&relation.name))?;
        let schema =
            if relation.namespace == oids::PUBLIC { "public" } else { &catalog.schema(relation.namespace)?.name };
        Some((schema.to_owned(), relation.name.clone()))
    })?;
    Some(match first_on_path(&name, session) == Some(oid) {
        true => quote_identifier(&name),
        false => format!("{}.{}", quote_identifier(&schema), quote_identifier(&name)),
    })
}

/// Returns the text form of a `regtype` that is the row type of a relation, or an array of it, if the statement's
/// catalog has only that relation's name.
pub(crate) fn row_type_name(type_oid: u32, session: &dyn Session) -> Option<String> {
    let catalog = session.catalog().filter(|catalog| catalog.type_by_oid(type_oid).is_none())?;
    let relation =
        oids::table_of_type(type_oid).map(oids::oid_of).or(oids::object_of(type_oid).map(oids::oid_of_relation))?;
    let relation_row = catalog.relation(relation)?;
    let brackets = if type_oid == oids::row_type(relation) {
        ""
    } else {
        (type_oid == oids::row_type_array(relation)).then_some("[]")?
    };
    let schema =
        if relation_row.namespace == oids::PUBLIC { "public" } else { &catalog.schema(relation_row.namespace)?.name };
    Some(match first_on_path(&relation_row.name, session) == Some(relation) {
        true => format!("{}{brackets}", quote_identifier(&relation_row.name)),
        false => format!("{}.{}{brackets}", quote_identifier(schema), quote_identifier(&relation_row.name)),
    })
}

fn is_system_name(name: &str) -> bool {
    super::all().iter().any(|relation| relation.name == name)
}

/// Returns the schema and the name of a system relation, of its TOAST table, or of that table's index.
fn system_name(oid: u32) -> Option<(String, String)> {
    if oid >= rupg_catalog::FIRST_NORMAL_OID {
        return None;
    }
    if let Some(relation) = super::all().iter().find(|relation| relation.oid == oid) {
        return Some((relation.schema.to_owned(), relation.name.to_owned()));
    }
    let (owner, toast) = TOAST_TABLES.into_iter().find(|(_, toast)| [*toast, *toast + 1].contains(&oid))?;
    Some((PG_TOAST.to_owned(), format!("pg_toast_{owner}{}", if oid == toast { "" } else { "_index" })))
}

/// The inverse of [`system_name`].
fn system_oid(schema: &str, name: &str) -> Option<u32> {
    if schema != PG_TOAST {
        return super::named(schema, name).map(|relation| relation.oid);
    }
    let number = name.strip_prefix("pg_toast_")?;
    let (number, offset) = number.strip_suffix("_index").map_or((number, 0), |number| (number, 1));
    TOAST_TABLES.into_iter().find(|(owner, _)| owner.to_string() == number).map(|(_, toast)| toast + offset)
}

/// Returns the oid of the relation that the search path finds under `name`.
fn first_on_path(name: &str, session: &dyn Session) -> Option<u32> {
    let mut path = session.schemas();
    if !path.iter().any(|schema| schema == PG_CATALOG) {
        path.insert(0, PG_CATALOG.to_owned());
    }
    path.iter().find_map(|schema| {
        system_oid(schema, name).or_else(|| {
            let catalog = session.catalog()?;
            let namespace = if schema == "public" { oids::PUBLIC } else { catalog.schema_by_name(schema)?.oid };
            catalog.relation_by_name(namespace, name).map(|relation| relation.oid)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_oids_correspond() {
        let toast = TOAST_TABLES.into_iter().flat_map(|(_, toast)| [toast, toast + 1]);
        for oid in super::super::all().iter().map(|relation| relation.oid).chain(toast) {
            let (schema, name) = system_name(oid).unwrap();
            assert_eq!(system_oid(&schema, &name), Some(oid));
        }
    }
}
