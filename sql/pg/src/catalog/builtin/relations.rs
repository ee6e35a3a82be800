//! The system tables and views of PostgreSQL 18, and the names of their indexes and TOAST tables.

use std::sync::{Arc, LazyLock};

use rupg_pgcatalog::builtin;

use super::{LazyRows, positions, views};
use crate::{
    catalog::{row::*, stored_sql::StoredSql},
    collation,
    hash::FastMap,
    oids,
    relations::{self, SystemRelation, TOAST_TABLES},
};

pub(super) fn namespace_of(relation: &SystemRelation) -> u32 {
    if relation.schema == relations::PG_CATALOG { oids::PG_CATALOG } else { oids::INFORMATION_SCHEMA }
}

/// The indexes and TOAST tables of the system tables. They have no columns here, because no statement can read them.
static AUXILIARY: LazyLock<Vec<Arc<Relation>>> = LazyLock::new(|| {
    let indexes = builtin::classes().iter().filter(|row| row.kind == b'i' && row.namespace == oids::PG_CATALOG);
    let indexes = indexes.map(|row| (row.oid, oids::PG_CATALOG, row.name.to_owned(), RelationKind::Index));
    let toast = TOAST_TABLES.into_iter().flat_map(|(table, oid)| {
        [
            (oid, oids::PG_TOAST, format!("pg_toast_{table}"), RelationKind::Toast),
            (oid + 1, oids::PG_TOAST, format!("pg_toast_{table}_index"), RelationKind::Index),
        ]
    });
    let relation =
        |(oid, namespace, name, kind)| Arc::new(Relation { oid, name, namespace, kind, ..Relation::default() });
    toast.chain(indexes).map(relation).collect()
});

fn relation_at(at: usize) -> Arc<Relation> {
    static ROWS: LazyLock<LazyRows<Relation>> = LazyLock::new(|| LazyRows::new(relations::all().len()));
    ROWS.get(at, || convert(&relations::all()[at]))
}

/// Looks up a system relation.
pub fn relation(oid: u32) -> Option<Arc<Relation>> {
    static BY_OID: LazyLock<FastMap<u32, usize>> =
        LazyLock::new(|| positions(relations::all().iter().map(|row| row.oid)));
    if !oids::is_system(oid) {
        return None;
    }
    BY_OID.get(&oid).copied().map(relation_at).or_else(|| AUXILIARY.iter().find(|row| row.oid == oid).cloned())
}

/// Returns the rules of a system relation. Only `pg_settings` has some, which make an UPDATE act as SET (manual, 53.25).
pub fn rules(relation: u32) -> Vec<Arc<Rule>> {
    const PG_SETTINGS: u32 = 12104;
    if relation != PG_SETTINGS {
        return Vec::new();
    }

    let on_update = |name: &str, is_instead| Rule {
        oid: 0,
        name: name.to_owned(),
        relation,
        event: RuleEvent::Update,
        is_instead,
        enabled: b'O',
        condition: None,
        actions: Vec::new(),
    };
    let set = Rule {
        condition: Some(StoredSql::expression("new.name = old.name")),
        actions: vec![StoredSql::statement("SELECT pg_catalog.set_config(old.name, new.setting, false)", &[])],
        ..on_update("pg_settings_u", false)
    };
    vec![Arc::new(on_update("pg_settings_n", true)), Arc::new(set)]
}

/// Looks up a system relation by name.
pub fn relation_named(namespace: u32, name: &str) -> Option<Arc<Relation>> {
    static BY_NAME: LazyLock<FastMap<&str, usize>> =
        LazyLock::new(|| positions(relations::all().iter().map(|row| row.name)));
    match namespace {
        oids::PG_CATALOG | oids::PG_TOAST if name.starts_with("pg_") => {}
        oids::INFORMATION_SCHEMA => {}
        _ => return None,
    }
    let listed = BY_NAME.get(name).filter(|at| namespace_of(&relations::all()[**at]) == namespace);
    let auxiliary = || AUXILIARY.iter().find(|row| row.namespace == namespace && row.name == name).cloned();
    listed.copied().map(relation_at).or_else(auxiliary)
}

fn convert(relation: &SystemRelation) -> Relation {
    let namespace = namespace_of(relation);
    let is_bytewise = !relation.is_view || namespace == oids::INFORMATION_SCHEMA;
    let column = |(number, (name, ty)): (i16, &(&str, u32))| {
        let of_type = super::type_of(*ty).map_or(0, |row| row.collation);
        Attribute::new(name, number, *ty, -1, if of_type != 0 && is_bytewise { collation::C } else { of_type })
    };

    Relation {
        oid: relation.oid,
        name: relation.name.to_owned(),
        namespace,
        kind: if relation.is_view { RelationKind::View } else { RelationKind::Table },
        row_type: super::system_row_type(relation.oid),
        columns: (1..).zip(&relation.columns).map(column).collect(),
        view: views::query_of(relation).map(|query| View { rule: 0, query }),
        indexes: Vec::from_iter(primary_key(relation)),
        ..Relation::default()
    }
}

/// Returns the primary key of a system table, on which GROUP BY may rely.
fn primary_key(relation: &SystemRelation) -> Option<Index> {
    let columns = rupg_pgcatalog::catalog_by_oid(relation.oid)?.columns;
    let key = |number: &i16| {
        let name = columns.get(usize::try_from(number - 1).ok()?)?.name;
        let (column, _) = (1..).zip(&relation.columns).find(|(_, column)| column.0 == name)?;
        Some(IndexKey { column, ..IndexKey::default() })
    };
    let keys = builtin::primary_key(relation.oid)?.iter().map(key).collect::<Option<_>>()?;
    Some(Index { keys, is_unique: true, is_primary: true, is_valid: true, ..Index::default() })
}
