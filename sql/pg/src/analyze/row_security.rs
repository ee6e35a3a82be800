//! Row security (manual, 5.8): adds the policies to an analysed statement.
//!
//! ```text
//!   FROM t     →     FROM t JOIN gate ON policies
//! ```
//!
//! The `gate` ([`SecurityGate`]) is a dummy relation that only marks the policy conditions. The planner evaluates them
//! before any condition that is not leakproof, so such a condition never sees a hidden row.
//!
//! The policy checks on written rows ([`RowCheck`]) are attached to the statement as unreferenced WITH queries. That
//! way, every pass over the statement also visits the tables that these checks read.

use std::ops::Range;

use rupg_analyze::{
    BoolOp, Column, Cte, Expr, ExprKind, FromItem, Join, JoinKind, Params, PermInfo, Query, Relation, Target, Write,
    WriteKind,
};
use rupg_common::{Error, Result, SqlState};
use rupg_types::{Value, oid::BOOL};

use crate::{
    AnalyzerCatalog,
    analyze::{privileges, privileges::StatementOrigin},
    catalog::authority::{Authority, Policy},
    oids::{INFORMATION_SCHEMA_NAME, id_of, object_of, oid_of_relation},
    parse::{
        parsed::{parse, qualified_name},
        walk::clauses_mut,
    },
    query::statement::RowCheck,
    runtime::Runtime,
    tree,
    tree::SecurityGate,
};

/// An SQL command that a policy can apply to: its code in `pg_policy.polcmd`, and its privilege bit.
#[derive(Clone, Copy)]
struct PolicyCommand(u8, u32);

const INSERT: PolicyCommand = PolicyCommand(b'a', 1);
const SELECT: PolicyCommand = PolicyCommand(b'r', 2);
const UPDATE: PolicyCommand = PolicyCommand(b'w', 4);
const DELETE: PolicyCommand = PolicyCommand(b'd', 8);

/// Selects one of the two conditions of a policy.
#[derive(Clone, Copy, PartialEq)]
enum PolicyClause {
    Using,
    /// WITH CHECK, or USING where the policy has no WITH CHECK.
    Check,
}

/// Conditions that must all be true. The condition of a restrictive policy comes with the policy's name.
type Conditions = Vec<(Option<String>, Expr)>;

/// Where a query's rows come from, which decides the row security policies that apply to its relations.
#[derive(Clone, Copy)]
enum RowSource<'a> {
    /// The query only reads its relations.
    Read,
    /// The query belongs to this UPDATE, DELETE or MERGE. Its first relation is the target table, and its other
    /// relations are only read.
    Target(&'a Write),
    /// The query is a clause such as RETURNING. Its rows come from the write, not from a scan, so no policy filters
    /// them.
    Given,
    /// The query is the statement that fired a rule, embedded in the rule's action to supply OLD and NEW. For an UPDATE
    /// or DELETE, its first relation is the target table.
    RuleRows,
}

/// Adds the policies to a statement, along with the privileges that their conditions need. Fails with 42P17 for a
/// recursive policy.
pub(crate) fn apply(
    query: &mut Query,
    runtime: &Runtime<'_>,
    names: &AnalyzerCatalog,
    authority: &dyn Authority,
    authorship: &StatementOrigin,
) -> Result<()> {
    let mut applies = false;
    for perm in &query.perms {
        applies |= authority.policies(perm.relid, privileges::check_as_role(perm))?.is_some();
    }
    if !applies {
        return Ok(());
    }
    if matches!(authorship, StatementOrigin::RulesAndWith { .. }) {
        return Err(crate::parse::parsed::not_yet("row security for a statement with rules and with writes in WITH"));
    }
    let (perms, funcs) = (std::mem::take(&mut query.perms), std::mem::take(&mut query.funcs));
    let rule_conditions =
        if let StatementOrigin::Rules { conditions, .. } = authorship { &conditions[..] } else { &[] };
    let rules = authorship.rule_relations().iter();
    let mut rewrite = PolicyRewriter {
        runtime,
        names,
        authority,
        perms,
        funcs,
        expansion_stack: Vec::new(),
        rule_relations: rules,
        rule_conditions,
    };
    let through = rewrite.rule_relations.next().copied();
    rewrite.rewrite_statement(query, through)?;
    (query.perms, query.funcs) = (rewrite.perms, rewrite.funcs);
    Ok(())
}

struct PolicyRewriter<'a> {
    runtime: &'a dyn rupg_analyze::Env,
    names: &'a AnalyzerCatalog,
    authority: &'a dyn Authority,
    perms: Vec<PermInfo>,
    funcs: Vec<u32>,
    /// The stack of tables whose policy conditions are being expanded. A table that occurs twice has a recursive
    /// policy.
    expansion_stack: Vec<u32>,
    /// If rewrite rules produced the statement: the oids of the tables or views with those rules, outermost first. A
    /// rule's action is subject to the policies that apply to the owner of the rule's table or view.
    rule_relations: std::slice::Iter<'a, u32>,
    /// The rules on the statement's target table, as `(table oid, range of source locations in the rule's text)`; see
    /// [`StatementOrigin::Rules`]. Empty while a view is being visited, because locations then refer to the view's text.
    rule_conditions: &'a [(u32, Range<usize>)],
}

impl PolicyRewriter<'_> {
    /// Adds the row security policies to a query or a data-modifying statement. `through` selects the role whose
    /// policies apply: the owner of the relation with that oid, or the current user if it is `None`.
    fn rewrite_statement(&mut self, query: &mut Query, through: Option<u32>) -> Result<()> {
        let Some(mut write) = query.write.take() else { return self.rewrite_query(query, through, RowSource::Read) };
        let source = if write.kind == WriteKind::Insert { RowSource::Read } else { RowSource::Target(&write) };
        self.rewrite_query(query, through, source)?;
        clauses_mut(&mut write).try_for_each(|clause| self.rewrite_query(clause, through, RowSource::Given))?;
        query.ctes.extend(self.write_checks(&write, through)?);
        query.write = Some(write);
        Ok(())
    }

    fn rewrite_query(&mut self, query: &mut Query, through: Option<u32>, source: RowSource<'_>) -> Result<()> {
        query.exprs_mut().into_iter().try_for_each(|expr| self.rewrite_subqueries(expr, through))?;
        query.ctes.iter_mut().try_for_each(|cte| self.rewrite_statement(&mut cte.query, through))?;
        for at in 0..query.relations.len() {
            let source = if at > 0 && matches!(source, RowSource::Target(_) | RowSource::RuleRows) {
                RowSource::Read
            } else {
                source
            };
            let locked = query.row_marks.iter().any(|mark| mark.relation == at);
            let fires_rule = crate::compat::rules::rule_rows::is_old_new_subquery(&query.relations[at]);
            let Relation { oid, subquery, cte, .. } = &mut query.relations[at];
            let conditions = match (subquery, source) {
                (Some(view), _) if *oid != 0 => {
                    let outside = std::mem::take(&mut self.rule_conditions);
                    self.rewrite_query(view, self.view_reader_role(*oid), RowSource::Read)?;
                    self.rule_conditions = outside;
                    Vec::new()
                }
                (Some(inner), _) if fires_rule => {
                    let through = self.rule_relations.next().copied();
                    self.rewrite_query(inner, through, RowSource::RuleRows).map(|()| Vec::new())?
                }
                (Some(inner), _) => self.rewrite_query(inner, through, source).map(|()| Vec::new())?,
                _ if id_of(*oid).is_none() || cte.is_some() => continue,
                (None, RowSource::Given) => continue,
                (None, RowSource::Target(write)) => self.target_conditions(write, through)?,
                (None, RowSource::RuleRows) => {
                    let mut own_perms = self
                        .perms
                        .iter()
                        .filter(|perm| perm.relid == *oid && privileges::check_as_role(perm) == through);
                    let is_updated = own_perms.any(|perm| perm.required & UPDATE.1 != 0);
                    self.read_conditions(*oid, through, locked || is_updated)?
                }
                (None, RowSource::Read) => self.read_conditions(*oid, through, locked)?,
            };
            if !conditions.is_empty() {
                add_security_join(query, at, conditions)?;
            }
        }
        Ok(())
    }

    fn rewrite_subqueries(&mut self, expr: &mut Expr, through: Option<u32>) -> Result<()> {
        let mut result = Ok(());
        expr.each_mut(0, &mut |expr, depth| {
            let location = expr.location.filter(|_| self.expansion_stack.is_empty()).unwrap_or(0);
            if let (ExprKind::SubLink(link), 0, Ok(())) = (&mut expr.kind, depth, &result) {
                let rule = self.rule_conditions.iter().find(|(_, text)| text.contains(&location));
                let through = rule.map(|(relation, _)| *relation).or(through);
                result = self.rewrite_query(&mut link.query, through, RowSource::Read);
            }
            depth > 0
        });
        result
    }

    /// Returns the role whose row security policies apply to the tables that `view` reads. `Some(view)` means the
    /// view's owner. `None` means the current user, and is returned for `security_invoker` views and system views.
    fn view_reader_role(&self, view: u32) -> Option<u32> {
        object_of(view).filter(|_| !self.names.view_has_option(view, "security_invoker")).map(|_| view)
    }

    fn read_conditions(&mut self, table: u32, through: Option<u32>, locked: bool) -> Result<Conditions> {
        // Find the roles that read `table` from the statement's privilege entries, because the query tree may not show
        // them. For example, a write through a view inlines the view's subqueries, but they still run as the view's
        // owner.
        let readers: Vec<_> =
            self.perms.iter().filter(|perm| perm.relid == table).map(privileges::check_as_role).collect();
        let readers = if readers.is_empty() || readers.contains(&through) { vec![through] } else { readers };
        let required: &[_] = if locked {
            &[(UPDATE, PolicyClause::Using), (SELECT, PolicyClause::Using)]
        } else {
            &[(SELECT, PolicyClause::Using)]
        };
        self.policy_conditions(table, &readers, required)
    }

    /// Returns the roles whose policies apply to the target table of `write`, and whether the statement also reads that
    /// table. A role is `Some(view oid)` for the owner of a view, or `None` for the current user.
    fn writer_roles(&self, write: &Write, through: Option<u32>) -> (Vec<Option<u32>>, bool) {
        let bits = match write.kind {
            WriteKind::Insert => INSERT.1,
            WriteKind::Update => UPDATE.1,
            WriteKind::Delete => DELETE.1,
            WriteKind::Merge => u32::MAX,
        };
        let perms = || self.perms.iter().filter(|perm| perm.relid == write.table && perm.required & bits != 0);
        let mut writers: Vec<_> = perms().filter(|_| write.views > 0).map(privileges::check_as_role).collect();
        if writers.is_empty() {
            writers.push(through);
        }
        (writers, perms().any(|perm| perm.required & SELECT.1 != 0))
    }

    fn target_conditions(&mut self, write: &Write, through: Option<u32>) -> Result<Conditions> {
        let (writers, reads) = self.writer_roles(write, through);
        let command = match write.kind {
            WriteKind::Update => Some(UPDATE),
            WriteKind::Delete => Some(DELETE),
            WriteKind::Insert | WriteKind::Merge => None,
        };
        let commands = command.into_iter().chain((reads || command.is_none()).then_some(SELECT));
        self.policy_conditions(
            write.table,
            &writers,
            &commands.map(|command| (command, PolicyClause::Using)).collect::<Vec<_>>(),
        )
    }

    /// Builds the policy checks for the rows that a write affects (manual, CREATE POLICY, "Policies Applied by Command
    /// Type").
    fn write_checks(&mut self, write: &Write, through: Option<u32>) -> Result<Vec<Cte>> {
        use crate::query::statement::RowCheck::{BeforeDelete, BeforeUpdate, Inserted, Updated};
        let (writers, reads) = self.writer_roles(write, through);
        let merges = write.kind == WriteKind::Merge;
        let checks: &[RowCheck] = match write.kind {
            WriteKind::Insert if write.on_conflict.iter().any(|clause| clause.update.is_some()) => {
                &[Inserted, BeforeUpdate, Updated]
            }
            WriteKind::Insert => &[Inserted],
            WriteKind::Update => &[Updated],
            WriteKind::Delete => &[],
            WriteKind::Merge => &[Inserted, BeforeUpdate, Updated, BeforeDelete],
        };
        let mut ctes = Vec::new();
        for check in checks {
            let own_clause = match check {
                Inserted => (INSERT, PolicyClause::Check),
                Updated => (UPDATE, PolicyClause::Check),
                BeforeUpdate => (UPDATE, PolicyClause::Using),
                BeforeDelete => (DELETE, PolicyClause::Using),
            };
            let is_read = !merges || *check == Updated || (*check == Inserted && write.returning.is_some());
            let visible = (reads && is_read).then_some((SELECT, PolicyClause::Using));
            let required: Vec<_> = [own_clause].into_iter().chain(visible).collect();
            let (row, clause) = match own_clause.1 {
                PolicyClause::Check => ("new", ""),
                PolicyClause::Using => (if merges { "target" } else { "new" }, " (USING expression)"),
            };
            let table = self.table_name(write.table);
            let target = |(policy, expr): (Option<String>, Expr)| {
                let policy = policy.map_or_else(String::new, |name| format!(" \"{name}\""));
                let name =
                    format!("{row} row violates row-level security policy{policy}{clause} for table \"{table}\"");
                Target { name, expr, origin: None, junk: false }
            };
            let targets: Vec<Target> =
                self.policy_conditions(write.table, &writers, &required)?.into_iter().map(target).collect();
            if !targets.is_empty() {
                ctes.push(self.check_cte(*check, write.table, targets));
            }
        }
        Ok(ctes)
    }

    /// Builds the WITH query that checks the rows written to `table` against its policies. `targets` holds one output
    /// column per condition. Each column's name is the error message to raise if the condition fails.
    fn check_cte(&self, check: RowCheck, table: u32, targets: Vec<Target>) -> Cte {
        let columns = self.names.catalog().relation(table).into_iter().flat_map(|relation| &relation.columns);
        let columns = columns.map(|column| Column {
            name: column.name.clone(),
            ty: column.ty,
            typmod: column.typmod,
            not_null: false,
        });
        let relations = vec![Relation { oid: table, ..tree::given(columns.collect()) }];
        let query = Query { relations, from: vec![FromItem::Relation(0)], targets, ..Query::default() };
        tree::materialized_cte(check.name(), tree::read_supplied_rows(query, table), None)
    }

    fn table_name(&self, table: u32) -> String {
        self.names.catalog().relation(table).map_or_else(String::new, |relation| relation.name.clone())
    }

    /// Returns the policy conditions that the rows of `table` must satisfy, for each role in `readers` and each command
    /// in `required`.
    ///
    /// Permissive policies are joined by OR, and each restrictive policy is a separate condition. Column references in
    /// the conditions use range table index 0 for `table`.
    fn policy_conditions(
        &mut self,
        table: u32,
        readers: &[Option<u32>],
        required: &[(PolicyCommand, PolicyClause)],
    ) -> Result<Conditions> {
        let mut all = Conditions::new();
        for through in readers {
            let Some(policies) = self.authority.policies(table, *through)? else { continue };
            for (command, clause) in required {
                let (mut permissive, mut restrictive) = (Vec::new(), Vec::new());
                for policy in policies.iter().filter(|policy| [b'*', command.0].contains(&policy.command)) {
                    let Policy { using, check, .. } = *policy;
                    let Some(id) = check.filter(|_| *clause == PolicyClause::Check).or(using) else { continue };
                    let condition = self.analyse_condition(id, table, *through)?;
                    match policy.permissive {
                        true => permissive.push(condition),
                        false => restrictive.push((Some(policy.name.clone()), condition)),
                    }
                }
                for condition in [(None, make_and_or(BoolOp::Or, permissive))].into_iter().chain(restrictive) {
                    if !all.contains(&condition) {
                        all.push(condition);
                    }
                }
            }
        }
        Ok(all)
    }

    /// Analyses a policy's USING or WITH CHECK condition, which is stored as the internal view with the object id `id`.
    /// Tables in the condition's subqueries get their own policies applied.
    fn analyse_condition(&mut self, id: u32, table: u32, through: Option<u32>) -> Result<Expr> {
        let missing_error = || Error::internal(format!("the condition {id} of a policy is missing"));
        let view = self.names.catalog().relation(oid_of_relation(id)).ok_or_else(missing_error)?;
        let parsed = parse(&format!("TABLE {}", qualified_name(INFORMATION_SCHEMA_NAME, &view.name)))?
            .pop()
            .ok_or_else(missing_error)?;
        let query = rupg_analyze::analyze(&parsed.node, self.runtime, &Params::default())?;
        let mut query = crate::compat::wait_policy::restore(query, &parsed.node, self.names.catalog())?;
        let definition = query.relations.pop().and_then(|view| view.subquery).ok_or_else(missing_error)?;
        let mut condition = definition.filter.ok_or_else(missing_error)?;
        // Skip the first two privilege entries: the internal view that stores the condition, and the policy's own
        // table.
        for mut perm in query.perms.into_iter().skip(2) {
            if perm.check_as == view.oid {
                perm.check_as = through.unwrap_or(0);
            }
            self.perms.push(perm);
        }
        self.funcs.extend(query.funcs);
        if self.expansion_stack.contains(&table) && tree::has_subquery(&condition) {
            let message = format!("infinite recursion detected in policy for relation \"{}\"", self.table_name(table));
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        self.expansion_stack.push(table);
        self.rewrite_subqueries(&mut condition, through)?;
        self.expansion_stack.pop();
        Ok(condition)
    }
}

/// Joins any number of conditions with AND or OR.
fn make_and_or(op: BoolOp, mut parts: Vec<Expr>) -> Expr {
    match parts.len() {
        0 => Expr::new(ExprKind::Const(Value::Bool(op == BoolOp::And)), BOOL),
        1 => parts.remove(0),
        _ => Expr::new(ExprKind::Bool(op, parts), BOOL),
    }
}

/// Applies the row security `conditions` to relation `at`, by rewriting `FROM t` to `FROM t JOIN gate ON conditions`.
/// The `gate` is a dummy relation (`SecurityGate`) by which the planner recognises policy conditions.
fn add_security_join(query: &mut Query, at: usize, conditions: Conditions) -> Result<()> {
    fn find(item: &mut FromItem, at: usize) -> Option<&mut FromItem> {
        match item {
            FromItem::Relation(relation) => (*relation == at).then_some(item),
            FromItem::Join(join) => find(&mut join.left, at).or_else(|| find(&mut join.right, at)),
        }
    }
    let mut on = make_and_or(BoolOp::And, conditions.into_iter().map(|(_, condition)| condition).collect());
    on.each_mut(0, &mut |expr, depth| {
        if let ExprKind::Var(var) = &mut expr.kind
            && var.levels_up == depth
        {
            var.relation = at;
        }
        false
    });
    let item = query.from.iter_mut().find_map(|item| find(item, at));
    *item.ok_or_else(|| Error::internal("a table with row security stands outside of FROM"))? =
        FromItem::Join(Box::new(Join {
            kind: JoinKind::Inner,
            left: FromItem::Relation(at),
            right: FromItem::Relation(query.relations.len()),
            on: Some(on),
            using: Vec::new(),
            plain_using: true,
            alias: None,
            using_alias: None,
            merged: Vec::new(),
            columns: Vec::new(),
            aliases: Vec::new(),
            sources: Vec::new(),
        }));
    query.relations.push(SecurityGate::relation());
    Ok(())
}
