//! Tuning options for PostgreSQL's storage and planner, such as `fillfactor`. They have no effect in FlareDB, and are
//! only stored as [annotations](catalog::annotation). Pure logic, without I/O.

use analyzer::ddl::{CreateIndex, Hint, Parameter};
use catalog::{
    TableDescriptor,
    annotation::{AnnotationKind, WHOLE},
    descriptor::{ExpressionIndex, HASH_SHARDS, MAX_HASH_SHARDS, ttl},
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    indexes, oids,
};

use super::storage_parameters::{self, BTREE, COLUMN, Definitions, TABLE};

/// The highest value of ALTER COLUMN … SET STATISTICS. Larger values are lowered to it.
const MAX_TARGET: i32 = 10_000;

/// Sets and resets storage parameters of the table or of an index, among them those of [placement](catalog::snapshot::placement).
/// Fails with 22023 for an unknown parameter or an invalid value.
pub fn set_parameters(table: &mut TableDescriptor, part: u32, parameters: &[Parameter]) -> SqlResult<()> {
    let mut hints = Vec::new();
    let mut of_toast = Vec::new();
    for (name, value) in parameters {
        if let Some(name) = name.strip_prefix("toast.").filter(|_| part == WHOLE) {
            of_toast.push((name.to_owned(), value.clone()));
        } else if !(part == WHOLE && table.set_placement(name, value.as_deref())?) {
            hints.extend(super::ttl::expand(&(name.clone(), value.clone())));
        }
    }

    if let Some((_, Some(value))) = hints.iter().find(|(name, _)| name == "oids")
        && !["false", "off", "0"].contains(&value.as_str())
    {
        sql_bail!(FEATURE_NOT_SUPPORTED, "tables declared WITH OIDS are not supported");
    }
    hints.retain(|(name, _)| name != "oids");

    let toast_parameters =
        Vec::from_iter(TABLE.iter().copied().filter(|(name, _)| storage_parameters::is_of_toast(name)));
    storage_parameters::check(&of_toast, &toast_parameters)?;
    // As in PostgreSQL, a table without a TOAST table forgets these parameters.
    if !of_toast.is_empty() && catalog::toast::ToastTable::of(table).is_some() {
        update_parameter_list(table, AnnotationKind::ToastParameters, WHOLE, &of_toast, TABLE)?;
    }

    update_parameter_list(table, AnnotationKind::Parameters, part, &hints, if part == WHOLE { TABLE } else { BTREE })
}

/// Fails with 42809 if `parameters` set one of PostgreSQL's storage parameters, which a partitioned table lacks. Those
/// of placement and of row-level TTL are accepted.
pub(super) fn check_partitioned_parameters(parameters: &[Parameter]) -> SqlResult<()> {
    let is_of_storage = |name: &str| !ttl::PARAMETERS.contains(&name) && TABLE.iter().any(|(known, _)| *known == name);
    if parameters.iter().any(|(name, value)| value.is_some() && is_of_storage(name.as_str())) {
        return Err(sql_error!(WRONG_OBJECT_TYPE, "cannot specify storage parameters for a partitioned table")
            .with_hint("Specify storage parameters for its leaf partitions instead."));
    }
    Ok(())
}

/// Applies SET and RESET to the parameters in an annotation.
fn update_parameter_list(
    table: &mut TableDescriptor,
    topic: AnnotationKind,
    part: u32,
    parameters: &[Parameter],
    definitions: Definitions,
) -> SqlResult<()> {
    let all = with_parameters(table.annotations(topic, part).map(str::to_owned).collect(), parameters, definitions)?;
    table.annotate_list(topic, part, &all);
    Ok(())
}

/// Sets the `attstorage` of the column at position `at`; `None` is the mode of its type. Fails with 0A000 for another
/// mode if that is PLAIN.
pub fn set_storage(table: &mut TableDescriptor, at: usize, mode: Option<String>) -> SqlResult<()> {
    let pg_type = table.columns[at].column_type.pg_type;
    let usual = catalog::toast::default_storage(pg_type);
    let mode = mode.filter(|mode| !mode.starts_with(usual));
    if mode.is_some() && usual == 'p' {
        sql_bail!(FEATURE_NOT_SUPPORTED, "column data type {} can only have storage PLAIN", pg_type.sql_name());
    }
    table.annotate(AnnotationKind::Storage, table.columns[at].id, mode);
    Ok(())
}

/// Sets the `attcompression` of the column at position `at`. Fails with 0A000 for a type whose values PostgreSQL does
/// not compress.
pub fn set_compression(table: &mut TableDescriptor, at: usize, method: Option<String>) -> SqlResult<()> {
    let pg_type = table.columns[at].column_type.pg_type;
    if method.is_some()
        && pg::catalog::type_of(pg_type.below_domains().oid()).is_some_and(|row| row.layout.storage == b'p')
    {
        sql_bail!(FEATURE_NOT_SUPPORTED, "column data type {} does not support compression", pg_type.sql_name());
    }
    table.annotate(AnnotationKind::Compression, table.columns[at].id, method);
    Ok(())
}

/// Stores the INCLUDE and WITH clauses of the primary key: the ids of columns, and `name=value` pairs.
pub fn of_primary_key(table: &mut TableDescriptor, included: &[u32], hints: &[String]) {
    table.annotate_list(AnnotationKind::KeyIncluded, WHOLE, &Vec::from_iter(included.iter().map(u32::to_string)));
    table.annotate_list(AnnotationKind::KeyParameters, WHOLE, hints);
    table.annotate(AnnotationKind::IndexColumnNames, WHOLE, None);
}

/// Splits an index's WITH clause into the number of hash shards (0 for none) and the other parameters. Fails with 22023
/// for a bad number.
pub fn hash_shards(parameters: &[Parameter]) -> SqlResult<(u8, Vec<Parameter>)> {
    let (shards, others): (Vec<_>, Vec<_>) = parameters.iter().cloned().partition(|(name, _)| name == HASH_SHARDS);
    let value = match &shards[..] {
        [] => return Ok((0, others)),
        [(_, value)] => value.as_deref().unwrap_or_default(),
        _ => sql_bail!(INVALID_PARAMETER_VALUE, "parameter \"{HASH_SHARDS}\" specified more than once"),
    };

    match value.parse() {
        Ok(count @ 2..=MAX_HASH_SHARDS) => Ok((count, others)),
        _ => Err(sql_error!(INVALID_PARAMETER_VALUE, "invalid value for option \"{HASH_SHARDS}\": {value}")
            .with_detail(format!("Valid values are between \"2\" and \"{MAX_HASH_SHARDS}\"."))),
    }
}

/// Splits a key constraint's WITH clause into the number of hash shards and the other parameters, as `name=value`.
/// Fails with 22023 for an unknown one.
pub fn of_constraint(parameters: &[Parameter]) -> SqlResult<(u8, Vec<String>)> {
    let (shards, hints) = hash_shards(parameters)?;
    Ok((shards, with_parameters(Vec::new(), &hints, BTREE)?))
}

/// Applies SET and RESET of storage parameters to a list of `name=value` strings.
fn with_parameters(mut all: Vec<String>, parameters: &[Parameter], definitions: Definitions) -> SqlResult<Vec<String>> {
    storage_parameters::check(parameters, definitions)?;
    // The expiration expression may have commas, so it has an annotation of its own.
    for (name, value) in parameters.iter().filter(|(name, _)| name != ttl::EXPIRATION_EXPRESSION) {
        all.retain(|stored| stored.split('=').next() != Some(name));
        all.extend(value.as_ref().map(|value| format!("{name}={}", value.trim())));
    }
    Ok(all)
}

/// Fails with 0A000 for a clause that the index method lacks, and with 22023 for an invalid parameter.
pub fn check_method(create: &CreateIndex) -> SqlResult<()> {
    let method = create.method.as_str();
    let Some(known_parameters) = storage_parameters::of_method(method) else { return Ok(()) };
    let missing = [
        ("included columns", !create.included.is_empty() && matches!(method, "hash" | "gin" | "brin")),
        ("multicolumn indexes", create.keys.len() > 1 && matches!(method, "hash" | "spgist")),
    ];
    if let Some((clause, _)) = missing.into_iter().find(|(_, is_missing)| *is_missing) {
        sql_bail!(FEATURE_NOT_SUPPORTED, "access method \"{method}\" does not support {clause}");
    }
    storage_parameters::check(&create.parameters, known_parameters)
}

/// Fails with 42809 or 0A000 unless the index `name` identifies every row of the table.
fn check_replica_identity(table: &TableDescriptor, name: &str) -> SqlResult<()> {
    let Some(index) = indexes::of(table).find(|index| index.name == name) else { return Ok(()) };
    let flaws = [
        (!index.unique, SqlState::WRONG_OBJECT_TYPE, "non-unique"),
        (!index.immediate, SqlState::FEATURE_NOT_SUPPORTED, "non-immediate"),
        (index.columns.iter().any(|key| key.number == 0), SqlState::FEATURE_NOT_SUPPORTED, "expression"),
        (
            index.on_expressions.is_some_and(|expression_index| expression_index.predicate.is_some()),
            SqlState::FEATURE_NOT_SUPPORTED,
            "partial",
        ),
    ];
    if let Some((_, state, kind)) = flaws.into_iter().find(|(applies, ..)| *applies) {
        return Err(SqlError::new(state, format!("cannot use {kind} index \"{name}\" as replica identity")));
    }

    // A NOT NULL constraint that is NOT VALID does not count: rows with NULL could not be told apart.
    let is_nullable = |column: &&String| table.position(column).is_some_and(|at| table.columns[at].nullable);
    match index.key_names().find(is_nullable) {
        Some(column) => Err(sql_error!(
            WRONG_OBJECT_TYPE,
            "index \"{name}\" cannot be used as replica identity because column \"{column}\" is nullable"
        )),
        None => Ok(()),
    }
}

/// Fails with 42704 for an unknown index, and with 0A000 unless the index `name` orders all rows of the table.
pub fn check_clusterable(table: &TableDescriptor, name: &str) -> SqlResult<()> {
    let Some(id) = table.index_id(name) else {
        sql_bail!(UNDEFINED_OBJECT, "index \"{name}\" for table \"{}\" does not exist", table.name);
    };
    let message = match table.expression_indexes.iter().find(|index| index.id == id) {
        Some(index) if !matches!(index.method(), "btree" | "gist") => {
            format!("cannot cluster on index \"{name}\" because access method does not support clustering")
        }
        Some(index) if index.predicate.is_some() => format!("cannot cluster on partial index \"{name}\""),
        _ if !table.is_valid_index(id) => format!("cannot cluster on invalid index \"{name}\""),
        _ => return Ok(()),
    };
    Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Returns whether the column is a key of the index of REPLICA IDENTITY USING INDEX.
pub fn is_in_replica_identity(table: &TableDescriptor, column: &str) -> bool {
    let chosen = table.annotation(AnnotationKind::ReplicaIdentity, WHOLE).and_then(|oid| oid.parse::<u32>().ok());
    indexes::of(table).any(|index| Some(index.oid) == chosen && index.key_names().any(|key| key == column))
}

/// Runs ALTER INDEX … ALTER COLUMN `number` SET STATISTICS, which only an expression accepts.
fn set_index_statistics(table: &mut TableDescriptor, name: &str, number: i16, target: i32) -> SqlResult<()> {
    let refuse = |message: String| SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message);
    let index = indexes::of(table).find(|index| index.name == name);
    let index = index.ok_or_else(|| refuse("cannot refer to non-index column by number".to_owned()))?;
    let Some(column) = usize::try_from(number - 1).ok().and_then(|at| index.columns.get(at)) else {
        sql_bail!(UNDEFINED_COLUMN, "column number {number} of relation \"{name}\" does not exist");
    };

    let of_kind = |kind: &str| {
        refuse(format!("cannot alter statistics on {kind} column \"{}\" of index \"{name}\"", column.name))
    };
    match (&column.key, column.number) {
        (None, _) => return Err(of_kind("included")),
        (_, 0) => {}
        _ => return Err(of_kind("non-expression").with_hint("Alter statistics on table column instead.")),
    }

    let oid = index.oid;
    let count = index.columns.len();
    let mut targets = Vec::from_iter((0..count).map(|at| table.index_statistics_target(oid, at).to_string()));
    targets[number as usize - 1] = MAX_TARGET.min(target).to_string();
    table.annotate_list(AnnotationKind::IndexStatistics, oid, &targets);
    Ok(())
}

/// Validates the options of a key's operator class, such as `siglen`. Fails with 22023.
pub fn check_class_parameters(key: &analyzer::ddl::IndexKey, method: &str) -> SqlResult<()> {
    /// The maximum length of a GiST signature in PostgreSQL, in bytes.
    const MAX_SIGNATURE: u32 = 2024;
    let Some(class) = key.class.as_ref().map(|class| class.name.as_str()) else { return Ok(()) };
    for (at, (name, value)) in key.class_parameters.iter().enumerate() {
        let value = value.as_deref().unwrap_or_default();
        let step = if class == "gist_ltree_ops" { 4 } else { 1 };
        return Err(match (method, value.parse::<u32>()) {
            ("btree", _) => sql_error!(INVALID_PARAMETER_VALUE, "operator class {class} has no options"),
            _ if key.class_parameters[..at].iter().any(|(earlier, _)| earlier == name) => {
                sql_error!(INVALID_PARAMETER_VALUE, "parameter \"{name}\" specified more than once")
            }
            _ if method != "gist" => continue,
            _ if name != "siglen" => sql_error!(INVALID_PARAMETER_VALUE, "unrecognized parameter \"{name}\""),
            (_, Err(_)) => sql_error!(INVALID_PARAMETER_VALUE, "invalid value for integer option \"{name}\": {value}"),
            (_, Ok(length)) if !(step..=MAX_SIGNATURE).contains(&length) => {
                sql_error!(INVALID_PARAMETER_VALUE, "value {value} out of bounds for option \"{name}\"")
                    .with_detail(format!("Valid values are between \"{step}\" and \"{MAX_SIGNATURE}\"."))
            }
            (_, Ok(length)) if length % step != 0 => {
                sql_error!(INVALID_PARAMETER_VALUE, "siglen value must be a multiple of {step}")
            }
            _ => continue,
        });
    }
    Ok(())
}

/// Stores the operator classes and WITH parameters of a CREATE INDEX in the table's descriptor. The new index must be
/// the last one in `table.indexes`.
pub fn of_new_index(table: &mut TableDescriptor, create: &CreateIndex) -> SqlResult<()> {
    let Some(id) = table.indexes.last().map(|index| index.id) else { return Ok(()) };
    let classes =
        Vec::from_iter(create.keys.iter().map(|key| key.class.as_ref().map(ToString::to_string).unwrap_or_default()));
    if classes.iter().any(|class| class.contains(',')) {
        return Err(SqlError::unsupported("an operator class in a schema whose name has a comma"));
    }

    table.annotate(
        AnnotationKind::OperatorClasses,
        id,
        classes.iter().any(|class| !class.is_empty()).then(|| classes.join(",")),
    );
    set_parameters(table, id, &hash_shards(&create.parameters)?.1)
}

/// Sets and resets storage parameters of an index that keeps them in its definition. Fails with 0A000 for a vector
/// index, whose parameters shape its graphs.
fn set_index_parameters(index: &mut ExpressionIndex, parameters: &[Parameter]) -> SqlResult<()> {
    let Some(known_parameters) = storage_parameters::of_method(index.method()) else {
        let hint = "Drop the index, and create it again.";
        return Err(SqlError::unsupported("changing the options of a vector index").with_hint(hint));
    };
    let clause =
        catalog::indexes::with_clause(&with_parameters(index.clauses().parameters, parameters, known_parameters)?);
    index.definition = analyzer::ddl::with_index_parameters(&index.definition, &clause)?;
    Ok(())
}

/// Stores a tuning option that has no effect here, such as SET STATISTICS or CLUSTER ON, in the table's descriptor.
/// `relation` is the name of the table or index that the ALTER statement names.
pub fn alter(table: &mut TableDescriptor, relation: &str, hint: &Hint) -> SqlResult<()> {
    let column = |name: &str| Ok::<_, SqlError>(table.columns[table.place_of(name)?].id);
    let index = |name: &String| match oids::indexes(table).find(|(_, candidate)| *candidate == name) {
        Some((oid, _)) => Ok(oid.to_string()),
        None => Err(sql_error!(UNDEFINED_OBJECT, "index \"{name}\" for table \"{}\" does not exist", table.name)),
    };

    let (kind, part, text) = match hint {
        Hint::Parameters(requested) if relation == table.name => {
            if table.family.partitioned_by.is_some() {
                check_partitioned_parameters(requested)?;
            }
            return set_parameters(table, WHOLE, requested);
        }
        Hint::Parameters(requested) if requested.iter().any(|(name, _)| name == HASH_SHARDS) => {
            let hint = "Drop the index or its constraint, and create it again.";
            return Err(SqlError::unsupported("changing the hash shards of an index").with_hint(hint));
        }
        Hint::Parameters(requested) if let Some(index) = table.indexes.iter().find(|index| index.name == relation) => {
            return set_parameters(table, index.id, requested);
        }
        Hint::Parameters(requested) if table.primary_key.as_deref() == Some(relation) => {
            return update_parameter_list(table, AnnotationKind::KeyParameters, WHOLE, requested, BTREE);
        }
        Hint::Parameters(requested)
            if let Some(at) = table.expression_indexes.iter().position(|candidate| candidate.name == relation) =>
        {
            return set_index_parameters(&mut table.expression_indexes[at], requested);
        }
        Hint::Statistics(_, target) | Hint::IndexStatistics(_, target) if *target < -1 => {
            sql_bail!(INVALID_PARAMETER_VALUE, "statistics target {target} is too low");
        }
        Hint::IndexStatistics(number, target) => return set_index_statistics(table, relation, *number, *target),
        _ if relation != table.name => return Ok(()),
        Hint::Statistics(name, target) => {
            super::column::check_not_virtual(&table.columns[table.place_of(name)?], "statistics targets")?;
            (AnnotationKind::Statistics, column(name)?, Some(MAX_TARGET.min(*target).to_string()))
        }
        Hint::Storage(name, mode) => {
            let at = table.place_of(name)?;
            return set_storage(table, at, mode.clone());
        }
        Hint::Cluster(name) => {
            if let Some(name) = name {
                check_clusterable(table, name)?;
            }
            (AnnotationKind::Cluster, WHOLE, name.as_ref().map(index).transpose()?)
        }
        Hint::ReplicaIdentity(letter, name) => {
            if let Some(name) = name {
                check_replica_identity(table, name)?;
            }
            (AnnotationKind::ReplicaIdentity, WHOLE, Some(name.as_ref().map_or(Ok(letter.to_string()), index)?))
        }
        Hint::Unlogged(requested) => (AnnotationKind::Unlogged, WHOLE, requested.then(String::new)),
        Hint::Compression(name, method) => {
            let at = table.place_of(name)?;
            return set_compression(table, at, method.clone());
        }
        Hint::ColumnParameters(name, requested) => {
            let column_id = column(name)?;
            return update_parameter_list(table, AnnotationKind::ColumnParameters, column_id, requested, COLUMN);
        }
        Hint::Nothing | Hint::Parameters(_) => return Ok(()),
    };

    table.annotate(kind, part, text);
    Ok(())
}
