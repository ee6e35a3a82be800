//! The typed forms of PARTITION BY and FOR VALUES.

use rupg_types::Value;

use crate::collation::Collator;
use crate::node::{Expr, ExprKind};

/// The partition key of a table: a row of `pg_partitioned_table`.
#[derive(Clone, Debug)]
pub struct PartitionKey {
    /// The partitioning strategy (`partstrat`): `h` for hash, `l` for list, `r` for range.
    pub strategy: char,
    /// The columns and expressions.
    pub parts: Vec<KeyPart>,
}

/// A column or an expression of a partition key.
#[derive(Clone, Debug)]
pub struct KeyPart {
    /// The value as it is written, without a COLLATE clause at its top.
    pub expr: Expr,
    /// The oid of the operator class (`partclass`).
    pub class: u32,
    /// The oid of the collation (`partcollation`), or 0.
    pub collation: u32,
    /// The function with which a user-defined operator class hashes the value.
    pub hash_function: Option<u32>,
}

impl PartitionKey {
    /// Returns the key's columns (`partattrs`) as positions from 1 among the visible columns; 0 for an expression.
    pub fn columns(&self) -> Vec<i16> {
        self.parts.iter().map(KeyPart::column).collect()
    }
}

impl KeyPart {
    /// Returns the position of the column from 1 among the visible ones; 0 for an expression.
    pub fn column(&self) -> i16 {
        self.expr.as_var().map_or(0, |var| var.attnum)
    }

    /// Returns the value with a COLLATE clause, if the key has another collation than the value.
    pub fn collated(&self) -> Expr {
        if self.collation == self.expr.collation {
            return self.expr.clone();
        }
        let kind = ExprKind::Collate(Box::new(self.expr.clone()), self.collation);
        Expr::new(kind, self.expr.ty).with_typmod(self.expr.typmod).with_collation(self.collation)
    }
}

/// The keys that one partition accepts.
#[derive(Clone, Debug)]
pub enum PartitionBound {
    /// The values of a list partition, which may include NULL.
    List(Vec<Value>),
    /// A range of keys.
    Range {
        /// The lowest key.
        lower: Vec<RangeBoundValue>,
        /// The lowest key above the range.
        upper: Vec<RangeBoundValue>,
    },
    /// The keys whose hash leaves a remainder.
    Hash {
        /// The divisor, at least 1.
        modulus: u64,
        /// The remainder.
        remainder: u64,
    },
    /// The keys that no other partition accepts.
    Default,
}

/// One column's value in a range partition's bound. Missing trailing columns count as MINVALUE.
#[derive(Clone, Debug)]
pub enum RangeBoundValue {
    /// MINVALUE.
    Min,
    /// A value other than NULL.
    Value(Value),
    /// MAXVALUE.
    Max,
}

/// The partition key of a table and the bounds of its direct partitions.
#[derive(Clone, Debug)]
pub struct PartitionBounds {
    /// The columns or expressions of the partition key. Their column numbers (`Var::attnum`) start at 1 and skip
    /// dropped columns.
    pub keys: Vec<Expr>,
    /// The key as error messages show it.
    pub(crate) label: String,
    /// For each key, the order of its texts unless it is that of their bytes. Hash partitioning has none.
    pub collators: Vec<Option<Collator>>,
    /// For each key, the oid of the function with which its user-defined operator class hashes it.
    pub(crate) hash_functions: Vec<Option<u32>>,
    /// The oids of the partitions in the order of their bounds, the default partition last.
    pub partitions: Vec<u32>,
    /// The bound of each entry of `partitions`. Collated texts are replaced with their collation keys.
    pub(crate) bounds: Vec<PartitionBound>,
    /// The values of all list bounds in ascending order, each with the position of its partition.
    pub(crate) listed_values: Vec<(Value, usize)>,
    /// For each key column, the type whose sort order is used to compare its values.
    pub(crate) order_types: Vec<u32>,
    /// The keys use their types' default operator classes, so the bounds follow the default sort order.
    pub(crate) is_comparable: bool,
    /// Whether the table is partitioned by hash.
    pub(crate) is_hashed: bool,
}
