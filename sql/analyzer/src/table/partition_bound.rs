//! FOR VALUES: the bound of a new partition with its checks, and the stored form of a bound, which has only constants.

use pg::{
    Error, NoHost, Result, Runtime, SqlState, Value,
    ast::{List, Node, PartitionBoundSpec},
    catalog::Relation,
    eval::{RowEnvironment, Scalar},
    oid,
    partition::{BoundConflict, KeyPart, PartitionBound, PartitionBounds, PartitionKey, RangeBoundValue},
    pg_bail,
};

use crate::{
    Analyzer, Coercion, ExpressionScope, Place,
    deparse::literal,
    syntax::{error_at, names, nodes, position, start_of},
};

fn invalid(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_TABLE_DEFINITION, message)
}

/// Returns MINVALUE or MAXVALUE if the node is that word.
fn infinity(node: &Node) -> Option<RangeBoundValue> {
    let Node::ColumnRef(word) = node else { return None };
    match names(&word.fields)[..] {
        ["minvalue"] => Some(RangeBoundValue::Min),
        ["maxvalue"] => Some(RangeBoundValue::Max),
        _ => None,
    }
}

/// Builds a bound whose shape fits the key. `value` computes a node as a value of the key column at some position.
fn build(
    key: &PartitionKey,
    bound: &PartitionBoundSpec,
    mut value: impl FnMut(&Node, usize) -> Result<Value>,
) -> Result<PartitionBound> {
    let mut edges = |list: &List| {
        let mut all = Vec::new();
        for (at, node) in nodes(list).enumerate().take(key.parts.len()) {
            all.push(match infinity(node) {
                Some(edge) => edge,
                None => RangeBoundValue::Value(value(node, at)?),
            });
            if matches!(all.last(), Some(RangeBoundValue::Value(Value::Null))) {
                pg_bail!(INVALID_OBJECT_DEFINITION, "cannot specify NULL in range bound");
            }
        }

        for (pair, node) in all.windows(2).zip(nodes(list).skip(1)) {
            let word = match pair {
                [RangeBoundValue::Min, next] if !matches!(next, RangeBoundValue::Min) => "MINVALUE",
                [RangeBoundValue::Max, next] if !matches!(next, RangeBoundValue::Max) => "MAXVALUE",
                _ => continue,
            };
            let message = format!("every bound following {word} must also be {word}");
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, start_of(node)));
        }
        Ok(all)
    };

    Ok(match key.strategy {
        _ if bound.is_default => PartitionBound::Default,
        'r' => PartitionBound::Range { lower: edges(&bound.lowerdatums)?, upper: edges(&bound.upperdatums)? },
        'l' => PartitionBound::List(nodes(&bound.listdatums).map(|node| value(node, 0)).collect::<Result<_>>()?),
        _ => PartitionBound::Hash {
            modulus: bound.modulus.unsigned_abs().max(1).into(),
            remainder: bound.remainder.unsigned_abs().into(),
        },
    })
}

/// Fails with 42P16 unless a bound has the form that the key's strategy and width demand.
fn check_shape(key: &PartitionKey, bound: &PartitionBoundSpec) -> Result<()> {
    let wrong_width = |word: &str| format!("{word} must specify exactly one value per partitioning column");
    let message = match (key.strategy, bound.is_default) {
        ('h', true) => "a hash-partitioned table may not have a default partition".to_owned(),
        (_, true) => return Ok(()),
        (strategy, _) if strategy != char::from(bound.strategy) => {
            let name = [('h', "hash"), ('l', "list")].into_iter().find(|(letter, _)| *letter == strategy);
            let message =
                format!("invalid bound specification for a {} partition", name.map_or("range", |(_, name)| name));
            return Err(invalid(message).with_position(position(bound.location)));
        }
        ('h', _) if bound.modulus <= 0 => {
            "modulus for hash partition must be an integer value greater than zero".to_owned()
        }
        ('h', _) if bound.remainder >= bound.modulus => {
            "remainder for hash partition must be less than modulus".to_owned()
        }
        ('r', _) if bound.lowerdatums.len() != key.parts.len() => wrong_width("FROM"),
        ('r', _) if bound.upperdatums.len() != key.parts.len() => wrong_width("TO"),
        _ => return Ok(()),
    };
    Err(invalid(message))
}

/// Reads a stored bound, which [`bound_text`] has written.
pub fn read_bound(runtime: &Runtime<'_>, key: &PartitionKey, text: &str) -> Result<PartitionBound> {
    let constant = |node: &Node, at: usize| {
        let text = match node {
            Node::A_Const(constant) => match &constant.val {
                Some(Node::Integer(number)) => number.to_string(),
                Some(Node::Boolean(truth)) => truth.to_string(),
                Some(Node::Float(text) | Node::String(text) | Node::BitString(text)) => text.to_string(),
                _ => return Ok(Value::Null),
            },
            _ => return Err(Error::internal("a partition's bound has something else than constants")),
        };
        let (ty, typmod) = runtime.catalog().base_type(key.parts[at].expr.ty, key.parts[at].expr.typmod);
        pg::interrupt::shielded(|| runtime.input(ty, &text, typmod))
    };
    build(key, &*pg::binding::parse_partition_bound(text)?, constant)
}

fn constant_text(runtime: &Runtime<'_>, part: &KeyPart, value: &Value) -> Result<String> {
    if value.is_null() {
        return Ok("NULL".to_owned());
    }

    let text = runtime.output(part.expr.ty, value)?;
    let is_unsigned = text.starts_with(|first: char| first.is_ascii_digit());
    Ok(match (part.expr.ty, value) {
        (oid::BOOL, Value::Bool(truth)) => truth.to_string(),
        (oid::INT4, _) if is_unsigned => text,
        (oid::NUMERIC, _) if is_unsigned && text.contains('.') => text,
        _ => literal(&text),
    })
}

fn edges_text(runtime: &Runtime<'_>, key: &PartitionKey, edges: &[RangeBoundValue]) -> Result<String> {
    let texts = edges.iter().zip(&key.parts).map(|(edge, part)| match edge {
        RangeBoundValue::Min => Ok("MINVALUE".to_owned()),
        RangeBoundValue::Value(value) => constant_text(runtime, part, value),
        RangeBoundValue::Max => Ok("MAXVALUE".to_owned()),
    });
    Ok(format!("({})", texts.collect::<Result<Vec<_>>>()?.join(", ")))
}

/// Writes a bound as `FOR VALUES …` or `DEFAULT`, with its constants in the formats of the runtime's session.
pub fn bound_text(runtime: &Runtime<'_>, key: &PartitionKey, bound: &PartitionBound) -> Result<String> {
    Ok(match bound {
        PartitionBound::Default => "DEFAULT".to_owned(),
        PartitionBound::Hash { modulus, remainder } => {
            format!("FOR VALUES WITH (modulus {modulus}, remainder {remainder})")
        }
        PartitionBound::List(values) => {
            let texts = values.iter().map(|value| constant_text(runtime, &key.parts[0], value));
            format!("FOR VALUES IN ({})", texts.collect::<Result<Vec<_>>>()?.join(", "))
        }
        PartitionBound::Range { lower, upper } => {
            format!("FOR VALUES FROM {} TO {}", edges_text(runtime, key, lower)?, edges_text(runtime, key, upper)?)
        }
    })
}

impl Analyzer<'_> {
    /// Analyses and evaluates the bound of the new partition `name` of `parent`, whose partitions have the bounds
    /// `siblings`. Fails with 42P17 if it conflicts with one of them.
    pub fn partition_bound(
        &mut self,
        (parent, key, siblings): (&Relation, &PartitionKey, &PartitionBounds),
        name: &str,
        written: &PartitionBoundSpec,
    ) -> Result<PartitionBound> {
        check_shape(key, written)?;
        let labels = self.partition_key_labels(key, parent, false)?;
        let mut bound = build(key, written, |node, at| self.bound_value(node, &key.parts[at], &labels[at]))?;

        let runtime = Runtime::for_analysis(self.session, self.catalog);
        if let Some(conflict) = siblings.conflict(&bound) {
            let other = |oid: u32| self.catalog.relation(oid).map(|table| table.name.clone()).unwrap_or_default();
            let mut values =
                nodes(&written.listdatums).chain(nodes(&written.lowerdatums)).chain(nodes(&written.upperdatums));
            let mut place =
                |at: Option<usize>| at.map_or(position(written.location), |at| values.nth(at).and_then(start_of));
            let error = |message: String, at| error_at(SqlState::INVALID_OBJECT_DEFINITION, message, at);
            return Err(match (conflict, &bound) {
                (BoundConflict::Default(oid), _) => error(
                    format!("partition \"{name}\" conflicts with existing default partition \"{}\"", other(oid)),
                    place(None),
                ),
                (BoundConflict::Overlap(oid, at), _) => {
                    error(format!("partition \"{name}\" would overlap partition \"{}\"", other(oid)), place(at))
                }
                (BoundConflict::Modulus(oid, old), _) => {
                    let relation =
                        if old < written.modulus.unsigned_abs().into() { "divisible by" } else { "a factor of" };
                    let new = written.modulus;
                    let other = other(oid);
                    error("every hash partition modulus must be a factor of the next larger modulus".to_owned(), None)
                        .with_detail(format!(
                            "The new modulus {new} is not {relation} {old}, the modulus of existing partition \"{other}\"."
                        ))
                }
                (BoundConflict::Empty(at), PartitionBound::Range { lower, upper }) => {
                    let lower = edges_text(&runtime, key, lower)?;
                    let upper = edges_text(&runtime, key, upper)?;
                    error(format!("empty range bound specified for partition \"{name}\""), place(Some(at))).with_detail(
                        format!("Specified lower bound {lower} is greater than or equal to upper bound {upper}."),
                    )
                }
                (BoundConflict::Empty(_), _) => Error::internal("only a range can be empty"),
            });
        }

        if let PartitionBound::List(values) = &mut bound {
            for value in std::mem::take(values) {
                if !values.contains(&value) {
                    values.push(value);
                }
            }
        }
        Ok(bound)
    }

    /// Computes a value of a bound for the key column `part`, which errors call `label`.
    fn bound_value(&mut self, node: &Node, part: &KeyPart, label: &str) -> Result<Value> {
        let expr = self.standalone(node, Place::PartitionBound, ExpressionScope::Empty, None)?;
        let Some(mut expr) = self.coerce(expr, part.expr.ty, part.expr.typmod, Coercion::Assignment, None)? else {
            let message = format!(
                "specified value cannot be cast to type {} for column \"{label}\"",
                self.type_text(part.expr.ty)
            );
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, start_of(node)));
        };

        self.assign_collations(&mut expr)?;
        let runtime = Runtime::new(self.session, self.catalog, &NoHost);
        let value = Scalar::new(self.finish_expression(expr)?);
        value.eval(&mut RowEnvironment::new(&[], &[], &runtime))
    }
}
