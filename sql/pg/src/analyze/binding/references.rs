//! Analyses a stored definition, and collects the objects that its names refer to and the values of its literals.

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

use super::{
    range_table::{self, ColumnName, ColumnOrigin, RangeItem},
    source::parse_tree,
};
use crate::{
    Address,
    compat::version::errors,
    dialect::{Differences, differences},
    extensions::base_type,
    oids::object_of,
    parse::{in_lists, json_subscripts, walk::clauses},
    runtime::Runtime,
};

/// The meaning of a definition, independent of names. Texts with equal fingerprints use the same objects, columns and
/// constants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    nodes: Vec<FingerprintNode>,
    /// The type and canonical text of each literal whose value depends on a setting or on the catalog, such as a date
    /// or a `regclass`.
    pub(super) constants: BTreeSet<(u32, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum FingerprintNode {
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

/// A literal whose value depends on settings or on the catalog, because its type's input function is not immutable.
pub(super) struct UnstableLiteral {
    pub location: usize,
    pub text: String,
    pub type_oid: u32,
    pub value: Value,
}

/// A column that an expression reads.
#[derive(Clone)]
pub(super) struct ColumnUse {
    pub location: usize,
    /// The column's relation and `attnum`, which is 0 for a whole-row reference.
    pub origin: ColumnOrigin,
    /// The column's name in its own relation, followed by its names in the enclosing joins. Never empty.
    pub names: Vec<ColumnName>,
    /// The column belongs to the statement's target table.
    pub is_target: bool,
}

/// The resolved references of one statement. Locations are byte offsets into its text.
#[derive(Default)]
pub(super) struct References {
    /// Locations and oids of the called functions, built-in ones too.
    pub functions: Vec<(usize, u32)>,
    /// Locations and object ids of operators that are not built in.
    pub operators: Vec<(Option<usize>, u32)>,
    pub columns: Vec<ColumnUse>,
    /// The fields of composite values that the statement reads or assigns, such as the `f` in `(row).f`.
    pub fields: BTreeSet<ColumnOrigin>,
    pub joins: Vec<RangeItem>,
    /// The function calls in FROM, as `((source location, function oid), FROM item)`. For ROWS FROM (…), the location
    /// and the oid are those of the first function.
    pub range_functions: Vec<((usize, u32), RangeItem)>,
    /// The number of each parameter, by its location.
    pub parameters: BTreeMap<usize, usize>,
    pub literals: Vec<UnstableLiteral>,
    /// The type of each quoted literal, by its location.
    pub literal_types: BTreeMap<usize, u32>,
    /// True if some expression of the statement has a case-insensitive text type, such as `citext`.
    pub has_caseless_text: bool,
    /// The conversions through text that the text spells out, outside of the views that it reads.
    pub conversions: Vec<Expr>,
    /// All objects that the statement depends on, including built-in ones.
    pub addresses: BTreeSet<Address>,
    pub fingerprint: Fingerprint,
    /// What the statement uses of the differences between PostgreSQL 15 and 18.
    pub differences: Differences,
}

/// Collects the objects and literals that a statement references. To observe each literal as it is parsed, the
/// collector also acts as the analyser's environment (`Env`).
pub(super) struct ReferenceCollector<'a> {
    runtime: &'a Runtime<'a>,
    catalog: &'a Catalog,
    literals: RefCell<Vec<UnstableLiteral>>,
    literal_types: RefCell<BTreeMap<usize, u32>>,
    differences: RefCell<Differences>,
    references: References,
}

impl Env for ReferenceCollector<'_> {
    fn search_path(&self) -> Vec<u32> {
        Env::search_path(self.runtime)
    }
    fn namespace(&self, name: &str) -> Option<u32> {
        Env::namespace(self.runtime, name)
    }
    fn database(&self) -> String {
        Env::database(self.runtime)
    }
    fn catalog(&self) -> Option<&Catalog> {
        Some(self.catalog)
    }
    fn input(&self, type_oid: u32, text: &str, type_mod: i32) -> Result<Value> {
        Env::input(self.runtime, type_oid, text, type_mod)
    }
    fn input_at(&self, type_oid: u32, text: &str, type_mod: i32, location: Option<usize>) -> Result<Value> {
        let value = self.input(type_oid, text, type_mod)?;
        self.differences.borrow_mut().extend(differences::of_literal(type_oid, text, &value));
        self.literal_types.borrow_mut().extend(location.map(|location| (location, type_oid)));
        let input = builtin::type_by_oid(type_oid).and_then(|row| builtin::proc_by_oid(row.input));
        if let Some(location) = location.filter(|_| input.is_some_and(|function| function.volatile != b'i')) {
            self.literals.borrow_mut().push(UnstableLiteral {
                location,
                text: text.to_owned(),
                type_oid,
                value: value.clone(),
            });
        }
        Ok(value)
    }
}

/// Wraps a string literal or a row constructor in a cast to `to`, the type of the column that it is assigned to. Any
/// other expression already has a type of its own, and is returned unchanged.
pub(super) fn with_assignment_cast(expression: &Node, to: Option<&TypeName>) -> Node {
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

/// Builds a `TypeName` parse node for the type with this oid and modifier.
pub(super) fn type_name(type_oid: u32, type_mod: i32) -> TypeName {
    TypeName { typeOid: type_oid, typemod: type_mod, location: -1, ..TypeName::default() }
}

/// Builds the parse tree of a SELECT of these expressions. `from` is its FROM clause, which may be empty.
pub(super) fn select_of(expressions: Vec<Node>, from: &str) -> Result<Node> {
    let mut statement = parse_tree(&format!("SELECT {from}"))?;
    if let Node::SelectStmt(select) = &mut statement {
        let target = |val| Some(Node::ResTarget(Box::new(ResTarget { val: Some(val), ..ResTarget::default() })));
        select.targetList = expressions.into_iter().map(target).collect();
    }
    Ok(statement)
}

impl<'a> ReferenceCollector<'a> {
    pub(super) fn new(runtime: &'a Runtime<'a>, catalog: &'a Catalog) -> Self {
        ReferenceCollector {
            runtime,
            catalog,
            literals: RefCell::default(),
            literal_types: RefCell::default(),
            differences: RefCell::default(),
            references: References::default(),
        }
    }

    pub(super) fn finish(self) -> References {
        References {
            literals: self.literals.into_inner(),
            literal_types: self.literal_types.into_inner(),
            differences: self.differences.into_inner(),
            ..self.references
        }
    }

    /// Analyses expressions over the rows of a FROM clause, which may be empty. Returns their trees.
    pub(super) fn visit_expressions(&mut self, expressions: Vec<Node>, from: &str) -> Result<Vec<Expr>> {
        if expressions.is_empty() {
            return Ok(Vec::new());
        }
        let mut statement = select_of(expressions, from)?;
        in_lists::expand_in_lists(&mut statement);
        let query = loop {
            let query = rupg_analyze::analyze(&statement, &*self, &Params::default());
            match query.as_ref().err().and_then(json_subscripts::rejected_position) {
                Some(place) if json_subscripts::rewrite_as_calls(&mut statement, place) => {}
                _ => break query.map_err(errors::reword)?,
            }
        };
        crate::analyze::objects::trial::check_expressions(&query, self.runtime)?;
        query.targets.iter().for_each(|target| self.visit_expression(&target.expr, &[&query]));
        Ok(query.targets.into_iter().map(|target| target.expr).collect())
    }

    /// Records the objects, columns and constants that a query refers to, without descending into views. `outer` lists
    /// the enclosing queries, innermost first.
    pub(super) fn visit_query(&mut self, query: &Query, outer: &[&Query]) {
        let Some(write) = &query.write else { return self.visit_query_level(query, &query.ctes, outer) };
        self.differences.get_mut().extend(differences::of_write(query));
        let rows = without_checks(query, write);
        self.visit_query_level(rows, if rows.ctes.is_empty() { &query.ctes } else { &rows.ctes }, outer);
        self.visit_assignments(rows, write);
        for clause in clauses(query).map(|clause| without_checks(clause, write)) {
            let mut clause = clause.clone();
            crate::analyze::returning::separate_rows_of_clause(&mut clause, write.kind);
            let levels = [&[&clause], outer].concat();
            clause
                .exprs()
                .into_iter()
                .filter(|expr| appears_in_text(expr))
                .for_each(|expr| self.visit_expression(expr, &levels));
        }
    }

    /// Collects the objects and constants that one query refers to. `outer` lists its enclosing queries.
    fn visit_query_level(&mut self, query: &Query, ctes: &[rupg_analyze::Cte], outer: &[&Query]) {
        let levels = [&[query], outer].concat();
        let sort_keys = query.sort.iter().chain(&query.group).chain(&query.distinct).map(|key| key.target).collect();
        self.add_to_fingerprint(FingerprintNode::Query { sort_keys, row_marks: query.row_marks.len() });
        for relation in query.relations.iter().filter(|relation| relation.cte.is_none()) {
            self.differences.get_mut().extend(differences::of_column(relation.oid, 0));
            match &relation.subquery {
                Some(inner) if relation.oid == 0 => self.visit_query(inner, &levels),
                _ => self.add_to_fingerprint(FingerprintNode::Relation { oid: relation.oid, only: relation.only }),
            }
            if let Some(function) = relation.function.as_ref().filter(|function| !function.coldefs.contains(&true))
                && let Some((Expr { kind: ExprKind::Func(call), location: Some(location), .. }, _)) =
                    function.calls.first()
            {
                let slots = range_table::relation_slots(self.catalog, relation);
                let item = RangeItem { name: relation.name.clone(), aliases: relation.alias.clone(), slots };
                self.references.range_functions.push(((*location, call.oid), item));
            }
        }
        for join in range_table::joins(query) {
            let (name, aliases) = (join.alias.clone().unwrap_or_default(), Some(join.aliases.clone()));
            self.references.joins.push(RangeItem {
                name,
                aliases,
                slots: range_table::join_slots(self.catalog, query, join),
            });
        }
        ctes.iter().for_each(|cte| self.visit_query(&cte.query, &levels));
        // For an INSERT or UPDATE, the analyser adds targets for the columns that the statement does not assign. Skip
        // those, because they are not in the SQL text.
        let exprs = query.exprs().into_iter().enumerate();
        let written = exprs.filter(|(at, expr)| *at >= query.targets.len() || appears_in_text(expr));
        written.for_each(|(_, expr)| self.visit_expression(expr, &levels));
    }

    fn visit_assignments(&mut self, query: &Query, write: &Write) {
        let assigned =
            (1..).zip(query.targets.iter().take(write.width)).filter(|(_, target)| appears_in_text(&target.expr));
        let assigned = assigned.map(|(number, _)| number).filter(|_| write.kind == WriteKind::Insert);
        for column in assigned.chain(write.updated.iter().filter_map(|number| u32::try_from(*number).ok())) {
            self.references.addresses.insert(Address { column, ..Address::relation(write.table) });
        }
        self.add_to_fingerprint(FingerprintNode::Relation { oid: write.table, only: false });
    }

    fn add_to_fingerprint(&mut self, feature: FingerprintNode) {
        self.references.fingerprint.nodes.push(feature);
    }

    /// Collects the references of an expression. `levels` holds the query that contains it, followed by the enclosing
    /// queries.
    pub(super) fn visit_expression(&mut self, expr: &Expr, levels: &[&Query]) {
        self.differences.get_mut().extend(differences::of_expression(expr));
        self.references.has_caseless_text |=
            base_type::find_through_domains(expr.ty).is_some_and(|(_, base)| base.is_text);
        match &expr.kind {
            ExprKind::Func(Func { oid, args, form: FuncForm::Operator(operator), .. }) => {
                self.record_operator(expr, Some(*operator), *oid, args);
            }
            ExprKind::ScalarArrayOp { func: function, args, .. }
            | ExprKind::NullIf { equal: function, args }
            | ExprKind::Distinct { equal: function, args, .. } => self.record_operator(expr, None, *function, args),
            ExprKind::Func(Func { oid, form: FuncForm::Call | FuncForm::SqlSyntax, .. }) => {
                self.record_call(expr, *oid)
            }
            ExprKind::Agg(call) => self.record_call(expr, call.oid),
            ExprKind::Window(call) => self.record_call(expr, call.oid),
            ExprKind::Var(var) => self.record_column(expr, var, levels),
            ExprKind::Param(number) => {
                self.references.parameters.extend(expr.location.map(|location| (location, *number)))
            }
            ExprKind::FieldSelect(row, field) => self.record_field(row.ty, *field),
            ExprKind::FieldStore(store) => {
                store.fields.iter().for_each(|(field, _)| self.record_field(expr.ty, *field))
            }
            ExprKind::SubLink(link) => self.visit_query(&link.query, levels),
            ExprKind::CoerceViaIo(operand, _) if appears_in_text(operand) => {
                self.references.conversions.push(expr.clone())
            }
            ExprKind::JsonExpr(_) | ExprKind::JsonCtor(_) => {
                self.references.addresses.insert(Address::new(PG_TYPE, expr.ty));
            }
            ExprKind::Const(value) => {
                self.references.addresses.insert(match (value, expr.ty) {
                    (Value::Oid(object_oid), oid::REGCLASS) => Address::relation(*object_oid),
                    (Value::Oid(object_oid), oid::REGTYPE) => Address::new(PG_TYPE, *object_oid),
                    (Value::Oid(object_oid), oid::REGPROC | oid::REGPROCEDURE) => Address::new(PG_PROC, *object_oid),
                    (Value::Oid(object_oid), oid::REGCONFIG) => Address::new(rupg_catalog::PG_TS_CONFIG, *object_oid),
                    (Value::Oid(object_oid), oid::REGDICTIONARY) => Address::new(rupg_catalog::PG_TS_DICT, *object_oid),
                    _ => Address::new(PG_TYPE, expr.ty),
                });
            }
            _ => {}
        }
        if let (Some(query), false) = (levels.first(), matches!(expr.kind, ExprKind::Var(_))) {
            // Even an expression that is not a `Var` may have been written as a column name: the analyser turns a
            // column merged by JOIN … USING into a COALESCE or a cast.
            self.record_column_use(expr, query, (0, 1), Vec::new());
        }
        expr.children().into_iter().for_each(|child| self.visit_expression(child, levels));
    }

    /// Records a field reference. `index` counts only the attributes that are not dropped.
    fn record_field(&mut self, row_type: u32, index: usize) {
        let row = range_table::relation_of_type(self.catalog, row_type);
        let origin = row.and_then(|row| {
            let (number, _) = (1..i16::MAX).zip(&row.columns).filter(|(_, column)| !column.dropped).nth(index)?;
            Some((row.oid, number))
        });
        self.add_to_fingerprint(FingerprintNode::Field(
            origin.map_or(index, |(_, number)| usize::from(number.unsigned_abs())),
        ));
        self.references.fields.extend(origin);
    }

    fn record_call(&mut self, expr: &Expr, function: u32) {
        self.references.functions.extend(expr.location.map(|location| (location, function)));
        self.references.addresses.insert(Address::new(PG_PROC, function));
        self.add_to_fingerprint(FingerprintNode::Function(function));
    }

    /// Records the use of an operator. `operator` is `None` for IN, NULLIF and IS DISTINCT FROM, whose analysed nodes
    /// keep only the oid of the operator's function.
    fn record_operator(&mut self, expr: &Expr, operator: Option<u32>, function: u32, operands: &[Expr]) {
        self.add_to_fingerprint(FingerprintNode::Function(function));
        let catalog = self.catalog;
        let by_function = || catalog.operators().filter(|row| row.code == function).map(|row| row.oid).collect();
        let operators: Vec<u32> = operator.map_or_else(by_function, |operator| vec![operator]);
        let of_users = operators.iter().filter(|operator| catalog.operator(**operator).is_some());
        self.references.addresses.extend(of_users.map(|operator| Address::new(PG_OPERATOR, *operator)));
        // A comparison operator of an extension's type has no object id of its own, so use the id of the type.
        let base = operands.first().map(|left| left.ty).filter(|left| base_type::find_by_oid(*left).is_some());
        let base = base.filter(|_| base_type::comparison_operator_name(function).is_some());
        for id in BTreeSet::from_iter(operators.into_iter().chain(base).filter_map(object_of)) {
            self.references.operators.push((expr.location, id));
            self.add_to_fingerprint(FingerprintNode::OperatorObject(id));
        }
    }

    fn record_column(&mut self, expr: &Expr, var: &Var, levels: &[&Query]) {
        let (catalog, levels_up, number) = (self.catalog, var.levels_up, var.attnum);
        let found = levels.get(levels_up).and_then(|query| Some((*query, query.relations.get(var.relation)?)));
        let Some((query, relation)) = found else {
            return self.add_to_fingerprint(FingerprintNode::Column { levels_up, relation: var.relation, number });
        };
        // Skip a column number that the table does not have. In RETURNING, the analyser uses such numbers for columns
        // of the other tables in the statement, such as those of UPDATE … FROM.
        if number > 0 && catalog.relation(relation.oid).is_some_and(|table| table.column(number).is_none()) {
            return;
        }
        let origin = range_table::column_origin(catalog, relation, number);
        self.differences.get_mut().extend(differences::of_column(origin.0, origin.1));
        // A function in FROM may have extra columns that are not attributes of its result type, such as the WITH
        // ORDINALITY column. Number them -1, -2, …, so that their numbers stay the same when the type gains an
        // attribute.
        let is_computed = |number: &i16| range_table::column_origin(catalog, relation, *number).0 == 0;
        let position = match &relation.function {
            Some(_) if origin.0 == 0 => -(1..=number).filter(is_computed).map(|_| 1_i16).sum::<i16>(),
            _ => origin.1,
        };
        self.add_to_fingerprint(FingerprintNode::Column { levels_up, relation: var.relation, number: position });
        if let (Ok(column @ 1..), 1..) = (u32::try_from(origin.1), origin.0) {
            self.references.addresses.insert(Address { column, ..Address::relation(origin.0) });
        }
        self.record_column_use(expr, query, origin, vec![range_table::qualified_column_name(relation, number)]);
    }

    fn record_column_use(&mut self, expr: &Expr, query: &Query, origin: ColumnOrigin, mut names: Vec<ColumnName>) {
        let Some(location) = expr.location else { return };
        range_table::add_join_names(query, expr, &mut names);
        if !names.is_empty() {
            self.references.columns.push(ColumnUse { location, origin, names, is_target: false });
        }
    }
}

/// Returns the query that produces the rows of a data-modifying statement. If the analyser has wrapped it in an outer
/// query that computes generated columns and checks, returns the inner query.
fn without_checks<'q>(query: &'q Query, write: &Write) -> &'q Query {
    match &query.relations[..] {
        [rows] if rows.oid == 0 && rows.name == write.name => rows.subquery.as_deref().unwrap_or(query),
        _ => query,
    }
}

/// Returns true if any part of the expression appears in the statement's text.
fn appears_in_text(expr: &Expr) -> bool {
    expr.find(0, &mut |part, _| part.location).is_some()
}
