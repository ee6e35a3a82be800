//! The wire encoding of the expressions that are pushed down to the stores. No I/O.
//!
//! The crate `datafusion-proto` is not used: it encodes whole plans, and would link every file format of DataFusion
//! into the binary.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::SchemaRef,
};
use bytes::Bytes;
use datafusion::{
    common::ScalarValue,
    logical_expr::{Operator, ScalarUDF},
    physical_expr::{
        PhysicalExpr, ScalarFunctionExpr,
        expressions::{
            BinaryExpr, CaseExpr, CastExpr, Column, InListExpr, IsNotNullExpr, IsNullExpr, LikeExpr, Literal, NotExpr,
        },
    },
};
use prost::{Enumeration, Message};

use crate::{
    kernel::{Arithmetic, Summand},
    scan::store::{from_ipc, to_ipc},
};

/// The maximum number of expression nodes pushed down to the stores. They are sent with every request of the scan.
const MOST_NODES: usize = 256;
/// The maximum depth of a pushed-down expression. It stays well below the 100 nested messages that prost can decode.
const MOST_LEVELS: usize = 64;

/// The binary operators. They are encoded by their index in this array, so new ones must be appended.
const OPERATORS: [Operator; 15] = [
    Operator::Eq,
    Operator::NotEq,
    Operator::Lt,
    Operator::LtEq,
    Operator::Gt,
    Operator::GtEq,
    Operator::And,
    Operator::Or,
    Operator::IsDistinctFrom,
    Operator::IsNotDistinctFrom,
    Operator::Plus,
    Operator::Minus,
    Operator::Multiply,
    Operator::Divide,
    Operator::Modulo,
];

/// The operation of a [`Node`]. Each variant's comment gives the meaning of the node's `detail`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
enum Kind {
    /// A column reference. `detail` is the column's index in the scanned batch.
    Column = 0,
    /// A constant. `detail` is its index in the list of constants that is sent with the pushed-down operators.
    Constant = 1,
    /// A cast. `detail` is the index of a NULL constant that carries the target type.
    Cast = 2,
    /// A comparison, AND or OR. `detail` is the operator's index in [`OPERATORS`].
    Binary = 3,
    /// Arithmetic with PostgreSQL's errors. `detail` is the operator's index in [`OPERATORS`].
    Arithmetic = 4,
    Not = 5,
    /// IS NULL, or IS NOT NULL if `detail` is 1.
    IsNull = 6,
    /// An IN list, or NOT IN if `detail` is 1. The first operand is the tested value.
    In = 7,
    /// LIKE, or NOT LIKE if `detail` is 1.
    Like = 8,
    /// CASE. The operands are WHEN and THEN pairs, then an optional ELSE. If `detail` is 1, they are preceded by the
    /// `x` of `CASE x WHEN …`.
    Case = 9,
    Summand = 10,
}

/// One node of an encoded expression tree.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Node {
    #[prost(enumeration = "Kind", tag = "1")]
    kind: i32,
    #[prost(uint32, tag = "2")]
    detail: u32,
    #[prost(message, repeated, tag = "3")]
    operands: Vec<Node>,
}

/// Encodes the expressions of one fragment (the operators pushed down to the stores).
#[derive(Default)]
pub(super) struct Encoder {
    constants: Vec<ArrayRef>,
    node_count: usize,
}

impl Encoder {
    /// Encodes an expression; `None` if stores cannot compute it or it is too large.
    pub(super) fn encode(&mut self, expr: &Arc<dyn PhysicalExpr>) -> Option<Node> {
        self.encode_at_depth(expr, 0)
    }

    fn encode_at_depth(&mut self, expr: &Arc<dyn PhysicalExpr>, level: usize) -> Option<Node> {
        self.node_count += 1;
        let (kind, detail) =
            self.encode_kind(expr.as_ref()).filter(|_| self.node_count <= MOST_NODES && level < MOST_LEVELS)?;
        let operands = expr.children().into_iter().map(|operand| self.encode_at_depth(operand, level + 1));
        Some(Node { kind: kind.into(), detail: detail.try_into().ok()?, operands: operands.collect::<Option<_>>()? })
    }

    fn encode_kind(&mut self, expr: &dyn PhysicalExpr) -> Option<(Kind, usize)> {
        let position = |operator: &Operator| OPERATORS.iter().position(|candidate| candidate == operator);
        Some(if let Some(column) = expr.downcast_ref::<Column>() {
            (Kind::Column, column.index())
        } else if let Some(literal) = expr.downcast_ref::<Literal>() {
            (Kind::Constant, self.add_constant(literal.value())?)
        } else if let Some(cast) = expr.downcast_ref::<CastExpr>() {
            (Kind::Cast, self.add_constant(&ScalarValue::try_new_null(cast.cast_type()).ok()?)?)
        } else if let Some(binary) = expr.downcast_ref::<BinaryExpr>() {
            (Kind::Binary, position(binary.op()).filter(|_| !binary.op().is_numerical_operators())?)
        } else if let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() {
            match call.fun().inner().downcast_ref::<Arithmetic>() {
                Some(arithmetic) => (Kind::Arithmetic, position(&arithmetic.operator())?),
                None => call.fun().inner().is::<Summand>().then_some((Kind::Summand, 0))?,
            }
        } else if let Some(case) = expr.downcast_ref::<CaseExpr>() {
            (Kind::Case, case.expr().is_some().into())
        } else if let Some(list) = expr.downcast_ref::<InListExpr>() {
            (Kind::In, list.negated().into())
        } else if let Some(like) = expr.downcast_ref::<LikeExpr>().filter(|like| !like.case_insensitive()) {
            (Kind::Like, like.negated().into())
        } else if expr.is::<IsNullExpr>() || expr.is::<IsNotNullExpr>() {
            (Kind::IsNull, expr.is::<IsNotNullExpr>().into())
        } else {
            expr.is::<NotExpr>().then_some((Kind::Not, 0))?
        })
    }

    fn add_constant(&mut self, value: &ScalarValue) -> Option<usize> {
        self.constants.push(value.to_array().ok()?);
        Some(self.constants.len() - 1)
    }

    /// Returns the collected constants, encoded for `FragmentSpec.constants`; empty if there are none.
    pub(super) fn encode_constants(self) -> Option<Bytes> {
        if self.constants.is_empty() {
            return Some(Bytes::new());
        }
        to_ipc(&RecordBatch::try_from_iter(self.constants.into_iter().map(|value| ("", value))).ok()?).ok()
    }
}

/// Compiles the encoded expressions of one fragment (the operators pushed down to the stores).
pub(super) struct Decoder {
    pub(super) schema: SchemaRef,
    constants: Vec<ScalarValue>,
}

impl Decoder {
    pub(super) fn new(schema: SchemaRef, constants: &[u8]) -> Option<Self> {
        let row = if constants.is_empty() { Vec::new() } else { from_ipc(constants).ok()?.columns().to_vec() };
        let first = |column: &ArrayRef| (column.len() == 1).then(|| ScalarValue::try_from_array(column, 0).ok())?;
        Some(Decoder { schema, constants: row.iter().map(first).collect::<Option<_>>()? })
    }

    pub(super) fn decode_exprs(&self, nodes: &[Node]) -> Option<Vec<Arc<dyn PhysicalExpr>>> {
        nodes.iter().map(|node| self.decode_expr(node)).collect()
    }

    /// Compiles an encoded expression tree into a DataFusion expression; `None` if the encoding is invalid.
    pub(super) fn decode_expr(&self, node: &Node) -> Option<Arc<dyn PhysicalExpr>> {
        let (at, negated, operands) = (node.detail as usize, node.detail == 1, self.decode_exprs(&node.operands)?);
        Some(match (Kind::try_from(node.kind).ok()?, &operands[..]) {
            (Kind::Column, []) => Arc::new(Column::new(self.schema.fields().get(at)?.name(), at)),
            (Kind::Constant, []) => Arc::new(Literal::new(self.constants.get(at)?.clone())),
            (Kind::Cast, [value]) => Arc::new(CastExpr::new(value.clone(), self.constants.get(at)?.data_type(), None)),
            (Kind::Binary, [a, b]) => Arc::new(BinaryExpr::new(a.clone(), *OPERATORS.get(at)?, b.clone())),
            (Kind::Arithmetic, [_, _]) => self.call(Arithmetic::function(*OPERATORS.get(at)?), operands)?,
            (Kind::Summand, [_]) => self.call(Summand::function(), operands)?,
            (Kind::Case, all) => {
                let (operand, branches) = all.split_at_checked(at.min(1))?;
                let (pairs, default) = branches.as_chunks();
                let pairs = pairs.iter().map(|[when, then]| (when.clone(), then.clone())).collect();
                Arc::new(CaseExpr::try_new(operand.first().cloned(), pairs, default.first().cloned()).ok()?)
            }
            (Kind::Not, [value]) => Arc::new(NotExpr::new(value.clone())),
            (Kind::IsNull, [value]) if negated => Arc::new(IsNotNullExpr::new(value.clone())),
            (Kind::IsNull, [value]) => Arc::new(IsNullExpr::new(value.clone())),
            (Kind::In, [value, list @ ..]) => {
                Arc::new(InListExpr::try_new(value.clone(), list.to_vec(), negated, &self.schema).ok()?)
            }
            (Kind::Like, [text, pattern]) => Arc::new(LikeExpr::new(negated, false, text.clone(), pattern.clone())),
            _ => return None,
        })
    }

    fn call(&self, function: ScalarUDF, operands: Vec<Arc<dyn PhysicalExpr>>) -> Option<Arc<dyn PhysicalExpr>> {
        let config = crate::state::config();
        Some(Arc::new(ScalarFunctionExpr::try_new(Arc::new(function), operands, &self.schema, config).ok()?))
    }
}
