//! Finds the sites of a parse tree: the places that name an object or a column. Pure logic, without I/O.

use std::collections::BTreeMap;

use rupg_sql::nodes::{ColumnRef, List, Node, RangeVar, SelectStmt, TypeName, WindowDef, WithClause};

use crate::parse::in_lists::children;

/// The places in a statement or expression that name something. The integers are byte offsets into the text.
#[derive(Default)]
pub(super) struct NameLocations {
    /// The referenced relations, excluding WITH queries.
    pub relations: Vec<RangeVar>,
    /// The subset of `relations` that appears in a FROM clause.
    pub from_tables: Vec<RangeVar>,
    /// Maps the location of each column reference in an INSERT, UPDATE or DELETE to that statement's target table.
    /// References inside subqueries are not included.
    pub write_targets: BTreeMap<i32, RangeVar>,
    /// The target table and the location of each `ON CONFLICT ON CONSTRAINT name` clause.
    pub arbiters: Vec<(RangeVar, i32)>,
    pub types: Vec<TypeName>,
    pub calls: Vec<i32>,
    /// The locations of operators written as `OPERATOR(schema.name)`.
    pub operators: Vec<i32>,
    pub columns: Vec<ColumnRef>,
    /// The table and the location of each column named in an INSERT column list, a SET clause or an ON CONFLICT target.
    pub assignments: Vec<(RangeVar, i32)>,
    /// The location and expression of each select-list or RETURNING item that has no alias.
    pub targets: Vec<(i32, Node)>,
    /// The target type of each cast, and the location of its operand if that is a constant. Casts of a column or of
    /// another cast are omitted.
    pub casts: Vec<(TypeName, Option<i32>)>,
    /// The locations of SQL value functions, such as CURRENT_SCHEMA.
    pub keywords: Vec<i32>,
    pub has_subquery: bool,
    /// The names of the WITH queries in scope.
    queries: Vec<String>,
    /// The target table of the INSERT, UPDATE or DELETE being visited. `None` inside a subquery.
    target: Option<Box<RangeVar>>,
}

impl NameLocations {
    pub(super) fn of<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> NameLocations {
        let mut sites = NameLocations::default();
        nodes.into_iter().for_each(|node| sites.node(&mut node.clone()));
        sites
    }

    fn nodes<'a>(&mut self, nodes: impl IntoIterator<Item = &'a mut Option<Node>>) {
        nodes.into_iter().filter_map(Option::take).for_each(|mut node| self.node(&mut node));
    }

    /// Records where a parse node and its descendants name objects or columns. Handled parts are removed from the tree,
    /// so that the recursion through [`children`] does not visit them again.
    fn node(&mut self, node: &mut Node) {
        let (outer, mut rest) = (self.queries.len(), Vec::new());
        let target = match &*node {
            Node::InsertStmt(insert) => insert.relation.clone(),
            Node::UpdateStmt(update) => update.relation.clone(),
            Node::DeleteStmt(delete) => delete.relation.clone(),
            Node::SelectStmt(_) | Node::JoinExpr(_) | Node::RangeFunction(_) => None,
            _ => self.target.clone(),
        };
        let outer_target = std::mem::replace(&mut self.target, target);
        self.expression(node);
        self.query(node);
        self.definition(node);
        children(node, &mut rest);
        rest.into_iter().for_each(|inner| self.node(inner));
        self.queries.truncate(outer);
        self.target = outer_target;
    }

    fn type_name(&mut self, name: Option<&TypeName>) {
        self.types.extend(name.cloned());
    }

    fn frame(&mut self, window: &mut WindowDef) {
        self.nodes([&mut window.startOffset, &mut window.endOffset]);
    }

    fn expression(&mut self, node: &mut Node) {
        match node {
            Node::ColumnRef(column) => {
                self.write_targets.extend(self.target.as_deref().map(|table| (column.location, table.clone())));
                self.columns.push(ColumnRef::clone(column));
            }
            Node::SQLValueFunction(keyword) => self.keywords.push(keyword.location),
            Node::A_Expr(operation) if operation.name.len() > 1 => self.operators.push(operation.location),
            Node::SubLink(link) => {
                self.has_subquery = true;
                self.operators.extend((link.operName.len() > 1).then_some(link.location));
            }
            Node::FuncCall(call) => {
                self.calls.push(call.location);
                call.over.iter_mut().for_each(|window| self.frame(window));
            }
            Node::WindowDef(window) => self.frame(window),
            Node::TypeCast(cast) => {
                self.type_name(cast.typeName.as_deref());
                let constant = match &cast.arg {
                    Some(Node::ColumnRef(_) | Node::TypeCast(_)) => return,
                    Some(Node::A_Const(constant)) => Some(constant.location),
                    _ => None,
                };
                self.casts.extend(cast.typeName.as_deref().map(|name| (name.clone(), constant)));
            }
            Node::XmlExpr(xml) => self.nodes(xml.named_args.iter_mut().chain(&mut xml.args)),
            Node::XmlSerialize(xml) => {
                self.type_name(xml.typeName.as_deref());
                self.nodes([&mut xml.expr]);
            }
            Node::ResTarget(target) => self.nodes(&mut target.indirection),
            Node::IndexElem(key) => self.nodes([&mut key.expr]),
            _ => {}
        }
    }

    fn with(&mut self, clause: Option<Box<WithClause>>) {
        let Some(mut clause) = clause else { return };
        let name = |query: &Node| match query {
            Node::CommonTableExpr(query) => query.ctename.as_deref().map(str::to_owned),
            _ => None,
        };
        if clause.recursive {
            self.queries.extend(clause.ctes.iter().flatten().filter_map(name));
        }
        for query in clause.ctes.iter_mut().flatten() {
            self.node(query);
            self.queries.extend(name(query));
        }
    }

    fn select(&mut self, select: &mut SelectStmt) {
        self.with(select.withClause.take());
        for operand in [select.larg.take(), select.rarg.take()].into_iter().flatten() {
            self.node(&mut Node::SelectStmt(operand));
        }
        self.results(&select.targetList);
    }

    fn results(&mut self, list: &List) {
        self.targets.extend(list.iter().flatten().filter_map(|target| match target {
            Node::ResTarget(target) if target.name.is_none() => Some((target.location, target.val.clone()?)),
            _ => None,
        }));
    }

    /// Records a statement's target table and a list of its assigned columns.
    fn record_write_target(&mut self, table: Option<&RangeVar>, columns: &List) {
        self.relations.extend(table.cloned());
        self.assignments.extend(columns.iter().flatten().filter_map(|column| match column {
            Node::ResTarget(column) => Some((table?.clone(), column.location)),
            Node::IndexElem(column) if column.name.is_some() => Some((table?.clone(), column.location)),
            _ => None,
        }));
    }

    fn query(&mut self, node: &mut Node) {
        match node {
            Node::RangeVar(relation) => {
                let is_query = self.queries.iter().any(|name| Some(name.as_str()) == relation.relname.as_deref());
                if relation.schemaname.is_some() || !is_query {
                    self.relations.push(RangeVar::clone(relation));
                    self.from_tables.push(RangeVar::clone(relation));
                }
            }
            Node::RangeFunction(function) => self.nodes(&mut function.coldeflist),
            Node::RangeTableSample(sample) => {
                self.nodes(sample.args.iter_mut().chain([&mut sample.relation, &mut sample.repeatable]));
            }
            Node::SelectStmt(select) => self.select(select),
            Node::InsertStmt(insert) => {
                self.with(insert.withClause.take());
                insert.returningClause.iter().for_each(|clause| self.results(&clause.exprs));
                self.record_write_target(insert.relation.as_deref(), &insert.cols);
                let Some(conflict) = &mut insert.onConflictClause else { return };
                self.record_write_target(insert.relation.as_deref(), &conflict.targetList);
                let Some(arbiter) = &mut conflict.infer else { return };
                self.record_write_target(insert.relation.as_deref(), &arbiter.indexElems);
                let by_name = insert.relation.as_deref().filter(|_| arbiter.conname.is_some());
                self.arbiters.extend(by_name.map(|table| (table.clone(), arbiter.location)));
                self.nodes(arbiter.indexElems.iter_mut().chain([&mut arbiter.whereClause]));
            }
            Node::UpdateStmt(update) => {
                self.with(update.withClause.take());
                update.returningClause.iter().for_each(|clause| self.results(&clause.exprs));
                self.record_write_target(update.relation.as_deref(), &update.targetList);
            }
            Node::DeleteStmt(delete) => {
                self.with(delete.withClause.take());
                delete.returningClause.iter().for_each(|clause| self.results(&clause.exprs));
                self.relations.extend(delete.relation.as_deref().cloned());
            }
            Node::MergeStmt(merge) => {
                self.with(merge.withClause.take());
                for clause in merge.mergeWhenClauses.iter().flatten() {
                    if let Node::MergeWhenClause(clause) = clause {
                        self.record_write_target(merge.relation.as_deref(), &clause.targetList);
                    }
                }
            }
            _ => {}
        }
    }

    /// Records the names that a DDL statement refers to, except the name of the object that it defines.
    fn definition(&mut self, node: &mut Node) {
        match node {
            Node::ViewStmt(view) => self.nodes([&mut view.query]),
            Node::RuleStmt(rule) => {
                self.relations.extend(rule.relation.as_deref().cloned());
                self.nodes(rule.actions.iter_mut().chain([&mut rule.whereClause]));
            }
            Node::CreateTrigStmt(trigger) => {
                self.relations
                    .extend(trigger.relation.iter().chain(&trigger.constrrel).map(|relation| (**relation).clone()));
                self.nodes([&mut trigger.whenClause]);
            }
            Node::CreateFunctionStmt(function) => {
                self.type_name(function.returnType.as_deref());
                self.nodes(function.parameters.iter_mut().chain([&mut function.sql_body]));
            }
            Node::FunctionParameter(parameter) => {
                self.type_name(parameter.argType.as_deref());
                self.nodes([&mut parameter.defexpr]);
            }
            Node::ReturnStmt(body) => self.nodes([&mut body.returnval]),
            Node::CreateDomainStmt(domain) => {
                self.type_name(domain.typeName.as_deref());
                self.nodes(&mut domain.constraints);
            }
            Node::Constraint(constraint) => self.nodes([&mut constraint.raw_expr]),
            Node::CompositeTypeStmt(composite) => self.nodes(&mut composite.coldeflist),
            Node::ColumnDef(column) => self.type_name(column.typeName.as_deref()),
            Node::AlterTableStmt(alter) => self.nodes(&mut alter.cmds),
            Node::AlterTableCmd(command) => self.nodes([&mut command.def]),
            Node::DefineStmt(aggregate) => self.nodes(&mut aggregate.args),
            _ => {}
        }
    }
}
