//! Describes a table's indexes, including its primary key, as expressions over the columns of one scan of that table.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use catalog::Table;
use pg::{
    Runtime,
    collation::Collator,
    eval::{self, ColumnId, SortOrder, as_column},
    operators::{case_folded, ignores_case, is_same, order_class, without_relabeling},
    tree::Expr,
};
use table::{
    codec::{IndexCodec, KeyForm, Shards, TermKind, key::KeyColumn},
    descriptor_cache::DescriptorCache,
    write::expression_indexes,
};

use crate::{
    plan::{KeyType, ScanColumn},
    predicate::{Predicate, Test},
};

/// The planner's description of an ordered (not inverted) index, or of the primary key.
pub(super) struct Index {
    /// The index's codec; `None` for the primary key.
    pub codec: Option<Arc<IndexCodec>>,
    pub prefix: Bytes,
    pub shards: Shards,
    /// The index's declared keys, followed by the primary key columns as tie-breakers.
    pub keys: Vec<IndexKey>,
    /// The number of leading `keys` that come from the index definition. The rest are primary key columns.
    pub own_keys: usize,
    /// Whether no two rows have the same non-NULL key values.
    pub is_unique: bool,
    /// Whether a scan may return two rows with the same unique key. That happens if the transaction has reused the key
    /// of a deleted row that its snapshot still sees (`table::dead_rows`). Such a row may also have NULL in a column
    /// that has become NOT NULL.
    pub has_dead_rows: bool,
    pub predicate: Option<Expr>,
}

/// An inverted index, whose entries are terms extracted from the indexed values.
pub(super) struct InvertedIndex {
    pub codec: Arc<IndexCodec>,
    pub keys: Vec<Expr>,
    /// For each indexed column or expression: the kind of search terms that the index extracts from it, if any.
    pub terms: Vec<Option<TermKind>>,
    pub predicate: Option<Expr>,
}

#[derive(Clone)]
pub(super) struct IndexKey {
    pub expr: Expr,
    pub key_type: KeyType,
    /// The position of the indexed column in the table; `None` for an expression.
    pub position: Option<usize>,
    pub is_nullable: bool,
}

/// How much of a wanted sort order an index scan provides without sorting.
#[derive(Clone, Copy, Default)]
pub(super) struct IndexOrder {
    /// The number of leading sort keys by which the index scan's rows are already sorted.
    pub keys: usize,
    /// If the last of these sort keys is a text that the index truncates: the number of characters that it keeps. The
    /// rows are then sorted only by that prefix.
    pub kept_characters: Option<usize>,
}

impl IndexKey {
    /// Returns whether this index key is on the expression `subject`, and can serve comparisons of the type family
    /// `class` (see `order_class`).
    pub fn has(&self, subject: &Expr, class: u32) -> bool {
        match self.key_type.encoding.collator {
            None => self.supports_equality_on(subject, class),
            Some(_) => {
                Collator::of_key(subject).is_some_and(|(texts, collator)| self.matches_collated(texts, collator))
            }
        }
    }

    /// Returns whether this index key holds `subject` in the order of `collator`.
    fn matches_collated(&self, subject: &Expr, collator: Collator) -> bool {
        self.key_type.encoding.collator == Some(collator) && self.supports_equality_on(subject, order_class(subject.ty))
    }

    fn supports_equality_on(&self, subject: &Expr, class: u32) -> bool {
        let subject = if ignores_case(self.expr.ty) { case_folded(without_relabeling(subject)) } else { Some(subject) };
        class == self.key_type.class
            && self.key_type.has_equality()
            && subject.is_some_and(|subject| is_same(subject, &self.expr))
    }

    pub fn is_tested_by(&self, predicate: &Predicate) -> bool {
        match predicate.test {
            Test::IsNull(_) => is_same(predicate.subject, &self.expr),
            // Under a deterministic collation, equality does not depend on the order.
            _ if predicate.is_list()
                && !self.key_type.encoding.merges_texts()
                && self.supports_equality_on(predicate.subject, predicate.class) =>
            {
                true
            }
            _ => self.has(predicate.subject, predicate.class),
        }
    }
}

/// Returns the register (value slot) that holds the table column at position `at`. Returns an unused dummy register if
/// the scan does not read that column.
pub(super) fn register(columns: &[(ColumnId, ScanColumn)], at: usize) -> ColumnId {
    let found = columns.iter().find(|(_, source)| *source == ScanColumn::Column(at));
    found.map_or(ColumnId(u32::MAX - at as u32), |(id, _)| *id)
}

/// The part of the [`Index`] of a primary key or an index on plain columns that is the same in every statement.
struct IndexLayout {
    codec: Option<Arc<IndexCodec>>,
    prefix: Bytes,
    shards: Shards,
    /// The position in the table, the encoding and the type of each key. An opaque type is `None`, because its
    /// properties may depend on the statement's catalog.
    keys: Vec<(usize, KeyColumn, Option<KeyType>)>,
}

/// Returns the layouts of a table's primary key and of its public indexes on plain columns, in this order.
fn index_layouts(table: &Table, runtime: &Runtime) -> Arc<Vec<IndexLayout>> {
    static LAYOUTS: LazyLock<DescriptorCache<Vec<IndexLayout>>> = LazyLock::new(DescriptorCache::default);
    let layout = |form: &KeyForm, codec| {
        let keys = form.columns().iter().map(|&(at, encoding)| {
            let column_type = table.columns[at].column_type;
            (at, encoding, (!column_type.is_opaque()).then(|| KeyType::new(column_type, encoding, None, runtime)))
        });
        IndexLayout { codec, prefix: form.range().start, shards: form.shards(), keys: keys.collect() }
    };

    LAYOUTS.get(table, || {
        let mut layouts = vec![layout(&KeyForm::primary(table), None)];
        for index in table.public_indexes() {
            let codec = Arc::new(IndexCodec::new(table, index));
            layouts.push(layout(codec.form(), Some(Arc::clone(&codec))));
        }
        layouts
    })
}

/// Returns the table's usable indexes as two lists: the ordered ones, starting with the primary key, and the inverted
/// ones.
pub(super) fn usable_indexes(
    table: &Table,
    columns: &[(ColumnId, ScanColumn)],
    runtime: &Runtime,
) -> (Vec<Index>, Vec<InvertedIndex>) {
    let bind_key = |&(at, encoding, key_type): &(usize, KeyColumn, Option<KeyType>)| {
        let column_type = table.columns[at].column_type;
        let is_nullable = table.columns[at].nullable;
        IndexKey {
            expr: eval::column(register(columns, at), column_type.pg_type.oid(), column_type.type_mod),
            key_type: key_type.unwrap_or_else(|| KeyType::new(column_type, encoding, None, runtime)),
            position: Some(at),
            is_nullable,
        }
    };
    let layouts = index_layouts(table, runtime);
    let row_keys = &layouts[0].keys;

    let mut sorted = Vec::with_capacity(layouts.len() + table.expression_indexes.len());
    for IndexLayout { codec, prefix, shards, keys } in layouts.iter() {
        let tie_breakers = if codec.is_some() { &row_keys[..] } else { &[] };
        sorted.push(Index {
            codec: codec.clone(),
            prefix: prefix.clone(),
            shards: *shards,
            keys: keys.iter().chain(tie_breakers).map(bind_key).collect(),
            own_keys: keys.len(),
            is_unique: codec.as_ref().is_none_or(|codec| codec.descriptor.is_strict()),
            has_dead_rows: false,
            predicate: None,
        });
    }

    let mut inverted = Vec::new();
    for codec in expression_indexes::of(table).into_iter().filter(|codec| codec.descriptor.public) {
        if codec.vector().is_some() {
            continue;
        }
        let Some(definition) = codec.definition() else { continue };
        let keys = Vec::from_iter(definition.keys.iter().map(|key| bind_to_registers(key, columns)));
        let predicate = definition.predicate.as_ref().map(|predicate| bind_to_registers(predicate, columns));
        if definition.inverted {
            let terms = definition.terms.clone();
            inverted.push(InvertedIndex { codec, keys, terms, predicate });
        } else if let Some(keys) = computed_keys(table, &codec, keys, runtime) {
            sorted.push(Index {
                prefix: codec.form().range().start,
                shards: codec.form().shards(),
                is_unique: codec.descriptor.is_strict(),
                has_dead_rows: false,
                codec: Some(codec),
                own_keys: keys.len(),
                keys: keys.into_iter().chain(row_keys.iter().map(bind_key)).collect(),
                predicate,
            });
        }
    }

    // Analysing the index expressions has switched the thread-local catalog of types, so switch back to this
    // statement's.
    runtime.activate();
    (sorted, inverted)
}

fn computed_keys(table: &Table, codec: &IndexCodec, exprs: Vec<Expr>, runtime: &Runtime) -> Option<Vec<IndexKey>> {
    let keys = exprs.into_iter().zip(codec.form().columns()).map(|(expr, &(at, encoding))| {
        let key_type = KeyType::new(codec.key_type(at)?, encoding, codec.kept_characters(encoding), runtime);
        let position = codec.key_column(at);
        Some(IndexKey { expr, key_type, position, is_nullable: position.is_none_or(|at| table.columns[at].nullable) })
    });
    keys.collect()
}

/// Rewrites a stored index expression, which refers to columns by position, to read the relation's registers.
pub(super) fn bind_to_registers(stored: &Expr, columns: &[(ColumnId, ScanColumn)]) -> Expr {
    let mut expr = stored.clone();
    expr.each_mut(0, &mut |expr, _| {
        if let Some(at) = as_column(expr) {
            *expr = eval::column(register(columns, at.index()), expr.ty, expr.typmod);
        }
        false
    });
    expr
}

impl Index {
    /// Returns whether each fetched row must be tested against the conditions again. An index on a user-defined
    /// function may have stale entries; see [`IndexCodec::calls_users`].
    pub fn needs_recheck(&self) -> bool {
        self.codec.as_ref().is_some_and(|codec| codec.calls_users())
    }

    /// Returns whether `column` can be read from the index entries alone.
    pub fn covers(&self, column: ScanColumn) -> bool {
        match column {
            ScanColumn::Column(at) if self.codec.as_ref().is_some_and(|codec| codec.includes(at)) => true,
            ScanColumn::Column(at) => {
                let mut keys = self.keys.iter().filter(|key| key.position == Some(at)).peekable();
                keys.peek().is_some() && keys.all(|key| key.key_type.is_recoverable())
            }
            other => matches!(other, ScanColumn::RowKey | ScanColumn::TableOid),
        }
    }

    /// Returns whether at most one row of the index satisfies `predicates`.
    pub fn is_unique_for(&self, predicates: &[&Predicate]) -> bool {
        let is_fixed =
            |key: &IndexKey| predicates.iter().any(|predicate| predicate.is_equality() && key.is_tested_by(predicate));
        self.is_unique && !self.has_dead_rows && self.keys[..self.own_keys].iter().all(is_fixed)
    }

    /// Returns how many leading keys of `order` a scan of this index is sorted by, given that its rows satisfy
    /// `predicates`. An enum counts as sorted only within the first `listed_keys` index columns, which can be scanned
    /// label by label.
    pub fn presorted(
        &self,
        order: &[(Expr, SortOrder)],
        predicates: &[&Predicate],
        listed_keys: usize,
        is_backward: bool,
    ) -> IndexOrder {
        let exactly = |keys| IndexOrder { keys, kept_characters: None };
        let fixing = || {
            predicates
                .iter()
                .filter(|predicate| predicate.is_equality() || matches!(predicate.test, Test::IsNull(true)))
        };
        let has_nulls = |key: &IndexKey| {
            (key.is_nullable || self.has_dead_rows)
                && !predicates
                    .iter()
                    .any(|predicate| !matches!(predicate.test, Test::IsNull(true)) && key.is_tested_by(predicate))
        };

        let is_decided = |at: usize| {
            let key = &self.keys[at];
            let decides = |earlier: &IndexKey| {
                let [encoding, other] = [key, earlier].map(|key| key.key_type.encoding);
                earlier.position == key.position && (encoding.collator == other.collator || !other.merges_texts())
            };
            fixing().any(|predicate| key.is_tested_by(predicate))
                || (key.position.is_some() && self.keys[..at].iter().any(decides))
        };

        // The first `distinct_keys` index keys identify a row. Rows sorted by them have no ties, so further sort keys
        // do not matter.
        let is_distinct = self.is_unique && (self.has_dead_rows || !self.keys[..self.own_keys].iter().any(has_nulls));
        let distinct_keys = if is_distinct { self.own_keys } else { self.keys.len() };

        let mut at = 0;
        for (sorted, (expr, ordering)) in order.iter().enumerate() {
            while at < distinct_keys && is_decided(at) {
                at += 1;
            }
            let Some(key) = self.keys[..distinct_keys].get(at) else {
                return exactly(if self.has_dead_rows { sorted } else { order.len() });
            };
            if !ordering.is_encodable() {
                return exactly(sorted);
            }
            if fixing().any(|predicate| predicate.is_about(expr)) {
                continue;
            }

            let encoding = key.key_type.encoding;
            let has_order = key.key_type.has_ranges() || (at < listed_keys && key.key_type.labels.is_some());
            let is_key = match ordering.collator {
                Some(collator) => key.matches_collated(expr, collator),
                None => key.has(expr, order_class(expr.ty)),
            };
            if !(is_key && has_order)
                || (encoding.descending != ordering.descending) != is_backward
                || (has_nulls(key) && (encoding.nulls_first != ordering.nulls_first) != is_backward)
            {
                return exactly(sorted);
            }

            match key.key_type.kept_characters {
                None => at += 1,
                Some(_) if key.key_type.class != pg::oid::TEXT => return exactly(sorted),
                kept_characters => return IndexOrder { keys: sorted + 1, kept_characters },
            }
        }
        exactly(order.len())
    }
}
