//! The statements about rules that the rupg library lacks or checks incompletely: ALTER RULE, COMMENT ON RULE, and
//! RETURNING in CREATE RULE.

use rupg_analyze::Query;
use rupg_catalog::{
    DepKind, NewRule, ObjRef, PG_REWRITE, RelKind, Relation, Rule, TRIGGER_DELETE, TRIGGER_INSERT, TRIGGER_INSTEAD,
    TRIGGER_UPDATE, Target,
};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{CmdType, Node, ObjectType, RangeVar, RuleStmt};

use crate::{
    AnalyzerCatalog, SessionSnapshot,
    catalog::types,
    compat::{rules::rule_returning, source::scope::strings, views::view_writes::with_writable_views},
    oids::{VIEWS, object_of},
    parse::{parsed::not_yet, tokens::Tokens},
    runtime::Runtime,
};

/// The name of the rule that holds a view's query.
const VIEW_RULE: &str = "_RETURN";

fn invalid_definition_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

fn name_parts(name: &RangeVar) -> Vec<&str> {
    name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()).collect()
}

/// Fails with 0A000 for RETURNING in a rule that cannot have it. The one allowed clause is no longer in `rule`.
fn check_returning_allowed(rule: &RuleStmt) -> Result<()> {
    let mut actions = rule.actions.clone();
    let count = actions
        .iter_mut()
        .flatten()
        .filter_map(rule_returning::WriteParts::from_node)
        .filter(|write| write.returning.is_some())
        .count();
    let message = match count {
        0 => return Ok(()),
        _ if rule.whereClause.is_some() => "RETURNING lists are not supported in conditional rules",
        _ if !rule.instead => "RETURNING lists are not supported in non-INSTEAD rules",
        1 => return Err(not_yet("RETURNING WITH in a rule's action, or RETURNING * there with FROM or USING")),
        _ => "cannot have multiple RETURNING lists in a rule",
    };
    Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message))
}

/// Fails with 42P17 unless the RETURNING `list` of a rule has an entry of the right type for each column of `relation`.
fn check_returning_list(list: &Query, relation: &Relation, runtime: &Runtime<'_>) -> Result<()> {
    let mut columns = relation.columns.iter().filter(|column| !column.dropped);
    for (number, entry) in (1..).zip(list.targets.iter().filter(|target| !target.junk).map(|target| &target.expr)) {
        let column = columns.next().ok_or_else(|| invalid_definition_error("RETURNING list has too many entries"))?;
        let (property, modifiers) = match entry.ty == column.ty {
            false => ("type", [-1, -1]),
            true if entry.typmod == column.typmod || entry.typmod.min(column.typmod) < 0 => continue,
            true => ("size", [entry.typmod, column.typmod]),
        };
        let type_name = |type_oid: u32, modifier: i32| match modifier {
            -1 => types::shown(type_oid),
            _ => types::format_with_typmod(type_oid, modifier, runtime),
        };
        let (actual, expected) = (type_name(entry.ty, modifiers[0]), type_name(column.ty, modifiers[1]));
        return Err(invalid_definition_error(format!(
            "RETURNING list's entry {number} has different {property} from column \"{}\"",
            column.name
        ))
        .with_detail(format!("RETURNING list entry has type {actual}, but column has type {expected}.")));
    }
    columns.next().map_or(Ok(()), |_| Err(invalid_definition_error("RETURNING list has too few entries")))
}

impl AnalyzerCatalog {
    /// Returns the relation with this possibly qualified name. Fails with 42P01 if there is none.
    fn resolve_rule_relation(&self, name: &[&str], session_snapshot: &SessionSnapshot) -> Result<Relation> {
        let oid = rupg_analyze::relation_by_names(&Runtime::for_analysis(session_snapshot, self), name)?;
        let message = || format!("relation \"{}\" does not exist", name.join("."));
        let found = oid.and_then(|oid| self.catalog().relation(oid)).cloned();
        found.ok_or_else(|| Error::new(SqlState::UNDEFINED_TABLE, message()))
    }

    /// Returns the rule on INSERT, UPDATE or DELETE with this name. Fails with 42704 if there is none.
    fn find_rule(&self, relation: &Relation, name: &str) -> Result<Rule> {
        let message = || format!("rule \"{name}\" for relation \"{}\" does not exist", relation.name);
        let found = self.catalog().rule_by_name(relation.oid, name).filter(|rule| rule.event != VIEWS).cloned();
        found.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, message()))
    }

    /// Runs ALTER RULE or COMMENT ON RULE, and returns true. For CREATE RULE, makes the checks that precede analysis.
    pub(in crate::analyze) fn run_rule_statement(
        &mut self,
        statement: &Node,
        session_snapshot: &SessionSnapshot,
    ) -> Result<bool> {
        match statement {
            Node::RenameStmt(rename) if rename.renameType == ObjectType::OBJECT_RULE => {
                let relation = self.resolve_rule_relation(
                    &rename.relation.as_deref().map(name_parts).unwrap_or_default(),
                    session_snapshot,
                )?;
                let (old, new) = (rename.subname.as_deref(), rename.newname.as_deref());
                self.rename_rule(&relation, old.unwrap_or_default(), new.unwrap_or_default()).map(|()| true)
            }
            Node::CommentStmt(comment) if comment.objtype == ObjectType::OBJECT_RULE => {
                let Some(Node::List(object)) = &comment.object else { return Ok(false) };
                let mut names = Vec::from_iter(strings(object));
                let name = names.pop().unwrap_or_default();
                let relation = self.resolve_rule_relation(&names, session_snapshot)?;
                if name == VIEW_RULE && relation.view.is_some() {
                    return Err(not_yet("COMMENT ON the rule _RETURN of a view"));
                }
                let rule = ObjRef::new(PG_REWRITE, self.find_rule(&relation, name)?.oid);
                let text = comment.comment.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
                self.catalog_mut().set_description(rule, text);
                Ok(true)
            }
            Node::RuleStmt(rule) if rule.event == CmdType::CMD_SELECT => {
                match self.resolve_rule_relation(
                    &rule.relation.as_deref().map(name_parts).unwrap_or_default(),
                    session_snapshot,
                ) {
                    Ok(table) if table.kind == RelKind::MatView && table.view.is_none() => {
                        Err(not_yet("a rule ON SELECT of a materialized view"))
                    }
                    _ => Ok(false),
                }
            }
            Node::RuleStmt(rule) => check_returning_allowed(rule).map(|()| false),
            _ => Ok(false),
        }
    }

    fn rename_rule(&mut self, relation: &Relation, old: &str, new: &str) -> Result<()> {
        let is_view = relation.view.is_some();
        if is_view && old == VIEW_RULE {
            return Err(invalid_definition_error("renaming an ON SELECT rule is not allowed"));
        }
        let Rule { oid, event, instead, qualified, text, path, .. } = self.find_rule(relation, old)?;
        if (is_view && new == VIEW_RULE) || self.catalog().rule_by_name(relation.oid, new).is_some() {
            let message = format!("rule \"{new}\" for relation \"{}\" already exists", relation.name);
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        } else if new == VIEW_RULE {
            return Err(invalid_definition_error(format!(
                "non-view rule for \"{}\" must not be named \"{VIEW_RULE}\"",
                relation.name
            )));
        }
        let (object, catalog) = (ObjRef::new(PG_REWRITE, oid), self.catalog_mut());
        let dependencies = catalog.depends().iter().filter(|row| row.object == object && row.kind == DepKind::Normal);
        let used = Vec::from_iter(dependencies.map(|row| row.referenced));
        let (comment, next_oid) = (catalog.description(object).map(str::to_owned), catalog.next_oid());
        catalog.remove(&[Target { object, flags: 0, dependee: None }])?;
        catalog.set_next_oid(oid);
        let renamed = NewRule { name: new.to_owned(), relation: relation.oid, event, instead, qualified, text, path };
        catalog.create_rule(renamed, false, &used, &[])?;
        catalog.set_description(object, comment);
        catalog.set_next_oid(next_oid);
        Ok(())
    }

    /// Compares the RETURNING list of the rule that is object `id` with the columns of its relation. Fails with 42P17.
    pub(in crate::analyze) fn check_rule_returning(&self, id: u32, session_snapshot: &SessionSnapshot) -> Result<()> {
        let Some(rule) = self.catalog().rules().find(|rule| object_of(rule.oid) == Some(id)) else { return Ok(()) };
        let tokens = Tokens::new(&rule.text);
        let mut actions = rule_returning::action_ranges(&tokens, 0).into_iter();
        let Some(at) = actions.position(|action| rule_returning::is_returning_marker(&tokens, action)) else {
            return Ok(());
        };
        let mut names = self.clone();
        names.set_catalog(with_writable_views(self.catalog())?);
        let runtime = Runtime::for_analysis(session_snapshot, &names);
        let tree = rupg_analyze::rule_tree(&runtime, rule.oid)?.unwrap_or_default();
        let Some((list, relation)) = tree.actions.get(at).zip(self.catalog().relation(rule.relation)) else {
            return Ok(());
        };
        check_returning_list(list, relation, &runtime)
    }

    /// Adds an unconditional INSTEAD rule for each event of each INSTEAD OF trigger. `pg_relation_is_updatable` of the
    /// rupg library knows only rules.
    pub fn add_rules_for_instead_triggers(&mut self) -> Result<()> {
        let triggers = self.catalog().triggers().filter(|trigger| trigger.kind & TRIGGER_INSTEAD != 0);
        for (relation, kind) in Vec::from_iter(triggers.map(|trigger| (trigger.relation, trigger.kind))) {
            let events = [(TRIGGER_UPDATE, b'2'), (TRIGGER_INSERT, b'3'), (TRIGGER_DELETE, b'4')];
            for (_, event) in events.into_iter().filter(|(bit, _)| kind & *bit != 0) {
                let (name, text, path) = (format!("*trigger {event}*"), String::new(), Vec::new());
                let rule = NewRule { name, relation, event, instead: true, qualified: false, text, path };
                self.catalog_mut().create_rule(rule, true, &[], &[])?;
            }
        }
        Ok(())
    }
}
