//! The objects of CREATE STATISTICS: their compiled keys, and their data as ANALYZE stores it.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, Object, TableDescriptor,
    annotation::AnnotationKind,
    error::{SqlError, SqlResult},
    name::quoted,
    types::{Datum, values},
};
use parking_lot::Mutex;
use pg::{
    ObjectKind, Value,
    catalog::{Statistics, StoredSql},
    collation::Collator,
    tree::Expr,
};
use prost::Message;

use super::{
    distribution::{Distribution, ElementDistribution, RankedValues, sort_key},
    multivariate::{MultivariateStatistics, StatisticsKinds},
};
use crate::expression::{Evaluator, Expression};

/// Returns the statistics objects of the table with this id, ordered by id.
pub fn objects_of(catalog: &CatalogSnapshot, table: u32) -> impl Iterator<Item = &Object> {
    catalog.attached_to(table).filter(move |object| object.kind == ObjectKind::Statistics && object.goes_with(table))
}

/// Returns the statistics target that ALTER COLUMN has set, if any.
pub fn column_target(table: &TableDescriptor, column: &ColumnDescriptor) -> Option<u32> {
    table.annotation(AnnotationKind::Statistics, column.id)?.parse().ok()
}

/// Ranks values of the type `type_oid`. All values of a type without an order get the same rank.
pub(super) fn rank_values(values: &[Value], type_oid: u32, collator: Option<Collator>) -> SqlResult<RankedValues> {
    let is_ordered = pg::keys::is_ordered(type_oid);
    let key = |value: &Value| match value {
        Value::Null => Ok(None),
        _ if !is_ordered => Ok(Some(Vec::new())),
        _ => sort_key(value, type_oid, collator).map(Some),
    };
    Ok(RankedValues::new(&values.iter().map(key).collect::<pg::Result<Vec<_>>>()?))
}

/// Adapts the distribution of sampled `values`, which stand for `rows` rows, to their type `type_oid`. As in
/// PostgreSQL, documents and ranges are not listed and count as unique, and nothing is known of the values of a type
/// without an order. Arrays and documents get a distribution of their elements.
pub(super) fn adapt_to_type(
    distribution: &Distribution,
    values: &[Value],
    type_oid: u32,
    collator: Option<Collator>,
    rows: f64,
    target: u32,
) -> SqlResult<Distribution> {
    let base = pg::types::below_domains(type_oid, -1).0;
    let is_range = pg::catalog::type_of(base).is_some_and(|row| matches!(row.kind_code(), b'r' | b'm'));
    let whole = if is_range || base == pg::oid::TSVECTOR {
        Distribution { distinct: rows * (1.0 - distribution.null_share), ..distribution.without_lists() }
    } else if pg::keys::is_ordered(type_oid) {
        distribution.clone()
    } else {
        Distribution { distinct: 0.0, ..distribution.without_lists() }
    };
    Ok(Distribution { elements: ElementDistribution::new(values, type_oid, collator, target)?, ..whole })
}

/// Returns the average size in bytes of the values of the type `type_oid`, with their length headers.
pub(super) fn average_width(values: &[Value], type_oid: u32) -> u32 {
    const HEADER_BYTES: usize = 4;
    if let Some(fixed) = pg::catalog::type_of(type_oid).and_then(|row| u32::try_from(row.layout.length).ok()) {
        return fixed;
    }
    let encode = |value| pg::interrupt::shielded(|| pg::stored::encode(type_oid, value)).ok();
    let sizes = values.iter().filter(|value| !value.is_null()).filter_map(encode);
    let (count, bytes) =
        sizes.fold((0, 0), |(count, bytes), sent| (count + 1_usize, bytes + sent.len() + HEADER_BYTES));
    (bytes / count.max(1)) as u32
}

/// The stored data of a statistics object.
#[derive(Clone, PartialEq, Message)]
pub struct ObjectRecord {
    /// The type and the modifier of each column that the keys read. The data is void once they change.
    #[prost(sint64, repeated, tag = "1")]
    pub(super) types: Vec<i64>,
    /// The data about the table's own rows.
    #[prost(message, optional, tag = "2")]
    pub(super) own_stats: Option<MultivariateStatistics>,
    /// The data about the rows of the table and of all its partitions or children.
    #[prost(message, optional, tag = "3")]
    pub(super) inherited_stats: Option<MultivariateStatistics>,
}

/// The compiled definition of a statistics object.
#[derive(Debug)]
pub struct Definition {
    /// The columns and then the expressions.
    pub keys: Vec<Expression>,
    /// The positions in the table of the keys that are columns.
    pub columns: Vec<usize>,
    kinds: StatisticsKinds,
    target: Option<u32>,
    types: Vec<i64>,
}

/// The data of a statistics object, with its values decoded.
#[derive(Debug)]
pub struct ObjectStatistics {
    /// The keys, which read the table's columns by their positions.
    pub keys: Vec<Expr>,
    /// For each key, the values that `data` names by their positions.
    pub values: Vec<Vec<Value>>,
    /// The distributions, counts, dependencies and combinations.
    pub data: MultivariateStatistics,
}

impl Definition {
    /// Compiles the keys of a statistics object on `table`.
    pub fn compile(object: &Object, table: &TableDescriptor, catalog: &CatalogSnapshot) -> SqlResult<Self> {
        let stored = catalog.definition_of(object.id)?;
        let definition =
            stored.first::<Statistics>().ok_or_else(|| SqlError::internal("a statistics object has no row"))?;

        let texts = definition.columns.iter().map(|name| StoredSql::expression(&quoted(name)));
        let texts = texts.chain(definition.expressions.iter().cloned());
        let keys = texts.map(|sql| Expression::in_catalog(&sql, table, catalog)).collect::<SqlResult<Vec<_>>>()?;
        let columns = definition.columns.iter().map(|name| table.place_of(name)).collect::<SqlResult<Vec<_>>>()?;

        let read = keys.iter().flat_map(|key| key.columns()).map(|at| table.columns[at].column_type);
        let types = read
            .flat_map(|column_type| [i64::from(column_type.pg_type.oid()), i64::from(column_type.type_mod)])
            .collect();

        let has = |kind: u8| definition.kinds.contains(&kind);
        let kinds = StatisticsKinds { distinct: has(b'd'), dependencies: has(b'f'), common: has(b'm') };
        let of_columns = columns.iter().filter_map(|at| column_target(table, &table.columns[*at])).max();
        let target = definition.target.and_then(|target| u32::try_from(target).ok()).or(of_columns);
        Ok(Definition { keys, columns, kinds, target, types })
    }

    /// Returns the statistics target: the object's own, or else the highest of its columns, or else `default`.
    pub(super) fn target(&self, default: u32) -> u32 {
        self.target.unwrap_or(default)
    }

    /// Returns a record without data.
    pub(super) fn empty_record(&self) -> ObjectRecord {
        ObjectRecord { types: self.types.clone(), own_stats: None, inherited_stats: None }
    }

    /// Analyses the rows `sample` of a table with `rows` rows. Fails if an expression does.
    pub(super) fn analyze(
        &self,
        sample: &[Vec<Datum>],
        rows: u64,
        target: u32,
        evaluator: &dyn Evaluator,
    ) -> SqlResult<MultivariateStatistics> {
        let mut all_values = Vec::new();
        let mut all_ranks = Vec::new();
        for key in &self.keys {
            let computed = sample.iter().map(|row| values::value(&key.eval(row, evaluator)?, key.gives()));
            let computed = computed.collect::<SqlResult<Vec<_>>>()?;
            all_ranks.push(rank_values(&computed, key.gives().pg_type.oid(), key.collator())?);
            all_values.push(computed);
        }

        let mut data = MultivariateStatistics::new(&all_ranks, rows, self.kinds, target);
        for (at, key) in self.keys.iter().enumerate() {
            let type_oid = key.gives().pg_type.oid();
            data.keys[at] =
                adapt_to_type(&data.keys[at], &all_values[at], type_oid, key.collator(), rows as f64, target)?;
            let listed = data.renumber(at).into_iter().map(|rank| all_ranks[at].first_rows[rank as usize]);
            data.keys[at].values =
                listed.map(|row| pg::stored::encode(type_oid, &all_values[at][row])).collect::<pg::Result<_>>()?;
            data.keys[at].width = average_width(&all_values[at], type_oid);
        }
        Ok(data)
    }

    /// Decodes the data about the table's own rows, or with `inherited` about those of its descendants too. Returns
    /// `None` if there is none, or if it no longer fits the types of the keys.
    pub fn decode(&self, record: &ObjectRecord, inherited: bool) -> Option<ObjectStatistics> {
        let data = if inherited { record.inherited_stats.as_ref() } else { record.own_stats.as_ref() }?;
        if record.types != self.types || data.keys.len() != self.keys.len() {
            return None;
        }

        let decoded = |(key, distribution): (&Expression, &Distribution)| {
            let all = distribution.values.iter().map(|bytes| values::opaque_value(bytes, key.gives().pg_type).ok());
            all.collect::<Option<Vec<Value>>>()
        };
        Some(ObjectStatistics {
            values: self.keys.iter().zip(&data.keys).map(decoded).collect::<Option<_>>()?,
            keys: self.keys.iter().map(|key| key.fold_constants(pg::fold::expression)).collect(),
            data: data.clone(),
        })
    }
}

impl ObjectStatistics {
    /// Returns the value of a key that the data names by `number`.
    pub fn value(&self, key: usize, number: u32) -> &Value {
        static NULL: Value = Value::Null;
        self.values.get(key).and_then(|values| values.get(number as usize)).unwrap_or(&NULL)
    }
}

/// The versions of a table and its statistics object, and the data decoded for them: without and with descendants.
type DecodedData = ((u64, u64), [Option<Arc<ObjectStatistics>>; 2]);

/// The data of a statistics object in a gateway's cache. It is decoded when a plan first needs it.
#[derive(Debug)]
pub(super) struct CachedObject {
    id: u32,
    record: ObjectRecord,
    decoded_data: Mutex<Option<DecodedData>>,
}

impl CachedObject {
    pub fn new(id: u32, record: ObjectRecord) -> Self {
        CachedObject { id, record, decoded_data: Mutex::default() }
    }

    /// Returns the approximate memory use in bytes, with the decoded form.
    pub fn bytes(&self) -> usize {
        const COPIES: usize = 8;
        COPIES * self.record.encoded_len()
    }

    /// Returns the decoded data; `None` if the object was dropped, or has no such data.
    pub fn get(
        &self,
        table: &TableDescriptor,
        catalog: &CatalogSnapshot,
        inherited: bool,
    ) -> Option<Arc<ObjectStatistics>> {
        let object = catalog.object(self.id)?;
        let versions = (table.version, object.version);
        if let Some((_, cached)) = self.decoded_data.lock().as_ref().filter(|(candidate, _)| *candidate == versions) {
            return cached[usize::from(inherited)].clone();
        }

        let definition = Definition::compile(object, table, catalog).ok();
        let both = [false, true].map(|inherited| definition.as_ref()?.decode(&self.record, inherited).map(Arc::new));
        *self.decoded_data.lock() = Some((versions, both.clone()));
        both[usize::from(inherited)].clone()
    }
}
