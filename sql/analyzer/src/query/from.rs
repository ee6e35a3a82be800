//! The items of FROM (manual, 7.2.1): tables, WITH queries and subqueries. Joins and functions have their own files.

use std::mem;

use pg::{
    Error, Result, SqlState,
    ast::{List, Node, RangeSubselect, RangeTableSample, RangeVar},
    catalog::RelationKind,
    oid,
    tree::{CteRef, FromItem, Relation, TableSample},
};

use crate::{
    Analyzer, Place,
    scope::{Item, Lateral, Visibility, aliased, subquery_relation, table_columns},
    syntax::{error_at, names, nodes, position, required},
};

/// The type that the function of a TABLESAMPLE method returns.
const SAMPLE_HANDLER: u32 = 3310;

impl Analyzer<'_> {
    /// Adds the items of FROM or USING to the current query, and makes all its names visible.
    pub(crate) fn analyze_from(&mut self, list: &List) -> Result<()> {
        for node in nodes(list) {
            let (tree, items) = self.analyze_from_item(node)?;
            self.check_name_conflicts(&self.level().names, &items)?;
            let level = self.level_mut();
            level.query.from.push(tree);
            level.names.extend(items.into_iter().map(|item| Item { lateral: Lateral::Only, ..item }));
        }
        self.level_mut().names.iter_mut().for_each(|item| item.lateral = Lateral::No);
        Ok(())
    }

    /// Analyses one item of FROM. Returns it with the names that it offers, of which its own is the last.
    pub(crate) fn analyze_from_item(&mut self, node: &Node) -> Result<(FromItem, Vec<Item>)> {
        let index = self.level().query.relations.len();
        let item = match node {
            Node::JoinExpr(join) => return self.nested_relation(|this| this.join(join)),
            Node::RangeVar(name) => self.named_item(name)?,
            Node::RangeSubselect(subquery) => self.subquery_item(subquery)?,
            Node::RangeTableSample(sample) => self.sampled_item(sample)?,
            _ => {
                let relation = self.laterally(true, |this| this.function_relation(node))?;
                self.add_relation(relation)
            }
        };
        Ok((FromItem::Relation(index), vec![item]))
    }

    /// Runs `work`, which sees the earlier items of FROM if `is_lateral`.
    fn laterally<T>(&mut self, is_lateral: bool, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = mem::replace(&mut self.level_mut().is_lateral, is_lateral);
        let result = work(self);
        self.level_mut().is_lateral = outer;
        result
    }

    fn named_item(&mut self, name: &RangeVar) -> Result<Item> {
        if pg::parse::past_clause::is_past(name) {
            return self.past_item(name);
        }

        let alias = name.alias.as_deref();
        if let (None, Some(bare)) = (&name.schemaname, name.relname.as_deref()) {
            if let Some((relation, unexpanded)) = self.with_reference(bare, position(name.location))? {
                return Ok(Item { unexpanded, ..self.add_relation(aliased(relation, alias)?) });
            }

            if let Some(relation) = self.remote_rows_named(bare) {
                return Ok(self.add_relation(aliased(relation, alias)?));
            }

            if let Some(&(_, table)) = self.source.transition_tables.iter().find(|(name, _)| name == bare) {
                let columns = table_columns(&*self.relation_by_oid(table)?);
                let origins = (1..).zip(&columns).map(|(number, _)| Some((table, number))).collect();
                let cte = Some(CteRef { name: bare.to_owned(), origins, transition: true, ..CteRef::default() });
                let relation = Relation { columns, cte, name: bare.to_owned(), ..Relation::default() };
                return Ok(self.add_relation(aliased(relation, alias)?));
            }
        }

        let table = self.open_table(name)?;
        self.add_table(&table, alias, !name.inh)
    }

    fn subquery_item(&mut self, node: &RangeSubselect) -> Result<Item> {
        let query = self.in_place(Place::FromSubquery, |this| {
            this.laterally(node.lateral, |this| this.select_node(node.subquery.as_ref()))
        })?;
        let relation = Relation { lateral: node.lateral, ..subquery_relation("unnamed_subquery", query) };
        let item = self.add_relation(aliased(relation, node.alias.as_deref())?);
        Ok(if node.alias.is_some() { item } else { item.with(Visibility::Columns) })
    }

    fn sampled_item(&mut self, node: &RangeTableSample) -> Result<Item> {
        let Node::RangeVar(name) = required(node.relation.as_ref())? else {
            return Err(Error::internal("TABLESAMPLE of no table"));
        };

        let item = self.named_item(name)?;
        let table = self.level().query.relations.last().and_then(|relation| self.catalog.relation(relation.oid));
        let kinds = [RelationKind::Table, RelationKind::Partitioned, RelationKind::MaterializedView];
        if !table.is_some_and(|table| kinds.contains(&table.kind)) {
            let message = "TABLESAMPLE clause can only be applied to tables and materialized views";
            return Err(error_at(SqlState::FEATURE_NOT_SUPPORTED, message, position(name.location)));
        }

        let sample = self.table_sample(node)?;
        if let Some(relation) = self.level_mut().query.relations.last_mut() {
            relation.tablesample = Some(sample);
        }
        Ok(item)
    }

    /// Analyses the method of TABLESAMPLE. SYSTEM and BERNOULLI both take one percentage.
    fn table_sample(&mut self, node: &RangeTableSample) -> Result<TableSample> {
        let parts = names(&node.method);
        let at = position(node.location);
        let method = parts.join(".");
        let handler = self.exact_function(&parts, &[oid::INTERNAL])?.ok_or_else(|| {
            error_at(SqlState::UNDEFINED_OBJECT, format!("tablesample method {method} does not exist"), at)
        })?;
        if handler.result != SAMPLE_HANDLER {
            let message = format!("function {method} must return type tsm_handler");
            return Err(error_at(SqlState::WRONG_OBJECT_TYPE, message, at));
        }

        let [Some(percentage)] = &node.args[..] else {
            let message = format!("tablesample method {method} requires 1 argument, not {}", node.args.len());
            return Err(error_at(SqlState::INVALID_TABLESAMPLE_ARGUMENT, message, at));
        };

        let mut argument = |node: &Node, ty: u32, construct: &str| {
            let value = self.expr(node, Place::FromFunction)?;
            self.to_type(value, ty, -1, construct)
        };
        let args = vec![argument(percentage, oid::FLOAT4, "TABLESAMPLE")?];
        let repeatable = node.repeatable.as_ref().map(|seed| argument(seed, oid::FLOAT8, "REPEATABLE")).transpose()?;
        Ok(TableSample { handler: handler.oid, args, repeatable })
    }
}
