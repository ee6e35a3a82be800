//! WITH queries (manual, 7.8), their SEARCH and CYCLE clauses, and the references to them.

use pg::{
    Error, Result, SqlState,
    ast::{CTECycleClause, CTEMaterialize, CommonTableExpr, List, Node, WithClause},
    oid, pg_bail, pg_error,
    tree::{self, Column, Cte, CteRef, CycleClause, Expr, Query, Relation, SearchClause, SetTree},
};

use super::{
    recursion::{items_of, name_of, ordered_items},
    select::Role,
};
use crate::{
    Analyzer, Place,
    resolve::common_typmod,
    scope::{Recursion, check_alias_count, result_columns},
    syntax::{error_at, names, or_at, position, required},
};

fn owned_names(list: &List) -> Vec<String> {
    names(list).into_iter().map(str::to_owned).collect()
}

/// Gives the first columns of the WITH query `name` their aliases.
fn apply_aliases(columns: &mut [Column], aliases: &[String], name: &str, at: Option<usize>) -> Result<()> {
    check_alias_count(aliases.len(), columns.len(), || format!("WITH query \"{name}\"")).map_err(or_at(at))?;
    columns.iter_mut().zip(aliases).for_each(|(column, alias)| column.name.clone_from(alias));
    Ok(())
}

/// Returns the columns that SEARCH and CYCLE add.
fn added_columns(cte: &Cte) -> Vec<Column> {
    let sequence =
        |by: &SearchClause| tree::column(&by.seq, if by.breadth { oid::RECORD } else { oid::RECORD_ARRAY }, -1);
    let cycle = |by: &CycleClause| {
        let mark =
            Column { typmod: common_typmod(&[&by.value, &by.default], by.value.ty), ..Column::of(&by.mark, &by.value) };
        [mark, tree::column(&by.path, oid::RECORD_ARRAY, -1)]
    };
    cte.search.iter().map(sequence).chain(cte.cycle.iter().flat_map(cycle)).collect()
}

/// Checks the columns that the `clause` "search" or "cycle" reads, and the names of those that it adds.
fn check_clause_columns(cte: &Cte, clause: &str, read: &[String], added: &[(&str, &str)]) -> Result<()> {
    let exists = |name: &str| cte.columns.iter().any(|column| column.name == name);
    for (at, name) in read.iter().enumerate() {
        if !exists(name) {
            pg_bail!(SYNTAX_ERROR, "{clause} column \"{name}\" not in WITH query column list");
        }
        if read[..at].contains(name) {
            pg_bail!(DUPLICATE_COLUMN, "{clause} column \"{name}\" specified more than once");
        }
    }

    let Some((role, name)) = added.iter().find(|(_, name)| exists(name)) else { return Ok(()) };
    Err(pg_error!(SYNTAX_ERROR, "{clause} {role} column name \"{name}\" already used in WITH query column list"))
}

/// Checks SEARCH and CYCLE of an item whose `columns` do not have theirs yet.
fn check_search_and_cycle(cte: &Cte, item: &CommonTableExpr) -> Result<()> {
    let Some(union) = cte.query.set_op.as_ref().filter(|_| cte.recursive) else {
        return Err(error_at(SqlState::SYNTAX_ERROR, "WITH query is not recursive", position(item.location)));
    };
    for (operand, side, state) in
        [(&union.left, "left", SqlState::FEATURE_NOT_SUPPORTED), (&union.right, "right", SqlState::SYNTAX_ERROR)]
    {
        if matches!(operand, SetTree::Op(_)) {
            let message = format!("with a SEARCH or CYCLE clause, the {side} side of the UNION must be a SELECT");
            return Err(Error::new(state, message));
        }
    }

    let search_at = item.search_clause.as_ref().and_then(|clause| position(clause.location));
    let cycle_at = item.cycle_clause.as_ref().and_then(|clause| position(clause.location));
    if let Some(search) = &cte.search {
        check_clause_columns(cte, "search", &search.columns, &[("sequence", &search.seq)]).map_err(or_at(search_at))?;
    }

    let Some(CycleClause { columns, mark, path, .. }) = &cte.cycle else { return Ok(()) };
    check_clause_columns(cte, "cycle", columns, &[("mark", mark), ("path", path)]).map_err(or_at(cycle_at))?;
    let (one, other, at) = match cte.search.as_ref().map(|search| &search.seq) {
        _ if mark == path => ("cycle mark", "cycle path", cycle_at),
        Some(sequence) if sequence == mark => ("search sequence", "cycle mark", search_at),
        Some(sequence) if sequence == path => ("search sequence", "cycle path", search_at),
        _ => return Ok(()),
    };
    Err(error_at(SqlState::SYNTAX_ERROR, format!("{one} column name and {other} column name are the same"), at))
}

impl Analyzer<'_> {
    /// Analyses WITH into the current query, and brings its items into scope.
    pub(crate) fn with_clause(&mut self, clause: Option<&WithClause>) -> Result<()> {
        let Some(clause) = clause else { return Ok(()) };
        let mut declared: Vec<String> = Vec::new();
        for item in items_of(clause) {
            if declared.iter().any(|earlier| earlier == name_of(item)) {
                let message = format!("WITH query name \"{}\" specified more than once", name_of(item));
                return Err(error_at(SqlState::DUPLICATE_ALIAS, message, position(item.location)));
            }
            declared.push(name_of(item).to_owned());
        }

        let items = if clause.recursive {
            ordered_items(clause)?
        } else {
            items_of(clause).map(|item| (item, false)).collect()
        };
        let level = self.level_mut();
        level.later_items = declared;
        level.query.recursive = clause.recursive;

        for (item, is_recursive) in items {
            let cte = self.with_item(item, is_recursive)?;
            let level = self.level_mut();
            level.later_items.retain(|name| *name != cte.name);
            level.query.ctes.push(cte);
        }
        Ok(())
    }

    fn with_item(&mut self, item: &CommonTableExpr, recursive: bool) -> Result<Cte> {
        let at = position(item.location);
        let mut cte = Cte {
            name: name_of(item).to_owned(),
            aliases: owned_names(&item.aliascolnames),
            recursive,
            materialized: (item.ctematerialized != CTEMaterialize::CTEMaterializeDefault)
                .then_some(item.ctematerialized == CTEMaterialize::CTEMaterializeAlways),
            search: item.search_clause.as_ref().map(|clause| SearchClause {
                columns: owned_names(&clause.search_col_list),
                breadth: clause.search_breadth_first,
                seq: clause.search_seq_column.as_deref().unwrap_or_default().to_owned(),
            }),
            cycle: item.cycle_clause.as_ref().map(|clause| self.cycle_clause(clause)).transpose()?,
            ..Cte::default()
        };

        *cte.query = match required(item.ctequery.as_ref())? {
            Node::SelectStmt(union) if recursive => {
                let name = cte.name.clone();
                let aliases = cte.aliases.clone();
                let work = self.scopes.work_tables;
                self.scopes.work_tables += 1;
                let columns = Vec::new();
                let added_columns = added_columns(&cte);
                self.level_mut().recursion = Some(Recursion { name, aliases, at, work, columns, added_columns });
                self.select_as(union, Role::Recursive)?
            }
            Node::SelectStmt(select) => self.select(select)?,
            write => {
                cte.write = Some(self.level().query.ctes.iter().filter(|earlier| earlier.write.is_some()).count());
                self.statement(write)?
            }
        };

        if cte.write.is_some() && (self.depth() > 1 || self.outer_level(1).place != Place::Other) {
            let message = "WITH clause containing a data-modifying statement must be at the top level";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
        }
        if let Some(recursion) = self.level_mut().recursion.take() {
            self.check_recursive_columns(&recursion, &cte.query)?;
        }

        cte.columns = result_columns(&cte.query);
        apply_aliases(&mut cte.columns, &cte.aliases, &cte.name, at)?;
        if cte.search.is_some() || cte.cycle.is_some() {
            check_search_and_cycle(&cte, item)?;
            cte.columns.extend(added_columns(&cte));
        }
        Ok(cte)
    }

    fn cycle_clause(&mut self, clause: &CTECycleClause) -> Result<CycleClause> {
        let value = self.expr(required(clause.cycle_mark_value.as_ref())?, Place::CycleMark)?;
        let default = self.expr(required(clause.cycle_mark_default.as_ref())?, Place::CycleMark)?;
        let ty = self.common_type(&[&value, &default], "CYCLE")?;

        let mut value = self.coerce_to_common_type(value, ty, "CYCLE/SET/TO")?;
        let mut default = self.coerce_to_common_type(default, ty, "CYCLE/SET/DEFAULT")?;
        self.common_collation([&mut value, &mut default], true)?;
        self.require_sort_operators(ty, false, None)?;

        let [mark, path] = [&clause.cycle_mark_column, &clause.cycle_path_column]
            .map(|name| name.as_deref().unwrap_or_default().to_owned());
        Ok(CycleClause { columns: owned_names(&clause.cycle_col_list), mark, value, default, path })
    }

    /// Gives the work table of the current recursive UNION the columns of its first operand, and returns its number.
    pub(super) fn describe_work_table(&mut self, values: &[Expr]) -> Result<Option<usize>> {
        let first = required(self.level().query.relations.first())?;
        let column = |(named, value): (&Column, &Expr)| match value.ty {
            oid::UNKNOWN => {
                let collation = if value.collation == 0 { self.type_collation(oid::TEXT) } else { value.collation };
                Column { collation, ..tree::column(&named.name, oid::TEXT, -1) }
            }
            _ => Column::of(&named.name, value),
        };
        let columns = first.columns.iter().zip(values).map(column).collect();

        let Some(recursion) = &mut self.outer_level_mut(1).recursion else { return Ok(None) };
        recursion.columns = columns;
        apply_aliases(&mut recursion.columns, &recursion.aliases, &recursion.name, recursion.at)?;
        Ok(Some(recursion.work))
    }

    /// Checks that the recursive term has not changed the types or collations that it was analysed with.
    fn check_recursive_columns(&self, recursion: &Recursion, union: &Query) -> Result<()> {
        let collation = |oid| self.catalog.collation(oid).map_or_else(|| "(null)".to_owned(), |row| row.name.clone());
        for (number, (first, Expr { ty, typmod, collation: overall, location, .. })) in
            (1..).zip(recursion.columns.iter().zip(union.outputs().map(|target| &target.expr)))
        {
            let (state, first, overall, hint) = if (first.ty, first.typmod) != (*ty, *typmod) {
                let [first, overall] = [(first.ty, first.typmod), (*ty, *typmod)]
                    .map(|(ty, typmod)| format!("type {}", self.typmod_text(ty, typmod)));
                (
                    SqlState::DATATYPE_MISMATCH,
                    first,
                    overall,
                    "Cast the output of the non-recursive term to the correct type.",
                )
            } else if first.collation != *overall {
                let [first, overall] =
                    [first.collation, *overall].map(|oid| format!("collation \"{}\"", collation(oid)));
                let hint = "Use the COLLATE clause to set the collation of the non-recursive term.";
                (SqlState::COLLATION_MISMATCH, first, overall, hint)
            } else {
                continue;
            };

            let name = &recursion.name;
            let message = format!(
                "recursive query \"{name}\" column {number} has {first} in non-recursive term but {overall} overall"
            );
            return Err(error_at(state, message, *location).with_hint(hint));
        }
        Ok(())
    }

    /// If a WITH query of this name is in scope, returns a range table entry that reads it, and how many of its last
    /// columns `*` leaves out. Those are the columns of SEARCH and CYCLE, except in the query that has the clause.
    pub(crate) fn with_reference(&self, name: &str, at: Option<usize>) -> Result<Option<(Relation, usize)>> {
        for (levels_up, level) in self.levels() {
            let mut reference = CteRef { name: name.to_owned(), levels_up, ..CteRef::default() };
            let (columns, added) =
                if let Some(recursion) = level.recursion.as_ref().filter(|recursion| recursion.name == name) {
                    reference.work = Some(recursion.work);
                    ([&recursion.columns[..], &recursion.added_columns].concat(), recursion.added_columns.len())
                } else if let Some(cte) = level.query.ctes.iter().find(|cte| cte.name == name) {
                    if cte.write.is_some() {
                        if cte.columns.is_empty() {
                            let message = format!("WITH query \"{name}\" does not have a RETURNING clause");
                            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at));
                        }
                        reference.write = cte.write;
                        reference.origins = cte.query.outputs().map(|target| target.origin).collect();
                    }
                    (cte.columns.clone(), added_columns(cte).len())
                } else {
                    continue;
                };

            let relation = Relation { columns, cte: Some(reference), name: name.to_owned(), ..Relation::default() };
            return Ok(Some((relation, if levels_up > 0 { added } else { 0 })));
        }
        Ok(None)
    }
}
