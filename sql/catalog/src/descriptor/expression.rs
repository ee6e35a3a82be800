//! Helpers for the expressions that descriptors store as SQL text. Pure logic, without I/O.

use std::collections::BTreeSet;

use pg::binding::TextKind;
pub use pg::binding::columns_of;

use super::text_memo::TextMemo;
use crate::{
    TableDescriptor,
    descriptor::{ExpressionIndex, IndexExpression},
    name::RelationName,
};

impl TableDescriptor {
    /// The positions of the columns that an expression reads, ascending.
    pub fn read_by(&self, text: &str) -> Vec<usize> {
        static COLUMNS: TextMemo<BTreeSet<String>> = TextMemo::new(columns_of);
        BTreeSet::from_iter(COLUMNS.get(text).iter().filter_map(|name| self.position(name))).into_iter().collect()
    }

    /// Whether the table has a virtual generated column.
    pub fn has_virtual_columns(&self) -> bool {
        self.columns.iter().any(|column| column.is_virtual)
    }

    /// The names of the columns that the partition key reads.
    pub fn partition_columns(&self) -> BTreeSet<String> {
        self.family.partitioned_by.as_ref().map(|key| TextKind::PartitionKey.columns(key)).unwrap_or_default()
    }
}

/// The clauses that follow one key in CREATE INDEX.
#[derive(Clone, Debug, Default)]
pub struct KeyClauses {
    /// The operator class, if one was specified.
    pub class: Option<RelationName>,
    /// Whether the key is sorted in descending order (DESC).
    pub descending: bool,
    /// NULLS FIRST, either explicit or implied by DESC.
    pub nulls_first: bool,
}

/// The clauses of an `ExpressionIndex` that have no field in its descriptor, and are parsed from its CREATE INDEX text.
#[derive(Clone, Debug, Default)]
pub struct IndexClauses {
    /// The operator class and sort order of each index key.
    pub keys: Vec<KeyClauses>,
    /// The names of the columns of INCLUDE.
    pub included: Vec<String>,
    /// The storage parameters of WITH, each as `name=value`.
    pub parameters: Vec<String>,
}

impl ExpressionIndex {
    /// Returns the index's exclusion constraint as a clause of CREATE TABLE has it.
    pub fn exclusion_clause(&self) -> Option<analyzer::ddl::ExclusionClause> {
        let exclusion = self.exclusion.as_ref()?;
        let operators = exclusion.operators.iter().map(|name| RelationName { schema: None, name: name.clone() });
        Some(analyzer::ddl::ExclusionClause {
            operators: operators.collect(),
            deferral: exclusion.deferral,
            key: exclusion.key,
        })
    }

    /// Returns the clauses in the index's stored CREATE INDEX statement.
    pub fn clauses(&self) -> IndexClauses {
        static CLAUSES: TextMemo<Option<IndexClauses>> = TextMemo::new(IndexClauses::parse);
        let defaults = || IndexClauses { keys: vec![KeyClauses::default(); self.keys.len()], ..Default::default() };
        CLAUSES.get(&self.definition).unwrap_or_else(defaults)
    }
}

impl IndexClauses {
    fn parse(definition: &str) -> Option<Self> {
        let create = analyzer::ddl::CreateIndex::parse(definition).ok()?;
        let keys = create.keys.into_iter().map(|key| KeyClauses {
            class: key.class,
            descending: key.descending,
            nulls_first: key.nulls_first,
        });
        let parameters =
            create.parameters.into_iter().map(|(name, value)| format!("{name}={}", value.unwrap_or_default()));
        Some(IndexClauses { keys: keys.collect(), included: create.included, parameters: parameters.collect() })
    }
}

impl IndexExpression {
    /// Returns the name that a result column with this expression would have; `None` for `?column?`.
    pub fn column_name(&self) -> Option<String> {
        static NAMES: TextMemo<Option<String>> = TextMemo::new(analyzer::table::column_name);
        NAMES.get(&self.expr)
    }
}
