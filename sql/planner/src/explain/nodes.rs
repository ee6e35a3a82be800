//! The title and the properties of each kind of node.

use pg::tree::ExprKind;

use super::expression::function_name;
use super::{
    ExplainNode, Property,
    scans::with_target,
    tree::{TreeBuilder, filter_label},
};
use crate::plan::{
    Aggregate, Append, FunctionScan, JoinType, ModifyTable, Node, NodeKind, OnConflict, Sort, SortMethod,
};

impl TreeBuilder<'_> {
    /// Returns a node's title and properties, without its children, estimates and metrics.
    pub(super) fn describe(&self, node: &Node) -> ExplainNode {
        let new = ExplainNode::new;
        let writer = &self.writer;
        match &*node.kind {
            NodeKind::Scan(scan) => self.scan(scan),
            NodeKind::SystemScan(scan) => self.system_scan(scan),
            NodeKind::PastScan(scan) => self.past_scan(scan),
            NodeKind::Values(values) => match values.rows.len() {
                0 => new("Result").with_property("One-Time Filter", "false".into()),
                1 => new("Result"),
                _ => new("Values Scan").titled("Values Scan on \"*VALUES*\"".to_owned(), "Alias", "*VALUES*"),
            },
            NodeKind::FunctionScan(scan) => self.function_scan(scan),
            NodeKind::CteScan(scan) => {
                with_target(new("CTE Scan"), "CTE Name", None, &self.input.plan.ctes[scan.cte].name, &scan.alias)
            }
            NodeKind::WorkTableScan(scan) => {
                with_target(new("WorkTable Scan"), "CTE Name", None, &scan.alias, &scan.alias)
            }
            NodeKind::TransitionScan(scan) => {
                with_target(new("Named Tuplestore Scan"), "Tuplestore Name", None, &scan.name, &scan.name)
            }
            NodeKind::Filter(filter) => {
                new("Result").with_property(filter_label(filter), writer.conditions(&filter.conditions, None))
            }
            NodeKind::Project(_) => new("Result"),
            NodeKind::Columnar(_) => super::columnar::custom_scan_node(),
            NodeKind::ProjectSet(_) => new("ProjectSet"),
            NodeKind::Limit(_) => new("Limit"),
            NodeKind::Sort(sort) => self.sort(node, sort),
            NodeKind::Distinct(distinct) if distinct.is_sorted => new("Unique"),
            NodeKind::Distinct(distinct) => aggregate_node("HashAggregate", "Hashed", "Simple")
                .with_property("Group Key", writer.group_keys(&distinct.keys)),
            NodeKind::Aggregate(aggregate) => self.aggregate(aggregate),
            NodeKind::Window(_) => new("WindowAgg"),
            NodeKind::NestedLoop(nested_loop) => {
                let explain_node = join_node("Nested Loop", nested_loop.join_type)
                    .with_property("Join Filter", writer.conditions(&nested_loop.conditions, None));
                if nested_loop.is_batched {
                    explain_node.with_property("Batched Lookups", Property::Bool(true))
                } else {
                    explain_node
                }
            }
            NodeKind::HashJoin(hash_join) => join_node("Hash Join", hash_join.join_type)
                .with_property("Hash Cond", writer.join_keys(&hash_join.keys))
                .with_property("Join Filter", writer.conditions(&hash_join.conditions, None)),
            NodeKind::Materialize(_) => new("Materialize"),
            NodeKind::Memoize(memoize) => new("Memoize").with_property(
                "Cache Key",
                Property::Text(writer.columns(memoize.input.outer_columns.clone()).join(", ")),
            ),
            NodeKind::Append(append) => self.append(append),
            NodeKind::SetOp(set) => {
                let command =
                    [if set.intersects { "Intersect" } else { "Except" }, if set.all { " All" } else { "" }].concat();
                let mut explain_node = new("SetOp").titled(format!("HashSetOp {command}"), "Strategy", "Hashed");
                explain_node.identity.push(("Command", Property::Text(command)));
                explain_node
            }
            NodeKind::RecursiveUnion(_) => new("Recursive Union"),
            NodeKind::LockRows(_) => new("LockRows"),
            NodeKind::ModifyTable(modify) => self.modify_table(modify),
        }
    }

    fn sort(&self, node: &Node, sort: &Sort) -> ExplainNode {
        let mut explain_node = ExplainNode::new(sort_title(sort))
            .with_property("Sort Key", self.writer.sort_keys(&sort.keys))
            .with_property("Presorted Key", self.writer.group_keys(&sort.keys[..sort.presorted]));

        // An incremental sort has many runs, and not these keys.
        let metrics = self.input.instrumentation.get(node.id).filter(|_| sort.presorted == 0);
        if let Some((method, bytes)) = metrics.and_then(|metrics| metrics.sort) {
            let (method, space) = match method {
                SortMethod::InMemory => ("quicksort", "Memory"),
                SortMethod::TopN => ("top-N heapsort", "Memory"),
                SortMethod::External => ("external merge", "Disk"),
            };
            explain_node.structured_properties = vec![
                ("Sort Method", method.into()),
                ("Sort Space Used", Property::Integer(bytes.div_ceil(1024) as i64)),
                ("Sort Space Type", space.into()),
            ];
        }
        explain_node
    }

    fn function_scan(&self, scan: &FunctionScan) -> ExplainNode {
        let name = match &scan.calls[..] {
            [(only, _)] if let ExprKind::Func(call) = &only.expr().kind => &function_name(call.oid),
            _ => &scan.alias,
        };
        let calls =
            scan.calls.iter().filter(|_| self.input.options.verbose).map(|(call, _)| self.writer.expr(call.expr()));
        with_target(ExplainNode::new("Function Scan"), "Function Name", None, name, &scan.alias)
            .with_property("Function Call", Property::Text(Vec::from_iter(calls).join(", ")))
    }

    fn aggregate(&self, aggregate: &Aggregate) -> ExplainNode {
        let (title, strategy) = aggregate_title(aggregate);
        let explain_node = aggregate_node(title, strategy, "Simple");

        let sets = aggregate.grouping_sets.iter().flat_map(|all| &all.sets);
        let sets = sets.map(|set| {
            format!("({})", self.writer.columns(set.iter().map(|at| aggregate.keys[*at].column)).join(", "))
        });
        explain_node
            .with_property("Group Key", self.writer.group_keys(&aggregate.keys))
            .with_property("Key Sets", Property::List(sets.collect()))
    }

    fn append(&self, append: &Append) -> ExplainNode {
        let values =
            append.pruning.iter().flat_map(|pruning| pruning.scalars()).map(|value| self.writer.expr(value.expr()));
        ExplainNode::new(if append.merge_keys.is_empty() { "Append" } else { "Merge Append" })
            .with_property("Sort Key", self.writer.sort_keys(&append.merge_keys))
            .with_property("Pruned By", Property::List(values.collect()))
    }

    fn modify_table(&self, modify: &ModifyTable) -> ExplainNode {
        let operation = format!("{:?}", modify.kind);
        let relation = &modify.relation;
        let explain_node = ExplainNode::new("ModifyTable").titled(operation.clone(), "Operation", &operation);
        let explain_node = self.on_relation(explain_node, &relation.schema, &relation.name, &relation.alias);

        let (resolution, condition) = match &modify.on_conflict {
            None => return explain_node,
            Some(OnConflict::Nothing) => ("NOTHING", &[][..]),
            Some(OnConflict::Update { condition, .. }) => ("UPDATE", condition.as_slice()),
        };
        explain_node
            .with_property("Conflict Resolution", resolution.into())
            .with_property("Conflict Arbiter Indexes", Property::List(relation.arbiters.clone().unwrap_or_default()))
            .with_property("Conflict Filter", self.writer.conditions(condition, Some("")))
    }
}

pub(super) fn sort_title(sort: &Sort) -> &'static str {
    if sort.presorted > 0 { "Incremental Sort" } else { "Sort" }
}

/// Returns the title of an aggregation, and its strategy.
pub(super) fn aggregate_title(aggregate: &Aggregate) -> (&'static str, &'static str) {
    if aggregate.keys.is_empty() {
        ("Aggregate", "Plain")
    } else if aggregate.is_sorted {
        ("GroupAggregate", "Sorted")
    } else {
        ("HashAggregate", "Hashed")
    }
}

pub(super) fn aggregate_node(title: &str, strategy: &str, partial_mode: &str) -> ExplainNode {
    let title = if partial_mode == "Simple" { title.to_owned() } else { format!("{partial_mode} {title}") };
    let mut explain_node = ExplainNode::new("Aggregate").titled(title, "Strategy", strategy);
    explain_node.identity.push(("Partial Mode", partial_mode.into()));
    explain_node
}

pub(super) fn join_title(node_type: &str, join_type: JoinType) -> String {
    join_node(node_type, join_type).title
}

fn join_node(node_type: &str, join_type: JoinType) -> ExplainNode {
    named_join_node(node_type, &format!("{join_type:?}"))
}

pub(super) fn named_join_node(node_type: &str, join_type: &str) -> ExplainNode {
    let title = match join_type {
        "Inner" => node_type.to_owned(),
        other => format!("{} {other} Join", node_type.strip_suffix(" Join").unwrap_or(node_type)),
    };
    ExplainNode::new(node_type).titled(title, "Join Type", join_type)
}
