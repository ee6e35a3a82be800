//! What a statement reads, writes and returns.

use std::{collections::BTreeSet, sync::Arc};

use rupg_common::Result;

use crate::{
    Column, Statement,
    catalog::Catalog,
    extensions,
    oids::{is_system, is_user_defined},
    tree::{self, Expr, ExprKind, LockStrength, Query, Target, Volatility, visit_exprs, visit_queries},
};

impl Statement {
    /// Returns the collation of the result column at position `at`. `None` if it has none, or just that of its type in
    /// a database without a locale.
    pub fn collation(&self, at: usize) -> Option<crate::collation::Collation> {
        self.collations.get(at)?.0
    }

    /// Returns true if the result column at position `at` combines different collations, so that it has none.
    pub fn has_collation_conflict(&self, at: usize) -> bool {
        self.collations.get(at).is_some_and(|(_, is_conflict)| *is_conflict)
    }

    /// Fails with 42501 if the user for whom the statement was analysed lacks a privilege to run it.
    pub fn check_privileges(&self) -> Result<()> {
        self.privilege_error.clone().map_or(Ok(()), Err)
    }

    /// Returns the statement's analysed query tree.
    pub fn query(&self) -> &Query {
        &self.query
    }

    /// Returns the type oids of the statement's parameters.
    pub fn parameters(&self) -> &[u32] {
        &self.parameters
    }

    /// The result's columns: those of the query, or of RETURNING.
    pub fn columns(&self) -> Vec<Column> {
        let targets = match &self.query.write {
            None => &self.query.targets,
            Some(write) => match &write.returning {
                Some(returning) => &returning.targets,
                None => return Vec::new(),
            },
        };

        let column = |target: &Target| Column {
            name: target.name.clone(),
            oid: target.expr.ty,
            type_mod: target.expr.typmod,
            origin: target.origin.and_then(|(table, at)| Some((table, usize::try_from(at - 1).ok()?))),
        };
        targets.iter().filter(|target| !target.junk).map(column).collect()
    }

    /// Returns the oids of the relations that the statement reads or writes.
    pub fn relations(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit_queries(&self.query, &mut |query| {
            let tables = query.relations.iter().filter(|relation| relation.subquery.is_none() && relation.oid != 0);
            found.extend(tables.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Returns the oids of the tables, views, sequences and functions that the statement refers to, directly or through
    /// views.
    pub fn named_objects(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit_queries(&self.query, &mut |query| {
            found.extend(query.relations.iter().map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found.extend(&self.functions);
        found.remove(&0);
        found
    }

    /// Returns whether the statement has a locking clause at any level.
    pub fn locks_rows(&self) -> bool {
        !self.locked_tables().is_empty()
    }

    /// Returns the oids of the relations that the statement locks with FOR UPDATE, FOR SHARE and the like. A locked
    /// subquery appears as 0.
    pub fn locked_tables(&self) -> Vec<u32> {
        let mut tables = Vec::new();
        visit_queries(&self.query, &mut |query| {
            tables.extend(query.row_marks.iter().map(|mark| query.relations[mark.relation].oid))
        });
        tables
    }

    /// Returns the oids of the relations whose rows the statement writes or locks.
    pub fn written_or_locked(&self) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        visit_queries(&self.query, &mut |query| {
            let marked = query.row_marks.iter().filter_map(|mark| query.relations.get(mark.relation));
            found.extend(marked.map(|relation| relation.oid));
            found.extend(query.write.as_ref().map(|write| write.table));
        });
        found
    }

    /// Returns whether any part of the statement writes other than by DELETE.
    pub fn stores_rows(&self) -> bool {
        let mut stores_rows = false;
        visit_queries(&self.query, &mut |query| {
            stores_rows |= query.write.as_ref().is_some_and(|write| !matches!(write.kind, tree::WriteKind::Delete));
        });
        stores_rows
    }

    /// Returns the names of the built-in functions that the statement calls.
    pub fn functions(&self) -> impl Iterator<Item = &'static str> {
        self.called().map(|function| function.name).filter(|name| !name.is_empty())
    }

    fn called(&self) -> impl Iterator<Item = tree::Function> {
        self.functions.iter().filter_map(|oid| tree::function(*oid))
    }

    /// Returns whether the statement calls a VOLATILE function.
    pub fn is_volatile(&self) -> bool {
        self.called().any(|function| function.volatility == Volatility::Volatile)
    }

    /// Returns whether the statement calls user-defined functions other than the C functions of extensions.
    pub fn calls_users(&self) -> bool {
        self.functions.iter().any(|oid| is_user_defined(*oid) && !extensions::is_native(*oid))
    }

    /// Returns whether the statement has a built-in function or SQL/JSON that is not IMMUTABLE. The operator `text ||
    /// anynonarray` is ignored, because PostgreSQL replaces it with a cast and `text || text` before it checks
    /// volatility.
    pub fn is_mutable(&self) -> bool {
        let mut is_json = |part: &Expr, _| crate::eval::is_mutable_json(part).then_some(());
        let is_concatenation = |name: &str| matches!(name, "textanycat" | "anytextcat");
        self.called().any(|function| function.volatility != Volatility::Immutable && !is_concatenation(function.name))
            || self.query.targets.iter().any(|target| target.expr.find(0, &mut is_json).is_some())
    }

    /// Returns PostgreSQL's command name if the statement writes or locks rows.
    pub fn writing_command(&self) -> Option<&'static str> {
        Some(match (&self.query.write, self.query.row_marks.first().map(|mark| mark.strength)) {
            (Some(write), _) => write.kind.name(),
            (None, Some(LockStrength::KeyShare)) => "SELECT FOR KEY SHARE",
            (None, Some(LockStrength::Share)) => "SELECT FOR SHARE",
            (None, Some(LockStrength::NoKeyUpdate)) => "SELECT FOR NO KEY UPDATE",
            (None, Some(LockStrength::Update)) => "SELECT FOR UPDATE",
            (None, None) if self.query.ctes.iter().any(|cte| cte.write.is_some()) => "SELECT",
            (None, None) => return None,
        })
    }

    /// Returns whether the statement's rows depend only on its parameters and its snapshot, and computing them has no
    /// effect. It then makes no difference when they are computed.
    pub fn is_function_of_snapshot(&self) -> bool {
        use ExprKind::{CoerceToDomain, CoerceViaIo, JsonCtor, JsonExpr, SqlValue};
        let mut is_pure = !self.is_mutable()
            && !self.calls_users()
            && !self.locks_rows()
            && !self.relations().into_iter().any(is_system);
        visit_queries(&self.query, &mut |query| is_pure &= query.write.is_none());
        visit_exprs(&self.query, &mut |expr| {
            is_pure &=
                !matches!(expr.kind, SqlValue(_) | CoerceViaIo(..) | CoerceToDomain(..) | JsonExpr(_) | JsonCtor(_));
        });
        is_pure
    }

    /// Makes the statement's catalog the thread's current one, in which [`tree::function`] finds its functions.
    pub fn recall_functions(&self) {
        crate::catalog::set_current(Some(Arc::clone(&self.catalog)));
    }

    /// Returns the user-defined types whose values may reach a kernel.
    pub fn user_types(&self) -> &Arc<[u32]> {
        &self.types
    }

    /// Returns the query tree.
    pub fn into_query(self) -> Query {
        self.query
    }

    /// Returns the catalog that the statement was analysed with.
    pub fn catalog(&self) -> &Arc<dyn Catalog> {
        &self.catalog
    }

    /// Returns the oids of the functions that the statement calls, also through operators, casts and views.
    pub fn function_oids(&self) -> &[u32] {
        &self.functions
    }
}
