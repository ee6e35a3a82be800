//! INSERT, UPDATE, DELETE and MERGE, as rules and the bodies of functions have them.

use pg::{
    Result,
    tree::{
        Assignment, ConflictClause, Expr, ExprKind, FromItem, MatchKind, MergeAction, MergeCommand, Modify, Overriding,
        Query, SubLinkKind, WriteKind,
    },
};

use super::{
    call::looks_like_call,
    printer::{Casts, Output, Printer, malformed},
};

/// If an assignment changes only a part of a value, returns the node for that part and the part's new value.
fn assigned_part(value: &Expr) -> Option<(&Expr, &Expr)> {
    let step = value.strip_implicit();
    match &step.kind {
        ExprKind::FieldStore(store) => Some((step, &store.fields.first()?.1)),
        ExprKind::Subscript(part) => Some((step, part.assign.as_ref()?)),
        _ => None,
    }
}

/// Returns what stands to the right of the `=` of an assignment.
fn assigned_value(assignment: &Assignment) -> &Expr {
    let mut value = &assignment.value;
    while let Some((_, inner)) = assigned_part(value) {
        value = inner;
    }
    value
}

/// If an assignment is one of `(a, b) = (SELECT …)`, returns the number that they share.
fn shared_subquery(assignment: &Assignment) -> Option<u32> {
    match &assigned_value(assignment).strip_implicit().kind {
        ExprKind::SubLink(link) if let SubLinkKind::Multi { id, .. } = link.kind => Some(id),
        _ => None,
    }
}

fn overriding_words(overriding: Overriding) -> &'static str {
    ["", " OVERRIDING SYSTEM VALUE", " OVERRIDING USER VALUE"][overriding as usize]
}

impl<'t> Printer<'t> {
    pub(super) fn write(&mut self, query: &'t Query, modify: &'t Modify) -> Result<()> {
        let target = query.relations.first().ok_or_else(|| malformed("a write without a target"))?;
        self.begin_statement();
        self.push(["INSERT INTO ", "UPDATE ", "DELETE FROM ", "MERGE INTO "][modify.kind as usize]);
        let is_insert = modify.kind == WriteKind::Insert;
        self.table(&pg::tree::Relation { oid: target.oid, only: target.only && !is_insert, ..Default::default() })?;
        self.alias(if is_insert { " AS " } else { " " }, &FromItem::Relation(0))?;

        let others = query.from.get(1..).unwrap_or_default();
        match modify.kind {
            WriteKind::Insert => self.insert(query, modify)?,
            WriteKind::Update => {
                self.between(" SET ", "", |printer| printer.set_list(&modify.assignments))?;
                self.sources(" FROM ", query, others)?;
            }
            WriteKind::Delete => self.sources(" USING ", query, others)?,
            WriteKind::Merge => {
                self.sources(" USING ", query, &query.from)?;
                self.condition(" ON ", 2, modify.join_condition.as_ref())?;
                let has_both_sides = modify.actions.iter().any(|action| action.kind == MatchKind::NotMatchedBySource);
                modify.actions.iter().try_for_each(|action| self.merge_action(action, has_both_sides))?;
            }
        }

        self.condition(" WHERE ", 1, query.filter.as_ref())?;
        self.returning(query, modify)
    }

    /// Writes the column of an assignment, with its fields and subscripts.
    fn assigned_column(&mut self, assignment: &'t Assignment) -> Result<()> {
        let position = usize::from(assignment.column.unsigned_abs()).wrapping_sub(1);
        let name = self.level(0)?.relations.first().and_then(|target| target.column(position).cloned());
        self.name("", &name.ok_or_else(|| malformed("an assignment to a dropped column"))?);

        let mut value = &assignment.value;
        while let Some((step, inner)) = assigned_part(value) {
            match &step.kind {
                ExprKind::Subscript(part) => self.brackets(part)?,
                ExprKind::FieldStore(store) => {
                    store.fields.iter().try_for_each(|(field, _)| self.field(step, *field))?
                }
                _ => {}
            }
            value = inner;
        }
        Ok(())
    }

    fn set_list(&mut self, assignments: &'t [Assignment]) -> Result<()> {
        let groups = assignments
            .chunk_by(|one, next| shared_subquery(one).is_some() && shared_subquery(one) == shared_subquery(next));
        self.separated(groups, ", ", |printer, group| {
            let is_shared = shared_subquery(&group[0]).is_some();
            let value = assigned_value(&group[0]);
            printer.parenthesized_if(is_shared, |printer| printer.separated(group, ", ", Self::assigned_column))?;
            printer.between(" = ", "", |printer| {
                printer.expr(if is_shared { value.strip_implicit() } else { value }, Casts::Hidden)
            })
        })
    }

    /// Writes the column list of an INSERT, and its OVERRIDING clause.
    fn insert_columns(&mut self, assignments: &'t [Assignment], overriding: Overriding) -> Result<()> {
        if !assignments.is_empty() {
            self.between(" (", ")", |printer| printer.separated(assignments, ", ", Self::assigned_column))?;
        }
        self.push(overriding_words(overriding));
        Ok(())
    }

    /// Writes the one row that an INSERT adds, from its opening parenthesis on.
    fn insert_row(&mut self, assignments: &'t [Assignment]) -> Result<()> {
        self.between("(", ")", |printer| {
            printer.separated(assignments, ", ", |printer, item| printer.row_item(assigned_value(item), Casts::Hidden))
        })
    }

    fn insert(&mut self, query: &'t Query, modify: &'t Modify) -> Result<()> {
        self.insert_columns(&modify.assignments, modify.overriding)?;
        self.push(" ");
        let source = query.relations.get(1).filter(|_| !query.from.is_empty());
        if let Some(select) = source.and_then(|source| source.subquery.as_deref()) {
            self.query(select, Output::default())?;
        } else if let Some(rows) = source.and_then(|source| source.values.as_deref()) {
            self.values(rows)?;
        } else if modify.assignments.is_empty() {
            self.push("DEFAULT VALUES");
        } else {
            self.clause("VALUES ", 2);
            self.insert_row(&modify.assignments)?;
        }
        modify.on_conflict.iter().try_for_each(|clause| self.on_conflict(clause))
    }

    fn on_conflict(&mut self, clause: &'t ConflictClause) -> Result<()> {
        self.push(" ON CONFLICT");
        let qualifies = std::mem::replace(&mut self.state.qualifies, false);
        if let Some((name, table)) = &clause.constraint {
            let before = self.names.old.relation(*table);
            let after = self.names.catalog.relation(*table);
            let index = before.and_then(|row| Some(row.indexes.iter().find(|index| index.name == *name)?.oid));
            let renamed = after.as_ref().and_then(|row| row.indexes.iter().find(|other| Some(other.oid) == index));
            self.name(" ON CONSTRAINT ", renamed.map_or(name, |index| &index.name));
        }

        self.push_if(!clause.keys.is_empty(), "(");
        self.separated(&clause.keys, ", ", |printer, key| {
            let is_call = matches!(key.expr.kind, ExprKind::Func(_)) && looks_like_call(&key.expr);
            printer.parenthesized_if(!is_call && key.expr.as_var().is_none(), |printer| {
                printer.expr(&key.expr, Casts::Hidden)
            })?;
            if key.collation != 0 {
                printer.out.extend([" COLLATE ", &printer.names.collation_name(key.collation)?]);
            }
            if key.class != 0 {
                printer.out.extend([" ", &printer.names.operator_class_name(key.class)?]);
            }
            Ok(())
        })?;
        self.push_if(!clause.keys.is_empty(), ")");
        self.condition(" WHERE ", 1, clause.predicate.as_ref())?;
        self.state.qualifies = qualifies;

        self.push(if clause.excluded.is_some() { " DO UPDATE SET " } else { " DO NOTHING" });
        self.set_list(&clause.assignments)?;
        self.condition(" WHERE ", 1, clause.filter.as_ref())
    }

    /// Writes a WHEN clause. With `has_both_sides`, NOT MATCHED says which side is missing.
    fn merge_action(&mut self, action: &'t MergeAction, has_both_sides: bool) -> Result<()> {
        let words = match action.kind {
            MatchKind::Matched => " WHEN MATCHED",
            MatchKind::NotMatchedBySource => " WHEN NOT MATCHED BY SOURCE",
            MatchKind::NotMatchedByTarget if has_both_sides => " WHEN NOT MATCHED BY TARGET",
            MatchKind::NotMatchedByTarget => " WHEN NOT MATCHED",
        };

        self.clause(words, 2);
        self.condition(" AND ", 3, action.condition.as_ref())?;
        self.clause(" THEN ", 3);
        self.push(["INSERT", "UPDATE SET ", "DELETE", "DO NOTHING"][action.command as usize]);
        if action.command != MergeCommand::Insert {
            return self.set_list(&action.assignments);
        }

        self.insert_columns(&action.assignments, action.overriding)?;
        if action.assignments.is_empty() {
            self.push(" DEFAULT VALUES");
            return Ok(());
        }
        self.clause(" VALUES ", 4);
        self.insert_row(&action.assignments)
    }

    fn returning(&mut self, query: &'t Query, modify: &Modify) -> Result<()> {
        if query.targets.is_empty() {
            return Ok(());
        }

        let relations = &self.level(0)?.relations;
        let aliases = [("OLD", modify.old_row), ("NEW", modify.new_row)].into_iter().filter_map(|(keyword, at)| {
            let name = &relations.get(at?)?.name;
            (*name != keyword.to_lowercase()).then(|| format!("{keyword} AS {}", super::identifier(name)))
        });
        let aliases = Vec::from_iter(aliases).join(", ");
        if self.splits_returning && self.levels.len() == 2 && aliases.is_empty() {
            return self.returning_as_select(query, modify);
        }

        self.clause(" RETURNING", 1);
        self.push_if(!aliases.is_empty(), &format!(" WITH ({aliases})"));
        self.select_list(query)
    }

    /// Writes the RETURNING of a rule's action in its stored form, a marked SELECT that follows the action.
    fn returning_as_select(&mut self, query: &'t Query, modify: &Modify) -> Result<()> {
        let items = if modify.kind == WriteKind::Insert { &[FromItem::Relation(0)] } else { &query.from[..] };
        self.between("; SELECT", "", |printer| printer.select_list(query))?;
        self.between("", " WHERE '*returning*' IS NULL", |printer| printer.sources(" FROM ", query, items))
    }
}
