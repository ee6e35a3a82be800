//! Renders EXPLAIN output in the default text format: one indented line per node and per property.

use super::{ExplainNode, ExplainQuery, Options, Properties, Property};

pub(super) fn format_lines(queries: &[ExplainQuery], options: Options) -> Vec<String> {
    if queries.is_empty() {
        return vec!["Query rewrites to nothing".to_owned()];
    }

    let mut lines = Vec::new();
    for (at, query) in queries.iter().enumerate() {
        if at > 0 {
            lines.push(String::new());
        }
        add_node(&query.plan, 0, options, &mut lines);
        add_properties(&query.summary, 0, &mut lines);
    }
    lines
}

fn add_node(node: &ExplainNode, mut indent: usize, options: Options, lines: &mut Vec<String>) {
    if let Some(name) = &node.subplan_name {
        lines.push(format!("{:indent$}{name}", ""));
        indent += 2;
    }
    let arrow = if indent == 0 { "" } else { "->  " };
    lines.push(format!("{:indent$}{arrow}{}{}", "", node.title, format_costs_and_actuals(node, options)));
    indent += arrow.len() + 2;
    add_properties(&node.properties, indent, lines);
    node.children.iter().for_each(|(_, child)| add_node(child, indent, options, lines));
}

fn format_costs_and_actuals(node: &ExplainNode, options: Options) -> String {
    let values =
        |options| Vec::from_iter(node.estimates_and_metrics(options).iter().map(|(_, value)| value.to_plain_text()));
    let estimate = match &values(Options { analyze: false, ..options })[..] {
        [startup, total, rows, width] => format!("  (cost={startup}..{total} rows={rows} width={width})"),
        _ => String::new(),
    };

    match &values(Options { costs: false, ..options })[..] {
        [.., loops] if loops == "0" => format!("{estimate} (never executed)"),
        [startup, total, rows, loops] => {
            format!("{estimate} (actual time={startup}..{total} rows={rows} loops={loops})")
        }
        [rows, loops] => format!("{estimate} (actual rows={rows} loops={loops})"),
        _ => estimate,
    }
}

fn add_properties(properties: &Properties, indent: usize, lines: &mut Vec<String>) {
    for (key, value) in properties {
        match value {
            Property::Lines(property_lines) => {
                lines.extend(property_lines.iter().map(|line| format!("{:indent$}{line}", "")))
            }
            Property::Paragraph(paragraph) => {
                lines.push(format!("{:indent$}{key}:", ""));
                lines.extend(paragraph.iter().map(|line| format!("{:indent$}  {line}", "")));
            }
            Property::Pairs(pairs) if pairs.is_empty() => {}
            Property::Time(_) => lines.push(format!("{:indent$}{key}: {} ms", "", value.to_plain_text())),
            _ => lines.push(format!("{:indent$}{key}: {}", "", value.to_plain_text())),
        }
    }
}
