//! Converts an existing relation back into the elements of a CREATE TABLE, for LIKE, PARTITION OF and INHERITS. Pure
//! logic, without I/O.

use std::sync::Arc;

use analyzer::ddl::{
    CheckClause, ColumnDefinition, ColumnValue, Constraint, CreateIndex, Expression, ForeignKeyClause, IdentityClause,
    KeyClause, LikeClause, NotNullClause, SequenceOptions,
};
use catalog::{
    CatalogSnapshot, ColumnDescriptor, ForeignKeyDescriptor, Identity, TableDescriptor,
    access::{Class, Securable},
    annotation::AnnotationKind,
    error::{SqlError, SqlResult, sql_error},
    name::{RelationName, quoted},
    oids,
    role::acl,
};
use pg::catalog::{Attribute, Relation, Statistics};
use system::{functions, objects::user_objects};

use super::collation;
use crate::{expressions::copied, type_name};

/// The columns, constraints, indexes and comments that a new table copies from an existing relation.
#[derive(Default)]
pub struct Definitions {
    /// The column definitions to copy.
    pub columns: Vec<ColumnDefinition>,
    /// The table constraints to copy.
    pub constraints: Vec<Constraint>,
    /// The indexes that belong to no PRIMARY KEY or UNIQUE constraint.
    pub indexes: Vec<CreateIndex>,
    /// A COMMENT statement for each column with a comment.
    pub comments: Vec<String>,
    /// A CREATE STATISTICS statement for each statistics object.
    pub statistics: Vec<String>,
}

/// Returns the definitions that a LIKE clause copies to the table `new`. Fails with 42P01 if the source relation is
/// unknown, 42501 if the user may not SELECT from it, and 42809 if it is a sequence or an index.
pub fn of_like(catalog: &Arc<CatalogSnapshot>, like: &LikeClause, new: &RelationName) -> SqlResult<Definitions> {
    if let Some(columns) = composite_attributes(catalog, &like.table)? {
        return Ok(Definitions { columns, ..Definitions::default() });
    }

    let source = catalog.securable_relation(&like.table.pair()).map_err(|error| error.at(like.at))?;
    let schema = source.schema.as_deref();
    let name = &source.name;
    if matches!(source.class, Class::Sequence | Class::Index) {
        let kinds = if source.class == Class::Index { "indexes" } else { "sequences" };
        return Err(sql_error!(WRONG_OBJECT_TYPE, "relation \"{name}\" is invalid in LIKE clause")
            .with_detail(format!("This operation is not supported for {kinds}."))
            .at(like.at));
    }

    catalog.check(&source, acl::SELECT)?;
    if source.is_builtin() {
        return Err(SqlError::unsupported("LIKE of a system relation"));
    }

    let Some(view) = catalog.view(schema, name) else {
        return of_table(catalog, catalog.resolve(schema, name)?, like, new);
    };
    let definition = catalog.definition_of(view.id)?;
    let attributes = definition.all::<Relation>().flat_map(|view| &view.columns);
    Ok(Definitions {
        columns: attributes.map(|attribute| attribute_definition(catalog, attribute)).collect(),
        ..Definitions::default()
    })
}

/// Returns the definition of a column like this one of a view or a composite type.
fn attribute_definition(catalog: &CatalogSnapshot, attribute: &Attribute) -> ColumnDefinition {
    let is_declared = catalog.shared().type_of(attribute.ty).is_some_and(|row| row.collation != attribute.collation);
    ColumnDefinition {
        name: attribute.name.clone(),
        type_name: Some(analyzer::ddl::TypeName::Resolved(attribute.ty, attribute.typmod)),
        collation: is_declared.then(|| collation::name_of(catalog, attribute.collation)),
        ..ColumnDefinition::default()
    }
}

/// Returns the attributes of the composite type that `name` resolves to, if it does. Fails with 42501 without USAGE.
fn composite_attributes(catalog: &CatalogSnapshot, name: &RelationName) -> SqlResult<Option<Vec<ColumnDefinition>>> {
    let searched = catalog.searched();
    let schemas = name
        .schema
        .as_deref()
        .map_or_else(|| Vec::from_iter(searched.schemas()), |schema| vec![searched.meant(schema)]);

    for schema in schemas.into_iter().take_while(|schema| !catalog.has_relation(schema, &name.name)) {
        let Some(object) = catalog.named(pg::ObjectKind::Type, schema, &name.name) else { continue };
        let definition = catalog.definition_of(object.id)?;
        let Some((fields, securable)) = definition.first::<Relation>().zip(Securable::object(object)) else { continue };
        catalog.check_schema_usage(&securable)?;
        catalog.check(&securable, acl::USAGE)?;
        return Ok(Some(fields.columns.iter().map(|field| attribute_definition(catalog, field)).collect()));
    }
    Ok(None)
}

/// Returns the columns, constraints, indexes and comments of `table` that the LIKE clause copies to the table `new`.
pub fn of_table(
    catalog: &Arc<CatalogSnapshot>,
    table: &TableDescriptor,
    like: &LikeClause,
    new: &RelationName,
) -> SqlResult<Definitions> {
    let columns = table
        .visible()
        .map(|(_, source_column)| column(catalog, table, source_column, like))
        .collect::<SqlResult<_>>()?;
    let mut definitions = Definitions { columns, ..Definitions::default() };
    for check in table.checks.iter().filter(|_| like.constraints) {
        let name = Some(check.name.clone());
        let expr = copied(&check.expr);
        definitions.constraints.push(Constraint::Check(CheckClause {
            name,
            expr,
            no_inherit: check.no_inherit,
            enforced: check.enforced,
            at: Default::default(),
        }));
    }

    if like.indexes {
        definitions.constraints.extend(key_constraint_clauses(table).map(Constraint::Key));
        definitions.indexes = indexes(table, new)?;
        name_by_original_columns(catalog, table, new, &mut definitions);
    }
    if like.statistics && !new.schema.as_ref().is_some_and(|schema| schema.starts_with(catalog::descriptor::TEMPORARY))
    {
        definitions.statistics = copy_statistics_statements(catalog, table, new, like.comments)?;
    }

    if like.comments {
        let oid = table.id;
        for comment in user_objects::descriptions(catalog, oid)?.iter().filter(|comment| comment.subject.oid == oid) {
            let Some((_, column)) = table.visible().find(|(_, column)| column.id == comment.subject.column) else {
                continue;
            };
            let name = quoted(&column.name);
            let text = comment.text.replace('\'', "''");
            definitions.comments.push(format!("COMMENT ON COLUMN {new}.{name} IS '{text}'"));
        }
    }
    Ok(definitions)
}

/// If an indexed column of `table` was renamed, names the copies of its indexes in `copies`. PostgreSQL derives their
/// names from those that the columns had when the indexes were created.
fn name_by_original_columns(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    new: &RelationName,
    copies: &mut Definitions,
) {
    let is_renamed = |id: u32| table.annotation(AnnotationKind::IndexColumnNames, id).is_some();
    let Some(schema) = new.schema.as_deref().filter(|_| table.member_ids().any(is_renamed)) else { return };

    let mut taken_names = Vec::new();
    let mut name = |id: u32, label: &str| {
        let index = catalog::indexes::of(table).find(|index| index.part() == id)?;
        let mut parts = Vec::new();
        for column in index.attribute_names(table) {
            crate::index::push_name_part(&mut parts, column);
        }
        let name = catalog.free_name(schema, [&new.name, &parts.join("_")], label, &taken_names);
        taken_names.push(name.clone());
        Some(name)
    };

    let keys = copies.constraints.iter_mut().filter_map(|constraint| match constraint {
        Constraint::Key(key) if !key.primary => Some(key),
        _ => None,
    });
    for (copy, index) in keys.zip(table.indexes.iter().filter(|index| index.constraint && !index.primary)) {
        copy.name = name(index.id, "key");
    }

    let plain = table.indexes.iter().filter(|index| !index.constraint).map(|index| index.id);
    for (copy, id) in copies.indexes.iter_mut().zip(plain.chain(table.expression_indexes.iter().map(|index| index.id)))
    {
        if copy.temporal_key() != Some(analyzer::ddl::TemporalKey::Primary) {
            copy.name = name(id, crate::index::expression_index::name_label(copy.exclusion.as_ref()));
        }
    }
}

/// Returns the COMMENT statements for the constraints and indexes that a LIKE clause has copied to the table `new`,
/// which exists by now.
pub fn part_comments(catalog: &CatalogSnapshot, like: &LikeClause, new: &RelationName) -> SqlResult<Vec<String>> {
    if !like.comments {
        return Ok(Vec::new());
    }
    let (Ok(source), Ok(copy)) = (catalog.relation(&like.table), catalog.relation(new)) else {
        return Ok(Vec::new());
    };

    let index = |name: &str| format!("INDEX {}", RelationName::qualified(&copy.schema, name));
    let checks = source.checks.iter().filter(|_| like.constraints);
    let mut subjects =
        Vec::from_iter(checks.map(|check| (check.id, format!("CONSTRAINT {} ON {new}", quoted(&check.name)))));
    subjects.extend(source.not_nulls().map(|constraint| {
        (oids::not_null(source, constraint.at), format!("CONSTRAINT {} ON {new}", quoted(constraint.name)))
    }));

    if like.indexes {
        subjects.extend(copy.primary_key.iter().map(|name| (oids::primary_index(source), index(name))));
        subjects.extend(source.indexes.iter().filter_map(|old| {
            let copied_index = copy.indexes.iter().find(|candidate| candidate.is_like(copy, source, old))?;
            Some((old.id, index(&copied_index.name)))
        }));
        subjects.extend(source.expression_indexes.iter().filter_map(|old| {
            let copied_index = copy.expression_indexes.iter().find(|candidate| candidate.is_like(old))?;
            Some((old.id, index(&copied_index.name)))
        }));
    }

    let comments = user_objects::descriptions(catalog, source.id)?;
    let statement = |(oid, subject): (u32, String)| {
        let comment = comments.iter().find(|comment| comment.subject.oid == oid)?;
        Some(format!("COMMENT ON {subject} IS '{}'", comment.text.replace('\'', "''")))
    };
    Ok(subjects.into_iter().filter_map(statement).collect())
}

/// Returns the statements that copy the statistics objects of `table` to the table `new`, and with
/// `has_comments` their comments.
fn copy_statistics_statements(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    new: &RelationName,
    has_comments: bool,
) -> SqlResult<Vec<String>> {
    let is_statistics = |object: &&catalog::Object| object.kind == pg::ObjectKind::Statistics;
    let members = new.schema.iter().flat_map(|schema| catalog.ids_in_schema(schema));
    let neighbours = members.filter_map(|id| catalog.object(id)).filter(is_statistics);
    let mut taken_names = Vec::from_iter(neighbours.map(|neighbour| neighbour.name.clone()));

    let mut statements = Vec::new();
    for object in catalog.attached_to(table.id).filter(is_statistics).filter(|object| object.goes_with(table.id)) {
        let stored = catalog.definition_of(object.id)?;
        let Some(row) = stored.first::<Statistics>() else { continue };
        let words = row.columns.iter().map(String::as_str).chain(row.expressions.iter().map(|_| "expr"));
        let words = Vec::from_iter(words).join("_");
        let label = |number| if number == 0 { "stat".to_owned() } else { format!("stat{number}") };
        let mut names = (0..).map(|number: usize| analyzer::ddl::make_object_name([&new.name, &words], &label(number)));
        let name = names.find(|name| !taken_names.contains(name)).unwrap_or_default();

        let kinds = [(b'd', "ndistinct"), (b'f', "dependencies"), (b'm', "mcv")];
        let kinds =
            Vec::from_iter(kinds.into_iter().filter(|(letter, _)| row.kinds.contains(letter)).map(|(_, kind)| kind));
        let kinds = if kinds.is_empty() { String::new() } else { format!("({}) ", kinds.join(", ")) };
        let definition =
            format!("{kinds}ON {}", analyzer::deparse::Deparser::stored(&catalog.shared()).statistics_keys(row)?);
        let relation_name = RelationName { name: name.clone(), ..new.clone() };
        statements.push(format!("CREATE STATISTICS {relation_name} {definition} FROM {new}"));

        let comments = user_objects::descriptions(catalog, object.id)?;
        for comment in comments.iter().filter(|candidate| has_comments && candidate.subject.oid == object.id) {
            statements.push(format!("COMMENT ON STATISTICS {relation_name} IS '{}'", comment.text.replace('\'', "''")));
        }
        taken_names.push(name);
    }
    Ok(statements)
}

/// Returns the `LIKE … INCLUDING` options that copy exactly what a partition or inheritance child gets from its parent,
/// except for foreign keys.
pub fn inheritance(is_partition: bool) -> LikeClause {
    LikeClause {
        defaults: true,
        generated: true,
        constraints: true,
        storage: true,
        compression: true,
        indexes: is_partition,
        ..LikeClause::default()
    }
}

/// Returns the parts of a column's definition that `like` includes.
pub fn column(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    column: &ColumnDescriptor,
    like: &LikeClause,
) -> SqlResult<ColumnDefinition> {
    let annotation =
        |topic, is_included: bool| table.annotation(topic, column.id).filter(|_| is_included).map(str::to_owned);
    Ok(ColumnDefinition {
        name: column.name.clone(),
        type_name: Some(type_name::of(column.column_type)),
        collation: table.declared_collation(column).map(|oid| collation::name_of(catalog, oid)),
        storage: like.storage.then(|| catalog::toast::storage(table, column).to_string()),
        compression: annotation(AnnotationKind::Compression, like.compression),
        not_null: table
            .not_null_on(&column.name)
            .map(|constraint| NotNullClause { name: Some(constraint.name.clone()), no_inherit: constraint.no_inherit }),
        value: copied_column_value(catalog, column, like)?,
        ..ColumnDefinition::default()
    })
}

fn copied_column_value(
    catalog: &CatalogSnapshot,
    column: &ColumnDescriptor,
    like: &LikeClause,
) -> SqlResult<Option<ColumnValue>> {
    if let Some(expr) = &column.generated {
        return Ok(like
            .generated
            .then(|| ColumnValue::Generated { text: copied(expr), is_virtual: column.is_virtual }));
    }

    let default = match (column.identity, column.sequence.and_then(|id| catalog.sequence(id))) {
        (Some(identity), Some(sequence)) => {
            let own_options = sequence.options;
            let options = SequenceOptions {
                start: Some(own_options.start),
                increment: Some(own_options.increment),
                min: Some(Some(own_options.min)),
                max: Some(Some(own_options.max)),
                cache: Some(own_options.cache),
                cycle: Some(own_options.cycle),
                ..SequenceOptions::default()
            };
            let clause = IdentityClause { always: identity == Identity::Always, options };
            return Ok(like.identity.then(|| ColumnValue::Identity(Box::new(clause))));
        }
        (None, Some(sequence)) => {
            let name = RelationName::qualified(&sequence.schema, &sequence.name).to_string();
            Some(format!("nextval('{}'::regclass)", name.replace('\'', "''")))
        }
        (_, None) => column.default.as_deref().map(copied),
    };
    Ok(default.filter(|_| like.defaults).map(|text| Expression::parse(&text).map(ColumnValue::Default)).transpose()?)
}

fn column_names<'a>(table: &TableDescriptor, positions: impl IntoIterator<Item = &'a usize>) -> Vec<String> {
    positions.into_iter().map(|at| table.columns[*at].name.clone()).collect()
}

/// Returns a table's PRIMARY KEY and UNIQUE constraints as clauses of a CREATE TABLE, without their names.
pub(crate) fn key_constraint_clauses(table: &TableDescriptor) -> impl Iterator<Item = KeyClause> {
    let parameters = move |oid: u32| -> Vec<(String, Option<String>)> {
        let all = functions::index_parameters(table, oid);
        let pairs = all.iter().filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).collect()
    };

    let primary = table.primary_key.iter().map(move |_| KeyClause {
        primary: true,
        columns: column_names(table, &table.key),
        included: column_names(table, &table.key_included()),
        parameters: parameters(oids::primary_index(table)),
        ..KeyClause::default()
    });
    primary.chain(table.indexes.iter().filter(|index| index.constraint).map(move |index| KeyClause {
        primary: index.primary,
        columns: column_names(table, index.columns.iter().map(|column| &column.at)),
        included: column_names(table, &index.included),
        nulls_not_distinct: !index.nulls_distinct,
        deferral: index.deferral,
        parameters: parameters(index.id),
        ..KeyClause::default()
    }))
}

/// Returns a table's foreign keys as constraint clauses, so that a new partition can copy them.
pub fn foreign_keys(catalog: &CatalogSnapshot, table: &TableDescriptor) -> Vec<Constraint> {
    let clause = |key: &ForeignKeyDescriptor| {
        let parent = catalog.by_id(key.parent)?;
        Some(Constraint::ForeignKey(ForeignKeyClause {
            name: Some(key.name.clone()),
            columns: column_names(table, &key.columns),
            parent: RelationName::qualified(&parent.schema, &parent.name),
            referenced: column_names(parent, &key.referenced),
            match_full: key.match_full,
            on_update: key.on_update,
            on_delete: key.on_delete,
            set_on_delete: column_names(table, key.set_on_delete.iter().filter_map(|place| key.columns.get(*place))),
            deferral: key.deferral,
            period: key.period,
            enforced: key.enforced,
            copies_not_valid: !key.validated,
        }))
    };
    table.foreign_keys.iter().filter_map(clause).collect()
}

/// Returns CREATE INDEX statements that copy to the table `new` those indexes of `table` that back no key constraint.
/// The copies get new names.
pub fn indexes(table: &TableDescriptor, new: &RelationName) -> SqlResult<Vec<CreateIndex>> {
    let plain =
        table.indexes.iter().filter(|index| !index.constraint).map(|index| functions::index_definition(table, index));
    let on_expressions =
        table.expression_indexes.iter().map(|index| (index.definition.clone(), index.exclusion_clause()));
    let definitions = plain.map(|text| (text, None)).chain(on_expressions);

    let statement = |(text, exclusion): (String, _)| {
        let mut create = CreateIndex { name: None, table: new.clone(), only: false, ..CreateIndex::parse(&text)? };
        create.exclusion = exclusion;
        let keys = create.keys.iter_mut().filter(|key| key.column().is_none()).map(|key| &mut key.expr.text);
        for text in keys.chain(&mut create.predicate) {
            *text = copied(text);
        }
        Ok(create)
    };
    definitions.map(statement).collect()
}
