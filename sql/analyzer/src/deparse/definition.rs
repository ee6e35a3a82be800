//! The definitions of views, rules, triggers and statistics objects. Their stored SQL is analysed, and then written.

use pg::{
    Result,
    ast::Node,
    catalog::{Rule, RuleEvent, Statistics, StoredSql, Trigger},
    tree::{Expr, NOTIFY_COLUMN, Query},
};

use super::{
    Deparser, Rows, Style,
    names::{identifier, literal, require_row},
    printer::{Casts, Output, Printer, STEP, malformed},
};
use crate::{Analyzer, ExpressionScope, Place};

/// The letters of `stxkind` that CREATE STATISTICS can ask for, with their names.
const STATISTICS_KINDS: [(u8, &str); 3] = [(b'd', "ndistinct"), (b'f', "dependencies"), (b'm', "mcv")];

impl Deparser<'_> {
    pub(super) fn analyzer(&self) -> Analyzer<'_> {
        super::stored_text_reader(self.old)
    }

    fn analyze_expression(
        &self,
        sql: &StoredSql,
        place: Place,
        rows: Rows<'_>,
        target: Option<(u32, i32)>,
    ) -> Result<Expr> {
        let table = match rows {
            Rows::Table(oid) | Rows::OldAndNew(oid) => Some(require_row(self.old.relation(oid), "relation", oid)?),
            Rows::None | Rows::Columns(_) => None,
        };
        let scope = match (&table, rows) {
            (Some(table), Rows::OldAndNew(_)) => ExpressionScope::OldAndNew(table),
            (Some(table), _) => ExpressionScope::Table(table),
            (None, _) => ExpressionScope::Empty,
        };
        self.analyzer().stored(sql, |analyzer| analyzer.standalone(sql.node()?, place, scope, target))
    }

    /// Analyses and writes a stored expression. `target` is the type and modifier that it is assigned to.
    pub fn stored_expression(
        &self,
        sql: &StoredSql,
        place: Place,
        rows: Rows<'_>,
        target: Option<(u32, i32)>,
    ) -> Result<String> {
        self.expression(&self.analyze_expression(sql, place, rows, target)?, rows)
    }

    /// Analyses and writes the CHECK condition of a domain over the type `base`.
    pub fn domain_check(&self, sql: &StoredSql, (ty, typmod): (u32, i32)) -> Result<String> {
        let scope =
            ExpressionScope::Domain { ty, typmod, collation: require_row(self.old.type_of(ty), "type", ty)?.collation };
        let condition = self
            .analyzer()
            .stored(sql, |analyzer| analyzer.standalone(sql.node()?, Place::DomainCheck, scope, None))?;
        self.expression(&condition, Rows::None)
    }

    /// Analyses the query of a view, and returns it with the view's column names. Returns `None` for another relation.
    fn analyze_view(&self, oid: u32) -> Result<Option<(Query, Vec<String>)>> {
        let Some(row) = self.old.relation(oid) else { return Ok(None) };
        let Some(view) = &row.view else { return Ok(None) };
        let Node::SelectStmt(select) = view.query.node()? else { return Err(malformed("a view without a query")) };
        let query = self.analyzer().stored(&view.query, |analyzer| analyzer.select(select))?;
        Ok(Some((query, row.columns.iter().map(|column| column.name.clone()).collect())))
    }

    /// Implements `pg_get_viewdef`. Returns `None` if there is no view with this oid.
    pub fn view_definition(&self, oid: u32) -> Result<Option<String>> {
        self.analyze_view(oid)?.map(|(query, columns)| Ok(self.view_query(&query, &columns)? + ";")).transpose()
    }

    /// Writes the condition of a policy, which is stored as the WHERE of the view with this oid.
    pub fn policy_condition(&self, view: u32) -> Result<String> {
        let (query, _) = require_row(self.analyze_view(view)?, "policy condition", view)?;
        let (table, condition) =
            query.relations.first().zip(query.filter.as_ref()).ok_or_else(|| malformed("a policy"))?;
        self.expression(condition, Rows::Table(table.oid))
    }

    /// Writes the condition of a rule or trigger, whose lines are indented like those of a query.
    fn row_condition(&self, condition: &Expr, root: &Query) -> Result<String> {
        let mut printer = Printer::new(self, root)?;
        printer.state.indent = STEP;
        printer.text(|printer| printer.expr(condition, Casts::Hidden))
    }

    /// Writes the beginning of CREATE RULE, up to the name of the relation.
    pub fn rule_head(&self, name: &str, event: &str, relation: u32) -> Result<String> {
        let gap = if self.is_indented { "\n    " } else { " " };
        Ok(format!("CREATE RULE {} AS{gap}ON {event} TO {}", identifier(name), self.subject_name(relation)?))
    }

    /// Writes CREATE RULE. Only a text for display ends with a semicolon.
    pub fn rule_definition(&self, rule: &Rule) -> Result<String> {
        let table = require_row(self.old.relation(rule.relation), "relation", rule.relation)?;
        let body = self.analyzer().stored_rule(rule, &table)?;
        let root = self.root_query(Rows::OldAndNew(rule.relation))?;
        let event = match rule.event {
            RuleEvent::Update => "UPDATE",
            RuleEvent::Insert => "INSERT",
            RuleEvent::Delete => "DELETE",
        };

        let mut text = self.rule_head(&rule.name, event, rule.relation)?;
        if let Some(condition) = &body.condition {
            // The subqueries of the condition avoid the names of the relations that the first action reads.
            let first = body.actions.first().and_then(Option::as_ref).filter(|_| !self.is_stored());
            let first = first.map(|action| {
                action
                    .relations
                    .get(1)
                    .and_then(|rows| rows.subquery.as_deref())
                    .filter(|_| action.modify.is_some())
                    .unwrap_or(action)
            });
            let relations =
                root.relations.iter().chain(first.iter().flat_map(|action| &action.relations)).cloned().collect();
            let condition = self.row_condition(condition, &Query { relations, ..Query::default() })?;
            text.extend([if self.is_indented { "\n   WHERE " } else { " WHERE " }, &condition]);
        }

        let mut printer = Printer::new(self, &root)?;
        let mut notifications = body.notifications.iter();
        printer.out = text;
        printer.splits_returning = self.is_stored();
        printer.push(if rule.is_instead { " DO INSTEAD " } else { " DO " });
        printer.push_if(body.actions.is_empty(), "NOTHING");

        let is_list = body.actions.len() > usize::from(!self.is_stored());
        printer.parenthesized_if(is_list, |printer| {
            body.actions.iter().try_for_each(|action| {
                match action {
                    Some(query) => printer.query(query, Output { names: &[], is_named: true })?,
                    None => {
                        if let Some((channel, payload)) = notifications.next() {
                            printer.notify(channel, payload);
                        }
                    }
                }
                printer.push_if(is_list, if self.is_indented { ";\n" } else { "; " });
                Ok(())
            })
        })?;
        printer.push_if(!self.is_stored(), ";");
        Ok(printer.out)
    }

    /// Returns the present names of columns of a table, which are given by their names at analysis.
    fn renamed_columns(&self, table: u32, names: &[String]) -> Result<Vec<String>> {
        let row = require_row(self.old.relation(table), "relation", table)?;
        let slots = self.table_columns(table)?;
        let renamed = |name: &String| {
            let position = row.columns.iter().position(|column| column.name == *name);
            identifier(
                slots
                    .iter()
                    .find(|slot| position.is_some() && slot.position == position)
                    .map_or(name, |slot| &slot.name),
            )
        };
        Ok(names.iter().map(renamed).collect())
    }

    /// Writes the WHEN condition of a trigger, if it has one.
    pub fn trigger_condition(&self, trigger: &Trigger) -> Result<Option<String>> {
        let (Some(sql), rows) = (&trigger.condition, Rows::OldAndNew(trigger.relation)) else { return Ok(None) };
        self.row_condition(&self.analyze_expression(sql, Place::TriggerWhen, rows, None)?, &self.root_query(rows)?)
            .map(Some)
    }

    /// Writes CREATE TRIGGER.
    pub fn trigger_definition(&self, trigger: &Trigger) -> Result<String> {
        let columns = self.renamed_columns(trigger.relation, &trigger.columns)?.join(", ");
        let update = if columns.is_empty() { "UPDATE".to_owned() } else { format!("UPDATE OF {columns}") };
        let present = |words: &[(i16, &str)]| {
            Vec::from_iter(words.iter().filter(|(flag, _)| trigger.has(*flag)).map(|(_, word)| (*word).to_owned()))
        };
        let timing =
            present(&[(Trigger::BEFORE, "BEFORE"), (Trigger::INSTEAD, "INSTEAD OF"), (0, "AFTER")]).swap_remove(0);
        let events = present(&[
            (Trigger::INSERT, "INSERT"),
            (Trigger::DELETE, "DELETE"),
            (Trigger::UPDATE, &update),
            (Trigger::TRUNCATE, "TRUNCATE"),
        ]);

        let kind = if trigger.constraint.is_some() { "CONSTRAINT " } else { "" };
        let name = identifier(&trigger.name);
        let mut text = format!(
            "CREATE {kind}TRIGGER {name} {timing} {} ON {}",
            events.join(" OR "),
            self.subject_name(trigger.relation)?
        );
        if let Some(constraint) = trigger.constraint {
            if constraint.referenced != 0 {
                text.extend([" FROM ", &self.relation_name(constraint.referenced)?]);
            }
            text += if constraint.is_deferrable { " DEFERRABLE" } else { " NOT DEFERRABLE" };
            text += if constraint.is_deferred { " INITIALLY DEFERRED" } else { " INITIALLY IMMEDIATE" };
        }

        let tables = [("OLD", &trigger.old_table), ("NEW", &trigger.new_table)].into_iter();
        let tables = String::from_iter(
            tables.filter_map(|(rows, name)| Some(format!(" {rows} TABLE AS {}", identifier(name.as_ref()?)))),
        );
        text.extend([if tables.is_empty() { "" } else { " REFERENCING" }, &tables]);
        text += if trigger.has(Trigger::ROW) { " FOR EACH ROW" } else { " FOR EACH STATEMENT" };
        text.extend(self.trigger_condition(trigger)?.map(|condition| format!(" WHEN ({condition})")));

        let function = if self.is_stored() {
            self.qualified_function_name(trigger.function)
        } else {
            self.function_name(trigger.function)
        };
        let arguments = Vec::from_iter(trigger.arguments.iter().map(|argument| literal(argument)));
        Ok(format!("{text} EXECUTE FUNCTION {}({})", function?, arguments.join(", ")))
    }

    /// Writes the columns and the expressions of a statistics object, as CREATE STATISTICS lists them.
    pub fn statistics_keys(&self, statistics: &Statistics) -> Result<String> {
        let style = if self.is_stored() { Style::Stored } else { Style::Pretty };
        let pretty = Deparser { style, ..self.clone().on_one_line() };
        let rows = Rows::Table(statistics.relation);
        let mut keys = self.renamed_columns(statistics.relation, &statistics.columns)?;
        for sql in &statistics.expressions {
            keys.push(pretty.key(&self.analyze_expression(sql, Place::StatisticsExpression, rows, None)?, rows)?);
        }
        Ok(keys.join(", "))
    }

    /// Writes CREATE STATISTICS. It lists the kinds only if some are left out.
    pub fn statistics_definition(&self, statistics: &Statistics) -> Result<String> {
        let kinds = Vec::from_iter(
            STATISTICS_KINDS.iter().filter(|(letter, _)| statistics.kinds.contains(letter)).map(|(_, name)| *name),
        );
        let is_listed =
            kinds.len() < STATISTICS_KINDS.len() && statistics.columns.len() + statistics.expressions.len() > 1;
        let kinds = if is_listed { format!(" ({})", kinds.join(", ")) } else { String::new() };
        let name = self.qualified_name(statistics.namespace, &statistics.name)?;
        let keys = self.statistics_keys(statistics)?;
        Ok(format!("CREATE STATISTICS {name}{kinds} ON {keys} FROM {}", self.relation_name(statistics.relation)?))
    }
}

impl Printer<'_> {
    /// Writes NOTIFY as the action of a rule. Its stored form is a marked SELECT.
    fn notify(&mut self, channel: &str, payload: &str) {
        if self.names.is_stored() {
            let channel = literal(channel);
            let payload = literal(payload);
            let marker = identifier(NOTIFY_COLUMN);
            return self.push(&format!("SELECT pg_catalog.pg_notify({channel}, {payload}) AS {marker}"));
        }
        self.clause("NOTIFY ", 1);
        self.name("", channel);
        self.push_if(!payload.is_empty(), &format!(", {}", literal(payload)));
    }
}
