//! Writes the advice that reproduces a plan, for EXPLAIN (PLAN_ADVICE).

use std::collections::BTreeMap;

use super::{choices::PlanChoices, scan_method, scanned_index_name};
use crate::{
    advice::{Engine, ScanMethod, Target},
    plan::{Node, Plan, Scan},
};

/// Returns the advice that describes `plan`, with one tag on each line. It is empty if the plan reads no table.
pub fn generate_advice(plan: &Plan) -> Vec<String> {
    let choices = PlanChoices::of(plan);
    let mut arguments_by_tag = Vec::<(&str, Vec<String>)>::new();
    let mut add = |tag: &'static str, argument: String| match arguments_by_tag.iter_mut().find(|entry| entry.0 == tag) {
        Some((_, arguments)) if arguments.contains(&argument) => {}
        Some((_, arguments)) => arguments.push(argument),
        None => arguments_by_tag.push((tag, vec![argument])),
    };

    for join in &choices.joins {
        add(join.strategy.tag(), as_one_item(join.inner.iter().map(Target::to_string).collect()));
    }
    for (method, argument) in scan_arguments(&choices) {
        add(method.tag(), argument);
    }
    for (scan, _) in choices.scans.iter().filter(|(_, engine)| *engine == Engine::Columnar) {
        add(Engine::Columnar.tag(), scan.target.to_string());
    }

    let orders = choices.top_joins.iter().map(|join| format!("JOIN_ORDER({})", order_of_inputs(join).join(" ")));
    orders.chain(arguments_by_tag.iter().map(|(tag, arguments)| format!("{tag}({})", arguments.join(" ")))).collect()
}

fn as_one_item(items: Vec<String>) -> String {
    if items.len() == 1 { items.concat() } else { format!("({})", items.join(" ")) }
}

/// Returns the items of `JOIN_ORDER` for the joins at and below `node`, the driving one first.
fn order_of_inputs(node: &Node) -> Vec<String> {
    let mut order = Vec::new();
    for input in node.inputs() {
        let items = input.target.as_ref().map_or_else(|| order_of_inputs(input), |target| vec![target.to_string()]);
        if order.is_empty() {
            order = items;
        } else if !items.is_empty() {
            order.push(as_one_item(items));
        }
    }
    order
}

/// Returns the method of each scan of the row executor, with the argument of its tag.
fn scan_arguments(choices: &PlanChoices) -> Vec<(ScanMethod, String)> {
    let mut arguments_by_table = BTreeMap::<(&Target, u32), Vec<_>>::new();
    for (scan, _) in choices.scans.iter().filter(|(scan, engine)| *engine == Engine::Rows && scan.sample.is_none()) {
        arguments_by_table.entry((&scan.target, scan.table.id)).or_default().push(scan_argument(scan));
    }

    // `min` and `max` may read one table by several indexes, which no advice can say.
    let is_unanimous =
        |arguments: &Vec<Option<(ScanMethod, String)>>| arguments.iter().all(|argument| *argument == arguments[0]);
    arguments_by_table
        .into_values()
        .filter(is_unanimous)
        .filter_map(|arguments| arguments.into_iter().next()?)
        .collect()
}

fn scan_argument(scan: &Scan) -> Option<(ScanMethod, String)> {
    let table = &scan.table;
    let qualified = |name: &str| format!("{}.{}", pg::quoted(&table.schema), pg::quoted(name));

    let mut argument = scan.target.to_string();
    if !table.family.parents.is_empty() || !table.family.children.is_empty() {
        argument = format!("{argument}/{}", qualified(&table.name));
    }

    let method = scan_method(&scan.access);
    if method.names_index() {
        argument = format!("{argument} {}", qualified(scanned_index_name(scan)?));
    }
    Some((method, argument))
}
