//! Renders EXPLAIN output as JSON, YAML or XML, with PostgreSQL's layout.

use super::{ExplainNode, ExplainQuery, Format, Options, Properties, Property, required_keys};

enum Element {
    Leaf(Property),
    Object(Vec<(&'static str, Element)>),
    /// An array, with the XML tag of its items.
    Array(&'static str, Vec<Element>),
}

pub(super) fn format_document(queries: &[ExplainQuery], options: Options) -> String {
    let query = |query: &ExplainQuery| {
        let mut plan = query.plan.clone();
        required_keys::complete(&mut plan, options);
        let mut fields = vec![("Plan", node_element(&plan, None, options))];
        if options.buffers {
            fields.push(("Planning", Element::Object(property_elements(required_keys::block_counts()).collect())));
        }
        fields.extend(property_elements(query.summary.clone()));
        if options.analyze {
            fields.push(("Triggers", Element::Array("Trigger", Vec::new())));
        }
        Element::Object(fields)
    };
    let all = Element::Array("Query", queries.iter().map(query).collect());

    match options.format {
        Format::Xml => {
            format!("<explain xmlns=\"http://www.postgresql.org/2009/explain\">{}</explain>", format_xml(&all, "\n"))
        }
        Format::Yaml => format_yaml(&all, "\n").trim_start().to_owned(),
        _ => format_json(&all, "\n"),
    }
}

fn property_elements(properties: Properties) -> impl Iterator<Item = (&'static str, Element)> {
    properties.into_iter().map(|(key, value)| match value {
        Property::Pairs(pairs) => {
            let fields = pairs.into_iter().map(|(name, value)| (name, Element::Leaf(Property::Text(value))));
            (key, Element::Object(fields.collect()))
        }
        Property::Paragraph(_) => (key, Element::Leaf(Property::Text(value.to_plain_text()))),
        other => (key, Element::Leaf(other)),
    })
}

fn node_element(explain_node: &ExplainNode, relationship: Option<&str>, options: Options) -> Element {
    let mut properties = Properties::from_iter(explain_node.identity.first().cloned());
    properties.extend(relationship.map(|name| ("Parent Relationship", name.into())));
    properties.extend(explain_node.subplan_name.as_deref().map(|name| ("Subplan Name", name.into())));
    properties.extend([("Parallel Aware", Property::Bool(false)), ("Async Capable", Property::Bool(false))]);
    properties.extend(explain_node.identity.iter().skip(1).cloned());
    properties.extend(explain_node.estimates_and_metrics(options));
    properties.extend(explain_node.properties.clone());
    properties.extend(explain_node.structured_properties.clone());

    let children = Vec::from_iter(
        explain_node.children.iter().map(|(relationship, child)| node_element(child, Some(relationship), options)),
    );
    let plans = (!children.is_empty()).then_some(("Plans", Element::Array("Plan", children)));
    Element::Object(property_elements(properties).chain(plans).collect())
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Formats an element as JSON. As in `format_yaml` and `format_xml`, `newline` is a line break plus the element's
/// indentation.
fn format_json(element: &Element, newline: &str) -> String {
    let inner = format!("{newline}  ");
    match element {
        Element::Leaf(Property::Text(text)) => quote(text),
        Element::Leaf(Property::List(items) | Property::Lines(items)) => {
            format!("[{}]", Vec::from_iter(items.iter().map(|item| quote(item))).join(", "))
        }
        Element::Leaf(other) => other.to_plain_text(),
        Element::Object(fields) => {
            let fields = Vec::from_iter(
                fields.iter().map(|(key, value)| format!("{inner}\"{key}\": {}", format_json(value, &inner))),
            );
            format!("{{{}{newline}}}", fields.join(","))
        }
        Element::Array(_, items) => {
            let items = Vec::from_iter(items.iter().map(|item| format!("{inner}{}", format_json(item, &inner))));
            format!("[{}{newline}]", items.join(","))
        }
    }
}

fn format_yaml(element: &Element, newline: &str) -> String {
    let inner = format!("{newline}  ");
    let parts: Vec<String> = match element {
        Element::Leaf(Property::List(items) | Property::Lines(items)) => {
            items.iter().map(|item| format!("{newline}- {}", quote(item))).collect()
        }
        Element::Leaf(_) => return format_json(element, newline),
        Element::Object(fields) => {
            fields.iter().map(|(key, value)| format!("{newline}{key}: {}", format_yaml(value, &inner))).collect()
        }
        Element::Array(_, items) => {
            items.iter().map(|item| format!("{newline}- {}", format_yaml(item, &inner).trim_start())).collect()
        }
    };
    parts.concat()
}

fn format_xml(element: &Element, newline: &str) -> String {
    let inner = format!("{newline}  ");
    let tagged =
        |key: &str, value: &Element| format!("{inner}<{0}>{1}</{0}>", key.replace(' ', "-"), format_xml(value, &inner));
    let children: String = match element {
        Element::Leaf(Property::List(items) | Property::Lines(items)) => {
            items.iter().map(|item| tagged("Item", &Element::Leaf(item.as_str().into()))).collect()
        }
        Element::Leaf(other) => {
            return other.to_plain_text().replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        }
        Element::Object(fields) => fields.iter().map(|(key, value)| tagged(key, value)).collect(),
        Element::Array(tag, items) => items.iter().map(|item| tagged(tag, item)).collect(),
    };
    children + newline
}
