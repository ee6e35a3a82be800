//! The definitions of the constraints and indexes of tables: `pg_get_constraintdef` and `pg_get_indexdef`.

use std::sync::Arc;

use catalog::{
    TableDescriptor,
    descriptor::{
        ExpressionIndex, IndexColumn, IndexDescriptor,
        annotation::{AnnotationKind, WHOLE},
    },
    error::SqlResult,
    foreign_key::validity_words,
    indexes::{ShownIndex, order_words, with_clause},
    name::quoted,
    oids,
    types::Datum,
};

use super::{FunctionCatalog, as_oid, as_text};

impl FunctionCatalog {
    fn table_by_primary_key_oid(
        &self,
        datum: &Datum,
        id_of: fn(&TableDescriptor) -> u32,
    ) -> Option<&Arc<TableDescriptor>> {
        let id = as_oid(datum)?;
        self.0.table_with(id).filter(|table| table.primary_key.is_some() && id_of(table) == id)
    }

    fn index_of(&self, datum: &Datum) -> Option<(&Arc<TableDescriptor>, &IndexDescriptor)> {
        let id = as_oid(datum)?;
        self.owning_table(datum).and_then(|table| Some((table, table.indexes.iter().find(|index| index.id == id)?)))
    }

    /// Returns the condition of the CHECK constraint with this oid, and the words that follow it.
    pub(super) fn check_definition(&self, datum: &Datum, pretty: bool) -> SqlResult<Option<(String, String)>> {
        let Some(table) = self.owning_table(datum) else { return Ok(None) };
        let Some(check) = table.checks.iter().find(|check| Some(check.id) == as_oid(datum)) else { return Ok(None) };
        let words =
            format!("{}{}", inheritance_words(check.no_inherit), validity_words(check.enforced, !check.not_valid));
        Ok(Some((self.table_condition(table, &check.expr, pretty)?, words)))
    }

    /// Returns the definition of a table's constraint other than CHECK.
    pub(super) fn constraint_definition(&self, datum: &Datum, pretty: bool) -> Option<String> {
        if let Some(table) = self.table_by_primary_key_oid(datum, oids::primary_constraint) {
            return Some(primary_key_definition(table));
        }
        let oid = as_oid(datum)?;
        if let Some(definition) = crate::relations::system_indexes::constraint_definition(oid) {
            return Some(definition);
        }

        if let Some(table) = self.owning_table(datum) {
            if let Some(not_null) = table.not_nulls().find(|not_null| oids::not_null(table, not_null.at) == oid) {
                let column = quoted(&table.columns[not_null.at].name);
                let validity = validity_words(true, !not_null.not_valid);
                return Some(format!("NOT NULL {column}{}{validity}", inheritance_words(not_null.no_inherit)));
            }
            if let Some(definition) = catalog::indexes::exclusions::definition(&self.0, table, oid, pretty) {
                return (!definition.is_null()).then(|| as_text(&definition).to_owned());
            }
        }
        if let Some(definition) = self.foreign_key_definition(oid) {
            return Some(definition);
        }

        let table = self.owning_table(datum)?;
        let index =
            table.indexes.iter().find(|index| index.constraint && oids::key_constraint(table, index.id) == oid)?;
        Some(unique_definition(table, index))
    }

    fn foreign_key_definition(&self, oid: u32) -> Option<String> {
        if let Some(constraint) = self.0.partition_constraint_with(oid) {
            let partition = constraint.partition;
            let key = self.0.key_within(constraint.key, partition).ok()?;
            return Some(key.definition(constraint.child, partition, !self.is_on_search_path(&partition.schema)));
        }

        let child = self.0.table_with(oid)?;
        let key = child.foreign_keys.iter().find(|key| key.id == oid)?;
        let parent = self.0.by_id(key.parent)?;
        Some(key.definition(child, parent, !self.is_on_search_path(&parent.schema)))
    }

    /// Returns the index with this oid if it has expressions, a condition, or another method than `btree`.
    pub(super) fn expression_index(&self, datum: &Datum) -> Option<(&Arc<TableDescriptor>, &ExpressionIndex)> {
        let table = self.owning_table(datum)?;
        Some((table, table.expression_indexes.iter().find(|index| Some(index.id) == as_oid(datum))?))
    }

    /// Returns the text of each column of an index, and its CREATE INDEX statement.
    fn index_parts(&self, datum: &Datum, pretty: bool) -> SqlResult<Option<(Vec<String>, String)>> {
        let name_of = |table: &TableDescriptor| {
            if pretty {
                self.0.shown_relation(&table.schema, &table.name)
            } else if table.schema == self.own_temp_schema() {
                format!("pg_temp.{}", quoted(&table.name))
            } else {
                qualified_name(table)
            }
        };

        let parts = if let Some(table) = self.table_by_primary_key_oid(datum, oids::primary_index) {
            let columns = column_names(table, &[&table.key[..], &table.key_included()[..]].concat());
            (columns, primary_index_definition(table, &name_of(table)))
        } else if let Some((table, index)) = self.index_of(datum) {
            let definition = plain_index_definition((table, &name_of(table)), index, &self.0.searched().lookup_order());
            (index.positions().map(|at| quoted(&table.columns[at].name)).collect(), definition)
        } else if let Some((table, index)) = self.expression_index(datum) {
            let ShownIndex { keys, options, predicate } = ShownIndex::new(&self.0, table, index, pretty)?;
            let list = Vec::from_iter(keys.iter().map(|key| format!("{}{}", key.value, key.clauses)));
            let end = options + &predicate.map(|condition| format!(" WHERE {condition}")).unwrap_or_default();
            let unique = index.unique || index.temporal_key().is_some();
            let included = index.clauses().included.into_iter().map(|name| quoted(&name));
            let definition =
                format_create_index((table, &name_of(table)), unique, (&index.name, index.method()), &list, &end);
            (keys.into_iter().map(|key| key.value).chain(included).collect(), definition)
        } else if let Some(index) = as_oid(datum).and_then(crate::relations::system_indexes::find) {
            (index.column_names(), index.definition())
        } else if let Some(toast) = self.toast_of(datum).filter(|toast| Some(toast.index()) == as_oid(datum)) {
            let [(_, table), (_, index)] = toast.relations();
            let schema = toast.schema();
            let columns = Vec::from_iter(
                crate::relations::pg_attribute::TOAST_COLUMNS[..2].iter().map(|column| column.0.to_owned()),
            );
            let definition =
                format!("CREATE UNIQUE INDEX {index} ON {schema}.{table} USING btree ({})", columns.join(", "));
            (columns, definition)
        } else {
            return Ok(None);
        };
        Ok(Some(parts))
    }

    /// `pg_get_indexdef`: returns the index definition, or the text of one column if `column` is positive.
    pub(super) fn index_definition(
        &self,
        datum: &Datum,
        column: Option<&Datum>,
        pretty: bool,
    ) -> SqlResult<Option<String>> {
        let Some((columns, definition)) = self.index_parts(datum, pretty)? else { return Ok(None) };
        Ok(match column.and_then(Datum::as_i64) {
            Some(at @ 1..) => columns.into_iter().nth(at as usize - 1),
            _ => Some(definition),
        })
    }
}

fn inheritance_words(no_inherit: bool) -> &'static str {
    if no_inherit { " NO INHERIT" } else { "" }
}

fn column_names(table: &TableDescriptor, positions: &[usize]) -> Vec<String> {
    positions.iter().map(|at| quoted(&table.columns[*at].name)).collect()
}

/// Returns the primary key's definition in CREATE TABLE syntax.
pub fn primary_key_definition(table: &TableDescriptor) -> String {
    format!(
        "PRIMARY KEY ({}){}",
        column_names(table, &table.key).join(", "),
        include_clause(table, &table.key_included())
    )
}

/// Returns the definition of the UNIQUE or deferrable PRIMARY KEY constraint that `index` enforces.
pub fn unique_definition(table: &TableDescriptor, index: &IndexDescriptor) -> String {
    let columns = index.columns.iter().map(|column| quoted(&table.columns[column.at].name));
    let kind = match (index.primary, index.nulls_distinct) {
        (true, _) => "PRIMARY KEY",
        (false, true) => "UNIQUE",
        (false, false) => "UNIQUE NULLS NOT DISTINCT",
    };
    format!(
        "{kind} ({}){}{}",
        columns.collect::<Vec<_>>().join(", "),
        include_clause(table, &index.included),
        index.deferral.words()
    )
}

/// Returns the INCLUDE clause for the columns at these positions, or an empty string.
fn include_clause(table: &TableDescriptor, positions: &[usize]) -> String {
    let names = column_names(table, positions);
    if names.is_empty() { String::new() } else { format!(" INCLUDE ({})", names.join(", ")) }
}

/// Returns the CREATE INDEX statement for the index of the table's primary key.
fn primary_index_definition(table: &TableDescriptor, table_name: &str) -> String {
    let parameters = with_clause(&index_parameters(table, oids::primary_index(table)));
    let name = table.primary_key.as_deref().unwrap_or_default();
    let end = include_clause(table, &table.key_included()) + &parameters;
    format_create_index((table, table_name), true, (name, "btree"), &column_names(table, &table.key), &end)
}

/// The storage parameters of the primary key or of a plain index, each as `name=value`.
pub fn index_parameters(table: &TableDescriptor, oid: u32) -> Vec<String> {
    let index = table.indexes.iter().find(|index| index.id == oid);
    let (hints, shards) = match index {
        Some(index) => (table.annotations(AnnotationKind::Parameters, index.id), index.hash_shards),
        None if oid == oids::primary_index(table) => {
            (table.annotations(AnnotationKind::KeyParameters, WHOLE), table.hash_shards)
        }
        None => return Vec::new(),
    };

    let hints = hints.map(str::to_owned);
    let shards = Some(shards).filter(|count| *count > 0);
    hints.chain(shards.map(|count| format!("{}={count}", catalog::descriptor::HASH_SHARDS))).collect()
}

fn qualified_name(table: &TableDescriptor) -> String {
    format!("{}.{}", quoted(&table.schema), quoted(&table.name))
}

/// Returns the CREATE INDEX statement of a plain secondary index, with all names qualified.
pub fn index_definition(table: &TableDescriptor, index: &IndexDescriptor) -> String {
    plain_index_definition((table, &qualified_name(table)), index, &[])
}

/// Like [`index_definition`], with this name for the table. The operator classes in `schemas` are not qualified.
fn plain_index_definition(
    (table, table_name): (&TableDescriptor, &str),
    index: &IndexDescriptor,
    schemas: &[String],
) -> String {
    let mut classes = table.annotations(AnnotationKind::OperatorClasses, index.id);
    let column = |column: &IndexColumn| {
        let class = classes.next().unwrap_or_default();
        let visible = schemas.iter().find_map(|schema| class.strip_prefix(&quoted(schema))?.strip_prefix('.'));
        let name = format!("{} {}", quoted(&table.columns[column.at].name), visible.unwrap_or(class));
        format!("{}{}", name.trim_end(), order_words(column.descending, column.nulls_first))
    };
    let columns: Vec<String> = index.columns.iter().map(column).collect();

    let parameters = with_clause(&index_parameters(table, index.id));
    let included = include_clause(table, &index.included);
    let nulls = if index.unique && !index.nulls_distinct { " NULLS NOT DISTINCT" } else { "" };
    let end = format!("{included}{nulls}{parameters}");
    format_create_index((table, table_name), index.unique, (&index.name, "btree"), &columns, &end)
}

fn format_create_index(
    (table, table_name): (&TableDescriptor, &str),
    unique: bool,
    (name, method): (&str, &str),
    columns: &[String],
    end: &str,
) -> String {
    format!(
        "CREATE {}INDEX {} ON {}{table_name} USING {method} ({}){end}",
        if unique { "UNIQUE " } else { "" },
        quoted(name),
        // As in PostgreSQL, the index of a partitioned table is shown with ONLY, because each partition's index has its
        // own definition.
        if table.family.partitioned_by.is_some() { "ONLY " } else { "" },
        columns.join(", ")
    )
}
