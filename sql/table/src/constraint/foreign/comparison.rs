//! How a foreign key compares the values of a child with those of a parent. Pure logic, without I/O.
//!
//! ```text
//!   child's value ── cast ─► common type ◄─ cast ── parent's value
//!   child's index ◄─ inverse ─┘       └─ inverse ─► parent's index
//! ```
//!
//! Two values are equal if their casts to the common type have the same key encoding. The analyser chooses that type as
//! PostgreSQL chooses the operator ([`analyzer::KeyEquality`]).
//!
//! An index is searched for the values that the cast maps to a given one. The reverse cast proposes them, and each is
//! kept only if the forward cast leads back, so no rounding can make a match. The cast of a parent always has such an
//! inverse. That of a child may map countless values to one, as from `numeric` to `float8`. No index of that column is
//! used then, as in PostgreSQL.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
};

use analyzer::{Analyzer, Coercion, KeyEquality};
use bytes::{Bytes, BytesMut};
use catalog::{
    CatalogSnapshot, ForeignKeyDescriptor, Table,
    error::{SqlError, SqlResult, SqlState, sql_bail},
    types::{ColumnType, Datum, FormatSettings, PgType, datetime::DAY_US, values},
};
use parking_lot::Mutex;
use pg::{Runtime, SessionSnapshot, Value, Zone, oid};

use super::{encodings_of, nondeterministic_collator};
use crate::{
    codec::key::{self, KeyColumn},
    descriptor_cache::DescriptorCache,
    expression::{Evaluator, Expression},
};

/// The maximum number of keys that can equal one key of the other table. Only a local time that a change of the time
/// zone skips makes it more than one.
const MAX_EQUAL_KEYS: usize = 1024;

/// Compiled casts, by the types of a referencing and a referenced column.
type CastsByTypes = Mutex<HashMap<(ColumnType, ColumnType), Arc<Casts>>>;

/// The casts of the foreign keys of each child table.
static CASTS: LazyLock<DescriptorCache<CastsByTypes>> = LazyLock::new(DescriptorCache::default);

/// Evaluates casts, which depend on no other setting than the time zone.
struct InZone<'a>(&'a Zone);

impl Evaluator for InZone<'_> {
    fn evaluate(&self, expression: &Expression, registers: &[Value]) -> SqlResult<Value> {
        FormatSettings { time_zone: self.0.clone(), ..FormatSettings::default() }.evaluate(expression, registers)
    }
}

/// The conversion of one column's values to the common type.
struct Conversion {
    forward: Expression,
    /// The cast from the common type. `None` if it cannot find all values that `forward` maps to one.
    reverse: Option<Expression>,
}

impl Conversion {
    /// Compiles the conversion. Returns `None` if the column's values need none.
    fn new(catalog: &CatalogSnapshot, column: ColumnType, common: ColumnType) -> SqlResult<Option<Self>> {
        if key::has_same_form(column.pg_type, common.pg_type) {
            return Ok(None);
        }

        let forward = Expression::cast(catalog, column, common, Coercion::Implicit)?;
        let Some(forward) = forward.filter(|cast| !cast.calls_users()) else {
            return Err(unsupported_cast_error(column, common));
        };
        if !is_invertible(catalog, column.pg_type.below_domains(), common.pg_type) {
            return Ok(Some(Conversion { forward, reverse: None }));
        }

        let reverse = Expression::cast_to_base(catalog, common, column)?.filter(|cast| !cast.calls_users());
        Ok(Some(Conversion { forward, reverse }))
    }

    /// Casts a value to the common type. Returns `None` for a date or time outside its range, which equals no value.
    fn to_common(&self, value: &Datum, zone: &Zone) -> SqlResult<Option<Datum>> {
        let common = self.forward.eval(std::slice::from_ref(value), &InZone(zone));
        if matches!(self.forward.gives().pg_type, PgType::Timestamp | PgType::TimestampTz) {
            return none_if_out_of_range(common);
        }
        common.map(Some)
    }

    /// Returns the values of the column whose casts equal `common`, which has the key encoding `encoding`.
    fn inverse(&self, common: &Datum, encoding: KeyColumn, zone: &Zone) -> SqlResult<Vec<Datum>> {
        let reverse = self.reverse.as_ref().ok_or_else(|| SqlError::internal("a cast without an inverse"))?;
        let cast_back = |value: &Datum| none_if_out_of_range(reverse.eval(std::slice::from_ref(value), &InZone(zone)));
        let mut candidates = Vec::from_iter(cast_back(common)?);

        // A local time that the zone skips is read with the offset from before the change, which held a day earlier.
        if let Datum::TimestampTz(micros) = common
            && matches!(reverse.gives().pg_type.below_domains(), PgType::Date | PgType::Timestamp)
            && let Some(day_before) = micros.checked_sub(DAY_US).filter(|_| *micros != i64::MAX)
            && let Some(local_day_before) = cast_back(&Datum::TimestampTz(day_before))?
            && let Some(skipped) = next_day(&local_day_before, reverse.gives())?
            && !candidates.contains(&skipped)
        {
            candidates.push(skipped);
        }

        let wanted = encode_value(common, encoding);
        let mut values = Vec::new();
        for candidate in candidates {
            let cast = none_if_out_of_range(self.forward.eval(std::slice::from_ref(&candidate), &InZone(zone)))?;
            if cast.is_some_and(|cast| encode_value(&cast, encoding) == wanted) {
                values.push(candidate);
            }
        }
        Ok(values)
    }
}

/// How a referencing and a referenced column of different types are compared.
struct Casts {
    common: ColumnType,
    child: Option<Conversion>,
    parent: Option<Conversion>,
}

impl Casts {
    /// Compiles the casts. Returns `None` if the types cannot be compared.
    fn new(catalog: &CatalogSnapshot, child: ColumnType, parent: ColumnType) -> SqlResult<Option<Self>> {
        let Some(equality) = equality(catalog, child.pg_type, parent.pg_type) else { return Ok(None) };
        let common = PgType::from_oid(equality.common).ok_or_else(|| unsupported_cast_error(child, parent))?.plain();
        if key::has_same_form(child.pg_type, parent.pg_type) || have_same_fields(catalog, child, parent) {
            return Ok(Some(Casts { common, child: None, parent: None }));
        }

        let parent_conversion = Conversion::new(catalog, parent, common)?;
        if parent_conversion.as_ref().is_some_and(|conversion| conversion.reverse.is_none()) {
            return Err(unsupported_cast_error(parent, common));
        }
        Ok(Some(Casts { common, child: Conversion::new(catalog, child, common)?, parent: parent_conversion }))
    }

    /// Returns the casts of a foreign key of `table`, which are compiled only once. Fails with 42883 if a cast that the
    /// foreign key needs has been dropped.
    fn cached(catalog: &CatalogSnapshot, table: &Table, child: ColumnType, parent: ColumnType) -> SqlResult<Arc<Self>> {
        let by_types = CASTS.get(table, CastsByTypes::default);
        if let Some(casts) = by_types.lock().get(&(child, parent)) {
            return Ok(Arc::clone(casts));
        }

        let casts = Arc::new(Casts::new(catalog, child, parent)?.ok_or_else(|| no_operator_error(child, parent))?);
        by_types.lock().insert((child, parent), Arc::clone(&casts));
        Ok(casts)
    }
}

/// One of the two tables of a foreign key.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Child,
    Parent,
}

/// The comparison of one referencing column with its referenced column.
struct ColumnComparison {
    /// The key encoding of the common type.
    encoding: KeyColumn,
    /// `None` if both columns hold their values in the same form.
    casts: Option<Arc<Casts>>,
    /// Whether the child's column has the collation that decides equality.
    has_child_collation: bool,
}

impl ColumnComparison {
    fn conversion(&self, side: Side) -> Option<&Conversion> {
        let casts = self.casts.as_deref()?;
        match side {
            Side::Child => casts.child.as_ref(),
            Side::Parent => casts.parent.as_ref(),
        }
    }

    fn to_common(&self, side: Side, value: &Datum, zone: &Zone) -> SqlResult<Option<Datum>> {
        match self.conversion(side) {
            Some(conversion) if !value.is_null() => conversion.to_common(value, zone),
            _ => Ok(Some(value.clone())),
        }
    }

    /// Returns the values of the column on `side` that equal `value` of the other side.
    fn equal_values(&self, side: Side, value: &Datum, zone: &Zone) -> SqlResult<Vec<Datum>> {
        let other_side = match side {
            Side::Child => Side::Parent,
            Side::Parent => Side::Child,
        };
        let Some(common) = self.to_common(other_side, value, zone)? else { return Ok(Vec::new()) };
        match self.conversion(side) {
            Some(conversion) if !common.is_null() => conversion.inverse(&common, self.encoding, zone),
            _ => Ok(vec![common]),
        }
    }
}

/// The equality of a foreign key. Its methods take the values of one side in the order of the foreign key's columns.
pub(super) struct KeyComparison {
    columns: Vec<ColumnComparison>,
    /// The time zone in which a `date` or a `timestamp` is compared with a `timestamptz`.
    zone: Zone,
}

impl KeyComparison {
    /// Prepares the comparison for the foreign key `key` of `child`.
    pub fn new(catalog: &CatalogSnapshot, child: &Table, key: &ForeignKeyDescriptor, zone: &Zone) -> SqlResult<Self> {
        let parent = catalog.by_id(key.parent).ok_or_else(|| SqlError::internal("a foreign key without a parent"))?;

        let mut columns = Vec::with_capacity(key.columns.len());
        for (at, referenced) in key.columns.iter().zip(&key.referenced) {
            let child_type = child.columns[*at].column_type;
            let parent_type = parent.columns[*referenced].column_type;
            let casts = if key::has_same_form(child_type.pg_type, parent_type.pg_type) {
                None
            } else {
                Some(Casts::cached(catalog, child, child_type, parent_type)?)
            };

            let common = casts.as_ref().map_or(parent_type, |casts| casts.common);
            let child_collator = nondeterministic_collator(child, *at);
            let collator = nondeterministic_collator(parent, *referenced).or(child_collator);
            let encoding = KeyColumn { nullable: true, collator, ..KeyColumn::primary(common.pg_type) };
            columns.push(ColumnComparison { encoding, casts, has_child_collation: collator == child_collator });
        }
        Ok(KeyComparison { columns, zone: zone.clone() })
    }

    /// Prepares a comparison whose sides are both the columns of `table` at `positions`. NULL equals NULL in it.
    pub fn within(table: &Table, positions: &[usize]) -> Self {
        let column = |encoding| ColumnComparison { encoding, casts: None, has_child_collation: true };
        KeyComparison { columns: encodings_of(table, positions).into_iter().map(column).collect(), zone: Zone::utc() }
    }

    /// Encodes the values of one side so that equal keys of both sides get equal bytes. Returns `None` if no key of the
    /// other side can equal them. Fails as the cast does, such as with 22003 for a `numeric` beyond `float8`.
    pub fn lookup_key<'v>(&self, side: Side, values: impl IntoIterator<Item = &'v Datum>) -> SqlResult<Option<Bytes>> {
        let mut lookup_key = BytesMut::new();
        for (column, value) in self.columns.iter().zip(values) {
            let Some(common) = column.to_common(side, value, &self.zone)? else { return Ok(None) };
            key::encode(&common, column.encoding, &mut lookup_key);
        }
        Ok(Some(lookup_key.freeze()))
    }

    /// Returns the [lookup key](Self::lookup_key) of a child's row, whose foreign key has the columns at `positions`.
    pub fn row_lookup_key(&self, row: &[Datum], positions: &[usize]) -> SqlResult<Option<Bytes>> {
        self.lookup_key(Side::Child, positions.iter().map(|at| &row[*at]))
    }

    /// Returns the keys, in the types of the referenced columns, that equal a child's values. A NULL equals none.
    pub fn parent_keys(&self, child_values: &[Datum]) -> SqlResult<Vec<Vec<Datum>>> {
        if child_values.iter().any(Datum::is_null) {
            return Ok(Vec::new());
        }
        self.equal_keys(Side::Parent, child_values, 0..self.columns.len())
    }

    /// Returns the values that the children of a parent can have in the foreign key's columns number `places`, which
    /// must be [searchable](Self::is_searchable).
    pub fn child_prefixes(&self, parent_values: &[Datum], places: &[usize]) -> SqlResult<Vec<Vec<Datum>>> {
        self.equal_keys(Side::Child, parent_values, places.iter().copied())
    }

    /// Returns whether an index of the child can find all matches in the foreign key's column number `place`.
    pub fn is_searchable(&self, place: usize) -> bool {
        let column = &self.columns[place];
        column.has_child_collation && column.conversion(Side::Child).is_none_or(|child| child.reverse.is_some())
    }

    /// Returns whether an index of the child finds nothing but matches. That of a `citext` column, if it references a
    /// `text` column, also finds the other letter cases.
    pub fn is_index_exact(&self) -> bool {
        let mut reverse_casts =
            self.columns.iter().filter_map(|column| column.conversion(Side::Child)?.reverse.as_ref());
        reverse_casts.all(|cast| !pg::operators::ignores_case(cast.gives().pg_type.oid()))
    }

    /// Returns each combination of values of the columns number `places` on `side` that equals `values` of the other.
    fn equal_keys(
        &self,
        side: Side,
        values: &[Datum],
        places: impl Iterator<Item = usize>,
    ) -> SqlResult<Vec<Vec<Datum>>> {
        let mut keys = vec![Vec::new()];
        for place in places {
            let column_values = self.columns[place].equal_values(side, &values[place], &self.zone)?;
            if keys.len() * column_values.len() > MAX_EQUAL_KEYS {
                sql_bail!(PROGRAM_LIMIT_EXCEEDED, "a value of a foreign key equals more than {MAX_EQUAL_KEYS} keys");
            }

            let prefixes = std::mem::take(&mut keys);
            for value in &column_values {
                keys.extend(prefixes.iter().map(|prefix| [prefix.as_slice(), std::slice::from_ref(value)].concat()));
            }
        }
        Ok(keys)
    }
}

/// Returns whether a column of the type `child` can reference one of the type `parent`. Fails with 0A000 if that takes
/// a cast whose function a user has written.
pub fn are_comparable(catalog: &CatalogSnapshot, child: ColumnType, parent: ColumnType) -> SqlResult<bool> {
    Ok(Casts::new(catalog, child, parent)?.is_some())
}

/// Returns the types in which a referencing column is compared with a referenced one, or `None` if it cannot be.
pub(super) fn equality(catalog: &CatalogSnapshot, child: PgType, parent: PgType) -> Option<KeyEquality> {
    with_analyzer(catalog, |analyzer| analyzer.key_equality(parent.oid(), child.oid()))
}

/// Returns error 42883 for the columns of a foreign key that can no longer be compared.
pub(super) fn no_operator_error(child: ColumnType, parent: ColumnType) -> SqlError {
    let message = format!("operator does not exist: {} = {}", parent.pg_type.sql_name(), child.pg_type.sql_name());
    SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
}

fn unsupported_cast_error(from: ColumnType, to: ColumnType) -> SqlError {
    SqlError::unsupported(format!("a foreign key that casts {} to {}", from.pg_type.sql_name(), to.pg_type.sql_name()))
}

fn with_analyzer<T>(catalog: &CatalogSnapshot, work: impl FnOnce(&Analyzer<'_>) -> T) -> T {
    let shared = catalog.shared();
    let session = SessionSnapshot::without_path();
    let _current = Runtime::for_analysis(&session, &shared);
    work(&Analyzer::new(&shared, &session))
}

/// Returns whether both types are composite, with fields of the same types. Their values then have one binary form.
fn have_same_fields(catalog: &CatalogSnapshot, one: ColumnType, other: ColumnType) -> bool {
    let shared = catalog.shared();
    let field_types = |column_type: ColumnType| {
        let row = shared.fields(column_type.pg_type.oid())?;
        Some(Vec::from_iter(row.columns.iter().map(|field| field.ty)))
    };
    field_types(one).is_some_and(|types| Some(types) == field_types(other))
}

/// Returns whether [`Conversion::inverse`] finds all values of the base type `from` that have one cast to `to`.
fn is_invertible(catalog: &CatalogSnapshot, from: PgType, to: PgType) -> bool {
    use oid::{BIT, BPCHAR, CIDR, DATE, FLOAT4, FLOAT8, INET, INT2, INT4, INT8, NAME, NUMERIC, OID, TEXT};
    use oid::{TIMESTAMP, TIMESTAMPTZ, VARBIT};
    match (from.oid(), to.oid()) {
        (INT2 | INT4 | INT8, INT4 | INT8 | NUMERIC | OID)
        | (INT2, FLOAT4)
        | (INT2 | INT4 | FLOAT4, FLOAT8)
        | (DATE | TIMESTAMP, TIMESTAMP | TIMESTAMPTZ)
        | (BPCHAR | NAME, TEXT)
        | (CIDR, INET)
        | (BIT | VARBIT, BIT | VARBIT) => true,
        // Values of these types are equal only if they are identical.
        (from, to @ (TEXT | OID)) => with_analyzer(catalog, |analyzer| analyzer.is_binary_coercible(from, to)),
        (from, to) => from == to,
    }
}

/// Turns the error of a cast whose target type cannot hold the value into `None`. For NaN as an integer, and for the
/// last years of `timestamp`, that error is 0A000.
fn none_if_out_of_range<T>(result: SqlResult<T>) -> SqlResult<Option<T>> {
    match result {
        Err(error) if error.sqlstate.0.starts_with("22") || error.sqlstate == SqlState::FEATURE_NOT_SUPPORTED => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Adds a day to a `date`, a `timestamp` or a value of a domain over them. Returns `None` beyond the type's range.
fn next_day(datum: &Datum, column_type: ColumnType) -> SqlResult<Option<Datum>> {
    let later = match none_if_out_of_range(values::value(datum, column_type))? {
        Some(Value::Date(days)) => days.checked_add(1).map(Value::Date),
        Some(Value::Timestamp(micros)) => micros.checked_add(DAY_US).map(Value::Timestamp),
        _ => None,
    };
    later.map_or(Ok(None), |later| none_if_out_of_range(values::datum(later, column_type)))
}

fn encode_value(value: &Datum, encoding: KeyColumn) -> BytesMut {
    let mut bytes = BytesMut::new();
    key::encode(value, encoding, &mut bytes);
    bytes
}
