//! FROM: tables, subqueries, functions and joins.

use pg::{
    Result,
    tree::{Column, Expr, ExprKind, FromFunction, FromItem, Join, JoinKind, Query, Relation},
};

use super::{
    call::looks_like_call,
    expr::as_operation,
    namespace::is_table_function,
    printer::{Casts, Output, Printer, STEP, malformed},
};

/// The oid of `unnest(anyarray)`.
const UNNEST: u32 = 2331;

/// Returns the array that a call of `unnest` expands.
fn unnested_array(call: &Expr) -> Option<&Expr> {
    if let ExprKind::Func(call) = &call.kind { call.args.first().filter(|_| call.oid == UNNEST) } else { None }
}

impl<'t> Printer<'t> {
    /// Writes items of FROM after the keyword `words`.
    pub(super) fn sources(&mut self, words: &str, query: &'t Query, items: &'t [FromItem]) -> Result<()> {
        let Some((first, others)) = items.split_first() else { return Ok(()) };
        self.clause(words, 2);
        self.source(query, first)?;
        for item in others {
            let text = self.text(|printer| printer.source(query, item))?;
            self.push(", ");
            self.list_item(&text, true, false);
        }
        Ok(())
    }

    fn source(&mut self, query: &'t Query, item: &'t FromItem) -> Result<()> {
        let relation = match item {
            FromItem::Join(join) => return self.join(query, item, join),
            FromItem::Relation(at) => query.relations.get(*at).ok_or_else(|| malformed("an item of FROM"))?,
        };

        let mut calls = relation.function.iter().flat_map(|function| &function.calls);
        self.push_if(relation.lateral || calls.any(|(call, _)| call.first_var().is_some()), "LATERAL ");
        match relation {
            Relation { oid: 1.., .. } => self.table(relation)?,
            Relation { cte: Some(reference), .. } => self.name("", &reference.name),
            Relation { subquery: Some(inner), .. } => {
                self.between("(", ")", |printer| printer.query(inner, Output { names: &[], is_named: true }))?
            }
            Relation { values: Some(rows), .. } => self.between("(", ")", |printer| printer.values(rows))?,
            Relation { function: Some(function), .. } if is_table_function(relation) => {
                self.list(function.calls.iter().map(|(call, _)| call))?
            }
            Relation { function: Some(function), .. } => return self.function_source(item, relation, function),
            _ => return Err(malformed("a relation without rows")),
        }

        self.alias(" ", item)?;
        self.column_aliases(item)?;

        let Some(sample) = &relation.tablesample else { return Ok(()) };
        let open = format!(" TABLESAMPLE {} (", self.names.function_name(sample.handler)?);
        self.between(&open, ")", |printer| {
            printer.separated(&sample.args, ", ", |printer, arg| printer.expr(arg, Casts::Hidden))
        })?;
        let Some(seed) = &sample.repeatable else { return Ok(()) };
        self.between(" REPEATABLE (", ")", |printer| printer.expr(seed, Casts::Hidden))
    }

    /// Writes the name of a table or view. It has its schema if a WITH query would hide it.
    pub(super) fn table(&mut self, relation: &Relation) -> Result<()> {
        let name = self.names.relation_name(relation.oid)?;
        let is_hidden =
            self.levels.iter().flat_map(|level| &level.query.ctes).any(|cte| super::identifier(&cte.name) == name);
        self.push_if(relation.only, "ONLY ");
        self.push(&if is_hidden { self.names.qualified_relation_name(relation.oid)? } else { name });
        Ok(())
    }

    /// Writes `before` and the alias of an item, if it needs one.
    pub(super) fn alias(&mut self, before: &str, item: &FromItem) -> Result<()> {
        let names = self.level(0)?.item(item).filter(|names| names.has_alias || names.has_column_aliases);
        names.map(|names| names.name.clone()).into_iter().for_each(|alias| self.name(before, &alias));
        Ok(())
    }

    fn column_names(&self, item: &FromItem) -> Result<Vec<String>> {
        let names = self.level(0)?.item(item).filter(|names| names.has_column_aliases);
        Ok(names.iter().flat_map(|names| &names.columns).map(|slot| slot.name.clone()).collect())
    }

    fn column_aliases(&mut self, item: &FromItem) -> Result<()> {
        let mut names = self.column_names(item)?;
        // The last columns of a table or join stay without aliases in a stored text, so that they follow a rename.
        let level = self.level(0)?;
        let may_be_renamed = match item {
            FromItem::Relation(at) => level.query.relations.get(*at).is_some_and(|relation| relation.oid != 0),
            FromItem::Join(_) => true,
        };
        if self.names.is_stored() && may_be_renamed {
            names.truncate(level.item(item).map_or(0, |item| item.aliased_width));
        }

        if !names.is_empty() {
            self.name_list("(", &names);
            self.push(")");
        }
        Ok(())
    }

    fn function_source(&mut self, item: &FromItem, relation: &'t Relation, function: &'t FromFunction) -> Result<()> {
        let has_definitions = function.coldefs.contains(&true);
        let arrays = function.calls.iter().map(|(call, _)| unnested_array(call)).collect::<Option<Vec<_>>>();
        // The function gets the names of a column definition list, so a stored text has its aliases apart from them.
        let own_names = relation.columns.iter().map(|column| &column.name);
        let hides_names = self.names.is_stored() && !own_names.eq(&self.column_names(item)?);
        match (&function.calls[..], arrays) {
            ([(call, _)], _) if has_definitions && !function.ordinality && !hides_names => {
                self.source_call(call)?;
                self.alias(" ", item)?;
                return self.column_definitions(&self.column_names(item)?, &relation.columns);
            }
            ([(call, _)], _) if !has_definitions => self.source_call(call)?,
            (_, Some(arrays)) if !has_definitions => self.arguments("UNNEST(", arrays)?,
            (calls, _) => {
                let mut columns = &relation.columns[..];
                self.push("ROWS FROM(");
                self.separated(calls.iter().zip(&function.coldefs), ", ", |printer, ((call, count), is_defined)| {
                    let defined = columns.split_off(..*count).unwrap_or_default();
                    printer.source_call(call)?;
                    printer.push_if(*is_defined, " AS ");
                    let names = Vec::from_iter(defined.iter().map(|column| column.name.clone()));
                    if *is_defined { printer.column_definitions(&names, defined) } else { Ok(()) }
                })?;
                self.push(")");
            }
        }

        self.push_if(function.ordinality, " WITH ORDINALITY");
        self.alias(" ", item)?;
        self.column_aliases(item)
    }

    fn source_call(&mut self, call: &'t Expr) -> Result<()> {
        if looks_like_call(call) {
            return self.expr(call, Casts::Shown);
        }
        self.between("CAST(", "", |printer| printer.expr(call, Casts::Hidden))?;
        self.between("", ")", |printer| printer.type_name(" AS ", call.ty, call.typmod))
    }

    fn column_definitions(&mut self, names: &[String], columns: &[Column]) -> Result<()> {
        self.push("(");
        self.separated(names.iter().zip(columns), ", ", |printer, (name, column)| {
            printer.name("", name);
            printer.type_name(" ", column.ty, column.typmod)?;
            if column.collation != 0
                && printer.names.old.type_of(column.ty).is_some_and(|row| row.collation != column.collation)
            {
                printer.out.extend([" COLLATE ", &printer.names.collation_name(column.collation)?]);
            }
            Ok(())
        })?;
        self.push(")");
        Ok(())
    }

    fn join(&mut self, query: &'t Query, item: &FromItem, join: &'t Join) -> Result<()> {
        let is_pretty = self.names.is_pretty();
        if let Some(level) = self.levels.last_mut() {
            level.open_joins.push(join);
        }
        self.parenthesized_if(!is_pretty || join.alias.is_some(), |printer| {
            printer.source(query, &join.left)?;
            let words = match join.kind {
                JoinKind::Inner if join.on.is_none() => " CROSS JOIN ",
                JoinKind::Inner => " JOIN ",
                JoinKind::Left => " LEFT JOIN ",
                JoinKind::Right => " RIGHT JOIN ",
                JoinKind::Full => " FULL JOIN ",
            };
            printer.clause(words, STEP / 2);
            let is_nested = matches!(&join.right, FromItem::Join(right) if right.alias.is_none());
            printer.parenthesized_if(is_pretty && is_nested, |printer| printer.source(query, &join.right))?;
            printer.join_condition(item, join)
        })?;
        if let Some(level) = self.levels.last_mut() {
            level.open_joins.pop();
        }

        self.alias(" ", item)?;
        self.column_aliases(item)
    }

    fn join_condition(&mut self, item: &FromItem, join: &'t Join) -> Result<()> {
        match &join.on {
            Some(condition) if !join.using.is_empty() => {
                let columns = self.level(0)?.item(item).into_iter().flat_map(|names| &names.columns);
                let names = Vec::from_iter(columns.take(join.using.len()).map(|slot| slot.name.clone()));
                self.name_list(" USING (", &names);
                condition.each(0, &mut |part, _| {
                    self.out.extend(as_operation(part).map(|(operator, _)| self.names.marker(operator)))
                });
                self.push(")");
                if let Some(alias) = &join.using_alias {
                    self.name(" AS ", alias);
                }
            }
            Some(condition) => {
                self.push(" ON ");
                self.parenthesized_if(!self.names.is_pretty(), |printer| printer.expr(condition, Casts::Hidden))?;
            }
            None if join.kind == JoinKind::Inner => {}
            None => self.push(if self.names.is_stored() { " ON TRUE::boolean" } else { " ON TRUE" }),
        }
        Ok(())
    }
}
