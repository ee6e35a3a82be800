//! CREATE RULE and ALTER RULE.

use std::sync::Arc;

use pg::{
    Address, DependencyKind, Error, ObjectKind, Result, SessionSnapshot, SqlState,
    ast::{CmdType, Node, RuleStmt},
    catalog::{Catalog, Definition, PG_REWRITE, Relation, RelationKind, Rule, RuleEvent, StoredSql, View},
    pg_bail,
    tree::Query,
};

use super::{
    Member, check_not_system, duplicate_member, invalid, member_named, open, unexpected_statement, unsupported,
    versions, view, wrong_kind,
};
use crate::{
    Analyzer,
    define::{Definer, Writer},
    deparse::{Deparser, Rows, check_same_trees, identifier, literal, select_of, stored_text_reader},
    references,
    rewrite::RuleBody,
    syntax::{nodes, required},
};

/// The name of the rule that holds a view's query.
const VIEW_RULE: &str = "_RETURN";

/// Each event, and its command in the grammar.
const EVENTS: [(RuleEvent, CmdType); 3] = [
    (RuleEvent::Update, CmdType::CMD_UPDATE),
    (RuleEvent::Insert, CmdType::CMD_INSERT),
    (RuleEvent::Delete, CmdType::CMD_DELETE),
];

impl Member for Rule {
    fn relation(&self) -> u32 {
        self.relation
    }
}

pub(super) fn create(definer: &mut Definer<'_>, create: &RuleStmt) -> Result<Definition> {
    let table = open(&definer.analyzer, required(create.relation.as_deref())?)?;
    let name = create.rulename.as_deref().unwrap_or_default();
    let mut definition = Definition::new(definer.id);
    if !definer.is_loading() {
        match table.kind {
            RelationKind::Table | RelationKind::Partitioned | RelationKind::View => check_not_system(&table)?,
            RelationKind::MaterializedView => return Err(unsupported("rules on materialized views are not supported")),
            _ => return Err(wrong_kind(&table, format!("relation \"{}\" cannot have rules", table.name))),
        }
    }

    let Some((event, ..)) = EVENTS.into_iter().find(|(_, command)| *command == create.event) else {
        return replace_query(&mut definer.analyzer, &table, create);
    };

    let name = name.to_owned();
    let relation = table.oid;
    let is_instead = create.instead;
    let mut rule =
        Rule { oid: 0, name, relation, event, is_instead, enabled: b'O', condition: None, actions: Vec::new() };
    if definer.is_loading() {
        rule.condition = create.whereClause.as_ref().map(|node| definer.unbound(node));
        rule.actions = nodes(&create.actions).map(|node| definer.unbound(node)).collect();
    } else {
        let body = definer.analyzer.rule_body(&table, create)?;
        bind_body(definer.analyzer.catalog, &table, &mut rule, body)?;

        check_name(&rule.name, &table)?;
        if let Some(old) = member_named::<Rule>(&definer.analyzer, table.oid, &rule.name) {
            let old = definer.analyzer.catalog.definition(old.oid).filter(|_| create.replace);
            definition = Definition::clone(&*old.ok_or_else(|| duplicate_member("rule", &rule.name, &table))?);
            definition.retain::<Rule>(|_| false);
        }
    }

    definition.push(Rule { oid: definition.id, ..rule });
    Ok(definition)
}

/// Gives a new rule the stored form of its condition and actions.
fn bind_body(catalog: &Arc<dyn Catalog>, table: &Arc<Relation>, rule: &mut Rule, body: RuleBody) -> Result<()> {
    let deparser = Deparser::stored(catalog);
    set_body(rule, &body_text(&deparser, table.oid, &body)?)?;

    // The catalog gets the whole statement, which has other forms of NOTIFY and RETURNING.
    let mut stored = rule.clone();
    let text = deparser.rule_definition(rule)?;
    set_body(&mut stored, &text)?;
    let again = stored_text_reader(catalog).stored_rule(&stored, table);
    check_same_trees(trees_of(body), &text, again.map(trees_of))
}

/// Gives a rule the condition and the actions of the stored CREATE RULE `text`.
fn set_body(rule: &mut Rule, text: &str) -> Result<()> {
    let whole = StoredSql::statement(text, &[]);
    let Node::RuleStmt(bound) = whole.node()? else { return Err(unexpected_statement()) };
    rule.condition = bound.whereClause.clone().map(|node| StoredSql::parsed(node, text, &[]));
    rule.actions = nodes(&bound.actions).map(|node| StoredSql::parsed(node.clone(), text, &[])).collect();
    Ok(())
}

/// Returns the condition and the actions of a rule as queries. That of NOTIFY is empty.
fn trees_of(body: RuleBody) -> Vec<Query> {
    let actions = body.actions.into_iter().map(Option::unwrap_or_default);
    [select_of(body.condition)].into_iter().chain(actions).collect()
}

fn check_name(name: &str, table: &Relation) -> Result<()> {
    let message = || format!("non-view rule for \"{}\" must not be named \"{VIEW_RULE}\"", table.name);
    if name == VIEW_RULE { Err(invalid(message())) } else { Ok(()) }
}

/// Runs CREATE RULE … ON SELECT, which can only replace the query of a view.
fn replace_query(analyzer: &mut Analyzer<'_>, view: &Relation, create: &RuleStmt) -> Result<Definition> {
    let name = &view.name;
    let Some(stored) = &view.view else {
        return Err(wrong_kind(view, format!("relation \"{}\" cannot have ON SELECT rules", view.name)));
    };
    let select = match &create.actions[..] {
        [] => {
            return Err(
                unsupported("INSTEAD NOTHING rules on SELECT are not implemented").with_hint("Use views instead.")
            );
        }
        [_, _, ..] => return Err(unsupported("multiple actions for rules on SELECT are not implemented")),
        [Some(select @ Node::SelectStmt(_))] if create.instead => select,
        _ => return Err(unsupported("rules on SELECT must have action INSTEAD SELECT")),
    };

    let (query, sql) = view::bind_query(analyzer, select)?;
    if create.whereClause.is_some() {
        return Err(unsupported("event qualifications are not implemented for rules on SELECT"));
    }

    let mut columns = view.columns.iter();
    for (number, target) in (1..).zip(query.outputs()) {
        let column = columns.next().ok_or_else(|| invalid("SELECT rule's target list has too many entries"))?;
        let value = &target.expr;
        let is_sized = target.expr.typmod.min(column.typmod) >= 0;
        let types = || {
            let actual = analyzer.typmod_text(value.ty, value.typmod);
            let expected = analyzer.typmod_text(column.ty, column.typmod);
            format!("SELECT target entry has type {actual}, but column has type {expected}.")
        };
        let (property, detail) = match () {
            () if target.name != column.name => {
                ("column name", format!("SELECT target entry is named \"{}\".", target.name))
            }
            () if value.ty != column.ty => ("type", types()),
            () if is_sized && value.typmod != column.typmod => ("size", types()),
            () => continue,
        };
        let message =
            format!("SELECT rule's target entry {number} has different {property} from column \"{}\"", column.name);
        return Err(invalid(message).with_detail(detail));
    }

    if columns.next().is_some() {
        return Err(invalid("SELECT rule's target list has too few entries"));
    } else if !create.replace {
        pg_bail!(OBJECT_NOT_IN_PREREQUISITE_STATE, "\"{name}\" is already a view");
    } else if create.rulename.as_deref() != Some(VIEW_RULE) {
        return Err(invalid(format!("view rule for \"{name}\" must be named \"{VIEW_RULE}\"")));
    }

    let mut definition = Definition::clone(required(analyzer.catalog.definition(view.oid).as_deref())?);
    view::replace_rows(
        &mut definition,
        Relation { view: Some(View { query: sql, rule: stored.rule }), ..view.clone() },
    );
    Ok(definition)
}

/// Returns the oid of a rule. Fails with 42704 if there is none.
pub(super) fn find(analyzer: &Analyzer<'_>, table: &Relation, name: &str) -> Result<u32> {
    let of_view = table.view.as_ref().filter(|_| name == VIEW_RULE).map(|view| view.rule);
    let message = || format!("rule \"{name}\" for relation \"{}\" does not exist", table.name);
    of_view
        .or_else(|| Some(member_named::<Rule>(analyzer, table.oid, name)?.oid))
        .ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))
}

/// Like [`find`], for ALTER RULE.
pub(super) fn renamed(analyzer: &Analyzer<'_>, table: &Relation, name: &str) -> Result<u32> {
    let oid = find(analyzer, table, name)?;
    if table.view.as_ref().is_some_and(|view| view.rule == oid) {
        Err(invalid("renaming an ON SELECT rule is not allowed"))
    } else {
        Ok(oid)
    }
}

pub(super) fn alter(definer: &mut Definer<'_>, rule: &mut Rule, node: &Node) -> Result<()> {
    let Node::RenameStmt(rename) = node else { return Err(unexpected_statement()) };
    let name = rename.newname.as_deref().unwrap_or_default();
    if !definer.is_loading() {
        let table = definer.analyzer.relation_by_oid(rule.relation)?;
        if find(&definer.analyzer, &table, name).is_ok() {
            return Err(duplicate_member("rule", name, &table));
        }
        check_name(name, &table)?;
    }
    name.clone_into(&mut rule.name);
    Ok(())
}

/// Returns a CREATE RULE with the stored form of a rule's condition and actions. Its other parts mean nothing.
fn body_text(deparser: &Deparser<'_>, table: u32, body: &RuleBody) -> Result<String> {
    let rows = Rows::OldAndNew(table);
    let mut notifications = body.notifications.iter();
    let mut actions = Vec::new();
    for action in &body.actions {
        actions.push(match action {
            Some(query) => deparser.statement(query, rows)?,
            None => match required(notifications.next())? {
                (channel, payload) if payload.is_empty() => format!("NOTIFY {}", identifier(channel)),
                (channel, payload) => format!("NOTIFY {}, {}", identifier(channel), literal(payload)),
            },
        });
    }

    let condition = body.condition.as_ref().map(|condition| deparser.expression(condition, rows)).transpose()?;
    let condition = condition.map(|text| format!(" WHERE {text}")).unwrap_or_default();
    Ok(format!("CREATE RULE r AS ON UPDATE TO t{condition} DO ({})", actions.join("; ")))
}

pub(super) fn write(writer: &mut Writer<'_>, rule: &Rule) -> Result<()> {
    let (table, now) = versions(writer, rule.relation)?;
    let old = writer.old;
    let session = SessionSnapshot::without_path();
    let body = Analyzer::new(old, &session).stored_rule(rule, &table)?;
    let deparser = Deparser::stored(writer.new).analysed_under(old);

    writer.identify(ObjectKind::Rule, now.namespace, &rule.name)?;
    writer.stored.object.rule_of = writer.table_id(table.oid);
    writer.push(deparser.rule_definition(rule)?);

    let address = Address::new(PG_REWRITE, rule.oid);
    writer.depend(address, DependencyKind::Auto, [Address::relation(table.oid)]);
    let of_condition =
        body.condition.iter().flat_map(|condition| references::of_expression(&**old, condition, Some(table.oid)));
    let of_actions =
        body.actions.iter().flatten().flat_map(|action| references::of_query(&**old, action, Some(table.oid)));
    let used = std::collections::BTreeSet::from_iter(of_condition.chain(of_actions));
    writer.depend(address, DependencyKind::Normal, used);
    Ok(())
}
