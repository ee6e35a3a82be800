//! The ranges of keys that hold the rows of a scan, for the primary key and for each index. PURE.
//!
//! ```text
//!   WHERE owner IN (1, 2) AND at > $1      INDEX (owner, at)      [1, $1] … [1, end]    [2, $1] … [2, end]
//!   WHERE owner = 1 ORDER BY at DESC       INDEX (owner, at)      [1] … [1, end], read backwards
//! ```
//!
//! A path may have more rows than the conditions leave. The engine checks each row.

use std::sync::Arc;

use catalog::{
    Table,
    types::{ColumnType, Datum, PgType, text, values},
};
use pg::{
    SortColumn, Value,
    probes::{Probe, Test},
};
use proto::KeyRange;

use crate::{
    codec::{IndexCodec, KeyForm},
    query::scan::bounds::prefix_end,
    scalar::{Env, Function},
};

/// Most combinations of values by which rows are looked for.
pub(super) const MAX_VALUES: usize = 10_000;

/// A visible column, from 0, and the values of which it must have one.
pub(super) type Condition = (usize, Vec<(PgType, Datum)>);

/// What is known of the visible columns of a scan's rows.
pub(super) struct Known<'a> {
    pub table: &'a Table,
    pub equal: &'a [Condition],
    pub tests: &'a Probe,
}

/// What is known of one column of a key, in the form that the key holds.
#[derive(Default)]
struct Limits {
    equal: Option<Vec<Datum>>,
    least: Option<Datum>,
    greatest: Option<Datum>,
}

/// Ranges of the primary key or of an index.
#[derive(Clone)]
pub(super) struct Path {
    /// `None`: the primary key.
    pub index: Option<Arc<IndexCodec>>,
    /// In the order of the keys.
    pub ranges: Vec<KeyRange>,
    /// How many of the key's first columns have known values.
    pub fixed: usize,
    /// The column behind these has a bound.
    pub is_bounded: bool,
    /// Each range has one row at most.
    pub is_points: bool,
    /// For each column of the key that sorts a range's rows: the table's column, and its order. `None` for one with an unknown order.
    order: Vec<Option<(usize, SortColumn)>>,
}

/// The datums of values. Nothing is equal to NULL, so NULL is left out.
pub(super) fn typed<'a>(oid: u32, values: impl Iterator<Item = &'a Value>) -> Option<Vec<(PgType, Datum)>> {
    let pg_type = PgType::from_oid(oid)?;
    let datum = |value: &Value| Some((pg_type, values::datum(value.clone(), pg_type.plain()).ok()?));
    values.filter(|value| !value.is_null()).map(datum).collect()
}

/// Values as a key column of this type holds them. `None` if one does not fit.
pub(super) fn as_keys(values: &[(PgType, Datum)], to: ColumnType) -> Option<Vec<Datum>> {
    let env = Env::of_row(&[]);
    let held = |(own, value): &(PgType, Datum)| match value {
        // Only `character(n)` is stored without its trailing blanks.
        Datum::Text(text) if to.pg_type == PgType::Bpchar => {
            to.max_characters().map(|_| Datum::text(text.as_str().trim_end_matches(' ')))
        }
        _ if *own == to.pg_type => Some(value.clone()),
        // One of the two types is a domain over the other.
        Datum::Other(_) if to.is_opaque() => Some(value.clone()),
        Datum::Text(text) => text::parse_plain(text, to.pg_type, env.settings).ok(),
        _ => {
            let cast = Function::cast(value.pg_type().plain(), to.pg_type.plain(), pg::CastContext::Explicit);
            cast.filter(|_| !matches!(value, Datum::Other(_)))?.call(std::slice::from_ref(value), &env).ok()
        }
    };
    values.iter().map(held).collect()
}

impl Limits {
    /// Adds what tests say of a value of this type. The keys of opaque values have another order than the values.
    fn with<'a>(mut self, tests: impl Iterator<Item = &'a Test>, of: ColumnType) -> Self {
        let held = |oid: u32, values: &[Value]| as_keys(&typed(oid, values.iter())?, of);
        let one = |oid: u32, value: &Value| held(oid, std::slice::from_ref(value))?.pop().filter(|_| !of.is_opaque());
        for test in tests {
            match test {
                Test::Equal(oid, values) if self.equal.is_none() => self.equal = held(*oid, values),
                Test::AtLeast(oid, value) => self.least = one(*oid, value).or(self.least),
                Test::AtMost(oid, value) => self.greatest = one(*oid, value).or(self.greatest),
                Test::Equal(..) | Test::Terms(_) => {}
            }
        }
        self
    }
}

fn tests_of(probe: &Probe, key: usize) -> impl Iterator<Item = &Test> {
    probe.iter().filter(move |(known, _)| *known == key).map(|(_, test)| test)
}

impl Known<'_> {
    /// Of the column at a position of the table.
    fn limits(&self, at: usize) -> Limits {
        let Some(place) = self.table.visible().position(|(known, _)| known == at) else { return Limits::default() };
        let of = self.table.columns[at].column_type;
        let lists = self.equal.iter().filter(|(column, _)| *column == place).map(|(_, values)| values);
        let equal = lists.min_by_key(|values| values.len()).and_then(|values| as_keys(values, of));
        Limits { equal, ..Limits::default() }.with(tests_of(self.tests, place), of)
    }

    /// The path by the primary key.
    pub fn primary(&self) -> Path {
        self.path(None, &KeyForm::primary(self.table), &|at| (self.limits(at), Some(at)))
    }

    /// The paths by the indexes over columns.
    pub fn plain(&self) -> impl Iterator<Item = Path> {
        self.table.public_indexes().map(|index| {
            let index = Arc::new(IndexCodec::new(self.table, index));
            self.path(Some(&index), index.form(), &|at| (self.limits(at), Some(at)))
        })
    }

    /// The path by an expression index or a partial index that has all rows of the scan.
    pub fn special(&self, index: &Arc<IndexCodec>, probe: &Probe) -> Path {
        self.path(Some(index), index.form(), &|key| {
            let (column, of) = (index.key_column(key), index.key_type(key));
            let limits = column.map(|at| self.limits(at)).unwrap_or_default();
            let Limits { equal, least, greatest } =
                of.map(|of| limits.with(tests_of(probe, key), of)).unwrap_or_default();
            let short = |value| index.shortened(value);
            let equal = equal.map(|values| values.into_iter().map(short).collect());
            // Texts that begin alike have no order among each other.
            let sorted = column.filter(|_| of.is_some_and(|of| !of.pg_type.is_text()));
            (Limits { equal, least: least.map(short), greatest: greatest.map(short) }, sorted)
        })
    }

    /// `column` gives, for a column of the form, its limits and the table's column whose order the key has.
    fn path(
        &self,
        index: Option<&Arc<IndexCodec>>,
        form: &KeyForm,
        column: &dyn Fn(usize) -> (Limits, Option<usize>),
    ) -> Path {
        let (mut beginnings, mut fixed, mut bounds) = (vec![Vec::new()], 0, [None, None]);
        for (at, key) in form.columns() {
            let (Limits { equal, least, greatest }, _) = column(*at);
            let Some(values) = equal.filter(|values| values.len() * beginnings.len() <= MAX_VALUES) else {
                bounds = if key.descending { [greatest, least] } else { [least, greatest] };
                break;
            };
            let longer =
                |begin: &Vec<Datum>| Vec::from_iter(values.iter().map(|one| [begin, &[one.clone()][..]].concat()));
            (beginnings, fixed) = (beginnings.iter().flat_map(longer).collect(), fixed + 1);
        }
        let range = |begin: &Vec<Datum>| {
            let [first, last] = bounds.each_ref().map(|bound| form.key_of(&[begin, bound.as_slice()].concat()).ok());
            Some(KeyRange::new(first?, prefix_end(&last?)))
        };
        let Some(mut ranges) = beginnings.iter().map(range).collect::<Option<Vec<_>>>() else {
            // No key is as long as one of these values.
            return self.path(index, form, &|at| (Limits::default(), column(at).1));
        };
        ranges.retain(|range| range.start < range.end);
        ranges.sort_by(|left, right| left.start.cmp(&right.start));
        ranges.dedup();
        let sorted = |at: usize, descending, nulls_first| {
            let place = self.table.visible().position(|(known, _)| known == at)?;
            let order = SortColumn { column: place, descending, nulls_first: Some(nulls_first) };
            (!self.table.columns[at].column_type.is_opaque()).then_some((at, order))
        };
        let own =
            form.columns()[fixed..].iter().map(|(at, key)| sorted(column(*at).1?, key.descending, key.nulls_first));
        // Entries with the same values follow in the order of the primary key.
        let of_rows = self.table.key.iter().filter(|_| index.is_some()).map(|at| sorted(*at, false, false));
        let is_unique = index.is_none_or(|index| index.descriptor.is_strict() && index.definition().is_none());
        Path {
            index: index.cloned(),
            ranges,
            fixed,
            is_bounded: bounds.iter().any(Option::is_some),
            is_points: is_unique && fixed == form.columns().len(),
            order: own.chain(of_rows).collect(),
        }
    }

    /// Whether the path has to be read backwards for this order. `None` when neither direction gives the order.
    pub fn direction(&self, path: &Path, wanted: &[SortColumn]) -> Option<bool> {
        let is_single =
            |column: &&SortColumn| self.equal.iter().any(|(at, values)| *at == column.column && values.len() == 1);
        let wanted = Vec::from_iter(wanted.iter().filter(|column| !is_single(column)));
        let gives = |reverse: bool| {
            wanted.iter().enumerate().all(|(place, wanted)| {
                path.order.get(place).copied().flatten().is_some_and(|(at, own)| {
                    let has_nulls = self.table.columns[at].nullable && wanted.nulls_first.is_some();
                    own.column == wanted.column
                        && (own.descending != wanted.descending) == reverse
                        && (!has_nulls || (own.nulls_first != wanted.nulls_first) == reverse)
                })
            })
        };
        [false, true]
            .into_iter()
            .find(|reverse| gives(*reverse))
            .filter(|_| wanted.is_empty() || path.ranges.len() <= 1)
    }
}

impl Path {
    /// The path leaves out some rows of the table.
    pub fn narrows(&self) -> bool {
        let is_partial =
            self.index.as_ref().and_then(|index| index.definition()).is_some_and(|own| own.predicate.is_some());
        self.fixed > 0 || self.is_bounded || is_partial
    }
}
