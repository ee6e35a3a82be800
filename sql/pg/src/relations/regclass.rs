//! The `regclass` values of the system relations that the rupg library lacks, such as `pg_stat_activity`.
//!
//! An analyser catalog has such a relation only if the statement names it, and then under an internal oid. A `regclass`
//! must have the oid that `pg_class` shows.

use rupg_common::{Result, SqlState};
use rupg_func::Session;
use rupg_types::{Value, oid};

use super::{PG_CATALOG, SystemRelation};
use crate::oids;

/// Corrects `parsed`, the rupg library's result for the input `text` of the type `of`. Changes only a `regclass`.
pub(crate) fn input(of: u32, text: &str, parsed: Result<Value>, session: &dyn Session) -> Result<Value> {
    if of != oid::REGCLASS {
        return parsed;
    }
    let relation = match &parsed {
        Ok(Value::Oid(internal)) => with_internal_oid(*internal),
        Err(error) if [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_SCHEMA].contains(&error.state()) => {
            with_name(text, session)
        }
        _ => None,
    };
    relation.map_or(parsed, |relation| Ok(Value::Oid(relation.oid)))
}

/// Returns the text form of the `regclass` with this oid, if it is one of these relations.
pub(crate) fn output(oid: u32, session: &dyn Session) -> Option<String> {
    let relation = super::all().iter().find(|known| known.oid == oid && !super::is_known(known.name))?;
    let is_visible = relation.schema == PG_CATALOG || session.schemas().iter().any(|own| own == relation.schema);
    Some(if is_visible { relation.name.to_owned() } else { format!("{}.{}", relation.schema, relation.name) })
}

fn with_internal_oid(internal: u32) -> Option<&'static SystemRelation> {
    super::all().get(oids::system_place(internal)?.checked_sub(oids::OWN)? as usize)
}

fn with_name(text: &str, session: &dyn Session) -> Option<&'static SystemRelation> {
    match &rupg_types::qualified_name_list(text).ok()?[..] {
        [name] => super::named(PG_CATALOG, name)
            .or_else(|| session.schemas().iter().find_map(|schema| super::named(schema, name))),
        [.., schema, name] => super::named(schema, name),
        [] => None,
    }
}
