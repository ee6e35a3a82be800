//! The constraint of a partition: the conditions on the parent's key that hold for exactly the partition's rows.

use pg::{
    Error, Result, Value,
    catalog::{BTREE, Catalog, Operator, TypeKind},
    oid,
    partition::{KeyPart, PartitionBound, PartitionBounds, PartitionKey, RangeBoundValue, hash},
    tree::{BoolOp, CastForm, Expr, ExprKind, Func, FuncForm},
};

/// The strategy numbers of a btree operator class.
const LESS: i16 = 1;
const LESS_EQUAL: i16 = 2;
const EQUAL: i16 = 3;
const GREATER_EQUAL: i16 = 4;
const GREATER: i16 = 5;

/// Builds the conditions of the partitions of one table.
#[derive(Clone, Copy, Debug)]
pub struct ConstraintBuilder<'a> {
    /// The catalog.
    pub catalog: &'a dyn Catalog,
    /// The oid of the partitioned table.
    pub table: u32,
    /// The table's key.
    pub key: &'a PartitionKey,
    /// The order of the key's values.
    pub order: &'a PartitionBounds,
    /// True for conditions that are stored and evaluated. They have the key's collations and hash functions, and no
    /// domains. False for those that `pg_get_partition_constraintdef` shows.
    pub is_stored: bool,
}

fn all(conditions: Vec<Expr>) -> Option<Expr> {
    Expr::connect(BoolOp::And, conditions)
}

impl ConstraintBuilder<'_> {
    /// Returns the conditions, which all must hold, for a bound. `siblings` are the bounds of all the table's partitions
    /// in their order; only the default partition needs them.
    pub fn conditions(&self, bound: &PartitionBound, siblings: &[PartitionBound]) -> Result<Vec<Expr>> {
        match bound {
            PartitionBound::Hash { modulus, remainder } => Ok(vec![self.hash(*modulus, *remainder)]),
            PartitionBound::List(values) => self.list(values),
            PartitionBound::Range { lower, upper } => Ok([self.not_null()?, self.range(lower, upper)?].concat()),
            PartitionBound::Default => {
                let mut values = Vec::new();
                let mut ranges = Vec::new();
                for sibling in siblings {
                    match sibling {
                        PartitionBound::List(listed) => values.extend(listed.iter().cloned()),
                        PartitionBound::Range { lower, upper } => {
                            ranges.extend(all(self.range(lower, upper)?).or(all(self.not_null()?)));
                        }
                        _ => {}
                    }
                }

                values.sort_by(|left, right| self.order.compare(0, left, right));
                let others = match Expr::connect(BoolOp::Or, ranges) {
                    Some(ranges) => [self.not_null()?, vec![ranges]].concat(),
                    None if values.is_empty() => Vec::new(),
                    None => self.list(&values)?,
                };
                Ok(Vec::from_iter(
                    all(others).map(|others| Expr::new(ExprKind::Bool(BoolOp::Not, vec![others]), oid::BOOL)),
                ))
            }
        }
    }

    fn hash(&self, modulus: u64, remainder: u64) -> Expr {
        let number =
            |number: u64| Expr::constant(Value::Int4(i32::try_from(number).unwrap_or(i32::MAX)), oid::INT4, -1, None);
        let mut args =
            vec![Expr::constant(Value::Oid(self.table), oid::OID, -1, None), number(modulus), number(remainder)];
        args.extend(self.key.parts.iter().map(|part| match part.hash_function.filter(|_| self.is_stored) {
            Some(function) => hash::hashed_pair(part.expr.clone(), function),
            None => part.expr.clone(),
        }));
        Expr::call(hash::SATISFIES, args, oid::BOOL)
    }

    fn list(&self, values: &[Value]) -> Result<Vec<Expr>> {
        let part = &self.key.parts[0];
        let has_null = values.iter().any(Value::is_null);
        let values = Vec::from_iter(values.iter().filter(|one| !one.is_null()));
        let element = self.constant(part, &Value::Null).ty;
        let array = self.catalog.type_of(element).filter(|row| !row.is_array()).map_or(0, |row| row.array);

        let equal = if values.len() > 1 && array != 0 {
            let operator = self.operator(part, EQUAL)?;
            let elements = values.iter().map(|value| self.constant(part, value));
            let elements =
                Expr::new(ExprKind::Array { element, multidims: false, elements: elements.collect() }, array);
            let args = vec![self.operand(part, &operator), elements];
            let kind = ExprKind::ScalarArrayOp { operator: operator.oid, func: operator.function, any: true, args };
            Some(Expr::new(kind, oid::BOOL))
        } else {
            let tests = values.iter().map(|value| self.comparison(0, EQUAL, value));
            Expr::connect(BoolOp::Or, tests.collect::<Result<Vec<_>>>()?)
        };

        let conditions = [self.null_test(part, has_null)?].into_iter().chain(equal);
        Ok(if has_null { Vec::from_iter(Expr::connect(BoolOp::Or, conditions)) } else { conditions.collect() })
    }

    /// Returns the conditions of a range for keys without NULL.
    fn range(&self, lower: &[RangeBoundValue], upper: &[RangeBoundValue]) -> Result<Vec<Expr>> {
        let mut conditions = Vec::new();
        for (at, pair) in lower.iter().zip(upper).enumerate() {
            match pair {
                (RangeBoundValue::Value(low), RangeBoundValue::Value(high))
                    if self.order.compare(at, low, high).is_eq() =>
                {
                    conditions.push(self.comparison(at, EQUAL, low)?);
                }
                _ => break,
            }
        }

        let fixed = conditions.len();
        conditions.extend(self.beyond(
            lower,
            fixed,
            |next| matches!(next, None | Some(RangeBoundValue::Min)),
            [GREATER, GREATER_EQUAL],
        )?);
        conditions.extend(self.beyond(
            upper,
            fixed,
            |next| matches!(next, Some(RangeBoundValue::Max)),
            [LESS, LESS_EQUAL],
        )?);
        Ok(conditions)
    }

    /// Returns the condition that a key is on the inner side of one end of a range, given that its columns before `first`
    /// equal those of that end. A column may equal its value if `is_inclusive` says so of the next one.
    fn beyond(
        &self,
        end: &[RangeBoundValue],
        first: usize,
        is_inclusive: impl Fn(Option<&RangeBoundValue>) -> bool,
        strategies: [i16; 2],
    ) -> Result<Option<Expr>> {
        let mut equalities = Vec::new();
        let mut alternatives = Vec::new();
        for (at, edge) in end.iter().enumerate().skip(first) {
            let RangeBoundValue::Value(value) = edge else { break };
            let last = self.comparison(at, strategies[usize::from(is_inclusive(end.get(at + 1)))], value)?;
            alternatives.extend(all([equalities.clone(), vec![last]].concat()));
            equalities.push(self.comparison(at, EQUAL, value)?);
        }
        Ok(Expr::connect(BoolOp::Or, alternatives))
    }

    fn not_null(&self) -> Result<Vec<Expr>> {
        self.key.parts.iter().map(|part| self.null_test(part, false)).collect()
    }

    fn null_test(&self, part: &KeyPart, is_null: bool) -> Result<Expr> {
        if self.catalog.fields(part.expr.ty).is_none() {
            return Ok(Expr::new(ExprKind::NullTest(Box::new(part.expr.clone()), is_null), oid::BOOL));
        }
        // IS NULL would test the fields of a row.
        let operator = self.operator(part, EQUAL)?;
        let args = vec![part.expr.clone(), Expr::null(oid::UNKNOWN)];
        Ok(Expr::new(
            ExprKind::Distinct { operator: operator.oid, equal: operator.function, not: is_null, args },
            oid::BOOL,
        ))
    }

    fn operator(&self, part: &KeyPart, strategy: i16) -> Result<std::sync::Arc<Operator>> {
        let class = self.catalog.operator_class(part.class).filter(|class| class.method == BTREE);
        let oid = class
            .and_then(|class| self.catalog.family_operator(class.family, class.input_type, class.input_type, strategy));
        oid.and_then(|oid| self.catalog.operator(oid))
            .ok_or_else(|| Error::internal("a partition key lacks an operator"))
    }

    /// Returns a key column as the left operand of an operator.
    fn operand(&self, part: &KeyPart, operator: &Operator) -> Expr {
        let is_polymorphic =
            self.catalog.type_of(operator.left).is_some_and(|row| matches!(row.kind, TypeKind::Pseudo));
        let ty = if is_polymorphic { self.constant(part, &Value::Null).ty } else { operator.left };
        let value = if self.is_stored { part.collated() } else { part.expr.clone() };
        if ty == value.ty && (self.is_stored || part.collation == value.collation) {
            value
        } else {
            Expr::new(ExprKind::Relabel(Box::new(value), CastForm::Explicit), ty)
        }
    }

    fn constant(&self, part: &KeyPart, value: &Value) -> Expr {
        let (ty, typmod, collation) = if self.is_stored {
            let ty = self.catalog.base_type(part.expr.ty, -1).0;
            (ty, -1, self.catalog.type_of(ty).map_or(0, |row| row.collation))
        } else {
            (part.expr.ty, part.expr.typmod, part.collation)
        };
        Expr::constant(value.clone(), ty, typmod, None).with_collation(collation)
    }

    fn comparison(&self, at: usize, strategy: i16, value: &Value) -> Result<Expr> {
        let part = &self.key.parts[at];
        let operator = self.operator(part, strategy)?;
        let args = vec![self.operand(part, &operator), self.constant(part, value)];
        let form = FuncForm::Operator(operator.oid);
        Ok(Expr::new(
            ExprKind::Func(Func { oid: operator.function, args, form, variadic: false, retset: false }),
            oid::BOOL,
        ))
    }
}
