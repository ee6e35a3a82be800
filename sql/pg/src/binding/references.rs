//! What the analyser makes of the names and the literals of a definition.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use rupg_analyze::{Env, Expr, ExprKind, Func, FuncForm, Params, Query, Var, Write, WriteKind};
use rupg_catalog::{Catalog, PG_OPERATOR, PG_PROC, PG_TYPE};
use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{Node, ResTarget, TypeCast, TypeName};
use rupg_types::{Value, oid};

use super::source::parse_tree;
use crate::{
    Address, extensions::base_type, fifteen, here::Here, json_subscripts, lists, oids::object_of, walk::clauses,
};

/// What a definition means, apart from all names. Two texts with one fingerprint use the same objects, columns and constants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    nodes: Vec<Feature>,
    /// Types and canonical texts of the literals that depend on a setting or on the catalog.
    pub(super) constants: BTreeSet<(u32, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Feature {
    Query { sort_keys: Vec<usize>, row_marks: usize },
    Relation { oid: u32, only: bool },
    Column { levels_up: usize, relation: usize, number: i16 },
    Field(usize),
    Function(u32),
    OperatorObject(u32),
}

impl Fingerprint {
    pub(super) fn extend(&mut self, other: Fingerprint) {
        self.nodes.extend(other.nodes);
        self.constants.extend(other.constants);
    }
}

/// A literal whose input function is not immutable.
pub(super) struct Literal {
    pub location: usize,
    pub text: String,
    pub type_oid: u32,
    pub value: Value,
}

/// A column that an expression reads.
pub(super) struct ColumnUse {
    pub location: usize,
    /// The oid of its table or view; 0 for a subquery or a function.
    pub relation: u32,
    /// `attnum`; 0 for the whole row.
    pub number: i16,
    /// The names that the query has for the relation and the column.
    pub names: (String, String),
    /// How many columns the relation's alias lists; `None` without an alias.
    pub aliases: Option<usize>,
}

/// The references of one statement. Locations are bytes of its text.
#[derive(Default)]
pub(super) struct References {
    /// Locations and oids of the called functions, built-in ones too.
    pub functions: Vec<(usize, u32)>,
    /// Locations and object ids of operators that are not built in.
    pub operators: Vec<(Option<usize>, u32)>,
    pub columns: Vec<ColumnUse>,
    pub parameters: Vec<usize>,
    pub literals: Vec<Literal>,
    /// The type of each quoted literal, by its location.
    pub literal_types: BTreeMap<usize, u32>,
    /// Some value is a text that ignores case.
    pub has_caseless_text: bool,
    /// All that the statement depends on, built-in objects too.
    pub addresses: BTreeSet<Address>,
    pub fingerprint: Fingerprint,
}

/// An environment for the analyser that collects references.
pub(super) struct Collector<'a> {
    here: &'a Here<'a>,
    catalog: &'a Catalog,
    literals: RefCell<Vec<Literal>>,
    literal_types: RefCell<BTreeMap<usize, u32>>,
    found: References,
}

impl Env for Collector<'_> {
    fn search_path(&self) -> Vec<u32> {
        Env::search_path(self.here)
    }
    fn namespace(&self, name: &str) -> Option<u32> {
        Env::namespace(self.here, name)
    }
    fn database(&self) -> String {
        Env::database(self.here)
    }
    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
    fn input(&self, type_oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        Env::input(self.here, type_oid, text, type_mod)
    }
    fn input_at(&self, type_oid: u32, text: &str, type_mod: i32, location: Option<usize>) -> Result<Value> {
        let value = self.input(type_oid, text, type_mod)?;
        self.literal_types.borrow_mut().extend(location.map(|location| (location, type_oid)));
        let input = builtin::type_by_oid(type_oid).and_then(|row| builtin::proc_by_oid(row.input));
        if let Some(location) = location.filter(|_| input.is_some_and(|function| function.volatile != b'i')) {
            self.literals.borrow_mut().push(Literal {
                location,
                text: text.to_owned(),
                type_oid,
                value: value.clone(),
            });
        }
        Ok(value)
    }
}

/// An expression that is assigned to a type. Only literals and rows take their type from that.
pub(super) fn assigned(expression: &Node, to: Option<&TypeName>) -> Node {
    let is_untyped = match expression {
        Node::A_Const(constant) => matches!(constant.val, Some(Node::String(_))),
        other => matches!(other, Node::RowExpr(_)),
    };
    let cast = |to: &TypeName| {
        let cast = TypeCast { arg: Some(expression.clone()), typeName: Some(Box::new(to.clone())), location: -1 };
        Node::TypeCast(Box::new(cast))
    };
    to.filter(|_| is_untyped).map_or_else(|| expression.clone(), cast)
}

/// The name of the type with this oid and modifier.
pub(super) fn type_name(type_oid: u32, type_mod: i32) -> TypeName {
    TypeName { typeOid: type_oid, typemod: type_mod, location: -1, ..TypeName::default() }
}

impl<'a> Collector<'a> {
    pub(super) fn new(here: &'a Here<'a>, catalog: &'a Catalog) -> Self {
        Collector {
            here,
            catalog,
            literals: RefCell::default(),
            literal_types: RefCell::default(),
            found: References::default(),
        }
    }

    pub(super) fn finish(self) -> References {
        References {
            literals: self.literals.into_inner(),
            literal_types: self.literal_types.into_inner(),
            ..self.found
        }
    }

    /// Analyses expressions over the rows of a FROM clause, which may be empty. Returns their trees.
    pub(super) fn expressions(&mut self, expressions: Vec<Node>, from: &str) -> Result<Vec<Expr>> {
        if expressions.is_empty() {
            return Ok(Vec::new());
        }
        let mut statement = parse_tree(&format!("SELECT {from}"))?;
        if let Node::SelectStmt(select) = &mut statement {
            let target = |val| Some(Node::ResTarget(Box::new(ResTarget { val: Some(val), ..ResTarget::default() })));
            select.targetList = expressions.into_iter().map(target).collect();
        }
        lists::spell_out(&mut statement);
        let query = loop {
            let query = rupg_analyze::analyze(&statement, &*self, &Params::default());
            match query.as_ref().err().and_then(json_subscripts::refused) {
                Some(place) if json_subscripts::spell_out(&mut statement, place) => {}
                _ => break query.map_err(fifteen::worded)?,
            }
        };
        query.targets.iter().for_each(|target| self.expression(&target.expr, &[&query]));
        Ok(query.targets.into_iter().map(|target| target.expr).collect())
    }

    /// Collects from a query, without the queries of the views that it reads. `outer` has the nearest query first.
    pub(super) fn query(&mut self, query: &Query, outer: &[&Query]) {
        let levels = [&[query], outer].concat();
        let sort_keys = query.sort.iter().chain(&query.group).chain(&query.distinct).map(|key| key.target).collect();
        self.feature(Feature::Query { sort_keys, row_marks: query.row_marks.len() });
        for relation in query.relations.iter().filter(|relation| relation.cte.is_none()) {
            match &relation.subquery {
                Some(inner) if relation.oid == 0 => self.query(inner, &levels),
                _ => self.feature(Feature::Relation { oid: relation.oid, only: relation.only }),
            }
        }
        query.ctes.iter().for_each(|cte| self.query(&cte.query, &levels));
        // The analyser fills the row of a write with defaults and old values, and appends the table's checks.
        let mut exprs = query.exprs();
        if let Some(write) = &query.write {
            exprs.drain(write.width.min(query.targets.len())..query.targets.len());
            exprs.retain(|expr| is_written(expr));
            self.assignments(query, write);
        }
        exprs.into_iter().for_each(|expr| self.expression(expr, &levels));
        for clause in clauses(query) {
            let levels = [&[clause], outer].concat();
            clause.exprs().into_iter().filter(|expr| is_written(expr)).for_each(|expr| self.expression(expr, &levels));
        }
    }

    fn assignments(&mut self, query: &Query, write: &Write) {
        let given = (1..).zip(query.targets.iter().take(write.width)).filter(|(_, target)| is_written(&target.expr));
        let given = given.map(|(number, _)| number).filter(|_| write.kind == WriteKind::Insert);
        for column in given.chain(write.updated.iter().filter_map(|number| u32::try_from(*number).ok())) {
            self.found.addresses.insert(Address { column, ..Address::relation(write.table) });
        }
        self.feature(Feature::Relation { oid: write.table, only: false });
    }

    fn feature(&mut self, feature: Feature) {
        self.found.fingerprint.nodes.push(feature);
    }

    /// Collects from an expression of the first query of `levels`.
    pub(super) fn expression(&mut self, expr: &Expr, levels: &[&Query]) {
        self.found.has_caseless_text |= base_type::below(expr.ty).is_some_and(|(_, base)| base.is_text);
        match &expr.kind {
            ExprKind::Func(Func { oid, args, form: FuncForm::Operator(operator), .. }) => {
                self.operator(expr, (Some(*operator), *oid), args);
            }
            ExprKind::ScalarArrayOp { func: function, args, .. }
            | ExprKind::NullIf { equal: function, args }
            | ExprKind::Distinct { equal: function, args, .. } => self.operator(expr, (None, *function), args),
            ExprKind::Func(Func { oid, form: FuncForm::Call | FuncForm::SqlSyntax, .. }) => self.call(expr, *oid),
            ExprKind::Agg(call) => self.call(expr, call.oid),
            ExprKind::Window(call) => self.call(expr, call.oid),
            ExprKind::Var(var) => self.column(expr, var, levels),
            ExprKind::Param(_) => self.found.parameters.extend(expr.location),
            ExprKind::FieldSelect(_, field) => self.feature(Feature::Field(*field)),
            ExprKind::SubLink(link) => self.query(&link.query, levels),
            ExprKind::Const(value) => {
                self.found.addresses.insert(match (value, expr.ty) {
                    (Value::Oid(named), oid::REGCLASS) => Address::relation(*named),
                    (Value::Oid(named), oid::REGTYPE) => Address::new(PG_TYPE, *named),
                    (Value::Oid(named), oid::REGPROC | oid::REGPROCEDURE) => Address::new(PG_PROC, *named),
                    _ => Address::new(PG_TYPE, expr.ty),
                });
            }
            _ => {}
        }
        expr.children().into_iter().for_each(|child| self.expression(child, levels));
    }

    fn call(&mut self, expr: &Expr, function: u32) {
        self.found.functions.extend(expr.location.map(|location| (location, function)));
        self.found.addresses.insert(Address::new(PG_PROC, function));
        self.feature(Feature::Function(function));
    }

    /// Of IN, NULLIF and IS DISTINCT FROM the tree has only the operator's function.
    fn operator(&mut self, expr: &Expr, (operator, function): (Option<u32>, u32), operands: &[Expr]) {
        self.feature(Feature::Function(function));
        let catalog = self.catalog;
        let by_function = || catalog.operators().filter(|row| row.code == function).map(|row| row.oid).collect();
        let operators: Vec<u32> = operator.map_or_else(by_function, |operator| vec![operator]);
        let of_users = operators.iter().filter(|operator| catalog.operator(**operator).is_some());
        self.found.addresses.extend(of_users.map(|operator| Address::new(PG_OPERATOR, *operator)));
        // The comparisons of an extension's base type belong to that type.
        let base = operands.first().map(|left| left.ty).filter(|left| base_type::exactly(*left).is_some());
        let base = base.filter(|_| base_type::own_operator(function).is_some());
        for id in BTreeSet::from_iter(operators.into_iter().chain(base).filter_map(object_of)) {
            self.found.operators.push((expr.location, id));
            self.feature(Feature::OperatorObject(id));
        }
    }

    fn column(&mut self, expr: &Expr, var: &Var, levels: &[&Query]) {
        let number = var.attnum;
        self.feature(Feature::Column { levels_up: var.levels_up, relation: var.relation, number });
        let Some(relation) = levels.get(var.levels_up).and_then(|query| query.relations.get(var.relation)) else {
            return;
        };
        let index = usize::try_from(number - 1).unwrap_or(usize::MAX);
        let alias = relation.alias.as_ref().and_then(|aliases| aliases.get(index));
        let name = alias.or(relation.columns.get(index).map(|column| &column.name)).cloned().unwrap_or_default();
        if let (Ok(column @ 1..), 1..) = (u32::try_from(number), relation.oid) {
            self.found.addresses.insert(Address { column, ..Address::relation(relation.oid) });
        }
        self.found.columns.extend(expr.location.map(|location| ColumnUse {
            location,
            relation: relation.oid,
            number,
            names: (relation.name.clone(), name),
            aliases: relation.alias.as_ref().map(Vec::len),
        }));
    }
}

/// Some part of the expression stands in the statement's text.
fn is_written(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| part.location).is_some()
}
