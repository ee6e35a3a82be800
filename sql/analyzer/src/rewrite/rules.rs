//! Rules on INSERT, UPDATE and DELETE (manual, 39.4), and the order of the steps that redirect a write.
//!
//! An action gets the relations and the WHERE of the statement that fires it. OLD becomes that statement's target, and
//! each column of NEW becomes the value that is assigned to it.

use std::sync::Arc;

use pg::{
    Error, Result, SqlState, Value,
    catalog::{Key, PG_REWRITE, PG_TRIGGER, Relation as Table, RelationKind, Rule, RuleEvent, StoredSql},
    oid, pg_bail,
    tree::{
        self, BoolTest, Expr, ExprKind, FromItem, NOTIFY_COLUMN, Permissions, Query, Relation, SubLinkKind, Target,
        Var, WriteKind,
    },
};

use super::{
    add_filter,
    columns::{Row, each_query_var, each_var, move_references, query_reads, reads},
    defaults::clear_defaults,
    modify_of, note_privileges,
    privileges::note_subqueries,
    rule_body::{NEW, OLD, RuleBody, inserted_query, set_operation_error},
    views::recursion_error,
};
use crate::{Analyzer, write::column_var};

/// `pg_proc.oid` of `pg_notify`.
const PG_NOTIFY: u32 = 3036;

/// Where one of the statements to run comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Client,
    InsteadRule,
    ConditionalRule,
    AlsoRule,
}

/// One of the statements that run for a statement.
pub(crate) struct Product {
    pub query: Query,
    pub origin: Origin,
}

/// What the steps so far have established about a statement.
#[derive(Clone, Default)]
struct RewriteState {
    /// The relations and events whose rules have led to the statement.
    active: Vec<(u32, WriteKind)>,
    /// The names of the writing WITH queries that have been rewritten.
    rewritten: Vec<String>,
    /// Whether the statement has passed through a view with a cascaded check option.
    is_cascaded: bool,
}

/// The effects of the rules that a statement fires.
#[derive(Default)]
struct Firing {
    products: Vec<Product>,
    /// For each conditional INSTEAD rule, the condition of the rows that it leaves to the statement.
    remaining: Vec<Expr>,
    has_returning: bool,
}

fn unsupported_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
}

impl Product {
    fn is_notify(&self) -> bool {
        self.query.modify.is_none() && self.query.targets.first().is_some_and(|only| only.name == NOTIFY_COLUMN)
    }

    /// Unless `products` are one write, names the kind of rules that has made them.
    pub(crate) fn kind_of_rules(products: &[Product]) -> Option<&'static str> {
        let of_rule = |product: &Product| match product.origin {
            Origin::ConditionalRule => Some("conditional DO INSTEAD"),
            Origin::AlsoRule => Some("DO ALSO"),
            Origin::Client | Origin::InsteadRule => None,
        };
        match products {
            [] => Some("DO INSTEAD NOTHING"),
            [only] => only.is_notify().then_some("DO INSTEAD NOTIFY"),
            _ => products.iter().find_map(of_rule).or(Some("multi-statement DO INSTEAD")),
        }
    }
}

/// Gives a write with RETURNING the relations for its old and new row, even if their names are taken.
fn add_returned_rows(query: &mut Query) {
    let Some(modify) = query.modify.as_deref_mut().filter(|_| !query.targets.is_empty()) else { return };
    for row in [&mut modify.old_row, &mut modify.new_row].into_iter().filter(|row| row.is_none()) {
        *row = Some(query.relations.len());
        query.relations.push(Relation { permissions: Permissions::default(), ..query.relations[0].clone() });
    }
}

/// Replaces a reference to OLD or NEW. `target` is the position of the firing statement's target.
fn replace_rule_row(reference: &mut Expr, var: Var, depth: usize, (target, new): (usize, &Row)) {
    if var.relation == NEW {
        new.replace(reference, var.attnum, depth);
    } else {
        reference.kind = ExprKind::Var(Var { relation: target, attnum: var.attnum, levels_up: depth });
    }
}

/// Makes an action return what the firing statement asks for. The action's own list has one value for each column of
/// that statement's target, whose other relations the action has from the position `offset` on, if it has them.
fn redirect_returning(action: &mut Query, firing: &Query, offset: Option<usize>) -> Result<()> {
    let (Some(modify), Some(original)) = (action.modify.as_deref(), firing.modify.as_deref()) else { return Ok(()) };
    let values = Vec::from_iter(action.targets.iter().map(|target| target.expr.clone()));
    let pairs = [(Some(0), Some(0)), (original.old_row, modify.old_row), (original.new_row, modify.new_row)];
    let rows = pairs.map(|(from, to)| (from, Row::over(&values, to.unwrap_or(0), to != Some(0))));

    let mut is_lost = false;
    action.targets.clone_from(&firing.targets);
    for target in &mut action.targets {
        each_var(&mut target.expr, 0, &mut |reference, var, depth| {
            let row = rows.iter().find(|(from, _)| *from == Some(var.relation));
            match (row, offset) {
                (Some((_, row)), _) => row.replace(reference, var.attnum, depth),
                (None, Some(offset)) => reference.kind = ExprKind::Var(Var { relation: var.relation + offset, ..var }),
                (None, None) => is_lost = true,
            }
        });
    }

    if is_lost {
        return Err(unsupported_error("RETURNING cannot read other tables through an INSERT … SELECT rule"));
    }
    Ok(())
}

/// Moves the WITH queries of the firing statement to an action.
fn move_ctes(action: &mut Query, firing: &mut Query, is_nested: bool) -> Result<()> {
    if let Some(cte) = firing.ctes.iter().find(|cte| action.ctes.iter().any(|other| other.name == cte.name)) {
        let name = &cte.name;
        return Err(unsupported_error(format!(
            "WITH query name \"{name}\" appears in both a rule action and the query being rewritten"
        )));
    }
    if is_nested && firing.ctes.iter().any(|cte| cte.write.is_some()) {
        return Err(unsupported_error(
            "INSERT ... SELECT rule actions are not supported for queries having data-modifying statements in WITH",
        ));
    }

    action.ctes.append(&mut firing.ctes);
    action.recursive |= firing.recursive;
    Ok(())
}

impl Analyzer<'_> {
    /// Applies defaults, rules and updatable views to a statement whose privileges have been noted.
    pub(crate) fn apply_rules(&mut self, query: Query) -> Result<Vec<Product>> {
        self.rewrite_product(Product { query, origin: Origin::Client }, RewriteState::default())
    }

    fn rewrite_product(&mut self, mut product: Product, mut state: RewriteState) -> Result<Vec<Product>> {
        for cte in product.query.ctes.iter_mut().filter(|cte| cte.write.is_some()) {
            if state.rewritten.contains(&cte.name) {
                continue;
            }

            let write = Product { query: std::mem::take(&mut cte.query), origin: Origin::Client };
            let mut products =
                self.rewrite_product(write, RewriteState { active: state.active.clone(), ..RewriteState::default() })?;
            let kind = Product::kind_of_rules(&products);
            let Some(only) = products.pop().filter(|_| kind.is_none()) else {
                let kind = kind.unwrap_or_default();
                return Err(unsupported_error(format!(
                    "{kind} rules are not supported for data-modifying statements in WITH"
                )));
            };
            if only.query.modify.is_none() {
                return Err(unsupported_error(
                    "DO INSTEAD SELECT rules are not supported for data-modifying statements in WITH",
                ));
            }

            *cte.query = only.query;
            state.rewritten.push(cte.name.clone());
        }

        if product.query.modify.is_none() {
            return Ok(vec![product]);
        }
        let has_ctes = !product.query.ctes.is_empty();
        let products = self.nested(|analyzer| analyzer.rewrite_write(product, state))?;
        if has_ctes && products.iter().filter(|product| !product.is_notify()).count() > 1 {
            return Err(unsupported_error(
                "WITH cannot be used in a query that is rewritten by rules into multiple queries",
            ));
        }
        Ok(products)
    }

    fn rewrite_write(
        &mut self,
        Product { mut query, origin }: Product,
        mut state: RewriteState,
    ) -> Result<Vec<Product>> {
        let table = self.relation_by_oid(query.relations[0].oid)?;
        for class in [PG_REWRITE, PG_TRIGGER] {
            self.catalog.check_definitions(Key::Relation(class, table.oid))?;
        }
        self.prepare_write(&mut query, &table)?;

        let modify = modify_of(&mut query)?;
        let kind = modify.kind;
        let has_conflict = modify.on_conflict.is_some();
        let (rules, has_update_rule) = self.matching_rules(&table, kind)?;
        let is_replaced = rules.iter().any(|rule| rule.is_instead && rule.condition.is_none());
        let is_redirected = !is_replaced && self.lacks_triggers(&table, modify);
        self.complete_assignments(&mut query, &table, is_redirected)?;

        let mut firing = Firing::default();
        for rule in &rules {
            self.fire_rule(rule, &query, &table, &mut firing)?;
        }
        let has_actions = !firing.products.is_empty();

        let mut is_cascaded = false;
        if is_redirected && !firing.remaining.is_empty() {
            let reason = "Views with conditional DO INSTEAD rules are not automatically updatable.";
            return Err(self.not_updatable_error(&table, modify_of(&mut query)?, reason));
        } else if is_redirected {
            is_cascaded = self.redirect_write(&mut query, &table, state.is_cascaded)?;
        }

        if (has_actions || is_redirected) && state.active.contains(&(table.oid, kind)) {
            return Err(recursion_error(&table));
        }
        state.active.push((table.oid, kind));

        let mut products = Vec::new();
        for action in firing.products {
            products.extend(self.rewrite_product(action, RewriteState { is_cascaded: false, ..state.clone() })?);
        }

        if (is_replaced || !firing.remaining.is_empty()) && !query.targets.is_empty() && !firing.has_returning {
            let event = kind.name();
            return Err(unsupported_error(format!("cannot perform {event} RETURNING on relation \"{}\"", table.name))
                .with_hint(format!("You need an unconditional ON {event} DO INSTEAD rule with a RETURNING clause.")));
        }
        if has_conflict && (has_actions || has_update_rule) && !is_redirected {
            let message = "INSERT with ON CONFLICT clause cannot be used with table that has INSERT or UPDATE rules";
            return Err(unsupported_error(message));
        }

        for condition in firing.remaining {
            add_filter(&mut query, Some(condition));
        }
        let original = match (!is_replaced).then_some(Product { query, origin }) {
            Some(original) if is_redirected => self.rewrite_product(original, RewriteState { is_cascaded, ..state })?,
            original => Vec::from_iter(original),
        };
        // The actions see the rows that INSERT has added, and those that UPDATE or DELETE is about to change.
        let at = if kind == WriteKind::Insert { 0 } else { products.len() };
        products.splice(at..at, original);
        Ok(products)
    }

    /// Does what must precede rules: replaces CURRENT OF, and notes the columns that ON CONSTRAINT reads.
    fn prepare_write(&self, query: &mut Query, table: &Table) -> Result<()> {
        if table.kind == RelationKind::Sequence {
            pg_bail!(WRONG_OBJECT_TYPE, "cannot change sequence \"{}\"", table.name);
        }

        add_returned_rows(query);
        if let Some(filter) = &mut query.filter
            && let ExprKind::CurrentOf(cursor) = &mut filter.kind
        {
            if table.view.is_some() {
                return Err(unsupported_error("WHERE CURRENT OF on a view is not implemented"));
            }
            *filter = pg::current_of::condition(std::mem::take(&mut cursor.args), table.oid, query.relations[0].only);
        }

        if let Some((name, _)) =
            modify_of(query)?.on_conflict.as_ref().and_then(|conflict| conflict.constraint.as_ref())
            && let Some(index) = table.indexes.iter().find(|index| index.name == *name)
        {
            let needed = &mut query.relations[0].permissions;
            needed.required |= Permissions::SELECT;
            needed.selected.extend(index.keys.iter().map(|key| key.column));
        }
        Ok(())
    }

    /// Returns the rules that a write fires, by name, and whether the table has a rule on UPDATE.
    fn matching_rules(&self, table: &Table, kind: WriteKind) -> Result<(Vec<Arc<Rule>>, bool)> {
        let mut rules = self.rules_of(table.oid);
        let has_update_rule = rules.iter().any(|rule| rule.event == RuleEvent::Update);
        rules.retain(|rule| matches!(rule.enabled, b'O' | b'A'));
        if kind == WriteKind::Merge && !rules.is_empty() {
            return Err(unsupported_error(format!("cannot execute MERGE on relation \"{}\"", table.name))
                .with_detail("MERGE is not supported for relations with rules."));
        }

        let event = match kind {
            WriteKind::Insert => RuleEvent::Insert,
            WriteKind::Update => RuleEvent::Update,
            WriteKind::Delete | WriteKind::Merge => RuleEvent::Delete,
        };
        rules.retain(|rule| rule.event == event);
        if let Some(only) = rules.iter().find(|rule| Some(rule.oid) == self.only_rule) {
            rules = vec![Arc::clone(only)];
        }
        rules.sort_by(|one, other| one.name.cmp(&other.name));
        Ok((rules, has_update_rule))
    }

    /// Analyses a stored rule. Its relations are checked as the owner of its table.
    pub(crate) fn stored_rule(&mut self, rule: &Rule, table: &Table) -> Result<RuleBody> {
        let Some(sql) = rule.actions.first().or(rule.condition.as_ref()) else { return Ok(RuleBody::default()) };
        let condition = rule.condition.as_ref().map(StoredSql::node).transpose()?;
        let actions = rule.actions.iter().map(StoredSql::node).collect::<Result<Vec<_>>>()?;
        let mut body = self.apart(sql, |analyzer, _| analyzer.rule_parts(table, rule.event, condition, &actions))?;
        body.condition.iter_mut().for_each(|condition| note_subqueries(condition, Some(table.oid)));
        body.actions.iter_mut().flatten().for_each(|action| note_privileges(action, Some(table.oid)));
        Ok(body)
    }

    fn fire_rule(&mut self, rule: &Rule, query: &Query, table: &Arc<Table>, firing: &mut Firing) -> Result<()> {
        let RuleBody { condition, actions, notifications } = self.stored_rule(rule, table)?;
        let origin = match (rule.is_instead, &condition) {
            (false, _) => Origin::AlsoRule,
            (true, None) => Origin::InsteadRule,
            (true, Some(_)) => Origin::ConditionalRule,
        };

        if let Some(mut condition) = condition.clone().filter(|_| rule.is_instead) {
            let new = self.new_row(query, 0, table)?;
            check_multiple_assignments(&new, [(&condition, 0)])?;
            each_var(&mut condition, 0, &mut |reference, var, depth| {
                replace_rule_row(reference, var, depth, (0, &new))
            });
            let is_not_true = ExprKind::BooleanTest(Box::new(condition), BoolTest::IsNotTrue);
            firing.remaining.push(Expr::new(is_not_true, oid::BOOL));
        }

        let mut notifications = notifications.into_iter();
        for action in actions {
            let Some(mut action) = action else {
                let texts = notifications.next().map(<[String; 2]>::from).into_iter().flatten();
                let args = texts.map(|text| Expr::constant(Value::text(&text), oid::TEXT, -1, None)).collect();
                let call =
                    Target { name: NOTIFY_COLUMN.into(), ..tree::target(Expr::call(PG_NOTIFY, args, oid::VOID)) };
                firing.products.push(Product { query: Query { targets: vec![call], ..Query::default() }, origin });
                continue;
            };

            add_returned_rows(&mut action);
            let offset = self.join_action(&mut action, condition.as_ref(), query, table)?;
            if action.modify.is_some() && query.targets.is_empty() {
                action.targets.clear();
            } else if action.modify.is_some() && !action.targets.is_empty() {
                if std::mem::replace(&mut firing.has_returning, true) {
                    return Err(unsupported_error("cannot have RETURNING lists in multiple rules"));
                }
                redirect_returning(&mut action, query, offset)?;
            }
            firing.products.push(Product { query: action, origin });
        }
        Ok(())
    }

    /// Makes an action run once for each row of the `firing` statement that meets the rule's `condition`. Returns the
    /// position of that statement's relations in the action, or `None` if they went to the query of an INSERT.
    fn join_action(
        &mut self,
        action: &mut Query,
        condition: Option<&Expr>,
        firing: &Query,
        table: &Arc<Table>,
    ) -> Result<Option<usize>> {
        let Some(rows) = inserted_query(action) else {
            return self.join_firing_rows((action, 1), condition, firing, table).map(Some);
        };
        self.join_firing_rows((rows, 2), condition, firing, table).map(|_| None)
    }

    /// Joins the rows of `firing` to a query for which OLD and NEW are `outer` levels out.
    fn join_firing_rows(
        &mut self,
        (query, outer): (&mut Query, usize),
        condition: Option<&Expr>,
        firing: &Query,
        table: &Arc<Table>,
    ) -> Result<usize> {
        let target = query.relations.len();
        let mut firing = firing.clone();
        clear_defaults(&mut firing);
        move_references(&mut firing, &|at| at + target);
        let new = self.new_row(&firing, target, table)?;

        let kind = modify_of(&mut firing)?.kind;
        let uses = |row| query_reads(query, outer, row) || condition.is_some_and(|condition| reads(condition, 0, row));
        let needs_target = uses(OLD)
            || (kind == WriteKind::Update && uses(NEW))
            || firing.filter.as_ref().is_some_and(|filter| reads(filter, 0, target));
        firing.from.retain(|item| needs_target || *item != FromItem::Relation(target));
        if query.set_op.is_some() && (!firing.from.is_empty() || firing.filter.is_some()) {
            return Err(set_operation_error());
        }

        check_multiple_assignments(&new, query.all_exprs(outer).into_iter().chain(condition.map(|expr| (expr, 0))))?;
        let mut replace = |reference: &mut Expr, var, depth| replace_rule_row(reference, var, depth, (target, &new));
        each_query_var(query, outer, &mut replace);
        let mut condition = condition.cloned();
        if let Some(condition) = &mut condition {
            each_var(condition, 0, &mut replace);
        }

        for relation in query.relations.iter_mut().filter(|relation| relation.oid == 0 && relation.cte.is_none()) {
            relation.lateral |= relation.subquery.as_deref().is_none_or(tree::reads_outer);
        }

        move_ctes(query, &mut firing, outer > 1)?;
        query.relations.append(&mut firing.relations);
        query.from.splice(0..0, firing.from);
        add_filter(query, condition);
        add_filter(query, firing.filter);
        Ok(target)
    }

    /// Returns the row NEW of a write whose target is the relation at the position `target`.
    fn new_row(&mut self, query: &Query, target: usize, table: &Arc<Table>) -> Result<Row> {
        let Some(modify) = query.modify.as_deref() else { return Err(Error::internal("a query has fired a rule")) };
        let base = (modify.kind != WriteKind::Insert).then_some(target);
        let mut row = Row { values: Vec::new(), base, is_optional: false };
        for (number, column) in (1..).zip(&table.columns) {
            row.values.push(match (modify.assignments.iter().find(|item| item.column == number), base) {
                (Some(item), _) => item.value.clone(),
                (None, Some(target)) => column_var(target, number, column),
                (None, None) => self.column_null(column)?,
            });
        }

        for (at, column) in table.columns.iter().enumerate() {
            let Some(mut value) = self.generation(table, column)? else { continue };
            each_var(&mut value, 0, &mut |reference, var, depth| match (var.attnum, base) {
                // The only system column that a generated column may read is `tableoid`.
                (..0, None) => reference.kind = ExprKind::Const(Value::Oid(table.oid)),
                _ => row.replace(reference, var.attnum, depth),
            });
            row.values[at] = value;
        }
        Ok(row)
    }
}

/// Fails with 0A000 if a rule reads a column of NEW that `SET (a, b) = (SELECT …)` assigns. Each expression comes with
/// the number of levels between it and NEW.
fn check_multiple_assignments<'e>(new: &Row, exprs: impl IntoIterator<Item = (&'e Expr, usize)>) -> Result<()> {
    let is_multiple =
        |part: &Expr| matches!(&part.kind, ExprKind::SubLink(link) if matches!(link.kind, SubLinkKind::Multi { .. }));
    let assigned = (1..).zip(&new.values).filter(|(_, value)| value.find_local(&is_multiple).is_some());
    let assigned = Vec::from_iter(assigned.flat_map(|(number, _)| [0, number]));

    let mut is_assigned = |part: &Expr, depth| {
        part.as_var().filter(|var| (var.relation, var.levels_up) == (NEW, depth) && assigned.contains(&var.attnum))
    };
    match exprs.into_iter().find_map(|(expr, outer)| expr.find(outer, &mut is_assigned)) {
        None => Ok(()),
        Some(_) => Err(unsupported_error(
            "NEW variables in ON UPDATE rules cannot reference columns that are part of a multiple assignment in the \
             subject UPDATE command",
        )),
    }
}
