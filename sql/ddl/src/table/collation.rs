//! The collations of a table's columns, and the limits on what a table can do with them (PostgreSQL manual, 24.2).
//! Pure logic, without I/O.

use analyzer::Analyzer;

use catalog::{
    CatalogSnapshot, TableDescriptor,
    annotation::AnnotationKind,
    descriptor::IndexEntryKind,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    name::{PG_CATALOG, RelationName},
    types::ColumnType,
};
use pg::{
    ObjectKind,
    catalog::Catalog,
    collation::{Collation, DEFAULT, predefined},
};
use table::expression::Expression;

/// Returns the collation of a column with this type and COLLATE clause, or `None` if the type has no collations. Fails
/// with 42704 for an unknown collation, and with 42804 for a clause on such a type.
fn resolve_collation(
    catalog: &CatalogSnapshot,
    column_type: ColumnType,
    clause: Option<&RelationName>,
) -> SqlResult<Option<Collation>> {
    let ty = column_type.pg_type.oid();
    let shared = catalog.shared();
    let session = pg::SessionSnapshot { schemas: catalog.searched().lookup_order(), ..pg::SessionSnapshot::default() };
    let analyzer = Analyzer::new(&shared, &session);

    let of_type = shared.type_of(ty).map_or(0, |row| row.collation);
    let parts = clause.map(|name| Vec::from_iter(name.schema.iter().chain([&name.name]).map(String::as_str)));
    let named = parts.map(|parts| analyzer.collation_name(&parts, None)).transpose()?;
    if named.is_some() && of_type == 0 {
        sql_bail!(DATATYPE_MISMATCH, "collations are not supported by type {}", analyzer.type_text(ty));
    }
    Ok(shared.collation(named.unwrap_or(of_type)).map(|row| row.rules))
}

/// Sets the collation of the column at position `at`, from its type and its COLLATE clause. Fails with 42704 for an
/// unknown collation, and with 42804 for a clause on a type without collations.
pub fn set(
    catalog: &CatalogSnapshot,
    table: &mut TableDescriptor,
    at: usize,
    clause: Option<&RelationName>,
) -> SqlResult<()> {
    let id = table.columns[at].id;
    let column_type = table.columns[at].column_type;
    let is_built_in = catalog.object_with(column_type.pg_type.oid()).is_none();
    let is_bytewise = clause.is_none() && is_built_in && catalog.default_collation_rules().collator.is_none();
    let resolved = if is_bytewise { None } else { resolve_collation(catalog, column_type, clause)? };

    let is_implied = |collation: &Collation| {
        let of_type = resolve_collation(catalog, column_type, None).ok().flatten();
        of_type == Some(*collation) && (is_built_in || collation.oid == DEFAULT)
    };
    table.annotate(
        AnnotationKind::Collation,
        id,
        resolved.filter(|collation| !is_implied(collation)).map(|collation| collation.oid.to_string()),
    );

    let column = &mut table.columns[at];
    column.collator = resolved.and_then(|collation| collation.collator).filter(|_| column_type.has_collated_keys());
    Ok(())
}

/// Fails with 42P21 unless two definitions of a column of type `column_type` mean the same collation. `description`
/// names the column.
pub fn check_same(
    catalog: &CatalogSnapshot,
    column_type: ColumnType,
    clauses: [Option<&RelationName>; 2],
    description: &str,
) -> SqlResult<()> {
    let oid = |clause| {
        resolve_collation(catalog, column_type, clause)
            .map(|resolved| resolved.map_or(DEFAULT, |collation| collation.oid))
    };
    if clauses == [None, None] || oid(clauses[0])? == oid(clauses[1])? {
        return Ok(());
    }
    let [one, other] = [oid(clauses[0])?, oid(clauses[1])?].map(|oid| name_of(catalog, oid).name);
    Err(SqlError::new(SqlState("42P21"), format!("{description} has a collation conflict"))
        .with_detail(format!("\"{one}\" versus \"{other}\"")))
}

/// Returns the qualified name of the collation with this oid.
pub fn name_of(catalog: &CatalogSnapshot, oid: u32) -> RelationName {
    let collation_name =
        predefined().iter().find(|builtin| builtin.oid == oid).map_or("default", |builtin| &builtin.name);
    match catalog.object(oid) {
        Some(object) => RelationName::qualified(&object.schema, &object.name),
        None => RelationName::qualified(PG_CATALOG, collation_name),
    }
}

/// Returns the COLLATE clause for each column of a table that stores the result of `statement`. Fails with 42P22 for
/// a column with conflicting collations.
pub fn of_result(catalog: &CatalogSnapshot, statement: &pg::Statement) -> SqlResult<Vec<Option<RelationName>>> {
    let mut clauses = Vec::new();
    for (at, column) in statement.columns().iter().enumerate() {
        if statement.has_collation_conflict(at) {
            let name = &column.name;
            let type_name = pg::types::shown(column.oid);
            let message = format!("no collation was derived for column \"{name}\" with collatable type {type_name}");
            return Err(SqlError::new(SqlState("42P22"), message)
                .with_hint("Use the COLLATE clause to set the collation explicitly."));
        }

        let of_type = statement.catalog().type_of(column.oid).map_or(0, |row| row.collation);
        let collation = statement.collation(at).filter(|collation| ![0, collation.oid].contains(&of_type));
        clauses.push(collation.map(|collation| name_of(catalog, collation.oid)));
    }
    Ok(clauses)
}

/// Fails with 0A000 if a table's indexes would not follow the collations of their columns, and
/// with 42P22 for an index key with conflicting collations.
pub fn check(catalog: &CatalogSnapshot, table: &TableDescriptor) -> SqlResult<()> {
    if table.columns.iter().filter(|column| table.declared_collation(column).is_some()).count() > 1 {
        for key in table.expression_indexes.iter().flat_map(|index| &index.keys) {
            if Expression::computed(&key.expr, table).is_ok_and(|key| key.has_collation_conflict()) {
                let message = "could not determine which collation to use for index expression";
                return Err(SqlError::new(SqlState("42P22"), message)
                    .with_hint("Use the COLLATE clause to set the collation explicitly."));
            }
        }
    }

    // Only user-defined collations can be nondeterministic.
    if catalog.of_kind(ObjectKind::Collation).next().is_none() {
        return Ok(());
    }
    check_indexes(&*catalog.shared(), table)
}

/// Fails with 0A000 for an operator class that compares bytes, as the classes for patterns do.
fn check_operator_class(class: Option<&str>) -> SqlResult<()> {
    let Some(class) = class.filter(|class| class.ends_with("_pattern_ops")) else { return Ok(()) };
    let message = format!("nondeterministic collations are not supported for operator class \"{class}\"");
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Fails with 0A000 if a unique key of this type cannot be stored under a nondeterministic collation.
fn check_unique(column_type: ColumnType) -> SqlResult<()> {
    let feature = || format!("a unique index on type {} with a nondeterministic collation", column_type.sql_name());
    if column_type.has_collated_keys() { Ok(()) } else { Err(SqlError::unsupported(feature())) }
}

/// Returns true if the column at position `at` can have equal values with different texts.
fn is_nondeterministic(catalog: &dyn Catalog, table: &TableDescriptor, at: usize) -> bool {
    let column = &table.columns[at];
    let of_type = || Some(catalog.type_of(column.column_type.pg_type.oid())?.collation);
    let collator =
        table.declared_collation(column).or_else(of_type).and_then(|oid| catalog.collation(oid)?.rules.collator);
    collator.is_some_and(|collator| !collator.is_deterministic())
}

fn check_indexes(catalog: &dyn Catalog, table: &TableDescriptor) -> SqlResult<()> {
    let is_merging = |at: &usize| is_nondeterministic(catalog, table, *at);
    let unique = table.indexes.iter().filter(|index| index.unique).flat_map(|index| &index.columns);
    for at in unique.map(|key| key.at).chain(table.key.iter().copied()).filter(is_merging) {
        check_unique(table.columns[at].column_type)?;
    }
    for index in &table.indexes {
        let keys = index.columns.iter().zip(table.annotations(AnnotationKind::OperatorClasses, index.id));
        for (_, class) in keys.filter(|(key, _)| is_merging(&key.at)) {
            check_operator_class(Some(class))?;
        }
    }

    for index in &table.expression_indexes {
        for (key, clauses) in index.keys.iter().zip(index.clauses().keys) {
            let key = Expression::computed(&key.expr, table)?;
            if key.collator().is_none_or(|collator| collator.is_deterministic()) {
                continue;
            }
            check_operator_class(clauses.class.as_ref().map(|class| class.name.as_str()))?;
            if !matches!(index.entries, IndexEntryKind::None | IndexEntryKind::Values | IndexEntryKind::ClassTerms) {
                return Err(SqlError::unsupported("such an index on a key with a nondeterministic collation"));
            }
            if index.unique {
                check_unique(key.gives())?;
            }
        }
    }
    Ok(())
}
