//! CREATE and ALTER PUBLICATION (PostgreSQL manual, 31.1). Each listed table and schema is a catalog object of its own,
//! so that DROP and `pg_depend` treat it like any other.

use std::sync::Arc;

use analyzer::ddl::{
    MemberList, PublicationAction, PublicationParameters, PublicationStatement, RowFilter, TableClause,
};
use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor, Table,
    access::{Class, SYSTEM_COLUMNS, Securable, denied},
    binding::Clause,
    descriptor::TEMPORARY,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::PG_CATALOG,
    object::properties::{Properties, Publication, PublishedTable},
    role::acl,
    table_locks::Mode,
};
use gateway::Gateway;
use pg::ObjectKind;

use crate::PendingDdl;

fn invalid_parameter_error(message: String, detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message).with_detail(detail)
}

/// Returns the table locks of a statement. They keep the listed tables from changing until the transaction ends.
pub fn locks(statement: &PublicationStatement, catalog: &CatalogSnapshot) -> Vec<(u32, Mode)> {
    use analyzer::ddl::PublicationAction::{Add, Create, Set};
    let (Create(Some(members), _) | Add(members) | Set(members)) = &statement.action else { return Vec::new() };
    let tables =
        resolve_tables(catalog, &members.tables, |name| resolve_publishable_table(catalog, name)).unwrap_or_default();
    tables.into_iter().map(|(table, _)| (table.id, Mode::ShareUpdateExclusive)).collect()
}

/// Runs a statement about a publication, adding its changes to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &PublicationStatement,
) -> SqlResult<Vec<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    if let PublicationAction::Create(members, parameters) = &statement.action {
        create(gateway, pending, statement, members.as_ref(), *parameters).await?;
        return Ok(Vec::new());
    }

    let object = catalog.unqualified(Class::Publication, &statement.name)?;
    if let Some(securable) = Securable::object(object) {
        catalog.check_owner(&securable)?;
    }

    let mut publication = object.publication().cloned().unwrap_or_default();
    let mut name = object.name.clone();
    match &statement.action {
        PublicationAction::Create(..) => {}
        PublicationAction::Comment(text) => publication.comment.clone_from(text),
        PublicationAction::Rename(new) => {
            check_name_unused(&catalog, Class::Publication, new)?;
            name.clone_from(new);
        }
        PublicationAction::SetParameters(parameters) => {
            set_parameters(&mut publication, *parameters);
            check_partitioned_tables(&catalog, object, &publication)?;
        }
        PublicationAction::Drop(members) => {
            check_members(&catalog, object, members, false)?;
            drop_members(pending, object, members)?;
        }
        PublicationAction::Add(members) | PublicationAction::Set(members) => {
            check_members(&catalog, object, members, true)?;
            put_members(gateway, pending, object, members, statement).await?;
        }
    }

    // Each change makes a new version of the publication, so that two concurrent ones conflict.
    pending.put_object(Arc::new(ObjectDescriptor { name, ..object.changed(Properties::Publication(publication)) }));
    Ok(Vec::new())
}

/// Fails with 42710 if a publication or an event trigger has this name.
pub(crate) fn check_name_unused(catalog: &CatalogSnapshot, class: Class, name: &str) -> SqlResult<()> {
    let duplicate_error = sql_error!(DUPLICATE_OBJECT, "{} \"{name}\" already exists", class.noun());
    if catalog.unqualified(class, name).is_ok() { Err(duplicate_error) } else { Ok(()) }
}

async fn create(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: &PublicationStatement,
    members: Option<&MemberList>,
    parameters: PublicationParameters,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    catalog.check(&catalog.own_database(), acl::CREATE)?;
    if !catalog.is_superuser() && members.is_none_or(|members| !members.schemas.is_empty()) {
        let scope = if members.is_none() { "ALL TABLES" } else { "TABLES IN SCHEMA" };
        return Err(denied(format!("must be superuser to create FOR {scope} publication")));
    }
    check_name_unused(&catalog, Class::Publication, &statement.name)?;

    let mut properties = Publication { all_tables: members.is_none(), ..Publication::default() };
    set_parameters(
        &mut properties,
        PublicationParameters { publish: parameters.publish.or(Some([true; 4])), ..parameters },
    );

    let id = gateway.new_oids(&pending.catalog, 1).await?;
    let properties = Some(Properties::Publication(properties));
    let object =
        Arc::new(ObjectDescriptor::with_properties(id, ObjectKind::Publication, statement.name.clone(), properties));
    pending.put_object(Arc::clone(&object));
    if let Some(members) = members {
        put_members(gateway, pending, &object, members, statement).await?;
    }
    Ok(())
}

fn set_parameters(publication: &mut Publication, parameters: PublicationParameters) {
    if let Some(operations) = parameters.publish {
        [publication.insert, publication.update, publication.delete, publication.truncate] = operations;
    }
    publication.via_root = parameters.via_root.unwrap_or(publication.via_root);
    publication.generated_columns = parameters.generated_columns.unwrap_or(publication.generated_columns);
}

/// Fails with 22023 if the new parameters would ignore the row filter or column list of a partitioned table.
fn check_partitioned_tables(catalog: &CatalogSnapshot, object: &Object, new: &Publication) -> SqlResult<()> {
    const PARAMETER: &str = "\"publish_via_partition_root\"";
    for (_, table, listed) in catalog.listed_tables(object.id) {
        let clause = match listed {
            _ if new.via_root || table.family.partitioned_by.is_none() => continue,
            PublishedTable { filter: Some(_), .. } => "WHERE clause",
            PublishedTable { columns, .. } if !columns.is_empty() => "column list",
            _ => continue,
        };
        return Err(invalid_parameter_error(
            format!("cannot set parameter {PARAMETER} to false for publication \"{}\"", object.name),
            format!(
                "The publication contains a {clause} for partitioned table \"{}\", which is not allowed when \
                 {PARAMETER} is false.",
                table.name
            ),
        ));
    }
    Ok(())
}

/// Checks that ALTER PUBLICATION may add these members, or else drop them.
fn check_members(catalog: &CatalogSnapshot, object: &Object, members: &MemberList, adds: bool) -> SqlResult<()> {
    if adds && !members.schemas.is_empty() && !catalog.is_superuser() {
        return Err(denied("must be superuser to add or set schemas"));
    }
    if object.publication().is_some_and(|publication| publication.all_tables) {
        let message = format!("publication \"{}\" is defined as FOR ALL TABLES", object.name);
        let kind = if members.schemas.is_empty() { "Tables" } else { "Schemas" };
        return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_detail(format!("{kind} cannot be added to or dropped from FOR ALL TABLES publications.")));
    }
    Ok(())
}

/// Returns the table that a clause names. Fails with 42501 unless the user owns it, and with 22023 for a relation that
/// cannot be published.
fn resolve_publishable_table<'a>(catalog: &'a CatalogSnapshot, clause: &TableClause) -> SqlResult<&'a Table> {
    let relation = catalog.securable_relation(&clause.name.pair())?;
    catalog.check_owner(&relation)?;
    let kinds = match (relation.class, catalog.table_with(relation.oid)) {
        (Class::Table, Some(table)) if table.is_publishable() => return Ok(table),
        (Class::Table, Some(table)) if table.is_temporary() => "temporary tables".to_owned(),
        (Class::Table, Some(_)) => "unlogged tables".to_owned(),
        (Class::Table, None) => "system tables".to_owned(),
        (Class::Index, _) => "indexes".to_owned(),
        (other, _) => format!("{}s", other.noun()),
    };
    let message = format!("cannot add relation \"{}\" to publication", relation.name);
    Err(invalid_parameter_error(message, format!("This operation is not supported for {kinds}.")))
}

/// Returns the listed tables and their inheritance children, each once and with its clause. Fails with 42710 if a table
/// is listed twice, and has a row filter or a column list.
fn resolve_tables<'a, 'c>(
    catalog: &'a CatalogSnapshot,
    clauses: &'c [TableClause],
    resolve: impl Fn(&TableClause) -> SqlResult<&'a Table>,
) -> SqlResult<Vec<(&'a Table, &'c TableClause)>> {
    let mut tables: Vec<(&Table, &TableClause)> = Vec::new();
    for clause in clauses {
        let table = resolve(clause)?;
        let is_alone = clause.only || table.family.partitioned_by.is_some();
        for member in if is_alone { vec![table] } else { catalog.descendants(table.id) } {
            let conflict = match tables
                .iter()
                .find(|(candidate, _)| candidate.id == member.id)
                .map(|(_, earlier)| *earlier)
            {
                Some(earlier) if earlier.filter.is_some() || clause.filter.is_some() => "WHERE clauses",
                Some(earlier) if !earlier.columns.is_empty() || !clause.columns.is_empty() => "column lists",
                Some(_) => continue,
                None => {
                    let name = analyzer::ddl::RelationName::qualified(&member.schema, &member.name);
                    let resolved =
                        if member.id == table.id { table } else { resolve(&TableClause { name, ..clause.clone() })? };
                    tables.push((resolved, clause));
                    continue;
                }
            };
            sql_bail!(DUPLICATE_OBJECT, "conflicting or redundant {conflict} for table \"{}\"", member.name);
        }
    }
    Ok(tables)
}

/// Returns the listed schemas, each once. Fails with 3F000 for an unknown one.
fn resolve_schemas(catalog: &CatalogSnapshot, members: &MemberList) -> SqlResult<Vec<Securable>> {
    let mut schemas = Vec::new();
    for name in &members.schemas {
        let none = || sql_error!(INVALID_SCHEMA_NAME, "no schema has been selected for CURRENT_SCHEMA");
        let schema = catalog.securable_schema(name.as_ref().or(catalog.searched().path.first()).ok_or_else(none)?)?;
        if schema.oid == pg::oids::FLAREDB {
            sql_bail!(INVALID_PARAMETER_VALUE, "cannot add schema \"{}\" to publication", schema.name);
        }
        if !schemas.contains(&schema) {
            schemas.push(schema);
        }
    }
    Ok(schemas)
}

fn drop_members(pending: &mut PendingDdl, publication: &Object, members: &MemberList) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let absent = |message: String| SqlError::new(SqlState::UNDEFINED_OBJECT, message + " not part of the publication");
    let schemas = resolve_schemas(&catalog, members)?;

    for (table, clause) in resolve_tables(&catalog, &members.tables, |clause| catalog.relation(&clause.name))? {
        if !clause.columns.is_empty() {
            return Err(SqlError::syntax("column list must not be specified in ALTER PUBLICATION ... DROP"));
        }
        let member = catalog.listed_tables(publication.id).find(|(_, candidate, _)| candidate.id == table.id);
        let (member, ..) = member.ok_or_else(|| absent(format!("relation \"{}\" is", table.name)))?;
        if clause.filter.is_some() {
            return Err(SqlError::syntax("cannot use a WHERE clause when removing a table from a publication"));
        }
        pending.drop_object(member.id);
    }

    for Securable { name, .. } in schemas {
        let member = catalog.listed_schemas(publication.id).find(|schema| schema.schema == name);
        pending.drop_object(member.ok_or_else(|| absent(format!("tables from schema \"{name}\" are")))?.id);
    }
    Ok(())
}

/// Adds tables and schemas to a publication. For ALTER PUBLICATION … SET, also removes all others.
async fn put_members(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    publication: &Object,
    members: &MemberList,
    statement: &PublicationStatement,
) -> SqlResult<()> {
    let replaces = matches!(statement.action, PublicationAction::Set(_));
    let catalog = Arc::clone(&pending.catalog);
    let mut new = new_members(pending, publication, members, statement)?;
    for old in catalog.users_of(publication.id) {
        let is_same = |object: &ObjectDescriptor| (&object.tables, &object.schema) == (&old.tables, &old.schema);
        match new.iter().position(is_same) {
            Some(_) if !replaces => {
                let table = old.tables.first().and_then(|id| catalog.by_id(*id));
                let (noun, name) = table.map_or(("schema", &old.schema), |table| ("relation", &table.name));
                let message = format!("{noun} \"{name}\" is already member of publication \"{}\"", publication.name);
                return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
            }
            Some(at) if new[at].properties == old.properties => _ = new.remove(at),
            _ if replaces => pending.drop_object(old.id),
            _ => {}
        }
    }

    let has_columns = pending.catalog.listed_tables(publication.id).any(|(.., listed)| !listed.columns.is_empty());
    if has_columns && !members.schemas.is_empty() {
        return Err(invalid_parameter_error(
            format!("cannot add schema to publication \"{}\"", publication.name),
            "Schemas cannot be added if any tables that specify a column list are already part of the publication.",
        ));
    }

    let first = if new.is_empty() { 0 } else { gateway.new_oids(&pending.catalog, new.len() as u32).await? };
    let numbered =
        |(member, id): (ObjectDescriptor, u32)| Arc::new(ObjectDescriptor { id, name: id.to_string(), ..member });
    pending.put_objects(new.into_iter().zip(first..).map(numbered));
    Ok(())
}

/// Checks the tables and schemas that a statement lists, and returns their objects, which have no ids yet.
fn new_members(
    pending: &PendingDdl,
    publication: &Object,
    members: &MemberList,
    statement: &PublicationStatement,
) -> SqlResult<Vec<ObjectDescriptor>> {
    let catalog = &*pending.catalog;
    let mut new = Vec::new();
    let member = |kind, properties| ObjectDescriptor {
        objects: vec![publication.id],
        ..ObjectDescriptor::with_properties(0, kind, String::new(), properties)
    };

    let schemas = resolve_schemas(catalog, members)?;
    let keeps_schemas = matches!(statement.action, PublicationAction::Add(_));
    let has_schemas = !schemas.is_empty() || (keeps_schemas && catalog.listed_schemas(publication.id).next().is_some());
    for (table, clause) in
        resolve_tables(catalog, &members.tables, |clause| resolve_publishable_table(catalog, clause))?
    {
        check_clauses(publication, table, clause, has_schemas)?;
        let filter = clause
            .filter
            .as_ref()
            .map(|filter| check_row_filter(pending, table, filter, &statement.sql))
            .transpose()?;
        let read = filter.iter().flat_map(|text| table.read_by(text));
        let filter_columns = read.map(|at| table.columns[at].id).collect();
        let listed = PublishedTable { columns: column_list(table, &clause.columns)?, filter, filter_columns };
        let new_member = member(ObjectKind::PublishedTable, Some(Properties::PublishedTable(listed)));
        new.push(ObjectDescriptor { tables: vec![table.id], ..new_member });
    }

    for Securable { name, .. } in schemas {
        let message = format!("cannot add schema \"{name}\" to publication");
        if name == PG_CATALOG {
            return Err(invalid_parameter_error(message, "This operation is not supported for system schemas."));
        } else if name.starts_with(TEMPORARY) {
            return Err(invalid_parameter_error(message, "Temporary schemas cannot be replicated."));
        }
        new.push(ObjectDescriptor { schema: name, ..member(ObjectKind::PublishedSchema, None) });
    }
    Ok(new)
}

/// Fails with 22023 if the publication would ignore the row filter or the column list of a table.
fn check_clauses(publication: &Object, table: &Table, clause: &TableClause, has_schemas: bool) -> SqlResult<()> {
    let is_ignored = table.family.partitioned_by.is_some()
        && !publication.publication().is_some_and(|properties| properties.via_root);
    if is_ignored && clause.filter.is_some() {
        return Err(invalid_parameter_error(
            format!("cannot use publication WHERE clause for relation \"{}\"", table.name),
            "WHERE clause cannot be used for a partitioned table when publish_via_partition_root is false.",
        ));
    }

    let place = match (has_schemas, is_ignored) {
        _ if clause.columns.is_empty() => return Ok(()),
        (true, _) => "in publications containing FOR TABLES IN SCHEMA elements",
        (_, true) => "for partitioned tables when publish_via_partition_root is false",
        _ => return Ok(()),
    };
    let schema = &table.schema;
    let name = &table.name;
    let message =
        format!("cannot use column list for relation \"{schema}.{name}\" in publication \"{}\"", publication.name);
    Err(invalid_parameter_error(message, format!("Column lists cannot be specified {place}.")))
}

/// Returns the ids of the listed columns, ascending.
fn column_list(table: &Table, names: &[String]) -> SqlResult<Vec<u32>> {
    let mut ids = Vec::new();
    for name in names {
        let refusal = |state, description: &str| {
            Err(SqlError::new(state, format!("{description} column \"{name}\" in publication column list")))
        };
        if SYSTEM_COLUMNS.contains(&name.as_str()) {
            return refusal(SqlState::INVALID_COLUMN_REFERENCE, "cannot use system");
        }

        let column = &table.columns[table.place_of(name)?];
        if column.is_virtual {
            return refusal(SqlState::INVALID_COLUMN_REFERENCE, "cannot use virtual generated");
        } else if ids.contains(&column.id) {
            return refusal(SqlState::DUPLICATE_OBJECT, "duplicate");
        }
        ids.push(column.id);
    }
    ids.sort_unstable();
    Ok(ids)
}

/// Checks a row filter of the statement `sql`, and returns the text to store.
fn check_row_filter(pending: &PendingDdl, table: &Table, filter: &RowFilter, sql: &str) -> SqlResult<String> {
    let catalog = pending.catalog.shared();
    analyzer::Analyzer::new(&catalog, &pending.session_snapshot)
        .row_filter(table.id, &filter.node)
        .map_err(|error| SqlError::located(error, sql))?;
    pending.bind(table, Clause::new(analyzer::Place::IndexPredicate), &filter.text)
}

/// Carries the renames of columns into row filters. Fails with 55000 if a listed table has become unlogged, and with
/// 0A000 if a column of a row filter or a column list has a new type.
pub fn settle(before: &CatalogSnapshot, pending: &mut PendingDdl) -> SqlResult<()> {
    let mut changed = Vec::new();
    for table in pending.tables_since(before) {
        let Some(old) = before.by_id(table.id) else { continue };
        for (member, listed) in
            pending.catalog.users_of(table.id).filter_map(|dependent| Some((dependent, dependent.published_table()?)))
        {
            if !table.is_publishable() {
                let message =
                    format!("cannot change table \"{}\" to unlogged because it is part of a publication", table.name);
                return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .with_detail("Unlogged relations cannot be replicated."));
            }

            let mut filter = listed.filter.clone();
            for old_column in old
                .columns
                .iter()
                .filter(|column| listed.columns.contains(&column.id) || listed.filter_columns.contains(&column.id))
            {
                let Some(now) = table.columns.iter().find(|column| column.id == old_column.id) else { continue };
                if now.column_type != old_column.column_type {
                    let description = member.own_address().map(|address| before.described(address)).unwrap_or_default();
                    let message = "cannot alter type of a column used by a publication WHERE clause";
                    return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                        .with_detail(format!("{description} depends on column \"{}\"", old_column.name)));
                }
                if let Some(text) = listed.filter.as_ref().filter(|_| now.name != old_column.name) {
                    filter = Some(before.rebound_expression(old, text, &pending.catalog)?);
                }
            }
            if filter != listed.filter {
                changed.push(member.changed(Properties::PublishedTable(PublishedTable { filter, ..listed.clone() })));
            }
        }
    }

    for member in changed {
        pending.put_object(Arc::new(member));
    }
    Ok(())
}
