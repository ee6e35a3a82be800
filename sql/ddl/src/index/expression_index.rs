//! Expression indexes, partial indexes, and access methods other than btree.
//!
//! | index | entries |
//! | --- | --- |
//! | btree, hash, brin; spgist over text | the values of the keys |
//! | hash over bytea, jsonb or an array | the start of the value's sort key |
//! | gin, gist over a type that splits into search terms | one for each term ([`pg::terms`]) |
//! | gist, spgist over a point or a network address | one for each spatial term ([`pg::spatial_terms`]) |
//! | gist, spgist over a range, a cube or a shape of PostGIS; trigram classes; exclusion constraints other than btree | terms by operator class |
//! | hnsw, ivfflat | the vector ([`table::codec::vector`]) |
//! | any other | none: the index exists only in the catalog, and a notice says so |

use std::sync::Arc;

use analyzer::{
    Place,
    ddl::{CreateIndex, ExclusionClause, TemporalKey},
};
use catalog::{
    CatalogSnapshot, Table, TableDescriptor,
    binding::Clause,
    dependency::references::References,
    descriptor::{Exclusion, ExpressionIndex, IndexEntryKind, IndexExpression, KeyOrder},
    error::{SqlError, SqlResult, SqlState, sql_bail},
    name::{RelationName, quoted},
};
use gateway::Gateway;

use table::{codec::IndexCodec, expression::Expression};

use crate::{PendingDdl, constraint::DdlTransaction, index, report};

/// Returns whether this module builds the index. That holds for expression indexes, partial indexes, access methods
/// other than btree, and some indexes on types that are stored in PostgreSQL's binary form.
pub fn is_expression_index(create: &CreateIndex, table: &TableDescriptor) -> bool {
    let is_plain = |name: &str| {
        let column_type = table.position(name).map(|at| table.columns[at].column_type);
        let has_column_keys =
            create.unique || crate::table::hint::hash_shards(&create.parameters).is_ok_and(|(n, _)| n > 0);
        column_type.is_none_or(|column_type| {
            !column_type.is_opaque() || has_column_keys || pg::types::is_of_extension(column_type.pg_type.oid())
        })
    };

    // The operator classes for patterns keep the order of bytes, which is not that of a collated column's keys.
    let is_reordered = |key: &analyzer::ddl::IndexKey| {
        let is_collated = key.column().and_then(|name| table.columns[table.position(name)?].collator).is_some();
        is_collated && key.class.as_ref().is_some_and(|class| class.name.ends_with("_pattern_ops"))
    };

    create.predicate.is_some()
        || create.keys.iter().any(is_reordered)
        || create.method != "btree"
        || !create.keys.iter().all(|key| key.column().is_some_and(is_plain))
}

/// Returns the index's access method. Fails with 42704 if neither PostgreSQL nor an installed extension has it.
pub(crate) fn access_method(catalog: &CatalogSnapshot, create: &CreateIndex) -> SqlResult<String> {
    let method = create.method.clone();
    let installed = catalog.of_kind(pg::ObjectKind::Extension).filter_map(|object| pg::extensions::named(&object.name));
    let is_added = installed.flat_map(|extension| extension.methods).any(|(name, _)| *name == method);

    if !is_added && !["btree", "hash", "gin", "gist", "brin", "spgist"].contains(&method.as_str()) {
        sql_bail!(UNDEFINED_OBJECT, "access method \"{method}\" does not exist");
    }
    if create.unique && method != "btree" {
        sql_bail!(FEATURE_NOT_SUPPORTED, "access method \"{method}\" does not support unique indexes");
    }
    Ok(method)
}

/// Validates a vector index for the type of its key. Other indexes pass.
fn check_vector(index: &ExpressionIndex) -> SqlResult<()> {
    let key = index.keys.first().filter(|_| index.entries == IndexEntryKind::Vectors);
    key.map_or(Ok(()), |key| table::codec::vector::definition(index, key.column_type).map(drop))
}

/// Waits until the stores have built the graphs of a new vector index, so that its first searches are fast. Fails only
/// if the statement is cancelled: a search builds any graph that is missing.
async fn wait_for_vector_graphs(
    gateway: &Gateway,
    codec: &IndexCodec,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<()> {
    let Some(index) = codec.vector() else { return Ok(()) };
    let built = transaction.guard.run(async {
        if let Err(error) = gateway.client().build_graphs(codec.form().range(), index.encode().into()).await {
            tracing::warn!(index = %codec.descriptor.name, %error, "the graphs of a vector index were not built");
        }
        SqlResult::Ok(())
    });
    built.await
}

/// Returns the result type of an index expression or predicate. Fails with 42P17 unless all its functions are
/// IMMUTABLE. `part` is "expression" or "predicate", for that error message.
fn immutable_result_type(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    text: &str,
    part: &str,
) -> SqlResult<catalog::types::ColumnType> {
    crate::table::column::check_reads_no_virtual(table, text, "indexes")?;
    let (column_type, is_mutable) = Expression::described(text, table, catalog)?;
    if is_mutable {
        return Err(SqlError::new(SqlState("42P17"), format!("functions in index {part} must be marked IMMUTABLE")));
    }
    Ok(column_type)
}

/// Rechecks a table's expression and partial indexes after a column's type has changed, and updates their key types.
pub(crate) fn update_key_types(catalog: &CatalogSnapshot, table: &mut TableDescriptor) -> SqlResult<()> {
    let mut catalog = catalog.clone();
    let bare = table.without_expressions();
    catalog.put(bare.clone().into());

    for index in &mut table.expression_indexes {
        if let Some(text) = &index.predicate {
            immutable_result_type(&catalog, &bare, text, "predicate")?;
        }
        for key in &mut index.keys {
            key.column_type = immutable_result_type(&catalog, &bare, &key.expr, "expression")?;
        }
        crate::constraint::exclusion::recheck_after_type_change(&catalog, index)?;
        check_vector(index)?;
    }
    Ok(())
}

fn build_descriptor(
    catalog: &CatalogSnapshot,
    table: &TableDescriptor,
    create: &CreateIndex,
) -> SqlResult<ExpressionIndex> {
    let method = access_method(catalog, create)?;
    crate::table::hint::check_method(create)?;
    let immutable = |text: &str, part: &str| immutable_result_type(catalog, table, text, part);

    let mut keys = Vec::new();
    let mut parts = Vec::new();
    for key in &create.keys {
        let text = match key.column() {
            Some(name) => {
                if table.position(name).is_none_or(|at| table.columns[at].hidden) {
                    sql_bail!(UNDEFINED_COLUMN, "column \"{name}\" does not exist");
                }
                index::push_name_part(&mut parts, name);
                quoted(name)
            }
            None => {
                let name = analyzer::table::column_name(&key.expr.text);
                index::push_name_part(&mut parts, name.as_deref().unwrap_or("expr"));
                key.expr.text.clone()
            }
        };

        let column_type = immutable(&text, "expression")?;
        if column_type.pg_type.oid() == pg::oid::RECORD {
            let message = format!("column \"{}\" has pseudo-type record", parts.last().map_or("", String::as_str));
            return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
        }

        // Some types are indexed by a sort key, because their stored bytes do not sort correctly. A sort key cannot be
        // decoded, so unique indexes never use one: their duplicate-key errors must show the value.
        let pg_type = column_type.pg_type;
        let by_sort_key = !create.unique && (pg_type.is_array() || !pg::keys::is_bytewise(pg_type.oid()));
        let order = KeyOrder { descending: key.descending, nulls_first: key.nulls_first, by_sort_key };
        keys.push(IndexExpression { expr: text, column_type, order });
    }

    for name in &create.included {
        crate::table::column::check_not_virtual(&table.columns[table.place_of(name)?], "indexes")?;
        index::push_name_part(&mut parts, name);
    }
    let predicate = create.predicate.clone();
    if let Some(text) = &predicate {
        immutable(text, "predicate")?;
    }

    let name = create.name.clone().unwrap_or_else(|| {
        let (columns, label) = match create.temporal_key() {
            Some(TemporalKey::Primary) => (String::new(), "pkey"),
            _ => (parts.join("_"), name_label(create.exclusion.as_ref())),
        };
        catalog.free_name(&table.schema, [&table.name, &columns], label, &[])
    });

    let definition = create.definition(&name, &RelationName::qualified(&table.schema, &table.name));
    let nulls_distinct = !create.nulls_not_distinct;
    let unique = create.unique;
    let entries = if create.unique { IndexEntryKind::Values } else { entry_kind(&method, &keys) };
    Ok(ExpressionIndex {
        id: 0,
        name,
        unique,
        nulls_distinct,
        keys,
        stored_column_ids: Vec::new(),
        predicate,
        definition,
        entries,
        public: true,
        only_pruned: false,
        exclusion: create.exclusion.as_ref().map(describe_exclusion),
    })
}

fn describe_exclusion(clause: &ExclusionClause) -> Exclusion {
    let operators = clause.operators.iter().map(|operator| operator.name.clone()).collect();
    Exclusion { operators, deferral: clause.deferral, key: clause.key }
}

/// Returns the end of the generated name of an index with or without an exclusion constraint.
pub(crate) fn name_label(exclusion: Option<&ExclusionClause>) -> &'static str {
    match exclusion.map(|clause| clause.key) {
        None => "idx",
        Some(None) => "excl",
        Some(Some(TemporalKey::Unique)) => "key",
        Some(Some(TemporalKey::Primary)) => "pkey",
    }
}

fn entry_kind(method: &str, keys: &[IndexExpression]) -> IndexEntryKind {
    let mut types = keys.iter().map(|key| key.column_type.pg_type.oid());
    match method {
        "gist" | "spgist" if types.clone().any(pg::spatial_terms::has) => IndexEntryKind::SpatialTerms,
        "gin" | "gist" if types.any(pg::terms::has) => IndexEntryKind::Terms,
        "btree" | "hash" | "brin" if types.all(pg::keys::is_ordered) => IndexEntryKind::Values,
        "spgist" if keys.iter().all(|key| key.column_type.pg_type.below_domains().is_text()) => IndexEntryKind::Values,
        "hnsw" | "ivfflat" if types.all(pg::index_classes::has_vector_graph) => IndexEntryKind::Vectors,
        _ => IndexEntryKind::None,
    }
}

/// Returns whether a hash index keeps a term of bounded length for a key of this type, whose values may be longer than
/// an index key. A text needs none, because entries truncate it.
fn needs_hash_term(pg_type: catalog::types::PgType) -> bool {
    let base_type = pg_type.below_domains();
    let may_be_long = matches!(base_type.oid(), pg::oid::BYTEA | pg::oid::JSONB) || base_type.row().category == 'A';
    may_be_long && pg::eval::class_terms::has_scalar(pg_type.oid())
}

/// Returns whether a new index gets [`IndexEntryKind::ClassTerms`].
fn has_class_terms(create: &CreateIndex, index: &ExpressionIndex) -> bool {
    if create.exclusion.is_some() {
        return create.method != "btree";
    }
    let mut types = index.keys.iter().map(|key| key.column_type.pg_type);
    if create.method == "hash" && types.clone().any(needs_hash_term) {
        return true;
    }

    let has_extent = |type_oid: u32| {
        pg::extents::is_range(type_oid)
            || pg::eval::class_terms::is_path(type_oid)
            || pg::eval::class_terms::is_cube(type_oid)
            || pg::spatial_index::SpatialKey::of(type_oid, -1).is_some()
    };
    let is_spatial = matches!(create.method.as_str(), "gist" | "spgist") && types.any(|ty| has_extent(ty.oid()));
    let mut classes = create.keys.iter().filter_map(|key| key.class.as_ref());
    !create.unique && (is_spatial || classes.any(|class| pg::terms::is_trigram_class(&class.name)))
}

/// Creates an expression, partial or non-B-tree index. Returns a notice if FlareDB cannot store entries for this kind
/// of index, which then exists only in the catalog.
pub async fn create(
    gateway: &Arc<Gateway>,
    pending: &mut PendingDdl,
    table: &Table,
    create: &CreateIndex,
    id: u32,
    transaction: &DdlTransaction<'_>,
) -> SqlResult<Option<SqlError>> {
    let mut bound = create.clone();
    let bind = |place: Place, text: &str, at| {
        let bound = pending.bind(table, Clause { at, ..Clause::new(place) }, text)?;
        crate::access::authorize::index_expression(&pending.catalog, table, &bound).map(|()| bound)
    };

    bound.predicate =
        create.predicate.as_deref().map(|text| bind(Place::IndexPredicate, text, create.predicate_at)).transpose()?;
    for key in bound.keys.iter_mut().filter(|key| key.column().is_none()) {
        key.expr = analyzer::ddl::Expression::parse(&bind(Place::IndexExpression, &key.expr.text, key.expr.at)?)?;
    }
    crate::constraint::exclusion::resolve_operators(&pending.catalog, table, &mut bound)?;

    let create = &bound;
    let mut on_expressions = ExpressionIndex { id, ..build_descriptor(&pending.catalog, table, create)? };
    if has_class_terms(create, &on_expressions) {
        on_expressions.entries = IndexEntryKind::ClassTerms;
    }
    check_vector(&on_expressions)?;
    if on_expressions.entries == IndexEntryKind::Values && on_expressions.exclusion.is_none() {
        for name in &create.included {
            on_expressions.stored_column_ids.push(table.columns[table.place_of(name)?].id);
        }
    }

    let calling = Arc::new(pending.catalog.saying(table, &on_expressions.definition));
    let codec = catalog::user_types::with_table(&calling, || IndexCodec::of_expressions(&calling, &on_expressions));
    if on_expressions.exclusion.is_some() {
        codec.check()?;
    } else if !on_expressions.unique && codec.definition().is_none() {
        on_expressions.entries = IndexEntryKind::None;
        on_expressions.stored_column_ids.clear();
    }

    let mut new = crate::constraint::foreign_key::next(&calling);
    new.expression_indexes.push(on_expressions.clone());

    if on_expressions.entries != IndexEntryKind::None {
        if create.concurrently {
            // The build commits the index itself, before the statement's end would record what it names.
            let named_ids = pending.catalog.ids_named_by(&new)?;
            let mut references = References::default();
            for id in &named_ids {
                references.require(&pending.catalog, *id);
            }

            let push = |table: &mut TableDescriptor| {
                table.expression_indexes.push(on_expressions.clone());
                table.set_named_ids(&named_ids);
            };
            index::build_concurrently(gateway, &calling, id, &push, references, create, transaction).await?
        } else {
            index::fill_in(gateway, pending, table, new, codec.clone(), transaction).await?
        }
        wait_for_vector_graphs(gateway, &codec, transaction).await?;
        return Ok(None);
    }

    pending.put(Arc::new(new));
    let message = format!("index \"{}\" is kept in the catalog, and no query uses it yet", on_expressions.name);
    Ok(Some(report::notice(message)))
}

/// Removes an expression, partial or non-B-tree index, and marks its entries for deletion.
pub fn remove(pending: &mut PendingDdl, table: &Table, name: &str) {
    let mut new = crate::constraint::foreign_key::next(table);
    for index in new
        .expression_indexes
        .extract_if(.., |index| index.name == name)
        .filter(|index| index.entries != IndexEntryKind::None)
    {
        pending.discard_index((table.storage_id, index.id));
    }
    pending.put(Arc::new(new));
}
