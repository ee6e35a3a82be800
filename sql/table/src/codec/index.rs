//! The encoding of secondary index entries, and the key layout that primary and secondary indexes share. Pure logic,
//! without I/O.
//!
//! ```text
//!   key    keyspace ‖ storage id ‖ index id ‖ the index's columns ‖ the row key's columns      non-unique form
//!          keyspace ‖ storage id ‖ index id ‖ the index's columns                              unique form
//!   value  version u8                          in the unique form followed by the row key's columns
//! ```
//!
//! The value of an index with INCLUDE has these columns too (`included`).
//!
//! A unique index uses the unique form, with two exceptions: rows with a NULL, if NULLs are distinct, and indexes of
//! deferrable constraints, which may hold duplicates for a while. A nullable column takes one byte more than a primary
//! key column (see [`super::key`]).
//!
//! The index of a deferrable constraint also has guard keys. A guard never has a value. A transaction locks it while it
//! checks that only one row has these column values.
//!
//! ```text
//!   guard  keyspace ‖ storage id ‖ index id ‖ 03 ‖ the index's columns
//! ```
//!
//! The columns of an expression or partial index are the values of its expressions, or their sort keys as bytea
//! ([`KeyOrder`]). An inverted index has two columns: the number of the index key, and one of that key's search terms.

mod exclusion;
pub(super) mod included;
mod layout;

use std::sync::Arc;

use analyzer::deparse::{Deparser, Rows};
use bytes::{BufMut, Bytes, BytesMut};
use catalog::{
    TableDescriptor,
    binding::Clause,
    descriptor::{ExpressionIndex, IndexColumn, IndexDescriptor, IndexEntryKind, KeyOrder, PRIMARY_INDEX},
    error::{SqlError, SqlResult, sql_error},
    foreign_key::Deferral,
    types::{ColumnType, Datum, PgType, values},
};
use pg::extensions::vector_index::VectorIndex;
use pg::spatial_index::SpatialKey;
use pg::tree::{BoolOp, Expr, ExprKind};
use pg::{SessionSnapshot, binding::TextKind};
use proto::{
    KeyRange,
    keyspace::{PREFIX_LEN, SQL_KEYSPACE, index_prefix, index_range},
};

pub use self::exclusion::{ExclusionKey, GuardKeys};
use self::included::IncludedColumns;
use super::{
    ByteBuffer, Shards,
    key::{self, KeyColumn},
    table::{TableCodec, check_key_length, finish_key},
    vector,
};
use crate::expression::{Evaluator, Expression};

/// The format version of an entry's value without included columns.
const VERSION: u8 = 1;
/// The byte that marks a guard key. A guard key is only locked, never written: it serializes the checks of one value of
/// a deferrable unique constraint. No index entry has this byte after the index prefix, so the two cannot collide.
const GUARD: u8 = 3;
/// The maximum number of characters of a text value in a non-unique expression index or partial index. Longer texts are
/// truncated, so a scan of such an index must recheck its conditions on the table rows.
const KEPT_CHARACTERS: usize = 200;

/// The key layout of a primary or secondary index: its prefix and columns, without the row key suffix.
#[derive(Clone, Debug)]
pub struct KeyForm {
    storage_id: u64,
    index: u32,
    columns: Vec<(usize, KeyColumn)>,
    shards: Shards,
}

impl KeyForm {
    /// Returns the layout of the table's row keys: the primary key, or the hidden row id.
    pub fn primary(table: &TableDescriptor) -> Self {
        let column = |at: &usize| (*at, KeyColumn::of(&table.columns[*at]));
        let columns = table.key.iter().map(column).collect();
        let shards = Shards::new(table.hash_shards);
        KeyForm { storage_id: table.storage_id, index: PRIMARY_INDEX, columns, shards }
    }

    /// Returns the layout of a secondary index's keys.
    pub fn secondary(table: &TableDescriptor, index: &IndexDescriptor) -> Self {
        let column = |column: &IndexColumn| {
            let IndexColumn { at, descending, nulls_first } = *column;
            // Always encode as nullable: NOT NULL may be added or dropped later, and the stored keys must stay valid.
            (at, KeyColumn { nullable: true, descending, nulls_first, ..KeyColumn::of(&table.columns[at]) })
        };
        let columns = index.columns.iter().map(column).collect();
        let shards = Shards::new(index.hash_shards);
        KeyForm { storage_id: table.storage_id, index: index.id, columns, shards }
    }

    /// Returns the key's columns: the position of each in the table, and its encoding.
    pub fn columns(&self) -> &[(usize, KeyColumn)] {
        &self.columns
    }
    /// Returns the position in the table of key column number `place`, counted from 0.
    pub fn position(&self, place: usize) -> usize {
        self.columns[place].0
    }
    /// Whether this is the layout of the table's row keys.
    pub fn is_primary(&self) -> bool {
        self.index == PRIMARY_INDEX
    }
    /// Returns the encoded column values in an index key, without the key prefix, the shard byte, and the marker byte
    /// of a lock-only (guard) key.
    pub fn values_in<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let is_guard = !self.is_primary() && key.get(PREFIX_LEN) == Some(&GUARD);
        self.shards.values_in(&key[usize::from(is_guard)..])
    }
    /// Returns the hash shards of the index.
    pub fn shards(&self) -> Shards {
        self.shards
    }
    /// Returns the key range of the whole index.
    pub fn range(&self) -> KeyRange {
        index_range(SQL_KEYSPACE, self.storage_id, self.index)
    }

    /// Encodes values of the leading columns as a key, or as a key prefix if some are left out. Fails with 54000 if it
    /// is too long.
    pub fn key_of(&self, values: &[Datum]) -> SqlResult<Bytes> {
        let mut out = BytesMut::from(&index_prefix(SQL_KEYSPACE, self.storage_id, self.index)[..]);
        for (value, (_, column)) in values.iter().zip(&self.columns) {
            key::encode(value, *column, &mut out);
        }
        finish_key(&mut out, self.shards, &self.columns).map(|()| out.freeze())
    }
}

/// An index's entry for one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The entry's key.
    pub key: Bytes,
    /// The entry's value.
    pub value: Bytes,
    /// Whether no other row may have an entry with this key.
    pub unique: bool,
}

/// Encodes and decodes the entries of one index.
#[derive(Clone, Debug)]
pub struct IndexCodec {
    /// The index's descriptor. For an expression index, its column positions refer to the list of key expressions, not
    /// to the table's columns.
    pub descriptor: IndexDescriptor,
    form: KeyForm,
    /// If the table's primary key is hash-sharded: its shards, and the encoding of the hashed column. An index entry
    /// stores its row's key without the shard byte, so the byte must be recomputed.
    row_shards: Option<(Shards, KeyColumn)>,
    /// The compiled expressions of an expression, partial or inverted index, or the error if they no longer compile.
    expressions: Option<Arc<SqlResult<IndexExpressions>>>,
    /// Set for a vector index, whose keys have no columns besides the row key.
    vector: Option<VectorIndex>,
    included: IncludedColumns,
}

/// The definition of an expression, partial or inverted index, which the planner matches against a query's conditions.
/// Its expressions refer to a column by the column's position in the table.
#[derive(Clone, Debug)]
pub struct IndexDefinition {
    /// The key expressions, after constant folding.
    pub keys: Vec<Expr>,
    /// The predicate of a partial index, after constant folding.
    pub predicate: Option<Expr>,
    /// Whether the index is inverted (like GIN): a row has one entry for each search term extracted from a key.
    pub inverted: bool,
    /// For an inverted (GIN-like) index: the kind of search terms that are extracted from each indexed expression.
    pub terms: Vec<Option<TermKind>>,
}

/// The kind of search terms that an inverted index extracts from a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TermKind {
    /// The terms are parts of the value, such as the elements of an array ([`pg::terms`]).
    Parts,
    /// The terms are derived from a point or a network address ([`pg::spatial_terms`]).
    Spatial,
    /// The terms are the extents of a range or multirange ([`pg::extents`]).
    Ranges,
    /// The terms are the trigrams of a text, including those that similarity counts ([`pg::eval::class_terms`]).
    Trigrams,
    /// The only term is the start of an `ltree` ([`pg::eval::class_terms`]).
    Path,
    /// The terms are coordinates of a `cube` ([`pg::eval::class_terms`]).
    Cube,
    /// The terms are the cells of a `geometry` or a `geography` ([`pg::spatial_index`]).
    Cells(SpatialKey),
    /// The only term is derived from the whole value ([`pg::eval::class_terms`]).
    Scalar,
}

impl TermKind {
    /// Returns the kind of terms for each key of an index.
    fn of_keys(index: &ExpressionIndex, keys: &[Expression]) -> Vec<Option<Self>> {
        if index.entries != IndexEntryKind::ClassTerms {
            return keys.iter().map(|key| TermKind::for_entry_kind(index.entries, key.gives().pg_type.oid())).collect();
        }

        let kind = |(key, clauses): (&Expression, catalog::descriptor::expression::KeyClauses)| {
            let type_oid = key.gives().pg_type.oid();
            let has_trigrams = clauses.class.is_some_and(|class| pg::terms::is_trigram_class(&class.name));
            let scalar = pg::eval::class_terms::has_scalar(type_oid).then_some(TermKind::Scalar);
            match type_oid {
                // Terms are made of bytes, which differ between texts that such a collation takes for equal.
                _ if key.collator().is_some_and(|collator| !collator.is_deterministic()) => None,
                pg::oid::TEXT | pg::oid::VARCHAR if has_trigrams => Some(TermKind::Trigrams),
                pg::oid::TEXT | pg::oid::VARCHAR => scalar,
                _ if index.method() == "hash" => scalar,
                _ if let Some(spatial_key) = SpatialKey::of(type_oid, key.gives().type_mod) => {
                    Some(TermKind::Cells(spatial_key))
                }
                _ if pg::extents::is_range(type_oid) => Some(TermKind::Ranges),
                _ if pg::eval::class_terms::is_cube(type_oid) => Some(TermKind::Cube),
                _ if pg::eval::class_terms::is_path(type_oid) => Some(TermKind::Path),
                _ => TermKind::for_entry_kind(IndexEntryKind::SpatialTerms, type_oid).or(scalar),
            }
        };
        keys.iter().zip(index.clauses().keys).map(kind).collect()
    }

    fn for_entry_kind(entries: IndexEntryKind, type_oid: u32) -> Option<Self> {
        match entries {
            IndexEntryKind::SpatialTerms if pg::spatial_terms::has(type_oid) => Some(TermKind::Spatial),
            IndexEntryKind::Terms | IndexEntryKind::SpatialTerms if pg::terms::has(type_oid) => Some(TermKind::Parts),
            _ => None,
        }
    }
}

/// The compiled expressions of an expression, partial or inverted index.
#[derive(Debug)]
struct IndexExpressions {
    keys: Vec<Expression>,
    /// For each index expression: the oid of its type (with domains resolved) if it is stored as an order-preserving
    /// sort key, or `None` if its plain value is stored.
    sort_types: Vec<Option<u32>>,
    predicate: Option<Expression>,
    labels: Vec<String>,
    is_inverted: bool,
    terms: Vec<Option<TermKind>>,
    /// The definition that the planner matches against queries. `None` if an expression is not immutable.
    definition: Option<IndexDefinition>,
    /// The operators of the exclusion constraint that the index belongs to.
    exclusion: Option<exclusion::ExclusionOperators>,
}

fn sort_type(column_type: ColumnType, order: KeyOrder) -> Option<u32> {
    let own_oid = column_type.pg_type.oid();
    if !order.by_sort_key || column_type.pg_type.is_known() || pg::types::is_of_extension(own_oid) {
        return None;
    }

    let base = column_type.pg_type.below_domains();
    // Text needs no sort key: its bytes already sort correctly. Storing the text itself also allows prefix searches.
    Some(base.oid()).filter(|oid| !base.is_text() && pg::eval::has_stored_sort_key(*oid))
}

impl IndexExpressions {
    fn new(table: &TableDescriptor, index: &ExpressionIndex) -> SqlResult<Self> {
        let keys = index.keys.iter().map(|key| Expression::computed(&key.expr, table));
        let keys = keys.map(|key| key.map(Expression::into_index_expression)).collect::<SqlResult<Vec<_>>>()?;
        let predicate = index.predicate.as_ref().map(|text| Expression::check(text, table)).transpose()?;
        let predicate = predicate.map(Expression::into_index_expression);
        let inverted =
            matches!(index.entries, IndexEntryKind::Terms | IndexEntryKind::SpatialTerms | IndexEntryKind::ClassTerms);
        let terms = TermKind::of_keys(index, &keys);
        let exclusion = index
            .exclusion
            .as_ref()
            .map(|exclusion| exclusion::ExclusionOperators::new(table, index, exclusion, &keys))
            .transpose()?;

        let definition = keys.iter().chain(&predicate).all(Expression::is_immutable).then(|| IndexDefinition {
            keys: keys.iter().map(|key| key.fold_constants(pg::fold::expression)).collect(),
            predicate: predicate.as_ref().map(|predicate| predicate.fold_constants(pg::fold::condition)),
            inverted,
            terms: terms.clone(),
        });

        let labels = index.keys.iter().map(|key| label(&key.expr, table)).collect();
        let sort_types =
            keys.iter().zip(&index.keys).map(|(key, stored)| sort_type(key.gives(), stored.order)).collect();
        Ok(IndexExpressions {
            keys,
            sort_types,
            predicate,
            labels,
            is_inverted: inverted,
            terms,
            definition,
            exclusion,
        })
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.keys.iter().chain(&self.predicate)
    }

    /// Converts `datum`, the value of the index key at position `place`, to its stored form: the value itself, or its
    /// order-preserving sort key.
    fn to_stored_form(&self, place: usize, datum: Datum) -> SqlResult<Datum> {
        let Some(sort_type) = self.sort_types[place].filter(|_| !datum.is_null()) else { return Ok(datum) };
        Ok(Datum::Bytea(
            pg::eval::stored_sort_key(sort_type, &values::value(&datum, self.keys[place].gives())?)?.into(),
        ))
    }

    /// Evaluates the index expressions for `row`, and returns the key values of each resulting entry. A partial index
    /// may yield no entry, and an inverted index many.
    fn evaluate_keys(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Vec<Vec<Datum>>> {
        if let Some(predicate) = &self.predicate
            && predicate.eval(row, evaluator)? != Datum::Bool(true)
        {
            return Ok(Vec::new());
        }

        if !self.is_inverted {
            let columns =
                self.keys.iter().enumerate().map(|(at, key)| self.to_stored_form(at, key.eval(row, evaluator)?));
            return Ok(vec![columns.collect::<SqlResult<_>>()?]);
        }

        let mut entries = self.exclusion_entries(row, evaluator)?;
        for (at, key) in self.keys.iter().enumerate() {
            let Some(kind) = self.terms[at] else { continue };
            let value = values::value(&key.eval(row, evaluator)?, key.gives())?;
            let terms = match kind {
                TermKind::Parts => pg::terms::of(key.gives().pg_type.oid(), &value)?,
                TermKind::Spatial => pg::spatial_terms::of(&value),
                TermKind::Ranges => pg::extents::terms(key.gives().pg_type.oid(), &value),
                TermKind::Cells(spatial_key) => spatial_key.terms(&value)?,
                TermKind::Trigrams => pg::eval::class_terms::trigrams(&value)?,
                TermKind::Cube => pg::eval::class_terms::cube_terms(&value)?.into_iter().collect(),
                TermKind::Path => pg::eval::class_terms::path(&value).into_iter().collect(),
                TermKind::Scalar => {
                    pg::eval::class_terms::scalar(key.gives().pg_type.oid(), &value)?.into_iter().collect()
                }
            };
            for term in &terms {
                pg::interrupt::allocate(2 * size_of::<Datum>() + term.len())?;
                entries.push(IndexCodec::term(at, term));
            }
        }
        Ok(entries)
    }
}

/// Returns the collator by which an index stores `key`, its key at position `at`. A hash index and the operator classes
/// for patterns keep the order of bytes.
fn key_collator(index: &ExpressionIndex, at: usize, key: &Expression) -> Option<pg::collation::Collator> {
    let collator = key.collator().filter(|_| key.gives().has_collated_keys())?;
    let class = index.clauses().keys.into_iter().nth(at).and_then(|clauses| clauses.class);
    let is_bytewise = index.method() != "btree" || class.is_some_and(|class| class.name.ends_with("_pattern_ops"));
    (!is_bytewise || !collator.is_deterministic()).then_some(collator)
}

/// Whether the predicate consists only of IS NOT NULL tests of some of `columns`.
fn only_excludes_nulls(predicate: &Expr, columns: &[usize]) -> bool {
    match &predicate.kind {
        ExprKind::Bool(BoolOp::And, parts) => parts.iter().all(|part| only_excludes_nulls(part, columns)),
        ExprKind::NullTest(operand, false) if !pg::operators::is_row_type(operand.ty) => {
            pg::eval::as_column(operand).is_some_and(|column| columns.contains(&column.index()))
        }
        _ => false,
    }
}

/// Whether two values of a column are indistinguishable. -0 and 0, or 1.0 and 1.00, are equal but not identical.
pub(crate) fn is_identical(left: &Datum, right: &Datum) -> bool {
    match (left, right) {
        (Datum::Float4(left), Datum::Float4(right)) => left.to_bits() == right.to_bits(),
        (Datum::Float8(left), Datum::Float8(right)) => left.to_bits() == right.to_bits(),
        (Datum::Numeric(left), Datum::Numeric(right)) if left.scale() != right.scale() => false,
        _ => left == right,
    }
}

fn row_shards(table: &TableDescriptor) -> Option<(Shards, KeyColumn)> {
    let first = table.key.first().filter(|_| table.hash_shards > 0)?;
    Some((Shards::new(table.hash_shards), KeyColumn::of(&table.columns[*first])))
}

impl IndexCodec {
    /// Creates the codec of a plain secondary index.
    pub fn new(table: &TableDescriptor, index: &IndexDescriptor) -> Self {
        let form = KeyForm::secondary(table, index);
        let row_shards = row_shards(table);
        let included = IncludedColumns::new(table, index.included.iter().copied().filter(|_| index.stores_included));
        IndexCodec { form, row_shards, descriptor: index.clone(), expressions: None, vector: None, included }
    }

    /// Creates the codec of an expression, partial or inverted index, and compiles its expressions.
    pub fn of_expressions(table: &TableDescriptor, index: &ExpressionIndex) -> Self {
        let computed = IndexExpressions::new(table, index);
        let mut vector = None;
        let computed = computed.and_then(|mut computed| {
            let key = computed.keys.first().filter(|_| index.entries == IndexEntryKind::Vectors);
            vector = key.map(|key| vector::definition(index, key.gives())).transpose()?;
            if vector.is_some() {
                computed.sort_types.fill(None);
            }
            Ok(computed)
        });

        let types: Vec<PgType> = match &computed {
            _ if index.entries == IndexEntryKind::Vectors => Vec::new(),
            Ok(computed) if computed.is_inverted => vec![PgType::Int2, PgType::Bytea],
            // Take the key types from the compiled expressions. The types in the descriptor may predate an ALTER COLUMN
            // TYPE.
            Ok(computed) => {
                let keys = computed.keys.iter().zip(&computed.sort_types);
                keys.map(|(key, sorted)| sorted.map_or(key.gives().pg_type, |_| PgType::Bytea)).collect()
            }
            Err(_) => index.keys.iter().map(|key| key.column_type.pg_type).collect(),
        };

        let column = |(at, pg_type): (usize, PgType)| {
            let key = index.keys.get(at).filter(|_| index.entries == IndexEntryKind::Values);
            let KeyOrder { descending, nulls_first, .. } = key.map(|key| key.order).unwrap_or_default();
            let collator = key.and_then(|_| key_collator(index, at, computed.as_ref().ok()?.keys.get(at)?));
            (at, KeyColumn { pg_type, nullable: true, descending, nulls_first, collator })
        };
        let columns = types.into_iter().enumerate().map(column).collect();

        let descriptor = IndexDescriptor {
            id: index.id,
            name: index.name.clone(),
            columns: (0..index.keys.len())
                .map(|at| IndexColumn { at, descending: false, nulls_first: false })
                .collect(),
            included: Vec::new(),
            stores_included: false,
            unique: index.unique,
            nulls_distinct: index.nulls_distinct,
            constraint: false,
            primary: false,
            deferral: Deferral::Never,
            public: index.public,
            only_pruned: index.only_pruned,
            hash_shards: 0,
        };

        let form = KeyForm { storage_id: table.storage_id, index: index.id, columns, shards: Shards::default() };
        let is_stored = |at: &usize| index.stored_column_ids.contains(&table.columns[*at].id);
        let included = IncludedColumns::new(table, (0..table.columns.len()).filter(is_stored));
        let expressions = Some(Arc::new(computed));
        IndexCodec { descriptor, form, row_shards: row_shards(table), expressions, vector, included }
    }

    /// Returns the key expressions of an expression index as error messages show them. `None` for a plain index.
    pub fn labels(&self) -> Option<&[String]> {
        self.compiled_expressions().map(|computed| computed.labels.as_slice())
    }

    fn compiled_expressions(&self) -> Option<&IndexExpressions> {
        self.expressions.as_deref()?.as_ref().ok()
    }

    /// Fails if the index has key expressions or a predicate that do not compile.
    pub fn check(&self) -> SqlResult<()> {
        self.expressions.as_deref().and_then(|computed| computed.as_ref().err()).cloned().map_or(Ok(()), Err)
    }

    /// Returns an expression or partial index's definition for the planner. `None` if its expressions are not
    /// immutable.
    pub fn definition(&self) -> Option<&IndexDefinition> {
        self.compiled_expressions()?.definition.as_ref()
    }

    /// Returns the definition of a vector index; `None` for any other index.
    pub fn vector(&self) -> Option<VectorIndex> {
        self.vector
    }

    /// Whether an expression of the index calls a user-defined function. If such a function's results change, the index
    /// has stale entries until REINDEX. So scans of it fetch and recheck each row.
    pub fn calls_users(&self) -> bool {
        self.compiled_expressions().is_some_and(|computed| computed.expressions().any(Expression::calls_users))
    }

    /// Returns the type of a key of an expression, partial or inverted index.
    pub fn key_type(&self, key: usize) -> Option<ColumnType> {
        self.compiled_expressions()?.keys.get(key).map(Expression::gives)
    }

    /// If key number `key` of an expression or partial index is a plain column, returns that column's position in the
    /// table.
    pub fn key_column(&self, key: usize) -> Option<usize> {
        self.compiled_expressions()?.keys.get(key)?.as_column()
    }

    /// Returns the longest prefix of the index's columns that lies within `columns`, as positions in the table. The
    /// result is empty if the index cannot be relied on to contain every row whose `columns` are all non-NULL.
    pub fn leading_columns(&self, table: &TableDescriptor, columns: &[usize]) -> Vec<usize> {
        let has_all_rows = self.definition().is_some_and(|definition| {
            !definition.inverted
                && !self.calls_users()
                && definition.predicate.iter().all(|test| only_excludes_nulls(test, columns))
        });

        let has_same_equality = |place: usize, at: usize| {
            let key = self.form.columns[place].1;
            let column = KeyColumn::of(&table.columns[at]);
            key.collator == column.collator || !(key.merges_texts() || column.merges_texts())
        };

        let position = |place| match self.expressions {
            None => Some(self.form.position(place)),
            Some(_) => self.key_column(place).filter(|at| has_all_rows && has_same_equality(place, *at)),
        };
        (0..self.form.columns.len()).map_while(position).take_while(|at| columns.contains(at)).collect()
    }

    /// Returns the key prefix of the entries with these values in the [`IndexCodec::leading_columns`]. Different long
    /// texts may share a prefix, because they are truncated. Fails with 54000 if the prefix is too long.
    pub fn prefix_of(&self, values: Vec<Datum>) -> SqlResult<Bytes> {
        let Some(computed) = self.compiled_expressions() else { return self.form.key_of(&values) };
        let columns = values.into_iter().zip(&self.form.columns);
        let stored = columns
            .map(|(value, (place, column))| Ok(self.truncate_text(computed.to_stored_form(*place, value)?, *column)));
        self.form.key_of(&stored.collect::<SqlResult<Vec<_>>>()?)
    }

    /// Returns whether the entries hold the values of INCLUDE columns.
    pub fn has_included_columns(&self) -> bool {
        !self.included.is_empty()
    }

    /// Returns whether the value of each entry holds the table's column at position `at`.
    pub fn includes(&self, at: usize) -> bool {
        self.included.positions().any(|position| position == at)
    }

    /// Whether two versions of a row differ in a column that this index depends on or includes.
    pub fn is_affected(&self, old: &[Datum], new: &[Datum]) -> bool {
        let differs = |at: usize| !is_identical(&old[at], &new[at]);
        if self.included.positions().any(differs) {
            return true;
        }

        match self.expressions.as_deref() {
            None => self.form.columns.iter().any(|(at, _)| differs(*at)),
            Some(Ok(computed)) => computed.expressions().flat_map(Expression::columns).any(differs),
            Some(Err(_)) => true,
        }
    }

    /// Returns the key values of an entry in an inverted (GIN-like) index: the number `key` of the indexed expression,
    /// and a search `term` that was extracted from it.
    pub fn term(key: usize, term: &[u8]) -> Vec<Datum> {
        vec![Datum::Int2(key as i16), Datum::Bytea(Bytes::copy_from_slice(term))]
    }

    /// Returns the range of an inverted index's entries for key number `key`, from the term `first` to the term `last`.
    pub fn term_range(&self, key: usize, first: &[u8], last: &[u8]) -> SqlResult<KeyRange> {
        let [first, last] = [first, last].map(|term| self.form.key_of(&IndexCodec::term(key, term)));
        Ok(KeyRange::new(first?, key::prefix_end(&last?)))
    }

    /// Returns the term in the key of an inverted index's entry. Fails with XX001 if the entry is corrupt.
    pub fn term_in(&self, entry_key: &[u8]) -> SqlResult<Bytes> {
        let mut rest = entry_key.get(PREFIX_LEN..).unwrap_or_default();
        let mut last = Datum::Null;
        for (_, column) in &self.form.columns {
            last = key::decode(&mut rest, *column)?;
        }
        if let Datum::Bytea(term) = last { Ok(term) } else { Err(corrupt("it has no term")) }
    }

    /// Computes key number `key` of an expression, partial or inverted index for a row. It is NULL for a row that the
    /// index's predicate leaves out.
    pub fn key_value(&self, key: usize, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<pg::Value> {
        let Some(computed) = self.compiled_expressions() else { return Ok(pg::Value::Null) };
        if let Some(predicate) = &computed.predicate
            && predicate.eval(row, evaluator)? != Datum::Bool(true)
        {
            return Ok(pg::Value::Null);
        }
        values::value(&computed.keys[key].eval(row, evaluator)?, computed.keys[key].gives())
    }

    /// Returns the number of characters to which this index truncates the texts in `column`, or `None` if it stores
    /// them whole. Values of type `character` are never truncated, because that could change their sort order.
    pub fn kept_characters(&self, column: KeyColumn) -> Option<usize> {
        let is_truncated = self.expressions.is_some()
            && !self.descriptor.unique
            && !column.trims_blanks()
            && column.collator.is_none();
        is_truncated.then_some(KEPT_CHARACTERS)
    }

    /// Truncates a text value to the number of characters that the index stores. Returns other values unchanged.
    fn truncate_text(&self, value: Datum, column: KeyColumn) -> Datum {
        match (&value, self.kept_characters(column)) {
            (Datum::Text(text), Some(characters))
                if let Some((end, _)) = text.as_str().char_indices().nth(characters) =>
            {
                Datum::text(&text.as_str()[..end])
            }
            _ => value,
        }
    }

    /// Returns the layout of the index's keys.
    pub fn form(&self) -> &KeyForm {
        &self.form
    }

    /// Returns the entries of the row stored under `row_key`. Only an inverted index has more than one. Fails with
    /// 54000 if a key or the included columns are too long.
    pub fn entries(&self, row: &[Datum], row_key: &[u8], evaluator: &dyn Evaluator) -> SqlResult<Vec<Entry>> {
        let mut entries = self.entries_without_included(row, row_key, evaluator)?;
        if self.has_included_columns() {
            for entry in &mut entries {
                let mut value = Vec::new();
                self.included.append_value(&entry.value[1..], row, &mut value)?;
                entry.value = value.into();
            }
        }
        Ok(entries)
    }

    /// Returns the key that no other row may have in this index, if `row` has one. It reads only the
    /// [`IndexCodec::key_input_columns`].
    pub fn unique_key(&self, row: &[Datum], evaluator: &dyn Evaluator) -> SqlResult<Option<Bytes>> {
        let entry = self.entries_without_included(row, &[], evaluator)?.pop();
        Ok(entry.filter(|entry| entry.unique).map(|entry| entry.key))
    }

    fn entries_without_included(
        &self,
        row: &[Datum],
        row_key: &[u8],
        evaluator: &dyn Evaluator,
    ) -> SqlResult<Vec<Entry>> {
        self.check()?;
        let Some(computed) = self.compiled_expressions() else { return Ok(vec![self.entry_of(row, row_key)?]) };

        if self.vector.is_some() {
            let entry = |key: &Datum| Ok(Entry { value: vector::entry_value(key)?, ..self.entry_of(&[], row_key)? });
            return computed.evaluate_keys(row, evaluator)?.iter().flatten().map(entry).collect();
        }

        let entry = |values: Vec<Datum>| {
            // Each term of an inverted index repeats the row's key.
            if computed.is_inverted {
                pg::interrupt::allocate(size_of::<Entry>() + row_key.len())?;
            }
            let columns = values.into_iter().zip(&self.form.columns);
            let values = Vec::from_iter(columns.map(|(value, (_, column))| self.truncate_text(value, *column)));
            self.entry_of(&values, row_key)
        };
        computed.evaluate_keys(row, evaluator)?.into_iter().map(entry).collect()
    }

    /// Returns a row's entry in an index that is not inverted. `None` if the row fails a partial index's predicate.
    pub fn entry(&self, row: &[Datum], row_key: &[u8], evaluator: &dyn Evaluator) -> SqlResult<Option<Entry>> {
        Ok(self.entries(row, row_key, evaluator)?.pop())
    }

    /// Calls `sink` with the key, the value and the uniqueness of each of [`IndexCodec::entries`]. An index on plain
    /// columns encodes its entry in `scratch`, without an allocation.
    pub fn for_each_entry(
        &self,
        row: &[Datum],
        row_key: &[u8],
        evaluator: &dyn Evaluator,
        scratch: &mut Vec<u8>,
        mut sink: impl FnMut(&[u8], &[u8], bool),
    ) -> SqlResult<()> {
        if self.expressions.is_some() {
            for entry in self.entries(row, row_key, evaluator)? {
                sink(&entry.key, &entry.value, entry.unique);
            }
            return Ok(());
        }

        scratch.clear();
        let suffix = self.encode_key(row, row_key, scratch)?;
        let key_len = scratch.len();
        if self.has_included_columns() {
            self.included.append_value(suffix.unwrap_or_default(), row, scratch)?;
        } else {
            scratch.push(VERSION);
            scratch.extend_from_slice(suffix.unwrap_or_default());
        }
        sink(&scratch[..key_len], &scratch[key_len..], suffix.is_some());
        Ok(())
    }

    /// Returns the positions of the columns that the entries are computed from, besides the row's key.
    pub fn input_columns(&self) -> Vec<usize> {
        let mut positions = self.key_input_columns();
        positions.extend(self.included.positions());
        positions
    }

    /// Like [`IndexCodec::input_columns`], without the columns that are only included.
    pub fn key_input_columns(&self) -> Vec<usize> {
        match self.expressions.as_deref() {
            None => self.form.columns.iter().map(|(at, _)| *at).collect(),
            Some(Ok(computed)) => computed.expressions().flat_map(Expression::columns).collect(),
            Some(Err(_)) => Vec::new(),
        }
    }

    /// Returns for each column of `table` whether it is one of [`IndexCodec::input_columns`].
    pub fn input_flags(&self, table: &TableDescriptor) -> Vec<bool> {
        let inputs = self.input_columns();
        (0..table.columns.len()).map(|at| inputs.contains(&at)).collect()
    }

    fn entry_of(&self, row: &[Datum], row_key: &[u8]) -> SqlResult<Entry> {
        let mut key = BytesMut::with_capacity(row_key.len() + 16 * self.form.columns.len());
        let suffix = self.encode_key(row, row_key, &mut key)?;
        let value = suffix.map_or(Bytes::from_static(&[VERSION]), |suffix| [&[VERSION], suffix].concat().into());
        Ok(Entry { key: key.freeze(), value, unique: suffix.is_some() })
    }

    /// Writes an entry's key into the empty buffer `key`. For the unique form, returns the row key's columns, which
    /// belong in the value.
    fn encode_key<'a>(
        &self,
        row: &[Datum],
        row_key: &'a [u8],
        key: &mut impl ByteBuffer,
    ) -> SqlResult<Option<&'a [u8]>> {
        key.put_u64(proto::keyspace::table_word(SQL_KEYSPACE, self.form.storage_id));
        key.put_u32(self.form.index);

        let mut has_null = false;
        for (at, column) in &self.form.columns {
            if matches!(row[*at], Datum::Toasted(_)) {
                return Err(SqlError::internal("a long value was indexed before it was fetched"));
            }
            has_null |= row[*at].is_null();
            key::encode(&row[*at], *column, key);
        }

        let unique = self.descriptor.is_strict() && !(has_null && self.descriptor.nulls_distinct);
        let suffix = self.row_shards.map(|(shards, _)| shards).unwrap_or_default().values_in(row_key);
        if !unique {
            key.put_slice(suffix);
        }

        finish_key(key, self.form.shards, &self.form.columns)?;
        Ok(unique.then_some(suffix))
    }

    /// Returns the guard key of the unique value `key` (from [`KeyForm::key_of`]). A transaction locks the guard key
    /// while it checks the value for duplicates. Fails with 54000 if the guard key is too long.
    pub fn guard(&self, key: &[u8]) -> SqlResult<Bytes> {
        let (prefix, values) = key.split_at(PREFIX_LEN.min(key.len()));
        let mut guard = BytesMut::with_capacity(key.len() + 1);
        guard.put_slice(prefix);
        guard.put_u8(GUARD);
        guard.put_slice(values);
        check_key_length(&guard).map(|()| guard.freeze())
    }

    /// Returns the key of the row that an entry points to. Fails with XX001 if the entry is corrupt.
    pub fn row_key(&self, key: &[u8], value: &[u8]) -> SqlResult<Bytes> {
        let mut row = BytesMut::new();
        self.append_row_key(key, value, &mut row)?;
        Ok(row.freeze())
    }

    /// Writes the key of the row that an index entry points to into the empty buffer `row`. Otherwise like `row_key`.
    pub fn append_row_key(&self, key: &[u8], value: &[u8], row: &mut BytesMut) -> SqlResult<()> {
        let value = if self.vector.is_some() && vector::is_vector_entry(value) { &[VERSION][..] } else { value };
        let mut rest = match value {
            [VERSION, suffix @ ..] => suffix,
            [included::VERSION, ..] => included::split_value(value)?.0,
            [version, ..] => return Err(corrupt(&format!("its format is {version}, this build knows {VERSION}"))),
            [] => return Err(corrupt("it is empty")),
        };

        if rest.is_empty() {
            rest = self.form.shards.values_in(key);
            for (_, column) in &self.form.columns {
                key::skip(&mut rest, *column)?;
            }
        }

        row.reserve(PREFIX_LEN + rest.len());
        row.put_u64(proto::keyspace::table_word(SQL_KEYSPACE, self.form.storage_id));
        row.put_u32(PRIMARY_INDEX);
        row.put_slice(rest);
        if let Some((shards, first)) = self.row_shards {
            shards.assign(row, first);
        }
        Ok(())
    }

    /// Returns error XX001 for an entry whose row does not exist.
    pub fn dangling(&self) -> SqlError {
        let name = &self.descriptor.name;
        sql_error!(DATA_CORRUPTED, "index \"{name}\" has an entry without a row")
    }

    /// Decodes the column values of an entry's key, in index order.
    pub fn values(&self, key: &[u8]) -> SqlResult<Vec<Datum>> {
        let mut rest = self.form.shards.values_in(key);
        self.form.columns.iter().map(|(_, column)| key::decode(&mut rest, *column)).collect()
    }

    /// Returns whether [`Self::decode_entry`] gives the exact values of the columns of `table` that are marked in
    /// `needed_columns`. A key loses the scale of a numeric, the sign of a zero and the padding of a `char(n)`.
    pub fn covers(&self, table: &TableDescriptor, needed_columns: &[bool]) -> bool {
        use PgType::{Bool, Bytea, Date, Int2, Int4, Int8, Text, Timestamp, TimestampTz, Uuid, Varchar};
        let positions = || self.form.columns.iter().map(|(at, _)| *at).chain(table.key.iter().copied());
        let is_exact = |at: usize| {
            let column = &table.columns[at];
            let types = [Bool, Int2, Int4, Int8, Date, Timestamp, TimestampTz, Uuid, Bytea, Text, Varchar];
            types.contains(&column.column_type.pg_type) && !column.column_type.is_opaque() && column.collator.is_none()
        };

        let has_column = |at: usize| positions().any(|key| key == at) || self.includes(at);
        self.expressions.is_none()
            && positions().all(is_exact)
            && needed_columns.iter().enumerate().all(|(at, is_needed)| !is_needed || has_column(at))
    }

    /// Decodes an entry of an index that [covers](Self::covers) `needed_columns` into a row of the table. The other
    /// columns may be NULL. Fails with XX001 if the entry is corrupt.
    pub fn decode_entry(
        &self,
        table: &TableCodec,
        key: &[u8],
        value: &[u8],
        needed_columns: &[bool],
    ) -> SqlResult<Vec<Datum>> {
        let mut row = table.decode_key(&self.row_key(key, value)?)?;
        for ((at, _), datum) in self.form.columns.iter().zip(self.values(key)?) {
            row[*at] = datum;
        }
        if self.has_included_columns() {
            self.included.decode_into(value, needed_columns, &mut row)?;
        }
        Ok(row)
    }
}

/// Formats an index expression for messages: in parentheses, unless it is a column or a function call. Functions
/// outside `public` are schema-qualified.
fn label(text: &str, table: &TableDescriptor) -> String {
    let shown = || {
        let clause = Clause::of_kind(TextKind::Expression);
        let stored = SessionSnapshot::without_path();
        let (catalog, exprs) = table.family.callable.catalog().analyze_clause(table, clause, text, &stored).ok()?;
        let expr = exprs.first()?;

        let rows = Rows::Table(table.id);
        let reader = SessionSnapshot::default();
        let deparser = Deparser::display(&catalog, &reader, true);
        if expr.as_var().is_some() { deparser.expression(expr, rows) } else { deparser.key(expr, rows) }.ok()
    };
    shown().unwrap_or_else(|| text.to_owned())
}

fn corrupt(description: &str) -> SqlError {
    sql_error!(DATA_CORRUPTED, "an index entry does not decode: {description}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::{ColumnDescriptor, types::PgType};

    fn table(unique: bool) -> TableDescriptor {
        let index = IndexDescriptor {
            id: 7,
            name: "i".into(),
            columns: vec![
                IndexColumn { at: 1, descending: true, nulls_first: true },
                IndexColumn { at: 2, descending: false, nulls_first: false },
            ],
            included: Vec::new(),
            stores_included: false,
            unique,
            nulls_distinct: true,
            constraint: false,
            primary: false,
            deferral: Deferral::Never,
            public: true,
            only_pruned: false,
            hash_shards: 0,
        };

        let column = |id: u32, pg_type: PgType| ColumnDescriptor::new(id, format!("c{id}"), pg_type.plain());
        let columns = vec![column(1, PgType::Int8), column(2, PgType::Int4), column(3, PgType::Text)];
        TableDescriptor {
            storage_id: 101,
            indexes: vec![index],
            ..TableDescriptor::new(TableDescriptor::UNSTORED_ID, "t", columns, vec![0])
        }
    }

    #[test]
    fn entries_lead_to_their_rows() {
        for unique in [false, true] {
            let table = table(unique);
            let rows = TableCodec::new(&table);
            let index = IndexCodec::new(&table, &table.indexes[0]);

            for values in [[Datum::Int4(5), Datum::text("x")], [Datum::Null, Datum::text("")]] {
                let row = [vec![Datum::Int8(-3)], values.to_vec()].concat();
                let key = rows.key(&row).unwrap();
                let entry = index.entry(&row, &key, &*crate::expression::DEFAULT_SETTINGS).unwrap().unwrap();

                assert_eq!(entry.unique, unique && !values[0].is_null());
                assert_eq!(index.row_key(&entry.key, &entry.value).unwrap(), key);
                assert_eq!(index.values(&entry.key).unwrap(), values);
                assert!(index.form().range().contains(&entry.key) && !table.rows().contains(&entry.key));
                assert!(entry.key.starts_with(&index.form().key_of(&values[..1]).unwrap()));

                // A guard key, which is locked during a uniqueness check, must lie within the index's key range. No
                // index entry may start with it.
                let all = index.form().key_of(&values).unwrap();
                let guard = index.guard(&all).unwrap();
                assert!(index.form().range().contains(&guard) && guard > entry.key && !entry.key.starts_with(&guard));
                assert!(index.values(&guard).is_err() && guard.ends_with(&all[PREFIX_LEN..]));
            }

            assert!(index.row_key(b"", b"").is_err() && index.row_key(b"x", &[VERSION]).is_err());
        }
    }

    #[test]
    fn included_columns_change_only_the_value() {
        let evaluator = &*crate::expression::DEFAULT_SETTINGS;
        let row = [Datum::Int8(-3), Datum::Int4(5), Datum::text("x")];
        let other_row = [Datum::Int8(-3), Datum::Int4(5), Datum::Null];

        for unique in [false, true] {
            let mut table = table(unique);
            table.indexes[0].columns.truncate(1);
            let rows = TableCodec::new(&table);
            let row_key = rows.key(&row).unwrap();
            let entry_in = |index: &IndexCodec| index.entry(&row, &row_key, evaluator).unwrap().unwrap();
            let plain_entry = entry_in(&IndexCodec::new(&table, &table.indexes[0]));

            // Unless the descriptor says that the columns are stored, INCLUDE has no effect.
            table.indexes[0].included = vec![2, 2];
            let index = IndexCodec::new(&table, &table.indexes[0]);
            assert_eq!(entry_in(&index), plain_entry);
            assert!(!index.covers(&table, &[true; 3]) && !index.is_affected(&row, &other_row));

            table.indexes[0].stores_included = true;
            let index = IndexCodec::new(&table, &table.indexes[0]);
            let entry = entry_in(&index);
            assert!(index.covers(&table, &[true; 3]) && index.is_affected(&row, &other_row));
            assert_eq!((&entry.key, entry.unique), (&plain_entry.key, unique));
            assert_eq!(index.row_key(&entry.key, &entry.value).unwrap(), row_key);
            assert_eq!(index.decode_entry(&rows, &entry.key, &entry.value, &[true; 3]).unwrap(), row);

            let mut values = Vec::new();
            let collect = |_: &[u8], value: &[u8], _: bool| values.push(value.to_vec());
            index.for_each_entry(&row, &row_key, evaluator, &mut Vec::new(), collect).unwrap();
            assert_eq!(values, [entry.value.to_vec()]);

            for corrupt_value in [&plain_entry.value[..], &entry.value[..2], &entry.value[..entry.value.len() - 1]] {
                assert!(index.decode_entry(&rows, &entry.key, corrupt_value, &[true; 3]).is_err());
            }
        }
    }
}
