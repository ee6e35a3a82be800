//! Row security (manual, CREATE POLICY, "Policies Applied by Command Type").
//!
//! The conditions that hide rows go to the relation, where the planner tests them before any that is not leakproof.
//! Those that reject rows become checks of the write.

use pg::{
    Error, Result, SqlState,
    authority::Policy,
    catalog::Relation as Table,
    tree::{self, BoolOp, Expr, Modify, Permissions, Query, RowCheck, WriteCheck, WriteKind},
};

use super::{columns::renumber, privileges::note_subqueries};
use crate::Analyzer;

/// A command by its letter in `pg_policy.polcmd`, and one of the two conditions of its policies.
#[derive(Clone, Copy)]
enum Clause {
    Using(u8),
    /// WITH CHECK, or USING where a policy has none.
    Check(u8),
}

const SELECT: Clause = Clause::Using(b'r');
const UPDATE: Clause = Clause::Using(b'w');
const DELETE: Clause = Clause::Using(b'd');
const INSERTED: Clause = Clause::Check(b'a');
const UPDATED: Clause = Clause::Check(b'w');

/// The policies of a table for one role.
struct TablePolicies<'p> {
    table: &'p Table,
    policies: Vec<Policy>,
    check_as: Option<u32>,
    active: &'p mut Vec<u32>,
}

/// Returns the conditions that hide rows from a scan. `kind` is the statement's if the relation is its target.
fn filters(kind: Option<WriteKind>, required: u32) -> Vec<Clause> {
    let select = (required & Permissions::SELECT != 0).then_some(SELECT);
    let (write, select) = match kind {
        None => ((required & Permissions::UPDATE != 0).then_some(UPDATE), Some(SELECT)),
        Some(WriteKind::Insert) => (None, None),
        Some(WriteKind::Update) => (Some(UPDATE), select),
        Some(WriteKind::Delete) => (Some(DELETE), select),
        Some(WriteKind::Merge) => (None, select),
    };
    write.into_iter().chain(select).collect()
}

/// Returns the checks of a write, each with its own condition and whether the row must be visible to SELECT too.
fn checks(modify: &Modify, has_returning: bool) -> Vec<(RowCheck, Clause, bool)> {
    let inserted = (RowCheck::Inserted, INSERTED, true);
    let updated = (RowCheck::Updated, UPDATED, true);
    match modify.kind {
        WriteKind::Insert if modify.on_conflict.as_ref().is_some_and(|conflict| conflict.excluded.is_some()) => {
            vec![inserted, (RowCheck::BeforeUpdate, UPDATE, true), updated]
        }
        WriteKind::Insert => vec![inserted],
        WriteKind::Update => vec![updated],
        WriteKind::Delete => Vec::new(),
        WriteKind::Merge => vec![
            (RowCheck::Inserted, INSERTED, has_returning),
            (RowCheck::BeforeUpdate, UPDATE, false),
            updated,
            (RowCheck::BeforeDelete, DELETE, false),
        ],
    }
}

fn violation_message(kind: WriteKind, clause: Clause, policy: Option<&str>, table: &Table) -> String {
    let (row, suffix) = match clause {
        Clause::Check(_) => ("new", ""),
        Clause::Using(_) => (if kind == WriteKind::Merge { "target" } else { "new" }, " (USING expression)"),
    };
    let policy = policy.map_or_else(String::new, |name| format!(" \"{name}\""));
    format!("{row} row violates row-level security policy{policy}{suffix} for table \"{}\"", table.name)
}

impl Analyzer<'_> {
    /// Adds the policies of the table that is the relation `at` of a query.
    pub(super) fn apply_policies(
        &mut self,
        query: &mut Query,
        at: usize,
        table: &Table,
        active: &mut Vec<u32>,
    ) -> Result<()> {
        let Permissions { check_as, required, .. } = query.relations[at].permissions;
        let Some(authority) = &self.session.user.authority else { return Ok(()) };
        let Some(policies) = authority.policies(table.oid, check_as)? else { return Ok(()) };
        let mut policies = TablePolicies { table, policies, check_as, active };

        let modify = query.modify.as_deref_mut().filter(|_| at == 0);
        let clauses = filters(modify.as_ref().map(|modify| modify.kind), required);
        let conditions = self.policy_conditions(&mut policies, &clauses)?.into_iter().map(|(_, condition)| condition);
        if let Some(condition) = Expr::connect(BoolOp::And, conditions) {
            query.relations[at].policies.insert(0, renumber(condition, at));
        }

        let Some(modify) = modify else { return Ok(()) };
        for (rows, clause, is_shown) in checks(modify, !query.targets.is_empty()) {
            let select = (is_shown && required & Permissions::SELECT != 0).then_some(SELECT);
            let clauses = Vec::from_iter([clause].into_iter().chain(select));
            for (policy, condition) in self.policy_conditions(&mut policies, &clauses)? {
                let name = violation_message(modify.kind, clause, policy.as_deref(), table);
                modify.checks.push(WriteCheck { rows: Some(rows), name, condition });
            }
        }
        Ok(())
    }

    /// Returns the conditions, over relation 0, that must all hold. For each clause, these are the OR of the permissive
    /// policies, and each restrictive policy with its name.
    fn policy_conditions(
        &mut self,
        of: &mut TablePolicies<'_>,
        clauses: &[Clause],
    ) -> Result<Vec<(Option<String>, Expr)>> {
        let mut all = Vec::new();
        for clause in clauses {
            let (Clause::Using(command) | Clause::Check(command)) = *clause;
            let mut permissive = Vec::new();
            let mut restrictive = Vec::new();
            let applying = of.policies.iter().filter(|policy| [b'*', command].contains(&policy.command));
            for policy in Vec::from_iter(applying.cloned()) {
                let check = policy.check.filter(|_| matches!(clause, Clause::Check(_)));
                let Some(id) = check.or(policy.using) else { continue };
                let condition = self.policy_condition(of, id)?;
                if policy.permissive {
                    permissive.push(condition);
                } else {
                    restrictive.push((Some(policy.name), condition));
                }
            }

            let any = Expr::connect(BoolOp::Or, permissive).unwrap_or_else(|| Expr::boolean(false));
            for condition in [(None, any)].into_iter().chain(restrictive) {
                if !all.contains(&condition) {
                    all.push(condition);
                }
            }
        }
        Ok(all)
    }

    /// Analyses the condition that is stored as the WHERE of the internal view with this object id.
    fn policy_condition(&mut self, of: &mut TablePolicies<'_>, id: u32) -> Result<Expr> {
        let view = self.relation_by_oid(id)?;
        let condition = self.stored_view_query(&view)?.and_then(|query| query.filter);
        let mut condition = condition.ok_or_else(|| Error::internal(format!("policy condition {id} is missing")))?;

        if of.active.contains(&of.table.oid) && tree::has_subquery(&condition) {
            let message = format!("infinite recursion detected in policy for relation \"{}\"", of.table.name);
            return Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }

        note_subqueries(&mut condition, of.check_as);
        of.active.push(of.table.oid);
        self.expand_subqueries(&mut condition, of.active)?;
        of.active.pop();
        Ok(condition)
    }
}
