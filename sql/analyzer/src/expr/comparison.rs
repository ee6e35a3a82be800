//! Operators, and the comparisons that are made of them: IN, BETWEEN, IS DISTINCT FROM, NULLIF and those of rows
//! (manual, 9.2 and 9.25).

use pg::{
    Error, Result, SqlState,
    ast::{A_Expr, A_Expr_Kind as Kind, Node, SubLink, SubLinkType},
    catalog::{BTREE, FamilyOperator},
    oid,
    tree::{BoolOp, Expr, ExprKind, Func, FuncForm, RowCompare, RowCompareKind},
};

use crate::{
    analyzer::Analyzer,
    syntax::{error_at, names, nodes, position, required},
};

/// The B-tree strategy of equality.
const EQUAL: i16 = 3;
/// A made-up strategy for the negator of an equality.
const UNEQUAL: i16 = 6;
/// The number of a B-tree family's three-way comparison function.
const ORDER_FUNCTION: i16 = 1;

fn connect(connective: BoolOp, operands: Vec<Expr>, at: Option<usize>) -> Expr {
    Expr::new(ExprKind::Bool(connective, operands), oid::BOOL).at(at)
}

fn is_null_literal(node: &Node) -> bool {
    matches!(node, Node::A_Const(constant) if constant.isnull)
}

fn check_row_lengths(left: &[Expr], right: &[Expr], at: Option<usize>) -> Result<()> {
    let error = || error_at(SqlState::SYNTAX_ERROR, "unequal number of entries in row expressions", at);
    if left.len() == right.len() { Ok(()) } else { Err(error()) }
}

fn operator_of(call: &Expr) -> u32 {
    if let ExprKind::Func(Func { form: FuncForm::Operator(operator), .. }) = call.kind { operator } else { 0 }
}

impl Analyzer<'_> {
    pub(super) fn operation(&mut self, node: &A_Expr) -> Result<Expr> {
        let name = names(&node.name);
        let at = position(node.location);
        let right = required(node.rexpr.as_ref())?;
        let Some(left) = &node.lexpr else {
            let operand = self.subexpr(right)?;
            return self.operator(&name, None, operand, at);
        };

        match node.kind {
            Kind::AEXPR_OP_ANY | Kind::AEXPR_OP_ALL => self.quantified(node, left, right),
            Kind::AEXPR_DISTINCT | Kind::AEXPR_NOT_DISTINCT => self.distinct_from(node, left, right),
            Kind::AEXPR_NULLIF => self.null_if(node, left, right),
            Kind::AEXPR_IN => self.in_list(node, left, right),
            Kind::AEXPR_BETWEEN | Kind::AEXPR_NOT_BETWEEN | Kind::AEXPR_BETWEEN_SYM | Kind::AEXPR_NOT_BETWEEN_SYM => {
                self.between(node, left, right)
            }
            _ => self.binary(&name, left, right, at),
        }
    }

    fn quantified(&mut self, node: &A_Expr, left: &Node, right: &Node) -> Result<Expr> {
        let value = self.subexpr(left)?;
        let array = self.subexpr(right)?;
        self.array_operator(&names(&node.name), node.kind == Kind::AEXPR_OP_ANY, value, array, position(node.location))
    }

    fn binary(&mut self, name: &[&str], left: &Node, right: &Node, at: Option<usize>) -> Result<Expr> {
        match (left, right) {
            (Node::RowExpr(_), Node::SubLink(link)) if link.subLinkType == SubLinkType::EXPR_SUBLINK => {
                self.row_with_subquery(name, left, link, at)
            }
            (Node::RowExpr(_), Node::RowExpr(_)) => {
                let left = self.subexpr(left)?;
                let right = self.subexpr(right)?;
                self.compare(name, left, right, at)
            }
            _ => {
                let left = self.subexpr(left)?;
                let right = self.subexpr(right)?;
                self.operator(name, Some(left), right, at)
            }
        }
    }

    fn row_with_subquery(&mut self, name: &[&str], row: &Node, link: &SubLink, at: Option<usize>) -> Result<Expr> {
        self.sublink(&SubLink {
            subLinkType: SubLinkType::ROWCOMPARE_SUBLINK,
            testexpr: Some(row.clone()),
            operName: name.iter().map(|part| Some(Node::String((*part).into()))).collect(),
            location: at.and_then(|at| i32::try_from(at).ok()).unwrap_or(-1),
            ..link.clone()
        })
    }

    /// Applies an operator to two values, or to the fields of two row constructors.
    fn compare(&mut self, name: &[&str], mut left: Expr, mut right: Expr, at: Option<usize>) -> Result<Expr> {
        match (&mut left.kind, &mut right.kind) {
            (ExprKind::Row(left, _), ExprKind::Row(right, _)) => {
                self.row_comparison(name, std::mem::take(left), std::mem::take(right), at)
            }
            _ => self.operator(name, Some(left), right, at),
        }
    }

    /// Compares two rows field by field. The operators must agree on their meaning in B-tree families.
    pub(crate) fn row_comparison(
        &mut self,
        name: &[&str],
        left: Vec<Expr>,
        right: Vec<Expr>,
        at: Option<usize>,
    ) -> Result<Expr> {
        check_row_lengths(&left, &right, at)?;
        if left.is_empty() {
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, "cannot compare rows of zero length", at));
        }

        let mut ops = Vec::new();
        for (left, right) in left.into_iter().zip(right) {
            let call = self.operator(name, Some(left), right, at)?;
            let refuse = |requirement: String| {
                error_at(SqlState::DATATYPE_MISMATCH, format!("row comparison operator must {requirement}"), at)
            };
            if call.ty != oid::BOOL {
                return Err(refuse(format!("yield type boolean, not type {}", self.type_text(call.ty))));
            }
            if call.first_set_call().is_some() {
                return Err(refuse("not return a set".to_owned()));
            }
            ops.push(call);
        }
        if ops.len() == 1 {
            return Ok(ops.remove(0));
        }

        let meanings = Vec::from_iter(ops.iter().map(|call| self.btree_meanings(operator_of(call))));
        let members = |strategy: i16| {
            let all = meanings.iter().map(|meanings| meanings.iter().find(|member| member.strategy == strategy));
            Some((strategy, all.collect::<Option<Vec<_>>>()?))
        };
        let Some((strategy, members)) = (1..=UNEQUAL).find_map(members) else {
            let name = name.last().copied().unwrap_or_default();
            let message = format!("could not determine interpretation of row comparison operator {name}");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at)
                .with_hint("Row comparison operators must be associated with btree operator families."));
        };

        let kind = match strategy {
            EQUAL => return Ok(connect(BoolOp::And, ops, at)),
            UNEQUAL => return Ok(connect(BoolOp::Or, ops, at)),
            1 => RowCompareKind::Less,
            2 => RowCompareKind::LessEqual,
            4 => RowCompareKind::GreaterEqual,
            _ => RowCompareKind::Greater,
        };
        let compares = members.into_iter().map(|member| self.order_function(member)).collect::<Result<_>>()?;
        Ok(Expr::new(ExprKind::RowCompare(Box::new(RowCompare { kind, ops, compares })), oid::BOOL))
    }

    /// Returns the memberships of an operator in B-tree families, or else those of its negator as an equality.
    fn btree_meanings(&self, operator: u32) -> Vec<FamilyOperator> {
        let members = |operator: u32| self.catalog.memberships(operator).into_iter().filter(|row| row.method == BTREE);
        let memberships = Vec::from_iter(members(operator));
        if !memberships.is_empty() {
            return memberships;
        }
        let negator = self.catalog.operator(operator).map_or(0, |row| row.negator);
        members(negator)
            .filter(|row| row.strategy == EQUAL)
            .map(|row| FamilyOperator { strategy: UNEQUAL, ..row })
            .collect()
    }

    fn order_function(&self, member: &FamilyOperator) -> Result<u32> {
        let FamilyOperator { family, left, right, .. } = *member;
        let mut functions = self.catalog.family_functions(family).into_iter();
        let function = functions.find(|row| (row.left, row.right, row.number) == (left, right, ORDER_FUNCTION));
        let missing = || Error::internal(format!("missing support function 1({left},{right}) in opfamily {family}"));
        function.map(|row| row.function).ok_or_else(missing)
    }

    fn between(&mut self, node: &A_Expr, value: &Node, bounds: &Node) -> Result<Expr> {
        let Node::List(bounds) = bounds else { return Err(Error::internal("BETWEEN has no bounds")) };
        let low = required(nodes(bounds).next())?;
        let high = required(nodes(bounds).next_back())?;
        let (operators, inner, outer) = match node.kind {
            Kind::AEXPR_BETWEEN | Kind::AEXPR_BETWEEN_SYM => ([">=", "<="], (BoolOp::And, "AND"), BoolOp::Or),
            _ => (["<", ">"], (BoolOp::Or, "OR"), BoolOp::And),
        };

        let at = position(node.location);
        let mut range = |bounds: [&Node; 2]| {
            let test = |(operator, bound)| {
                let test = self.binary(&[operator], value, bound, at)?;
                self.to_boolean(test, inner.1)
            };
            operators.into_iter().zip(bounds).map(test).collect::<Result<_>>().map(|tests| connect(inner.0, tests, at))
        };
        match node.kind {
            Kind::AEXPR_BETWEEN | Kind::AEXPR_NOT_BETWEEN => range([low, high]),
            _ => Ok(connect(outer, vec![range([low, high])?, range([high, low])?], at)),
        }
    }

    /// Analyses IN. The items that read no column become one array, if they have a common type with the value.
    fn in_list(&mut self, node: &A_Expr, value: &Node, items: &Node) -> Result<Expr> {
        let Node::List(items) = items else { return Err(Error::internal("IN has no list")) };
        let name = names(&node.name);
        let at = position(node.location);
        let any = name != ["<>"];
        let value = self.subexpr(value)?;
        let mut items = self.operands(items)?;

        // OLD and NEW of a rule lie one level outside of its action, but count as the action's own columns.
        let own_levels = usize::from(self.depth() == 1);
        let is_constant = |item: &Expr| {
            let mut is_own =
                |part: &Expr, depth| part.as_var().filter(|var| (depth..=depth + own_levels).contains(&var.levels_up));
            item.find(0, &mut is_own).is_none()
        };
        let constants = items.iter().filter(|item| is_constant(item));
        let types = Vec::from_iter(std::iter::once(&value).chain(constants).map(|item| item.ty));

        let mut result = None;
        if types.len() > 2
            && let Some(element) = self.find_common_type(&types).filter(|ty| *ty != oid::RECORD)
            && let Some(ty) = self.array_type(element)
        {
            let constants = items.extract_if(.., |item| is_constant(item));
            let elements = constants.map(|item| self.convert_implicitly(item, element)).collect::<Result<_>>()?;
            let array = Expr::new(ExprKind::Array { element, multidims: false, elements }, ty);
            result = Some(self.array_operator(&name, any, value.clone(), array, at)?);
        }

        let mut tests = Vec::from_iter(result);
        for item in items {
            let test = self.compare(&name, value.clone(), item, at)?;
            tests.push(self.to_boolean(test, "IN")?);
        }
        Ok(chain(if any { BoolOp::Or } else { BoolOp::And }, tests, at))
    }

    fn distinct_from(&mut self, node: &A_Expr, left: &Node, right: &Node) -> Result<Expr> {
        let name = names(&node.name);
        let at = position(node.location);
        let not = node.kind == Kind::AEXPR_NOT_DISTINCT;
        if is_null_literal(right) || is_null_literal(left) {
            let operand = self.subexpr(if is_null_literal(right) { left } else { right })?;
            if !self.is_row_type(operand.ty) {
                return Ok(Expr::new(ExprKind::NullTest(Box::new(operand), not), oid::BOOL).at(at));
            }
            // IS NULL would look at the fields of a row.
            let null = Expr::null(operand.ty);
            return self.distinct_values(&name, [operand, null], not, at);
        }

        let mut left = self.subexpr(left)?;
        let mut right = self.subexpr(right)?;
        let (ExprKind::Row(ones, _), ExprKind::Row(others, _)) = (&mut left.kind, &mut right.kind) else {
            return self.distinct_values(&name, [left, right], not, at);
        };

        check_row_lengths(ones, others, at)?;
        let tests =
            ones.drain(..).zip(others.drain(..)).map(|pair| self.distinct_values(&name, pair.into(), false, at));
        let any = chain(BoolOp::Or, tests.collect::<Result<_>>()?, at);
        Ok(if not { connect(BoolOp::Not, vec![any], at) } else { any })
    }

    fn distinct_values(&mut self, name: &[&str], operands: [Expr; 2], not: bool, at: Option<usize>) -> Result<Expr> {
        let construct = if not { "IS NOT DISTINCT FROM" } else { "IS DISTINCT FROM" };
        let (operator, Func { oid: equal, args, .. }) = self.equality(name, operands, construct, at)?;
        Ok(Expr::new(ExprKind::Distinct { operator, equal, not, args }, oid::BOOL).at(at))
    }

    fn null_if(&mut self, node: &A_Expr, left: &Node, right: &Node) -> Result<Expr> {
        let operands = [self.subexpr(left)?, self.subexpr(right)?];
        let at = position(node.location);
        let (operator, Func { oid: equal, args, .. }) = self.equality(&names(&node.name), operands, "NULLIF", at)?;
        let ty = args[0].ty;
        let typmod = args[0].typmod;
        Ok(Expr::new(ExprKind::NullIf { operator, equal, args }, ty).with_typmod(typmod).at(at))
    }

    /// Resolves the `=` of a construct, which must yield one boolean. Returns the operator's oid and its call.
    fn equality(
        &mut self,
        name: &[&str],
        [left, right]: [Expr; 2],
        construct: &str,
        at: Option<usize>,
    ) -> Result<(u32, Func)> {
        let call = self.operator(name, Some(left), right, at)?;
        let operator = operator_of(&call);
        let ty = call.ty;
        let demand = match call.kind {
            ExprKind::Func(call) if ty == oid::BOOL && !call.retset => return Ok((operator, call)),
            _ if ty == oid::BOOL => "must not return a set",
            _ => "requires = operator to yield boolean",
        };
        Err(error_at(SqlState::DATATYPE_MISMATCH, format!("{construct} {demand}"), at))
    }
}

/// Joins tests by a connective. A few are nested from the left, as PostgreSQL shows them; many share one node, which
/// keeps the tree shallow.
fn chain(connective: BoolOp, tests: Vec<Expr>, at: Option<usize>) -> Expr {
    const MAX_NESTED: usize = 32;
    if tests.len() > MAX_NESTED {
        return connect(connective, tests, at);
    }
    let joined = tests.into_iter().reduce(|earlier, test| connect(connective, vec![earlier, test], at));
    joined.unwrap_or_else(|| Expr::boolean(connective == BoolOp::And))
}
