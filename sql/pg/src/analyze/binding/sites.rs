//! Finds the sites of a parse tree: the places that name an object or a column. Pure logic, without I/O.

use std::collections::BTreeMap;

use rupg_sql::nodes::{ColumnRef, List, Node, RangeVar, SelectStmt, TypeName, WindowDef, WithClause};

use crate::parse::{in_lists::push_children, sql_json};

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
    cte_names: Vec<String>,
    /// The target table of the INSERT, UPDATE or DELETE being visited. `None` inside a subquery.
    target: Option<Box<RangeVar>>,
}

impl NameLocations {
    pub(super) fn from_nodes<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> NameLocations {
        let mut sites = NameLocations::default();
        nodes.into_iter().for_each(|node| sites.visit_node(&mut node.clone()));
        sites
    }

    fn visit_nodes<'a>(&mut self, nodes: impl IntoIterator<Item = &'a mut Option<Node>>) {
        nodes.into_iter().filter_map(Option::take).for_each(|mut node| self.visit_node(&mut node));
    }

    /// Records where a parse node and its descendants name objects or columns. Handled parts are removed from the tree,
    /// so that the recursion through [`push_children`] does not visit them again.
    fn visit_node(&mut self, node: &mut Node) {
        let (outer, mut rest) = (self.cte_names.len(), Vec::new());
        let target = match &*node {
            Node::InsertStmt(insert) => insert.relation.clone(),
            Node::UpdateStmt(update) => update.relation.clone(),
            Node::DeleteStmt(delete) => delete.relation.clone(),
            Node::SelectStmt(_) | Node::JoinExpr(_) | Node::RangeFunction(_) | Node::JsonTable(_) => None,
            _ => self.target.clone(),
        };
        let outer_target = std::mem::replace(&mut self.target, target);
        self.visit_expression(node);
        self.visit_query(node);
        self.visit_definition(node);
        push_children(node, &mut rest);
        rest.into_iter().for_each(|inner| self.visit_node(inner));
        self.cte_names.truncate(outer);
        self.target = outer_target;
    }

    fn record_type_name(&mut self, name: Option<&TypeName>) {
        self.types.extend(name.cloned());
    }

    fn visit_window_frame(&mut self, window: &mut WindowDef) {
        self.visit_nodes([&mut window.startOffset, &mut window.endOffset]);
    }

    fn visit_expression(&mut self, node: &mut Node) {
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
                call.over.iter_mut().for_each(|window| self.visit_window_frame(window));
            }
            Node::WindowDef(window) => self.visit_window_frame(window),
            Node::TypeCast(cast) => {
                self.record_type_name(cast.typeName.as_deref());
                let constant = match &cast.arg {
                    Some(Node::ColumnRef(_) | Node::TypeCast(_)) => return,
                    Some(Node::A_Const(constant)) => Some(constant.location),
                    _ => None,
                };
                self.casts.extend(cast.typeName.as_deref().map(|name| (name.clone(), constant)));
            }
            Node::XmlExpr(xml) => self.visit_nodes(xml.named_args.iter_mut().chain(&mut xml.args)),
            Node::XmlSerialize(xml) => {
                self.record_type_name(xml.typeName.as_deref());
                self.visit_nodes([&mut xml.expr]);
            }
            Node::ResTarget(target) => self.visit_nodes(&mut target.indirection),
            Node::IndexElem(key) => self.visit_nodes([&mut key.expr]),
            Node::JsonArrayQueryConstructor(_) => {
                self.has_subquery = true;
                self.record_type_name(sql_json::result_type(node));
            }
            other => self.record_type_name(sql_json::result_type(other)),
        }
    }

    fn visit_with_clause(&mut self, clause: Option<Box<WithClause>>) {
        let Some(mut clause) = clause else { return };
        let name = |query: &Node| match query {
            Node::CommonTableExpr(query) => query.ctename.as_deref().map(str::to_owned),
            _ => None,
        };
        if clause.recursive {
            self.cte_names.extend(clause.ctes.iter().flatten().filter_map(name));
        }
        for query in clause.ctes.iter_mut().flatten() {
            self.visit_node(query);
            self.cte_names.extend(name(query));
        }
    }

    fn visit_select(&mut self, select: &mut SelectStmt) {
        self.visit_with_clause(select.withClause.take());
        for operand in [select.larg.take(), select.rarg.take()].into_iter().flatten() {
            self.visit_node(&mut Node::SelectStmt(operand));
        }
        self.record_unnamed_targets(&select.targetList);
    }

    fn record_unnamed_targets(&mut self, list: &List) {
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

    fn visit_query(&mut self, node: &mut Node) {
        match node {
            Node::RangeVar(relation) => {
                let is_query = self.cte_names.iter().any(|name| Some(name.as_str()) == relation.relname.as_deref());
                if relation.schemaname.is_some() || !is_query {
                    self.relations.push(RangeVar::clone(relation));
                    self.from_tables.push(RangeVar::clone(relation));
                }
            }
            Node::RangeFunction(function) => self.visit_nodes(&mut function.coldeflist),
            Node::RangeTableSample(sample) => {
                self.visit_nodes(sample.args.iter_mut().chain([&mut sample.relation, &mut sample.repeatable]));
            }
            Node::SelectStmt(select) => self.visit_select(select),
            Node::InsertStmt(insert) => {
                self.visit_with_clause(insert.withClause.take());
                insert.returningClause.iter().for_each(|clause| self.record_unnamed_targets(&clause.exprs));
                self.record_write_target(insert.relation.as_deref(), &insert.cols);
                let Some(conflict) = &mut insert.onConflictClause else { return };
                self.record_write_target(insert.relation.as_deref(), &conflict.targetList);
                let Some(arbiter) = &mut conflict.infer else { return };
                self.record_write_target(insert.relation.as_deref(), &arbiter.indexElems);
                let by_name = insert.relation.as_deref().filter(|_| arbiter.conname.is_some());
                self.arbiters.extend(by_name.map(|table| (table.clone(), arbiter.location)));
                self.visit_nodes(arbiter.indexElems.iter_mut().chain([&mut arbiter.whereClause]));
            }
            Node::UpdateStmt(update) => {
                self.visit_with_clause(update.withClause.take());
                update.returningClause.iter().for_each(|clause| self.record_unnamed_targets(&clause.exprs));
                self.record_write_target(update.relation.as_deref(), &update.targetList);
            }
            Node::DeleteStmt(delete) => {
                self.visit_with_clause(delete.withClause.take());
                delete.returningClause.iter().for_each(|clause| self.record_unnamed_targets(&clause.exprs));
                self.relations.extend(delete.relation.as_deref().cloned());
            }
            Node::MergeStmt(merge) => {
                self.visit_with_clause(merge.withClause.take());
                merge.returningClause.iter().for_each(|clause| self.record_unnamed_targets(&clause.exprs));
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
    fn visit_definition(&mut self, node: &mut Node) {
        match node {
            Node::ViewStmt(view) => self.visit_nodes([&mut view.query]),
            Node::RuleStmt(rule) => {
                self.relations.extend(rule.relation.as_deref().cloned());
                self.visit_nodes(rule.actions.iter_mut().chain([&mut rule.whereClause]));
            }
            Node::CreateTrigStmt(trigger) => {
                self.relations
                    .extend(trigger.relation.iter().chain(&trigger.constrrel).map(|relation| (**relation).clone()));
                self.visit_nodes([&mut trigger.whenClause]);
            }
            Node::CreateFunctionStmt(function) => {
                self.record_type_name(function.returnType.as_deref());
                self.visit_nodes(function.parameters.iter_mut().chain([&mut function.sql_body]));
            }
            Node::FunctionParameter(parameter) => {
                self.record_type_name(parameter.argType.as_deref());
                self.visit_nodes([&mut parameter.defexpr]);
            }
            Node::ReturnStmt(body) => self.visit_nodes([&mut body.returnval]),
            Node::CreateDomainStmt(domain) => {
                self.record_type_name(domain.typeName.as_deref());
                self.visit_nodes(&mut domain.constraints);
            }
            Node::Constraint(constraint) => self.visit_nodes([&mut constraint.raw_expr]),
            Node::CompositeTypeStmt(composite) => self.visit_nodes(&mut composite.coldeflist),
            Node::ColumnDef(column) => self.record_type_name(column.typeName.as_deref()),
            Node::AlterTableStmt(alter) => self.visit_nodes(&mut alter.cmds),
            Node::AlterTableCmd(command) => self.visit_nodes([&mut command.def]),
            Node::DefineStmt(aggregate) => self.visit_nodes(&mut aggregate.args),
            _ => {}
        }
    }
}
