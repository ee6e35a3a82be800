//! Expressions without subqueries: values, conditions, aggregates and window functions.
//!
//! The operators are few, and chosen by what an optimiser infers from them: whether they keep an order, and whether they
//! turn NULL into a value. None of them fails.

use super::{Feature, Generator, Operand, OperandRole, OuterContext, Scope, ValueType, optional};
use crate::diff::{
    nested::tables::{NUMERICS, TEXTS},
    tree::{Sort, Tree},
};

pub(super) const COMPARISONS: [&str; 8] = ["=", "=", "=", "<>", "<", "<=", ">", ">="];
/// The frames that give all peers of a row the same result.
const PEER_FRAMES: [&str; 6] = [
    "",
    "",
    "",
    " RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
    " ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING",
    " GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW",
];
/// The frames that need an order without ties.
const ROW_FRAMES: [&str; 4] = [
    " ROWS UNBOUNDED PRECEDING",
    " ROWS BETWEEN 1 PRECEDING AND 1 FOLLOWING",
    " ROWS BETWEEN 2 PRECEDING AND 1 PRECEDING",
    " ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
];

impl ValueType {
    /// Returns the constant that shrinking tries in place of an item of a select list.
    pub(super) fn simplest_value(self) -> &'static str {
        match self {
            ValueType::Integer => "0",
            ValueType::Numeric => "0.0",
            ValueType::Text => "''",
            ValueType::Boolean => "true",
        }
    }

    /// Returns the aggregates with a result of this type, each with the type of its argument.
    fn aggregates(self) -> &'static [(&'static str, ValueType)] {
        use ValueType::{Boolean, Integer, Numeric, Text};
        match self {
            Integer => &[("count", Integer), ("sum", Integer), ("min", Integer), ("max", Integer)],
            Numeric => &[("sum", Numeric), ("min", Numeric), ("max", Numeric), ("avg", Integer)],
            Text => &[("min", Text), ("max", Text)],
            Boolean => &[("bool_and", Boolean), ("bool_or", Boolean)],
        }
    }
}

impl Generator<'_> {
    pub(super) fn literal(&mut self, value_type: ValueType) -> Tree {
        let is_null = self.chance(6);
        let text = match value_type {
            ValueType::Integer if is_null => "NULL::int4".to_owned(),
            ValueType::Numeric if is_null => "NULL::numeric".to_owned(),
            ValueType::Text if is_null => "NULL::text".to_owned(),
            ValueType::Boolean if is_null => "NULL::bool".to_owned(),
            ValueType::Integer => self.pick(&[0, 0, 1, 1, 1, 2, 2, 3, 4, 7]).to_string(),
            ValueType::Numeric => self.pick(&NUMERICS).to_owned(),
            ValueType::Text => format!("{}::text", self.pick(&TEXTS)),
            ValueType::Boolean => self.chance(50).to_string(),
        };
        Tree::text(Sort::Value, text)
    }

    /// Picks one of `operands` with the given type, or a literal if there is none.
    pub(super) fn operand_or_literal(&mut self, value_type: ValueType, operands: &[Operand]) -> Tree {
        let candidates = Vec::from_iter(operands.iter().filter(|operand| operand.value_type == value_type));
        if candidates.is_empty() {
            return self.literal(value_type);
        }
        self.pick(&candidates).tree.clone()
    }

    /// Generates a value without an operator.
    pub(super) fn leaf(&mut self, value_type: ValueType, scope: &Scope) -> Tree {
        if !scope.outer.columns.is_empty() && self.uses(Feature::OuterOperands, 30) {
            return self.operand_or_literal(value_type, &scope.outer.columns);
        }
        if self.chance(4) {
            return self.literal(value_type);
        }
        self.operand_or_literal(value_type, &scope.operands)
    }

    /// Generates a value. Most are plain operands.
    pub(super) fn value(&mut self, value_type: ValueType, scope: &Scope) -> Tree {
        if value_type == ValueType::Boolean && self.chance(40) {
            return self.condition(scope, 0);
        }
        let leaf = self.leaf(value_type, scope);
        self.operator_over(leaf, value_type, scope)
    }

    /// Returns `operand`, or sometimes an expression of the same type that contains it.
    pub(super) fn operator_over(&mut self, operand: Tree, value_type: ValueType, scope: &Scope) -> Tree {
        if self.chance(80) {
            return operand;
        }

        let other = if self.chance(60) { self.literal(value_type) } else { self.leaf(value_type, scope) };
        if self.chance(20) {
            let parts = [self.condition(scope, 0), operand, other];
            return Tree::form(Sort::Value, "CASE WHEN {} THEN {} ELSE {} END", parts);
        }

        let templates: &[&str] = match value_type {
            _ if self.chance(50) => &["coalesce({}, {})", "coalesce({}, {})", "nullif({}, {})", "greatest({}, {})"],
            ValueType::Integer => &["({} + {})", "({} - {})", "(- {} + {})", "({} % 3 + {})", "({} % 2 * {})"],
            ValueType::Numeric => &["({} + {})", "({} - {})"],
            ValueType::Text => &["({} || {})"],
            ValueType::Boolean => &["({} AND {})", "({} OR {})"],
        };
        Tree::form(Sort::Value, self.pick(templates), [operand, other])
    }

    /// Generates a condition with at most `depth` levels of AND, OR and NOT.
    pub(super) fn condition(&mut self, scope: &Scope, depth: usize) -> Tree {
        if depth > 0 && self.chance(25) {
            let template = self.pick(&["({} OR {})", "({} OR {})", "({} AND {})", "(NOT ({} AND {}))"]);
            return Tree::form(
                Sort::Value,
                template,
                [self.condition(scope, depth - 1), self.condition(scope, depth - 1)],
            );
        }
        if self.chance(3) {
            return self.literal(ValueType::Boolean);
        }

        let value_type =
            if scope.operands.is_empty() { ValueType::Integer } else { self.pick(&scope.operands).value_type };
        let mut left = self.leaf(value_type, scope);
        if depth > 0 {
            left = self.operator_over(left, value_type, scope);
        }

        let operator = self.pick(&COMPARISONS);
        let comparison = format!("({{}} {operator} {{}})");
        match self.random_below(12) {
            0..6 => Tree::form(Sort::Value, &comparison, [left, self.literal(value_type)]),
            6..8 => Tree::form(Sort::Value, &comparison, [left, self.leaf(value_type, scope)]),
            8..10 => Tree::form(Sort::Value, self.pick(&["({} IS NULL)", "({} IS NOT NULL)"]), [left]),
            10 => Tree::form(Sort::Value, "({} IS DISTINCT FROM {})", [left, self.literal(value_type)]),
            _ => {
                let template = self.pick(&["({} IN ({}, {}))", "({} NOT IN ({}, {}))", "({} BETWEEN {} AND {})"]);
                Tree::form(Sort::Value, template, [left, self.literal(value_type), self.literal(value_type)])
            }
        }
    }

    /// Generates an equality between one of `left` and one of `right`.
    pub(super) fn equality(&mut self, left: &[Operand], right: &[Operand]) -> Tree {
        self.comparison_of("{} = {}", left, right)
    }

    /// Generates a comparison between one of `left` and one of `right`. Most are equalities.
    pub(super) fn join_condition(&mut self, left: &[Operand], right: &[Operand]) -> Tree {
        if self.chance(70) {
            return self.equality(left, right);
        }
        let templates = ["{} < {}", "{} >= {}", "{} <> {}", "({} IS NOT DISTINCT FROM {})", "(({} = {}) IS NOT FALSE)"];
        let template = self.pick(&templates);
        self.comparison_of(template, left, right)
    }

    fn comparison_of(&mut self, template: &str, left: &[Operand], right: &[Operand]) -> Tree {
        let left = self.prefer(OperandRole::Column, 80, left);
        let right = self.prefer(OperandRole::Column, 80, right);
        let mut value_type = self.value_type();
        if ![&left, &right].iter().all(|side| side.iter().any(|operand| operand.value_type == value_type)) {
            value_type = ValueType::Integer;
        }

        let mut sides = [self.operand_or_literal(value_type, &left), self.operand_or_literal(value_type, &right)];
        if value_type == ValueType::Integer && self.chance(10) {
            let at = self.random_below(2);
            let operator = self.pick(&["({} + 1)", "({} % 3)", "coalesce({}, 0)"]);
            sides[at] = Tree::form(Sort::Value, operator, [sides[at].clone()]);
        }
        Tree::form(Sort::Value, template, sides)
    }

    /// Generates a call of an aggregate over the rows of `input`.
    pub(super) fn aggregate(&mut self, value_type: ValueType, input: &Scope) -> Tree {
        // An aggregate over outer columns alone would belong to the outer query.
        let input = Scope { outer: OuterContext { columns: Vec::new(), loops: input.outer.loops }, ..input.clone() };
        let call = if value_type == ValueType::Integer && self.chance(8) {
            Tree::form(Sort::Value, "count(DISTINCT {})", [self.value(value_type, &input)])
        } else {
            let modifier = if self.uses(Feature::RareForms, 40) { "DISTINCT " } else { "" };
            self.aggregate_call(value_type, modifier, &input)
        };
        if self.chance(90) {
            return call;
        }

        let filter = Tree::form(Sort::Part, " FILTER (WHERE {})", [self.condition(&input, 0)]);
        Tree::form(Sort::Value, "{}{}", [call, optional(Some(filter))])
    }

    fn aggregate_call(&mut self, value_type: ValueType, modifier: &str, input: &Scope) -> Tree {
        if value_type == ValueType::Integer && self.chance(35) {
            return Tree::text(Sort::Value, "count(*)");
        }
        let (name, argument_type) = self.pick(value_type.aggregates());
        Tree::form(Sort::Value, &format!("{name}({modifier}{{}})"), [self.value(argument_type, input)])
    }

    /// Generates a call of a window function over the rows of `scope`. Those of numerics and booleans are rare forms.
    pub(super) fn window(&mut self, value_type: ValueType, scope: &Scope) -> Tree {
        if value_type != ValueType::Integer && value_type != ValueType::Text && !self.has(Feature::RareForms) {
            return self.value(value_type, scope);
        }

        let mut partition = None;
        if self.chance(45) {
            partition = Some(Tree::form(Sort::Part, "PARTITION BY {}", [self.pick(&scope.operands).tree]));
        }

        let (mut call, order) = match &scope.key {
            Some(key) if self.chance(40) => self.positional_window(value_type, scope, key),
            _ => self.peer_window(value_type, scope),
        };
        // The call alone is no value that shrinking could use.
        call.sort = Sort::Part;
        Tree::form(Sort::Value, "{} OVER ({}{})", [call, optional(partition), order])
    }

    /// Generates a call that gives equal results for peers, and its ORDER BY and frame.
    fn peer_window(&mut self, value_type: ValueType, scope: &Scope) -> (Tree, Tree) {
        if self.chance(45) {
            return (self.aggregate_call(value_type, "", scope), optional(None));
        }

        let operand = self.pick(&scope.operands);
        let last_keys = self.with_directions(vec![operand.tree.sql(0)]);
        let keys = self.sort_keys(scope, &last_keys);
        if value_type == ValueType::Integer && self.chance(50) {
            let call = Tree::from(self.pick(&["rank()", "dense_rank()"]));
            return (call, Tree::form(Sort::Part, " ORDER BY {}", [keys]));
        }

        let order = Tree::form(Sort::Part, &format!(" ORDER BY {{}}{}", self.pick(&PEER_FRAMES)), [keys]);
        (self.aggregate_call(value_type, "", scope), optional(Some(order)))
    }

    /// Generates a call that depends on the positions of rows, and an ORDER BY that ends with `key`.
    fn positional_window(&mut self, value_type: ValueType, scope: &Scope, key: &[String]) -> (Tree, Tree) {
        let last_keys = self.with_directions(key.to_vec());
        let keys = self.sort_keys(scope, &last_keys);

        let mut frame = "";
        let call = if value_type == ValueType::Integer && self.chance(40) {
            Tree::from(self.pick(&["row_number()", "row_number()", "row_number()", "ntile(3)"]))
        } else if self.chance(50) {
            let template = self.pick(&["lag({})", "lead({})", "lead({}, 2)", "first_value({})", "last_value({})"]);
            Tree::form(Sort::Part, template, [self.value(value_type, scope)])
        } else {
            frame = self.pick(&ROW_FRAMES);
            self.aggregate_call(value_type, "", scope)
        };
        (call, Tree::form(Sort::Part, &format!(" ORDER BY {{}}{frame}"), [keys]))
    }
}
