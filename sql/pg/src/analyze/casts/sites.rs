//! Finds the *sites* of a parse tree: the places where PostgreSQL may convert values to another type (manual, 10).

use rupg_analyze::{Context, Env, figure_colname, types};
use rupg_sql::nodes::{
    A_Expr, A_Expr_Kind, CaseExpr, CommonTableExpr, FuncCall, InsertStmt, List, Node, RangeVar, ResTarget, SelectStmt,
    SetOperation, SubLink, TypeCast,
};
use rupg_types::oid;

use crate::{
    analyze::binding::source::parse_tree,
    compat::source::scope::{NameScope, is_star, strings},
    parse::in_lists::push_children,
};

/// A call of a function or an operator, without its arguments.
pub(super) struct CallName {
    /// The schema, if one is given, and the name.
    pub name: Vec<String>,
    pub location: i32,
}

/// What decides the types to which the operands of a site are converted.
pub(super) enum CoercionRule {
    /// The only operand gets this type, by a cast or an assignment.
    Target(u32, Context),
    /// All operands get one type, as in CASE or UNION.
    CommonType,
    /// An operator with one operand, or one that compares the first operand with each of the others.
    Operator(CallName),
    /// An operator that compares the first operand with the elements of the second.
    ArrayOperator(CallName),
    /// A function, with the names of its last arguments. `is_variadic` is true if the call has the keyword VARIADIC.
    Function { call: CallName, argument_names: Vec<String>, is_variadic: bool },
}

/// The source query of an INSERT, which can be found in the text by what surrounds it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct InsertSource {
    /// The location of the table's name.
    pub table: i32,
    pub has_column_list: bool,
    /// The location of ON CONFLICT.
    pub conflict: Option<i32>,
    /// The number of the query's columns.
    pub width: usize,
}

/// Where the cast of an operand can be written.
#[derive(Clone, Copy)]
pub(super) enum CastPlacement {
    /// Around the operand.
    InPlace,
    /// In a new query around this one. The operand is a column of that new query, and is not in the text yet.
    Outside(InsertSource),
    /// Nowhere, because the operand's query sorts or compares its values before they are converted.
    Nowhere,
}

/// A place where PostgreSQL may convert values.
pub(super) struct CoercionSite<'n> {
    pub rule: CoercionRule,
    pub operands: Vec<&'n mut Node>,
    pub placement: CastPlacement,
}

/// Calls `visit` for each site of `tree`, inner sites first. `visit` may replace the operands. `results` holds the
/// types to which the items of a list, the columns of a query or the value of RETURN are assigned, if they are.
///
/// The tree is changed where [`CastPlacement::Outside`] applies.
pub(super) fn each_site(tree: &mut Node, results: &[u32], env: &dyn Env, visit: &mut dyn FnMut(CoercionSite<'_>)) {
    let mut walk = SiteCollector { env, visit };
    walk.visit_node(tree);
    match tree {
        Node::List(items) => walk.visit_assigned_values(items.iter_mut().flatten(), results),
        Node::SelectStmt(select) => walk.visit_assigned_outputs(select, results),
        Node::CreateFunctionStmt(create) => {
            create.sql_body.iter_mut().for_each(|body| walk.visit_function_result(body, results))
        }
        _ => {}
    }
}

/// Appends the children of a node that may contain expressions, also if the node is CALL or a definition.
pub(super) fn push_expr_children<'n>(node: &'n mut Node, out: &mut Vec<&'n mut Node>) {
    match node {
        Node::ViewStmt(view) => out.extend(&mut view.query),
        Node::RuleStmt(rule) => out.extend(rule.actions.iter_mut().flatten().chain(&mut rule.whereClause)),
        Node::CreateFunctionStmt(create) => out.extend(&mut create.sql_body),
        Node::CreateTrigStmt(create) => out.extend(&mut create.whenClause),
        Node::CreateDomainStmt(create) => out.extend(create.constraints.iter_mut().flatten()),
        Node::Constraint(constraint) => out.extend(&mut constraint.raw_expr),
        Node::CallStmt(call) => out.extend(call.funccall.iter_mut().flat_map(|call| &mut call.args).flatten()),
        other => push_children(other, out),
    }
}

/// Returns the query `SELECT c1, … FROM (source) AS source (c1, …)`, in two parts: before and after the source.
pub(super) fn outer_query(width: usize) -> (String, String) {
    let columns = Vec::from_iter((1..=width).map(|number| format!("c{number}"))).join(", ");
    (format!(" SELECT {columns} FROM ("), format!(") AS source ({columns}) "))
}

fn targets(list: &mut List) -> impl Iterator<Item = &mut ResTarget> {
    list.iter_mut().filter_map(|item| if let Some(Node::ResTarget(target)) = item { Some(&mut **target) } else { None })
}

fn rows(select: &mut SelectStmt) -> impl Iterator<Item = &mut List> {
    select.valuesLists.iter_mut().filter_map(|row| if let Some(Node::List(row)) = row { Some(row) } else { None })
}

/// Returns the branches of a set operation from left to right, or else the query itself.
fn branches(select: &mut SelectStmt) -> Vec<&mut SelectStmt> {
    if select.larg.is_none() {
        return vec![select];
    }
    select.larg.iter_mut().chain(&mut select.rarg).flat_map(|side| branches(side)).collect()
}

/// Returns the expressions of each column of a SELECT or VALUES. Returns `None` for a set operation, and if `*` hides
/// some columns.
fn column_expressions(select: &mut SelectStmt) -> Option<Vec<Vec<&mut Node>>> {
    if select.larg.is_some() {
        return None;
    }
    let all: Vec<Vec<&mut Node>> = match select.valuesLists.is_empty() {
        true => vec![targets(&mut select.targetList).filter_map(|target| target.val.as_mut()).collect()],
        false => rows(select).map(|row| row.iter_mut().flatten().collect()).collect(),
    };
    (!all.iter().flatten().any(|item| is_star(item))).then(|| transposed(all))
}

fn transposed<T>(rows: Vec<Vec<T>>) -> Vec<Vec<T>> {
    let mut columns = Vec::new();
    for (at, item) in rows.into_iter().flat_map(|row| row.into_iter().enumerate()) {
        columns.resize_with(columns.len().max(at + 1), Vec::new);
        columns[at].push(item);
    }
    columns
}

/// Returns whether a query's own clauses may read its output column `at`, which must then keep its type.
fn reads_output(select: &SelectStmt, at: usize) -> bool {
    fn names(key: &Node, at: usize, name: Option<&str>) -> bool {
        match key {
            Node::SortBy(item) => item.node.as_ref().is_some_and(|key| names(key, at, name)),
            Node::GroupingSet(set) => set.content.iter().flatten().any(|key| names(key, at, name)),
            Node::RowExpr(row) => row.args.iter().flatten().any(|key| names(key, at, name)),
            Node::ColumnRef(column_ref) => {
                column_ref.fields.len() == 1 && name.is_none_or(|name| strings(&column_ref.fields).eq([name]))
            }
            Node::A_Const(constant) => {
                matches!(constant.val, Some(Node::Integer(number)) if usize::try_from(number) == Ok(at + 1))
            }
            _ => false,
        }
    }
    let name = match select.targetList.get(at) {
        Some(Some(Node::ResTarget(target))) => {
            Some(target.name.as_deref().map_or_else(|| figure_colname(target.val.as_ref()), str::to_owned))
        }
        _ => None,
    };
    let mut keys = select.sortClause.iter().chain(&select.groupClause).flatten();
    !select.distinctClause.is_empty() || keys.any(|key| names(key, at, name.as_deref()))
}

/// Returns whether converting the branches of a set operation gives the same rows as converting after each step.
fn can_cast_branches(select: &SelectStmt) -> bool {
    let is_alike = |side: &SelectStmt| {
        let is_union = select.op == SetOperation::SETOP_UNION && (side.op, side.all) == (select.op, select.all);
        side.larg.is_none() || (is_union && side.sortClause.is_empty() && can_cast_branches(side))
    };
    select.larg.iter().chain(&select.rarg).all(|side| is_alike(side))
}

fn call_name(name: &List, location: i32) -> CallName {
    CallName { name: strings(name).map(str::to_owned).collect(), location }
}

fn operator_rule(name: &str, location: i32) -> CoercionRule {
    CoercionRule::Operator(CallName { name: vec![name.to_owned()], location })
}

struct SiteCollector<'a> {
    env: &'a dyn Env,
    visit: &'a mut dyn FnMut(CoercionSite<'_>),
}

impl SiteCollector<'_> {
    fn report_site<'n>(&mut self, rule: CoercionRule, operands: impl IntoIterator<Item = &'n mut Node>) {
        (self.visit)(CoercionSite {
            rule,
            operands: operands.into_iter().collect(),
            placement: CastPlacement::InPlace,
        });
    }

    fn descend(&mut self, node: &mut Node) {
        let mut inner = Vec::new();
        push_expr_children(node, &mut inner);
        inner.into_iter().for_each(|inner| self.visit_node(inner));
    }

    fn visit_node(&mut self, node: &mut Node) {
        // The types of an INSERT's values and of the elements in `ARRAY[…]::type` come from outside.
        let mut detached = match node {
            Node::InsertStmt(insert) => insert.selectStmt.take(),
            Node::TypeCast(cast) => cast.arg.take_if(|operand| matches!(operand, Node::A_ArrayExpr(_))),
            _ => None,
        };
        detached.iter_mut().for_each(|part| self.descend(part));
        self.descend(node);
        match node {
            Node::InsertStmt(insert) => {
                insert.selectStmt = detached;
                self.visit_insert(insert);
            }
            Node::TypeCast(cast) => {
                cast.arg = cast.arg.take().or(detached);
                self.visit_cast(cast);
            }
            Node::SelectStmt(select) => self.visit_select(select),
            Node::UpdateStmt(update) => {
                self.visit_set_clause(&self.table_columns(update.relation.as_deref()), &mut update.targetList);
                self.visit_conditions(&mut update.whereClause);
            }
            Node::DeleteStmt(delete) => self.visit_conditions(&mut delete.whereClause),
            Node::MergeStmt(merge) => self.visit_merge(merge.relation.as_deref(), &mut merge.mergeWhenClauses),
            Node::JoinExpr(join) => self.visit_conditions(&mut join.quals),
            Node::BoolExpr(junction) => self.visit_conditions(junction.args.iter_mut().flatten()),
            Node::A_Expr(operation) => self.visit_operator(operation),
            Node::SubLink(link) => self.visit_sublink(link),
            Node::FuncCall(function) => self.visit_function(function),
            Node::CallStmt(statement) => {
                statement.funccall.iter_mut().for_each(|function| self.visit_function(function))
            }
            Node::CaseExpr(case) => self.visit_case(case),
            Node::CoalesceExpr(list) => self.report_site(CoercionRule::CommonType, list.args.iter_mut().flatten()),
            Node::MinMaxExpr(list) => self.report_site(CoercionRule::CommonType, list.args.iter_mut().flatten()),
            // An inner constructor must stay visible to `visit_coercion`, so it is no operand.
            Node::A_ArrayExpr(array) if matches!(array.elements[..], [Some(Node::A_ArrayExpr(_)), ..]) => {}
            Node::A_ArrayExpr(array) => self.report_site(CoercionRule::CommonType, array.elements.iter_mut().flatten()),
            _ => {}
        }
    }

    /// Visits a value that gets the type `to`. The parts of a row or array constructor are converted one by one.
    fn visit_coercion(&mut self, value: &mut Node, to: u32, context: Context, placement: CastPlacement) {
        let base = types::base(to);
        match value {
            Node::RowExpr(row) if types::is_complex(base) => {
                let fields = rupg_analyze::row_type_fields(self.env, base).unwrap_or_default();
                for (item, (_, to, _)) in row.args.iter_mut().flatten().take_while(|item| !is_star(item)).zip(fields) {
                    self.visit_coercion(item, to, context, placement);
                }
            }
            Node::A_ArrayExpr(array) if context == Context::Explicit && types::element(base) != 0 => {
                for item in array.elements.iter_mut().flatten() {
                    let to = if matches!(item, Node::A_ArrayExpr(_)) { base } else { types::element(base) };
                    self.visit_coercion(item, to, context, placement);
                }
            }
            value => {
                (self.visit)(CoercionSite { rule: CoercionRule::Target(to, context), operands: vec![value], placement })
            }
        }
    }

    fn visit_assigned_values<'n>(&mut self, values: impl IntoIterator<Item = &'n mut Node>, to: &[u32]) {
        for (value, to) in values.into_iter().zip(to) {
            self.visit_coercion(value, *to, Context::Assignment, CastPlacement::InPlace);
        }
    }

    fn visit_conditions<'n>(&mut self, all: impl IntoIterator<Item = &'n mut Node>) {
        all.into_iter()
            .for_each(|one| self.visit_coercion(one, oid::BOOL, Context::Assignment, CastPlacement::InPlace));
    }

    fn visit_cast(&mut self, cast: &mut TypeCast) {
        let to = rupg_analyze::param_types(&vec![cast.typeName.clone().map(Node::TypeName)], self.env);
        if let (Some(value), Ok([to])) = (&mut cast.arg, to.as_deref()) {
            self.visit_coercion(value, *to, Context::Explicit, CastPlacement::InPlace);
        }
    }

    fn visit_operator(&mut self, operation: &mut A_Expr) {
        let operator_call = call_name(&operation.name, operation.location);
        let rule = match operation.kind {
            A_Expr_Kind::AEXPR_OP_ANY | A_Expr_Kind::AEXPR_OP_ALL => CoercionRule::ArrayOperator(operator_call),
            A_Expr_Kind::AEXPR_BETWEEN
            | A_Expr_Kind::AEXPR_NOT_BETWEEN
            | A_Expr_Kind::AEXPR_BETWEEN_SYM
            | A_Expr_Kind::AEXPR_NOT_BETWEEN_SYM => operator_rule(">=", operation.location),
            _ => CoercionRule::Operator(operator_call),
        };
        match (&mut operation.lexpr, &mut operation.rexpr) {
            (Some(Node::RowExpr(left)), Some(Node::RowExpr(right))) => {
                for (left, right) in left.args.iter_mut().flatten().zip(right.args.iter_mut().flatten()) {
                    self.report_site(
                        CoercionRule::Operator(call_name(&operation.name, operation.location)),
                        [left, right],
                    );
                }
            }
            (left, Some(Node::List(items))) => {
                self.report_site(rule, left.iter_mut().chain(items.iter_mut().flatten()))
            }
            (left, right) => self.report_site(rule, left.iter_mut().chain(right)),
        }
    }

    /// Visits the comparison in `x IN (SELECT y …)`, ANY or ALL.
    fn visit_sublink(&mut self, link: &mut SubLink) {
        let (Some(left), Some(Node::SelectStmt(select))) = (&mut link.testexpr, &mut link.subselect) else { return };
        let rule = match link.operName.is_empty() {
            true => operator_rule("=", link.location),
            false => CoercionRule::Operator(call_name(&link.operName, link.location)),
        };
        let placement = if reads_output(select, 0) { CastPlacement::Nowhere } else { CastPlacement::InPlace };
        if select.valuesLists.is_empty()
            && let Some(right) = column_expressions(select).filter(|all| all.len() == 1).and_then(|mut all| all.pop())
        {
            (self.visit)(CoercionSite { rule, operands: std::iter::once(left).chain(right).collect(), placement });
        }
    }

    fn visit_function(&mut self, function: &mut FuncCall) {
        if function.agg_within_group {
            return;
        }
        let (mut operands, mut argument_names) = (Vec::new(), Vec::new());
        for argument in function.args.iter_mut().flatten() {
            match argument {
                Node::NamedArgExpr(named_arg) => {
                    argument_names.extend(named_arg.name.as_deref().map(str::to_owned));
                    operands.extend(&mut named_arg.arg);
                }
                positional => operands.push(positional),
            }
        }
        let call = call_name(&function.funcname, function.location);
        self.report_site(
            CoercionRule::Function { call, argument_names, is_variadic: function.func_variadic },
            operands,
        );
    }

    fn visit_case(&mut self, case: &mut CaseExpr) {
        let (mut tests, mut results) = (Vec::new(), Vec::from_iter(&mut case.defresult));
        for arm in case.args.iter_mut().flatten() {
            if let Node::CaseWhen(arm) = arm {
                tests.extend(&mut arm.expr);
                results.extend(&mut arm.result);
            }
        }
        match &mut case.arg {
            Some(subject) => self.report_site(operator_rule("=", case.location), std::iter::once(subject).chain(tests)),
            None => self.visit_conditions(tests),
        }
        self.report_site(CoercionRule::CommonType, results);
    }

    fn visit_select_conditions(&mut self, select: &mut SelectStmt) {
        for branch in branches(select) {
            self.visit_conditions(branch.whereClause.iter_mut().chain(&mut branch.havingClause));
        }
    }

    /// Visits a query's conditions, and the columns that its VALUES or its set operation unite.
    fn visit_select(&mut self, select: &mut SelectStmt) {
        self.visit_select_conditions(select);
        if select.larg.is_none() && select.valuesLists.is_empty() {
            return;
        }
        let (is_union, is_uniform) = (select.larg.is_some(), can_cast_branches(select));
        let mut all = Vec::new();
        for branch in branches(select) {
            let width = branch.targetList.len();
            let is_read = Vec::from_iter((0..width).map(|at| !is_uniform || (is_union && reads_output(branch, at))));
            let Some(columns) = column_expressions(branch) else { return };
            let flagged = columns.into_iter().enumerate().map(|(at, values)| (values, is_read.get(at) == Some(&true)));
            all.push(Vec::from_iter(flagged));
        }
        for column in transposed(all) {
            let placement =
                if column.iter().any(|part| part.1) { CastPlacement::Nowhere } else { CastPlacement::InPlace };
            let operands = column.into_iter().flat_map(|(values, _)| values).collect();
            (self.visit)(CoercionSite { rule: CoercionRule::CommonType, operands, placement });
        }
    }

    /// Visits the columns of a query whose rows are assigned to the types `to`.
    fn visit_assigned_outputs(&mut self, select: &mut SelectStmt, to: &[u32]) {
        let is_read = Vec::from_iter((0..to.len()).map(|at| reads_output(select, at)));
        let Some(columns) = column_expressions(select).filter(|all| all.len() == to.len()) else { return };
        for ((values, to), is_read) in columns.into_iter().zip(to).zip(is_read) {
            let placement = if is_read { CastPlacement::Nowhere } else { CastPlacement::InPlace };
            values.into_iter().for_each(|value| self.visit_coercion(value, *to, Context::Assignment, placement));
        }
    }

    /// Visits the result of a function's RETURN or BEGIN ATOMIC.
    fn visit_function_result(&mut self, body: &mut Node, to: &[u32]) {
        match body {
            Node::ReturnStmt(body) => self.visit_assigned_values(&mut body.returnval, to),
            Node::SelectStmt(select) => self.visit_assigned_outputs(select, to),
            Node::List(statements) => statements
                .last_mut()
                .into_iter()
                .flatten()
                .for_each(|statement| self.visit_function_result(statement, to)),
            _ => {}
        }
    }

    /// Returns the names and types of a relation's columns.
    fn table_columns(&self, table: Option<&RangeVar>) -> Vec<(String, u32)> {
        let fields = table.and_then(|table| {
            let name = Vec::from_iter(table.schemaname.as_deref().into_iter().chain(table.relname.as_deref()));
            rupg_analyze::row_type_fields(self.env, rupg_analyze::relation_row_type(self.env, &name).ok()??)
        });
        fields.into_iter().flatten().map(|(name, column_type, _)| (name, column_type)).collect()
    }

    /// Returns the type of each column that a list names, or of the element that it subscripts; 0 if that is unknown.
    fn assigned_types(columns: &[(String, u32)], list: &mut List) -> Vec<u32> {
        let type_of = |target: &mut ResTarget| {
            let column_type = columns
                .iter()
                .find(|(name, _)| target.name.as_deref() == Some(name.as_str()))
                .map_or(0, |column| column.1);
            let is_index = |step: &Option<Node>| matches!(step, Some(Node::A_Indices(index)) if !index.is_slice);
            match &target.indirection[..] {
                [] => column_type,
                steps if steps.iter().all(is_index) => types::element(types::base(column_type)),
                _ => 0,
            }
        };
        targets(list).map(type_of).collect()
    }

    /// Like [`Self::assigned_types`] for the column list of an INSERT, which means all columns if it is empty.
    fn inserted_types(columns: &[(String, u32)], list: &mut List) -> Vec<u32> {
        if list.is_empty() {
            columns.iter().map(|column| column.1).collect()
        } else {
            Self::assigned_types(columns, list)
        }
    }

    /// Visits the assignments of a SET clause.
    fn visit_set_clause(&mut self, columns: &[(String, u32)], list: &mut List) {
        let all = Self::assigned_types(columns, list);
        for (at, target) in targets(list).enumerate() {
            let Some(Node::MultiAssignRef(row)) = &mut target.val else {
                self.visit_assigned_values(&mut target.val, &all[at..]);
                continue;
            };
            // Each column of `SET (a, b) = …` has a copy of the whole source.
            let first = (at + 1).saturating_sub(row.colno.unsigned_abs() as usize);
            let to = all.get(first..first + row.ncolumns.unsigned_abs() as usize).unwrap_or_default();
            match &mut row.source {
                Some(Node::RowExpr(source)) => self.visit_assigned_values(source.args.iter_mut().flatten(), to),
                Some(Node::SubLink(link)) => {
                    link.subselect.iter_mut().for_each(|query| self.visit_function_result(query, to))
                }
                _ => {}
            }
        }
    }

    fn visit_merge(&mut self, table: Option<&RangeVar>, clauses: &mut List) {
        let columns = self.table_columns(table);
        for clause in clauses.iter_mut().flatten() {
            let Node::MergeWhenClause(clause) = clause else { continue };
            self.visit_conditions(&mut clause.condition);
            if clause.values.is_empty() {
                self.visit_set_clause(&columns, &mut clause.targetList);
            } else {
                let to = Self::inserted_types(&columns, &mut clause.targetList);
                self.visit_assigned_values(clause.values.iter_mut().flatten(), &to);
            }
        }
    }

    fn visit_insert(&mut self, insert: &mut InsertStmt) {
        let table = self.table_columns(insert.relation.as_deref());
        if let Some(conflict) = &mut insert.onConflictClause {
            self.visit_set_clause(&table, &mut conflict.targetList);
        }
        let mut to = Self::inserted_types(&table, &mut insert.cols);
        let Some(Node::SelectStmt(select)) = &mut insert.selectStmt else { return };
        let mut scope = NameScope::new(self.env, &[]);
        for query in insert.withClause.iter().flat_map(|with| &with.ctes) {
            if let Some(Node::CommonTableExpr(query)) = query {
                scope.queries.push(CommonTableExpr::clone(query));
            }
        }
        let first_width = branches(select).into_iter().next().and_then(column_expressions).map(|all| all.len());
        let counted = || scope.select_output(select).into_iter().collect::<Option<Vec<_>>>().map(|names| names.len());
        to.truncate(first_width.or_else(counted).unwrap_or(to.len()));
        if select.larg.is_none() && first_width.is_some() && !(0..to.len()).any(|at| reads_output(select, at)) {
            self.visit_select_conditions(select);
            return self.visit_assigned_outputs(select, &to);
        }
        self.visit_select(select);
        let source = InsertSource {
            table: insert.relation.as_ref().map_or(-1, |table| table.location),
            has_column_list: !insert.cols.is_empty(),
            conflict: insert.onConflictClause.as_ref().map(|conflict| conflict.location),
            width: to.len(),
        };
        // The branch of NULLs makes the analysis fail unless the source has exactly that many columns.
        let ((before, after), nulls) = (outer_query(to.len()), vec!["NULL"; to.len()].join(", "));
        if let Ok(Node::SelectStmt(mut outer)) = parse_tree(&format!("{before}SELECT UNION ALL SELECT {nulls}{after}"))
            && let [Some(Node::RangeSubselect(from))] = &mut outer.fromClause[..]
            && let Some(Node::SelectStmt(union)) = &mut from.subquery
        {
            union.larg = Some(std::mem::take(select));
            for (value, to) in targets(&mut outer.targetList).filter_map(|target| target.val.as_mut()).zip(to) {
                self.visit_coercion(value, to, Context::Assignment, CastPlacement::Outside(source));
            }
            *select = outer;
        }
    }
}
