//! Joined tables (manual, 7.2.1.1).
//!
//! A join's columns are those that USING or NATURAL merges, then the others of the left operand, then the others of the
//! right. Each is an expression over the range table, so a reference to it needs no entry for the join.

use std::{mem, sync::Arc};

use pg::{
    Result,
    ast::{JoinExpr, JoinType},
    pg_bail, pg_error,
    tree::{BoolOp, CastForm, Expr, ExprKind, FromItem, Join, JoinKind},
};

use crate::{
    Analyzer, Place,
    resolve::common_typmod,
    scope::{Item, Lateral, Visibility, column_aliases},
    syntax::{names, required},
};

/// The most columns that a join can have.
const MAX_COLUMNS: usize = i16::MAX as usize;

type Columns = [(String, Expr)];

/// Returns the position of a column of USING in one operand, which is the `side` "left" or "right".
fn using_position(columns: &Columns, name: &str, side: &str) -> Result<usize> {
    let mut namesakes = columns.iter().enumerate().filter(|(_, (column, _))| column == name);
    match (namesakes.next(), namesakes.next()) {
        (Some((at, _)), None) => Ok(at),
        (None, _) => Err(pg_error!(
            UNDEFINED_COLUMN,
            "column \"{name}\" specified in USING clause does not exist in {side} table"
        )),
        _ => Err(pg_error!(AMBIGUOUS_COLUMN, "common column name \"{name}\" appears more than once in {side} table")),
    }
}

/// Returns whether a condition is `TRUE::boolean`, which a stored text has for a NATURAL join without common columns.
fn is_no_condition(condition: &pg::ast::Node) -> bool {
    use pg::ast::Node::{A_Const, Boolean, TypeCast};
    matches!(condition, TypeCast(cast) if matches!(&cast.arg, Some(A_Const(value)) if matches!(value.val, Some(Boolean(true)))))
}

impl Analyzer<'_> {
    /// Analyses a join. Returns it with the names that it offers, of which its own is the last.
    pub(super) fn join(&mut self, node: &JoinExpr) -> Result<(FromItem, Vec<Item>)> {
        let (kind, lateral) = match node.jointype {
            JoinType::JOIN_LEFT => (JoinKind::Left, Lateral::Only),
            JoinType::JOIN_RIGHT => (JoinKind::Right, Lateral::OuterJoined),
            JoinType::JOIN_FULL => (JoinKind::Full, Lateral::OuterJoined),
            _ => (JoinKind::Inner, Lateral::Only),
        };

        let (left, left_items) = self.analyze_from_item(required(node.larg.as_ref())?)?;
        // LATERAL in the right operand needs the left operand's names, so they are in scope while it is analysed.
        let outer = self.level().names.len();
        self.level_mut().names.extend(left_items.into_iter().map(|item| Item { lateral, ..item }));
        let right = self.analyze_from_item(required(node.rarg.as_ref())?);
        let mut items = self.level_mut().names.split_off(outer);
        let (right, right_items) = right?;
        self.check_name_conflicts(&items, &right_items)?;

        let operand_columns = |items: &[Item]| {
            items.last().map(|item| self.item_columns(&Item { unexpanded: 0, ..item.clone() }, 0, None))
        };
        let (left_columns, right_columns) =
            operand_columns(&items).zip(operand_columns(&right_items)).unwrap_or_default();
        items.extend(right_items);
        for item in &mut items {
            item.lateral = Lateral::No;
        }

        let mut join = Join::new(kind, left, right, None);
        let using = if node.isNatural {
            let is_common = |name: &&str| right_columns.iter().any(|(column, _)| column == name);
            left_columns.iter().map(|(name, _)| name.as_str()).filter(is_common).collect()
        } else {
            names(&node.usingClause)
        };
        let mut columns = self.merge_columns(&mut join, &using, &left_columns, &right_columns)?;

        let is_stored_outer = self.source.stored.is_some() && kind != JoinKind::Inner;
        if let Some(condition) =
            node.quals.as_ref().filter(|condition| !(is_stored_outer && is_no_condition(condition)))
        {
            // Of this query's names, ON sees only those of the two operands.
            mem::swap(&mut self.level_mut().names, &mut items);
            let on = self.condition(condition, Place::JoinOn, "JOIN/ON");
            mem::swap(&mut self.level_mut().names, &mut items);
            join.on = Some(on?);
        }

        columns.reserve(left_columns.len() + right_columns.len());
        join.sources.reserve(left_columns.len() + right_columns.len());
        for (operand, is_left) in [(left_columns, true), (right_columns, false)] {
            for (number, column) in (1..).zip(operand).filter(|(_, (name, _))| !join.using.contains(name)) {
                join.sources.push(if is_left { (number, 0) } else { (0, number) });
                columns.push(column);
            }
        }

        if columns.len() > MAX_COLUMNS {
            pg_bail!(PROGRAM_LIMIT_EXCEEDED, "joins can have at most {MAX_COLUMNS} columns");
        }
        let items = self.name_join(&mut join, columns, node, items)?;
        Ok((FromItem::Join(Box::new(join)), items))
    }

    /// Gives a join the condition that follows from USING, and returns the merged columns.
    fn merge_columns(
        &mut self,
        join: &mut Join,
        using: &[&str],
        left: &Columns,
        right: &Columns,
    ) -> Result<Vec<(String, Expr)>> {
        for name in using {
            if join.using.iter().any(|earlier| earlier == name) {
                pg_bail!(DUPLICATE_COLUMN, "column name \"{name}\" appears more than once in USING clause");
            }
            join.using.push((*name).to_owned());
            join.sources.push((using_position(left, name, "left")? + 1, using_position(right, name, "right")? + 1));
        }

        let pairs = Vec::from_iter(join.sources.iter().map(|(a, b)| [&left[a - 1].1, &right[b - 1].1]));
        let mut comparisons = Vec::new();
        for [a, b] in &pairs {
            let comparison = self.operator(&["="], Some((*a).clone()), (*b).clone(), None)?;
            comparisons.push(self.to_boolean(comparison, if pairs.len() > 1 { "AND" } else { "JOIN/USING" })?);
        }
        join.on = Expr::connect(BoolOp::And, comparisons);

        let merged = using.iter().zip(pairs);
        merged.map(|(name, pair)| Ok(((*name).to_owned(), self.merged_column(join.kind, pair)?))).collect()
    }

    /// Returns the value of a column of USING: that of the side whose rows are all kept, in the common type.
    fn merged_column(&mut self, kind: JoinKind, pair: [&Expr; 2]) -> Result<Expr> {
        let ty = self.common_type(&pair, "JOIN/USING")?;
        let typmod = common_typmod(&pair, ty);

        let mut convert = |side: &Expr| match (side.ty == ty, side.typmod == typmod) {
            (true, true) => Ok(side.clone()),
            (true, false) => Ok(Expr::new(ExprKind::Relabel(Box::new(side.clone()), CastForm::Implicit), ty)),
            _ => self.coerce_to_common_type(side.clone(), ty, "JOIN/USING"),
        };
        let left = convert(pair[0])?;
        let right = convert(pair[1])?;

        let mut value = match kind {
            JoinKind::Inner if left != *pair[0] && right == *pair[1] => right,
            JoinKind::Inner | JoinKind::Left => left,
            JoinKind::Right => right,
            JoinKind::Full => Expr::new(ExprKind::Coalesce(vec![left, right]), ty).with_typmod(typmod),
        };
        self.assign_collations(&mut value)?;
        Ok(value)
    }

    /// Gives a join its columns and aliases, and returns the names that it offers. `items` are those of its operands.
    fn name_join(
        &mut self,
        join: &mut Join,
        mut columns: Vec<(String, Expr)>,
        node: &JoinExpr,
        mut items: Vec<Item>,
    ) -> Result<Vec<Item>> {
        join.using_alias =
            node.join_using_alias.as_ref().and_then(|alias| alias.aliasname.as_deref()).map(str::to_owned);
        if let Some(name) = &join.using_alias {
            let merged = Item { is_using_alias: true, ..Item::join(Some(name), &columns[..join.using.len()]) };
            self.check_name_conflicts(std::slice::from_ref(&merged), &items)?;
            items.push(merged);
        }

        if let Some(alias) = &node.alias {
            let name = alias.aliasname.as_deref().unwrap_or_default();
            join.aliases = column_aliases(&alias.colnames, columns.len(), || format!("join expression \"{name}\""))?;
            for ((column_name, _), alias) in columns.iter_mut().zip(&join.aliases) {
                column_name.clone_from(alias);
            }
            join.alias = Some(name.to_owned());
            self.level_mut().join_aliases.push(name.to_owned());
            items.clear();
        }

        items.retain(|item| item.visibility.has_name());
        for item in &mut items {
            item.visibility = Visibility::Qualified;
        }

        join.columns = columns.into();
        items.push(Item::join(join.alias.as_deref(), Arc::clone(&join.columns)));
        Ok(items)
    }
}
