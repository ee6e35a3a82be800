//! Builds `pg_statistic_ext_data`, `pg_stats_ext` and `pg_stats_ext_exprs` from the data that ANALYZE has stored for
//! the objects of CREATE STATISTICS (PostgreSQL manual, 53.53, 54.28 and 54.29).

use catalog::{
    CatalogSnapshot, Object, Table, access::Securable, error::SqlResult, name::PG_CATALOG, oids,
    system_table::SystemTable,
};
use pg::{
    Array, ArrayDim, ObjectKind, SessionSnapshot, Value,
    statistics::{McvItem, mcv_list, numbers_by_columns},
};
use table::statistics::{
    self,
    multivariate::Combination,
    object::{Definition, ObjectStatistics},
};

use super::statistics::DistributionColumns;
use crate::row::array;

/// The system table that only superusers may read. The two views show a table's data to its owner.
const DATA: &str = "pg_statistic_ext_data";
/// The system relations that this module builds.
pub const NAMES: [&str; 3] = [DATA, "pg_stats_ext", "pg_stats_ext_exprs"];

/// The definition of a statistics object, as the views show it.
struct StatisticsDefinition {
    /// The names of the columns, in the table's order.
    columns: Vec<String>,
    expressions: Vec<String>,
    /// The letters of `pg_statistic_ext.stxkind`.
    kinds: Vec<u8>,
}

/// The data of one statistics object, about a table with or without its descendants.
struct StatisticsObjectData<'a> {
    object: &'a Object,
    table: &'a Table,
    definition: &'a Definition,
    statistics: ObjectStatistics,
    inherited: bool,
    /// The settings, such as the time zone, under which values are shown.
    session_snapshot: &'a SessionSnapshot,
}

/// Builds the relation `name`, which is one of [`NAMES`].
pub async fn rows(
    name: &str,
    snapshot: &CatalogSnapshot,
    session_snapshot: &SessionSnapshot,
    client: &kv::Client,
) -> SqlResult<SystemTable> {
    let may_see = |table: &Table| {
        name == DATA
            || (snapshot.check_owner(&Securable::table(table)).is_ok()
                && !snapshot.has_row_security(table, snapshot.user()))
    };

    let mut objects = Vec::new();
    for object in snapshot.of_kind(ObjectKind::Statistics) {
        let table = object.tables.first().and_then(|id| snapshot.by_id(*id));
        objects.extend(table.filter(|table| may_see(table)).map(|table| (object, table)));
    }

    let ids = Vec::from_iter(objects.iter().map(|(object, _)| object.id));
    let records = statistics::read_objects(client, snapshot.database_id(), &ids).await?;

    let mut rows = SystemTable::of(PG_CATALOG, name);
    for ((object, table), record) in objects.into_iter().zip(records) {
        let Some(record) = record else { continue };
        let Some(catalog_row) = snapshot.definition_of(object.id)?.first::<pg::catalog::Statistics>().cloned() else {
            continue;
        };

        let columns = table.visible().map(|(_, column)| &column.name).filter(|name| catalog_row.columns.contains(name));
        let expressions = crate::relations::pg_statistic_ext::expressions(snapshot, &catalog_row)?;
        let stored_definition =
            StatisticsDefinition { columns: columns.cloned().collect(), expressions, kinds: catalog_row.kinds.clone() };
        let Ok(definition) = Definition::compile(object, table, snapshot) else { continue };

        for inherited in [false, true] {
            let Some(statistics) = definition.decode(&record, inherited) else { continue };
            let shown_object = StatisticsObjectData {
                object,
                table,
                definition: &definition,
                statistics,
                inherited,
                session_snapshot,
            };
            rows.extend(match name {
                DATA => vec![shown_object.data_row()?],
                "pg_stats_ext" => vec![shown_object.view_row(&stored_definition, snapshot)?],
                _ => shown_object.expression_rows(&stored_definition, snapshot)?,
            });
        }
    }
    Ok(rows)
}

impl StatisticsObjectData<'_> {
    /// Lists keys as PostgreSQL does: a column by its `attnum`, and the expressions as -1, -2 and so on.
    fn key_attnums(&self, keys: &[u32]) -> String {
        let columns = &self.definition.columns;
        let number = |key: &u32| match columns.get(*key as usize) {
            Some(at) => self.table.columns[*at].id.to_string(),
            None => format!("-{}", *key as usize - columns.len() + 1),
        };
        Vec::from_iter(keys.iter().map(number)).join(", ")
    }

    /// Returns the values of the types `pg_ndistinct` and `pg_dependencies`.
    fn ndistinct_and_dependencies(&self) -> [Value; 2] {
        let data = &self.statistics.data;
        let counts =
            data.distinct.iter().map(|distinct| (self.key_attnums(&distinct.keys), format!("{:.0}", distinct.count)));
        let dependencies = data.dependencies.iter().map(|dependency| {
            let key = format!(
                "{} => {}",
                self.key_attnums(&dependency.determinant),
                self.key_attnums(&[dependency.dependent])
            );
            (key, format!("{:.6}", dependency.degree))
        });
        [numbers_by_columns(counts), numbers_by_columns(dependencies)]
    }

    fn mcv_items(&self) -> SqlResult<Vec<McvItem>> {
        let item = |combination: &Combination| -> SqlResult<McvItem> {
            let values = self.definition.keys.iter().zip(&combination.values).enumerate().map(|(at, (key, number))| {
                pg::io::output(key.gives().pg_type.oid(), self.statistics.value(at, *number), self.session_snapshot)
            });
            let values = values.collect::<pg::Result<Vec<_>>>()?;
            Ok(McvItem { values, frequency: combination.frequency, base_frequency: combination.base_frequency })
        };
        self.statistics.data.common.iter().map(item).collect()
    }

    /// Returns the distribution of each key that is an expression.
    fn expression_distributions(&self) -> SqlResult<Vec<DistributionColumns>> {
        let data = &self.statistics.data;
        let mut distributions = Vec::new();
        for (at, key) in self.definition.keys.iter().enumerate().skip(self.definition.columns.len()) {
            let pg_type = key.gives().pg_type;
            let value = |number: u32| self.statistics.value(at, number).clone();
            let type_and_collation = (pg_type.oid(), oids::collation_of(pg_type));
            distributions.push(DistributionColumns::new(
                &data.keys[at],
                data.rows as f64,
                type_and_collation,
                &value,
                self.session_snapshot,
            )?);
        }
        Ok(distributions)
    }

    fn data_row(&self) -> SqlResult<Vec<Value>> {
        let [counts, dependencies] = self.ndistinct_and_dependencies();
        let items = self.mcv_items()?;
        let types = Vec::from_iter(
            SystemTable::of(PG_CATALOG, "pg_statistic").columns().iter().map(|(_, column_type)| *column_type),
        );
        let expressions =
            self.expression_distributions()?.into_iter().map(|expression| expression.catalog_row(0, 0, false));

        Ok(vec![
            Value::Oid(self.object.id),
            Value::Bool(self.inherited),
            counts,
            dependencies,
            if items.is_empty() { Value::Null } else { mcv_list(&items) },
            array(expressions.map(|fields| pg::statistics::row(types.clone(), fields))),
        ])
    }

    /// Returns the first columns of both views: the names of the table, the object and its owner.
    fn name_columns(&self, snapshot: &CatalogSnapshot) -> Vec<Value> {
        let table = self.table;
        let object = self.object;
        let owner =
            Securable::object(object).map(|securable| snapshot.roles().name_of(snapshot.protection(&securable).owner));
        let names = [&table.schema, &table.name, &object.schema, &object.name].map(|name| Value::Text(name.clone()));
        names.into_iter().chain([owner.map_or(Value::Null, Value::Text)]).collect()
    }

    fn view_row(&self, definition: &StatisticsDefinition, snapshot: &CatalogSnapshot) -> SqlResult<Vec<Value>> {
        let mut row = self.name_columns(snapshot);
        let items = self.mcv_items()?;
        let matrix = |cell: fn(&Option<String>) -> Option<Value>| {
            let dims = [items.len(), self.definition.keys.len()].map(|len| ArrayDim { len: len as i32, lower: 1 });
            let values = Vec::from_iter(items.iter().flat_map(|item| &item.values).map(cell));
            if values.is_empty() { Value::Null } else { Value::Array(Box::new(Array { dims: dims.into(), values })) }
        };

        row.extend([array(&definition.columns), array(&definition.expressions)]);
        row.extend([array(definition.kinds.iter().copied()), Value::Bool(self.inherited)]);
        row.extend(self.ndistinct_and_dependencies());
        row.extend([
            matrix(|value| value.clone().map(Value::Text)),
            matrix(|value| Some(Value::Bool(value.is_none()))),
            array(items.iter().map(|item| Value::Float8(item.frequency))),
            array(items.iter().map(|item| Value::Float8(item.base_frequency))),
        ]);
        Ok(row)
    }

    fn expression_rows(&self, definition: &StatisticsDefinition, snapshot: &CatalogSnapshot) -> SqlResult<pg::Rows> {
        let row = |(text, distribution): (&String, DistributionColumns)| {
            let first_values = [Value::Text(text.clone()), Value::Bool(self.inherited)];
            Vec::from_iter(
                self.name_columns(snapshot).into_iter().chain(first_values).chain(distribution.view_columns()),
            )
        };
        Ok(definition.expressions.iter().zip(self.expression_distributions()?).map(row).collect())
    }
}
