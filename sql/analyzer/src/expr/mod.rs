//! Value expressions (manual, 4.2): each node of the grammar becomes a typed [`Expr`].

mod assignment;
mod call;
mod comparison;
mod conditional;
mod constructor;
mod indirection;
mod json;
mod literal;
mod named_row;
mod procedure;
mod standalone;
mod variable;
mod xml;

use pg::{
    Error, Result, SqlState,
    ast::{self, BoolExprType, BoolTestType, Node, NullTestType},
    oid,
    tree::{BoolOp, BoolTest, Expr, ExprKind},
};

pub(crate) use self::{assignment::Target, named_row::NAMED_ROW};
use crate::{
    analyzer::Analyzer,
    place::Place,
    syntax::{error_at, names, nodes, position, required, start_of},
};

impl Analyzer<'_> {
    /// Analyses an expression that stands in `place`.
    pub(crate) fn expr(&mut self, node: &Node, place: Place) -> Result<Expr> {
        let mut expr = self.abortable(|this| this.in_place(place, |this| this.subexpr(node)))?;
        if place.is_compiled_alone() && !self.source.is_bound {
            self.apply_user_text_casts(&mut expr)?;
        }
        Ok(expr)
    }

    /// Runs `work` with `place` as the place of its expressions.
    pub(crate) fn in_place<T>(&mut self, place: Place, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = std::mem::replace(&mut self.level_mut().place, place);
        let result = work(self);
        self.level_mut().place = outer;
        result
    }

    /// Like [`Analyzer::expr`], but DEFAULT is allowed. It has the type `unknown` until it is assigned.
    pub(crate) fn expr_or_default(&mut self, node: &Node, place: Place) -> Result<Expr> {
        match node {
            Node::SetToDefault(default) => {
                Ok(Expr::new(ExprKind::Default, oid::UNKNOWN).at(position(default.location)))
            }
            _ => self.expr(node, place),
        }
    }

    /// Analyses the condition of a construct, such as WHERE.
    pub(crate) fn condition(&mut self, node: &Node, place: Place, construct: &str) -> Result<Expr> {
        let expr = self.expr(node, place)?;
        self.to_boolean(expr, construct)
    }

    /// Analyses a part of an expression.
    pub(crate) fn subexpr(&mut self, node: &Node) -> Result<Expr> {
        let expr = self.nested(|this| this.dispatch(node))?;
        // A part may be analysed many times, as the operand of IN is.
        pg::interrupt::allocate_or_abort(expr.own_bytes());
        Ok(expr)
    }

    /// Analyses a part that the grammar always fills.
    fn operand(&mut self, node: Option<&Node>) -> Result<Expr> {
        self.subexpr(required(node)?)
    }

    fn operands(&mut self, list: &ast::List) -> Result<Vec<Expr>> {
        nodes(list).map(|node| self.subexpr(node)).collect()
    }

    fn dispatch(&mut self, node: &Node) -> Result<Expr> {
        match node {
            Node::A_Const(constant) => self.literal(constant),
            Node::ColumnRef(name) => self.column(name),
            Node::ParamRef(parameter) => self.parameter(parameter),
            Node::A_Expr(operation) => self.operation(operation),
            Node::BoolExpr(connective) => self.connective(connective),
            Node::FuncCall(call) => self.function_call(call),
            Node::NamedArgExpr(argument) => self.named_argument(argument),
            Node::TypeCast(cast) => self.type_cast(cast),
            Node::CollateClause(clause) => self.collate_clause(clause),
            Node::A_Indirection(selection) => self.selection(selection),
            Node::A_ArrayExpr(array) => self.array_constructor(array, None),
            Node::RowExpr(row) => self.row_constructor(row),
            Node::CaseExpr(case) => self.case(case),
            Node::CoalesceExpr(call) => self.coalesce(call),
            Node::MinMaxExpr(call) => self.greatest_or_least(call),
            Node::NullTest(test) => self.null_test(test),
            Node::BooleanTest(test) => self.boolean_test(test),
            Node::SQLValueFunction(keyword) => self.session_value(keyword),
            Node::SubLink(link) => self.sublink(link),
            Node::GroupingFunc(call) => self.grouping_call(call),
            Node::MergeSupportFunc(call) => self.merge_action_call(call),
            Node::CurrentOfExpr(cursor) => self.current_of(cursor),
            Node::XmlExpr(_) | Node::XmlSerialize(_) => self.xml_expr(node),
            Node::JsonObjectConstructor(_)
            | Node::JsonArrayConstructor(_)
            | Node::JsonArrayQueryConstructor(_)
            | Node::JsonObjectAgg(_)
            | Node::JsonArrayAgg(_)
            | Node::JsonIsPredicate(_)
            | Node::JsonParseExpr(_)
            | Node::JsonScalarExpr(_)
            | Node::JsonSerializeExpr(_)
            | Node::JsonFuncExpr(_) => self.json_expr(node),
            Node::SetToDefault(_) => {
                Err(error_at(SqlState::SYNTAX_ERROR, "DEFAULT is not allowed in this context", start_of(node)))
            }
            _ => Err(Error::internal("a node of the grammar is not an expression")),
        }
    }

    fn column(&mut self, name: &ast::ColumnRef) -> Result<Expr> {
        if let Some(place) = self.level().place.refuses_columns() {
            let message = format!("cannot use column reference in {place}");
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, position(name.location)));
        }
        self.column_ref(name)
    }

    fn connective(&mut self, node: &ast::BoolExpr) -> Result<Expr> {
        let (connective, name) = match node.boolop {
            BoolExprType::AND_EXPR => (BoolOp::And, "AND"),
            BoolExprType::OR_EXPR => (BoolOp::Or, "OR"),
            _ => (BoolOp::Not, "NOT"),
        };
        let place = self.level().place;
        let operands = nodes(&node.args).map(|operand| self.condition(operand, place, name)).collect::<Result<_>>()?;
        Ok(Expr::new(ExprKind::Bool(connective, operands), oid::BOOL).at(position(node.location)))
    }

    fn null_test(&mut self, test: &ast::NullTest) -> Result<Expr> {
        let operand = self.operand(test.arg.as_ref())?;
        let is_null = test.nulltesttype == NullTestType::IS_NULL;
        Ok(Expr::new(ExprKind::NullTest(Box::new(operand), is_null), oid::BOOL).at(position(test.location)))
    }

    fn boolean_test(&mut self, test: &ast::BooleanTest) -> Result<Expr> {
        let (kind, name) = match test.booltesttype {
            BoolTestType::IS_TRUE => (BoolTest::IsTrue, "IS TRUE"),
            BoolTestType::IS_NOT_TRUE => (BoolTest::IsNotTrue, "IS NOT TRUE"),
            BoolTestType::IS_FALSE => (BoolTest::IsFalse, "IS FALSE"),
            BoolTestType::IS_NOT_FALSE => (BoolTest::IsNotFalse, "IS NOT FALSE"),
            BoolTestType::IS_UNKNOWN => (BoolTest::IsUnknown, "IS UNKNOWN"),
            _ => (BoolTest::IsNotUnknown, "IS NOT UNKNOWN"),
        };
        let operand = self.condition(required(test.arg.as_ref())?, self.level().place, name)?;
        Ok(Expr::new(ExprKind::BooleanTest(Box::new(operand), kind), oid::BOOL).at(position(test.location)))
    }

    fn type_cast(&mut self, cast: &ast::TypeCast) -> Result<Expr> {
        let name = required(cast.typeName.as_deref())?;
        let (ty, typmod) = self.type_name(name)?;
        let operand = match &cast.arg {
            // The type of the cast becomes that of the constructor, which may be empty or mix types.
            Some(Node::A_ArrayExpr(array))
                if let (base, typmod) = self.base_type_and_typmod(ty, typmod)
                    && let Some(element) = self.element_type(base) =>
            {
                self.array_constructor(array, Some((base, element, typmod)))?
            }
            other => self.operand(other.as_ref())?,
        };
        self.cast(operand, ty, typmod, position(cast.location).or(position(name.location)))
    }

    fn collate_clause(&mut self, clause: &ast::CollateClause) -> Result<Expr> {
        let operand = self.operand(clause.arg.as_ref())?;
        let at = position(clause.location);
        let ty = operand.ty;
        let typmod = operand.typmod;
        if ty != oid::UNKNOWN && self.type_collation(ty) == 0 {
            let message = format!("collations are not supported by type {}", self.type_text(ty));
            return Err(error_at(SqlState::DATATYPE_MISMATCH, message, at));
        }

        let collation = self.collation_name(&names(&clause.collname), at)?;
        let expr = Expr::new(ExprKind::Collate(Box::new(operand), collation), ty);
        Ok(expr.with_typmod(typmod).with_collation(collation).at(at))
    }
}
