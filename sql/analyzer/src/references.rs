//! Finds the objects and columns that an analysed tree depends on (manual, 5.15).
//!
//! A type counts only where nothing else implies it: the result of a call depends on the function, not on its type.

use std::collections::BTreeSet;

use pg::{
    Address, Value,
    catalog::{
        Catalog, PG_CLASS, PG_COLLATION, PG_CONSTRAINT, PG_NAMESPACE, PG_OPCLASS, PG_OPERATOR, PG_PROC, PG_TS_CONFIG,
        PG_TS_DICT, PG_TYPE,
    },
    oid,
    tree::{Expr, ExprKind, FromItem, Func, FuncForm, Modify, Query, SortGroup},
};

/// Returns the relations, columns, types, functions, operators, collations, constraints and text search objects that a
/// query names, built-in ones too. A column is numbered by its 1-based position among the visible columns. `table` is
/// the oid of the table of OLD and NEW, if the query is a rule's action.
pub fn of_query(catalog: &dyn Catalog, query: &Query, table: Option<u32>) -> BTreeSet<Address> {
    let mut collector = Collector::new(catalog, table);
    collector.query(query);
    collector.addresses
}

/// Like [`of_query`], for an expression over the row of `table`, or over its OLD and NEW.
pub fn of_expression(catalog: &dyn Catalog, expr: &Expr, table: Option<u32>) -> BTreeSet<Address> {
    let mut collector = Collector::new(catalog, table);
    collector.expr(expr);
    collector.addresses
}

/// Returns the class of the objects that the values of a type such as `regclass` name.
fn named_class(ty: u32) -> Option<u32> {
    Some(match ty {
        oid::REGCLASS => PG_CLASS,
        oid::REGTYPE => PG_TYPE,
        oid::REGPROC | oid::REGPROCEDURE => PG_PROC,
        oid::REGOPER | oid::REGOPERATOR => PG_OPERATOR,
        oid::REGCOLLATION => PG_COLLATION,
        oid::REGCONFIG => PG_TS_CONFIG,
        oid::REGDICTIONARY => PG_TS_DICT,
        oid::REGNAMESPACE => PG_NAMESPACE,
        _ => return None,
    })
}

struct Collector<'a> {
    catalog: &'a dyn Catalog,
    /// For each query around the present node, outermost first: the relation behind each column of its relations.
    levels: Vec<Vec<ColumnSource>>,
    addresses: BTreeSet<Address>,
}

/// The tables or composite types that supply the columns of a relation, in order, each with its number of columns.
/// Computed columns have the oid 0.
type ColumnSource = Vec<(u32, usize)>;

impl<'a> Collector<'a> {
    fn new(catalog: &'a dyn Catalog, table: Option<u32>) -> Self {
        let row = vec![(table.unwrap_or(0), usize::MAX)];
        Collector { catalog, levels: vec![vec![row.clone(), row]], addresses: BTreeSet::new() }
    }

    fn add(&mut self, class: u32, oid: u32) {
        if oid != 0 {
            self.addresses.insert(Address::new(class, oid));
        }
    }

    /// Adds the column at a position from 0.
    fn column(&mut self, relation: u32, at: usize) {
        if relation != 0 {
            self.addresses.insert(Address { column: at as u32 + 1, ..Address::relation(relation) });
        }
    }

    fn fields_of(&self, ty: u32) -> u32 {
        self.catalog.fields(ty).map_or(0, |row| row.oid)
    }

    /// Adds the objects that a constant of a type such as `regclass`, or an array of them, names.
    fn named_objects(&mut self, ty: u32, value: &Value) {
        match value {
            Value::Oid(object) if let Some(class) = named_class(ty) => self.add(class, *object),
            Value::Array(array) if let Some(row) = self.catalog.type_of(ty) => {
                array.values.iter().flatten().for_each(|element| self.named_objects(row.element, element));
            }
            _ => {}
        }
    }

    fn keys<'k>(&mut self, keys: impl IntoIterator<Item = &'k SortGroup>) {
        keys.into_iter().for_each(|key| self.add(PG_OPERATOR, key.operator));
    }

    fn query(&mut self, query: &Query) {
        let sources = query.relations.iter().map(|relation| match &relation.function {
            Some(function) => function.calls.iter().map(|(call, count)| (self.fields_of(call.ty), *count)).collect(),
            None => vec![(relation.oid, usize::MAX)],
        });
        self.levels.push(sources.collect());

        for relation in &query.relations {
            self.add(PG_CLASS, relation.oid);
            let Some(function) = &relation.function else { continue };
            // The columns after those of a row type move when it gains or loses one, and a whole row must not gain it.
            let mut end = 0;
            for (call, count) in &function.calls {
                end += count;
                if end < relation.columns.len() || function.calls.len() > 1 {
                    self.add(PG_CLASS, self.fields_of(call.ty));
                }
            }

            if function.calls.iter().any(|(call, _)| call.ty == oid::RECORD) {
                for column in &relation.columns {
                    self.add(PG_TYPE, column.ty);
                    self.add(PG_COLLATION, column.collation);
                }
            }
        }

        query.exprs().into_iter().for_each(|expr| self.expr(expr));
        query.from.iter().for_each(|item| self.merged_columns(item));
        query.sources().for_each(|inner| self.query(inner));
        query.grouping.constraint_deps.iter().for_each(|constraint| self.add(PG_CONSTRAINT, *constraint));

        let windows = query.windows.iter().flat_map(|window| window.partition.iter().chain(&window.order));
        self.keys(query.sort.iter().chain(&query.grouping.keys).chain(&query.distinct_clause.keys).chain(windows));
        if let Some((modify, target)) = query.modify.as_ref().zip(query.relations.first()) {
            self.write(modify, target.oid);
        }
        self.levels.pop();
    }

    fn merged_columns(&mut self, item: &FromItem) {
        if let FromItem::Join(join) = item {
            join.columns.iter().take(join.using.len()).for_each(|(_, value)| self.expr(value));
            [&join.left, &join.right].into_iter().for_each(|side| self.merged_columns(side));
        }
    }

    fn write(&mut self, modify: &Modify, target: u32) {
        let of_actions = modify.actions.iter().flat_map(|action| &action.assignments);
        let of_conflict = modify.on_conflict.iter().flat_map(|clause| &clause.assignments);
        for assignment in modify.assignments.iter().chain(of_actions).chain(of_conflict) {
            self.column(target, usize::from(assignment.column.unsigned_abs()).saturating_sub(1));
        }

        let Some(clause) = &modify.on_conflict else { return };
        for key in &clause.keys {
            self.add(PG_COLLATION, key.collation);
            self.add(PG_OPCLASS, key.class);
        }
        if let Some((name, table)) = &clause.constraint
            && let Some(table) = self.catalog.relation(*table)
        {
            for index in table.indexes.iter().filter(|index| index.name == *name) {
                self.add(PG_CONSTRAINT, index.constraint);
            }
        }
    }

    fn expr(&mut self, expr: &Expr) {
        match &expr.kind {
            ExprKind::Var(var) if let Ok(mut at) = usize::try_from(var.attnum - 1) => {
                let sources = self.levels.iter().rev().nth(var.levels_up).and_then(|level| level.get(var.relation));
                let mut source = 0;
                for &(relation, count) in sources.into_iter().flatten() {
                    if at < count {
                        source = relation;
                        break;
                    }
                    at -= count;
                }
                self.column(source, at);
            }
            ExprKind::Const(value) => {
                self.add(PG_TYPE, expr.ty);
                self.named_objects(expr.ty, value);
            }
            ExprKind::Func(Func { form: FuncForm::Operator(operator), .. })
            | ExprKind::NullIf { operator, .. }
            | ExprKind::Distinct { operator, .. }
            | ExprKind::ScalarArrayOp { operator, .. } => self.add(PG_OPERATOR, *operator),
            ExprKind::Func(call) => self.add(PG_PROC, call.oid),
            ExprKind::Window(call) => self.add(PG_PROC, call.oid),
            ExprKind::Agg(call) => {
                self.add(PG_PROC, call.oid);
                self.keys(call.order.iter().chain(&call.distinct));
            }
            ExprKind::Collate(_, collation) => self.add(PG_COLLATION, *collation),
            ExprKind::FieldSelect(row, field) => self.column(self.fields_of(row.ty), *field),
            ExprKind::FieldStore(store) => {
                store.fields.iter().for_each(|(field, _)| self.column(self.fields_of(expr.ty), *field))
            }
            // As in PostgreSQL, a whole row depends on no column. It loses the field of one that is dropped.
            ExprKind::JoinRow(row) if row.alias.is_some() => return,
            ExprKind::SubLink(link) => self.query(&link.query),
            ExprKind::Row(..) | ExprKind::JsonCtor(_) | ExprKind::JsonExpr(_) => self.add(PG_TYPE, expr.ty),
            ExprKind::Array { elements, .. } if elements.is_empty() => self.add(PG_TYPE, expr.ty),
            _ if expr.as_cast().is_some() => self.add(PG_TYPE, expr.ty),
            _ => {}
        }
        expr.children().into_iter().for_each(|operand| self.expr(operand));
    }
}
