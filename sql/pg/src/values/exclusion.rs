//! The operators of exclusion constraints: which ones an operator class allows, and their evaluation (manual, CREATE
//! TABLE, EXCLUDE).

use rupg_common::{Error, Result, SqlState};
use rupg_func::Call;
use rupg_pgcatalog::builtin::{self, Named, OperatorRow};
use rupg_types::{Range, Value, oid};

use super::{
    index_classes::{IndexClass, input_types},
    keys,
    terms::is_trigram_class,
};
use crate::{
    Runtime, SessionSnapshot,
    catalog::types,
    parse::parsed::{TableName, not_yet},
};

/// The access methods that support exclusion constraints.
pub const METHODS: [&str; 4] = ["btree", "hash", "gist", "spgist"];

/// A built-in operator that takes two values of one type.
#[derive(Clone, Copy, Debug)]
pub struct Operator {
    row: &'static OperatorRow,
    operand_type: u32,
}

impl Operator {
    /// Resolves an operator's name for two operands of the type `type_oid`.
    pub fn find(name: &str, type_oid: u32) -> Option<Self> {
        let taking = |input: u32| builtin::operators_named(name).find(|row| row.left == input && row.right == input);
        let row = input_types(type_oid).into_iter().find_map(taking)?;
        Some(Operator { row, operand_type: crate::tree::base_type(type_oid) })
    }

    /// Returns the operator's oid in `pg_operator`.
    pub fn oid(self) -> u32 {
        self.row.oid
    }

    /// Returns whether the operator, which must be immutable, is true for two non-NULL values.
    pub fn holds(self, operands: &[Value; 2]) -> Result<bool> {
        Ok(self.apply(operands, oid::BOOL)? == Value::Bool(true))
    }

    fn apply(self, operands: &[Value; 2], result_type: u32) -> Result<Value> {
        thread_local!(static DEFAULT_SNAPSHOT: SessionSnapshot = SessionSnapshot::default());
        let body = crate::functions::native::body(self.row.code);
        if body.kernel.is_none() {
            return Err(not_yet(&format!("operator {}", self.signature_text())));
        }
        DEFAULT_SNAPSHOT.with(|session_snapshot| {
            let session = &Runtime::for_type_io(session_snapshot, self.operand_type);
            let args = &[self.operand_type; 2];
            let call = Call { session, args, ret: result_type, variadic: false, want: None };
            body.call(&call, operands)
        })
    }

    fn signature_text(self) -> String {
        format!("{}({},{})", self.row.name, types::shown(self.row.left), types::shown(self.row.right))
    }
}

/// The value of a range or multirange column in a key WITHOUT OVERLAPS or a PERIOD foreign key, as a set of points.
#[derive(Clone, Debug)]
pub struct Period {
    multirange_type: u32,
    /// Disjoint and in ascending order. None is empty.
    ranges: Vec<Range>,
}

impl Period {
    /// Returns whether a type, or the base of a domain, is a range or a multirange.
    pub fn accepts(type_oid: u32) -> bool {
        Self::multirange_type(type_oid).is_some()
    }

    fn multirange_type(type_oid: u32) -> Option<u32> {
        crate::kernel::register_type(type_oid);
        let base = crate::tree::base_type(type_oid);
        builtin::range_multirange(base).or_else(|| builtin::multirange_range(base).map(|_| base))
    }

    /// Converts a non-NULL value of a type that [`Period::accepts`]. Fails with XX000 for any other.
    pub fn new(type_oid: u32, value: Value) -> Result<Self> {
        let ranges = match value {
            Value::Range(range) => Some(if range.is_empty() { Vec::new() } else { vec![*range] }),
            Value::Multirange(ranges) => Some(ranges),
            _ => None,
        };
        let period = Self::multirange_type(type_oid).zip(ranges);
        let (multirange_type, ranges) = period.ok_or_else(|| Error::internal("a period is not a range"))?;
        Ok(Period { multirange_type, ranges })
    }

    /// Returns whether the period has no point.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the points that `other`, a period of the same type, does not have.
    pub fn minus(&self, other: &Period) -> Result<Period> {
        Period::new(self.multirange_type, self.apply("-", other, self.multirange_type)?)
    }

    /// Returns whether two periods of the same type have a point in common.
    pub fn overlaps(&self, other: &Period) -> Result<bool> {
        Ok(self.apply("&&", other, oid::BOOL)? == Value::Bool(true))
    }

    fn apply(&self, name: &str, other: &Period, result_type: u32) -> Result<Value> {
        let operator = Operator::find(name, self.multirange_type);
        let operator = operator.ok_or_else(|| Error::internal(format!("multiranges have no operator {name}")))?;
        operator.apply(&[self, other].map(|period| Value::Multirange(period.ranges.clone())), result_type)
    }
}

/// One key of an exclusion constraint, as far as its operator is concerned.
pub struct Element<'a> {
    /// The oid of the key's type.
    pub of: u32,
    /// The operator class that the key names or has by default. Its access method is one of the [`METHODS`].
    pub class: &'a IndexClass,
    /// The schema, if given, and the name of the operator after WITH.
    pub operator: TableName,
}

impl Element<'_> {
    /// Checks the operator against the operator class.
    ///
    /// Fails with 42883 for an unknown operator, and with 42809 for one that is not commutative or not in the class.
    /// Fails with 0A000 for an extension's operator other than an equality.
    pub fn check(&self) -> Result<()> {
        let class = self.class;
        let name = &self.operator.1;
        let has_trigrams = is_trigram_class(&class.name);
        if has_trigrams || types::is_of_extension(self.of) {
            let is_ordered = matches!(class.method.as_str(), "btree" | "hash") && keys::is_ordered(self.of);
            if (has_trigrams || is_ordered) && name == "=" {
                return Ok(());
            }
            let description = format!("operator {name} of type {} in an exclusion constraint", types::shown(self.of));
            return Err(not_yet(&description));
        }

        let operator = self.commutative_operator()?;
        let is_member = match class.extension {
            Some(_) => matches!(name.as_str(), "=" | "<>"),
            None => builtin::amops_of_operator(operator.oid())
                .any(|amop| amop.family == class.family && amop.purpose == b's'),
        };
        if !is_member {
            let family =
                builtin::named_by_oid(Named::Opfamily, class.family).map_or(class.name.as_str(), |row| row.name);
            return Err(not_in_family_error(operator, family));
        }
        Ok(())
    }

    fn commutative_operator(&self) -> Result<Operator> {
        let (schema, name) = &self.operator;
        let is_built_in = schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        let Some(operator) = Operator::find(name, self.of).filter(|_| is_built_in) else {
            let operand = types::shown(self.of);
            let prefix = schema.as_ref().map_or_else(String::new, |schema| format!("{schema}."));
            let message = format!("operator does not exist: {operand} {prefix}{name} {operand}");
            return Err(Error::new(SqlState::UNDEFINED_FUNCTION, message).with_hint(
                "No operator matches the given name and argument types. You might need to add explicit type casts.",
            ));
        };

        if operator.row.commutator != operator.oid() {
            return Err(pg_error!(WRONG_OBJECT_TYPE, "operator {} is not commutative", operator.signature_text())
                .with_detail("Only commutative operators can be used in exclusion constraints."));
        }
        Ok(operator)
    }
}

fn not_in_family_error(operator: Operator, family: &str) -> Error {
    let message = format!("operator {} is not a member of operator family \"{family}\"", operator.signature_text());
    Error::new(SqlState::WRONG_OBJECT_TYPE, message)
        .with_detail("The exclusion operator must be related to the index operator class for the constraint.")
}
