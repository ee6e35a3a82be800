//! Rewrites the aliases of FROM items after their relations have gained, lost or renamed columns. Column alias lists
//! are positional, so such changes can shift them.

use std::collections::BTreeSet;

use rupg_sql::nodes::RangeVar;

use super::{
    range_table::{ColumnSlot, RangeItem},
    rewrite::{RenameMode, StoredSqlRewriter, relation_oid},
    sites::NameLocations,
};
use crate::{ddl::policy::name_parts, parse::parsed::quoted};

/// The number of bytes of a column's name that a generated alias `<name>_<number>` keeps. This leaves space for the
/// number within PostgreSQL's limit of 63 bytes.
const MAX_STEM_BYTES: usize = 56;

/// Returns the column names of a FROM item.
fn column_names(item: &RangeItem) -> impl Iterator<Item = String> {
    item.slots.iter().filter_map(|slot| if let ColumnSlot::Column(name, _) = slot { Some(name.clone()) } else { None })
}

impl StoredSqlRewriter<'_> {
    /// Updates the aliases of all tables, functions and joins in FROM, so that the stored query keeps its meaning after
    /// a schema change.
    pub(super) fn rewrite_from_items(&mut self, sites: &NameLocations) {
        let joins = std::mem::take(&mut self.references.joins);
        let functions = std::mem::take(&mut self.references.range_functions);
        // A newly added table column could shadow a name in the stored query, or become part of a NATURAL JOIN. So
        // collect every word of the query: a new column whose name is among them gets an alias.
        let tokens = (0..self.source.token_count()).map(|at| self.source.word(at).to_owned());
        let mut taken_names = BTreeSet::from_iter(tokens.chain(joins.iter().flat_map(column_names)));
        sites.from_tables.iter().for_each(|table| _ = self.rewrite_table_item(table, &mut taken_names));
        functions.iter().for_each(|(call, item)| _ = self.rewrite_function_item(*call, item, &mut taken_names));
        let mut found = BTreeSet::new();
        joins.iter().for_each(|join| _ = self.rewrite_join_item(join, &mut found));
    }

    fn rewrite_table_item(&mut self, table: &RangeVar, taken_names: &mut BTreeSet<String>) -> Option<()> {
        let (old, alias) = (self.old.relation(relation_oid(self.runtime, table)?)?, table.alias.as_deref());
        let aliases = alias.map(|alias| name_parts(&alias.colnames));
        let mut listed = aliases.clone().unwrap_or_default().into_iter();
        let columns = (1..i16::MAX).zip(&old.columns).map(|(number, column)| {
            ColumnSlot::Column(listed.next().unwrap_or_else(|| column.name.clone()), (old.oid, number))
        });
        let slots = Vec::from_iter(columns.chain([ColumnSlot::End(old.oid)]));
        let name = alias.and_then(|alias| alias.aliasname.as_deref()).unwrap_or(old.name.as_str()).to_owned();
        let first = self.source.token_index(table.location)?;
        let last = self.source.name_end(first);
        // The table reference ends one token later in the forms `t *` and `ONLY (t)`.
        let last = last
            + usize::from(
                self.source.is_keyword(last + 1, "*") || (!table.inh && self.source.is_keyword(first - 1, "(")),
            );
        let needs_name = self.mode == RenameMode::Aliases && self.new.catalog().relation(old.oid)?.name != old.name;
        self.rewrite_alias(last, &RangeItem { name, aliases, slots }, needs_name, taken_names)
    }

    /// Updates the alias of a function in FROM after a schema change. `call` holds the function's source location and
    /// oid. For ROWS FROM (…), it describes the first function in the list.
    fn rewrite_function_item(
        &mut self,
        call: (usize, u32),
        item: &RangeItem,
        taken_names: &mut BTreeSet<String>,
    ) -> Option<()> {
        let (source, first) = (&self.source, self.source.token_index(call.0)?);
        let is_list = source.is_keyword(first.checked_sub(3)?, "rows") && source.is_keyword(first - 1, "(");
        let last = source.closing_paren(if is_list { first - 1 } else { source.name_end(first) + 1 })?;
        let last = if source.is_keyword(last + 1, "with") && source.is_keyword(last + 2, "ordinality") {
            last + 2
        } else {
            last
        };
        let needs_name = self.new.catalog().function(call.1).is_some_and(|function| function.name != item.name);
        self.rewrite_alias(last, item, needs_name, taken_names)
    }

    /// Updates the column alias list of a join, as in `(a JOIN b …) AS j (x, y)`, after a schema change.
    ///
    /// The parse tree has no source location for a join, so the tokens are searched for the alias. `found` holds the
    /// closing parentheses of the joins that were already handled.
    fn rewrite_join_item(&mut self, join: &RangeItem, found: &mut BTreeSet<usize>) -> Option<()> {
        let (source, aliases) = (&self.source, join.aliases.as_ref().filter(|aliases| !aliases.is_empty())?);
        let last = (0..source.token_count()).find(|last| {
            let name = last + 1 + usize::from(source.is_keyword(last + 1, "as"));
            source.is_keyword(*last, ")")
                && source.word(name) == join.name
                && source.closing_paren(name + 1) == Some(name + 1 + 2 * aliases.len())
                && aliases.iter().enumerate().all(|(at, alias)| source.word(name + 2 + 2 * at) == alias.as_str())
                && found.insert(*last)
        })?;
        self.rewrite_alias(last, join, false, &mut column_names(join).collect())
    }

    /// Rewrites the alias of the FROM item that ends at token `last`, if it has to change.
    fn rewrite_alias(
        &mut self,
        last: usize,
        item: &RangeItem,
        needs_name: bool,
        taken_names: &mut BTreeSet<String>,
    ) -> Option<()> {
        if self.mode == RenameMode::Aliases {
            self.aliased_items.insert(item.name.clone());
        }
        let names = self.column_aliases(item, taken_names);
        let list = Vec::from_iter(names.iter().map(|name| quoted(name))).join(", ");
        let alias = if names.is_empty() { quoted(&item.name) } else { format!("{}({list})", quoted(&item.name)) };
        match &item.aliases {
            Some(old) if *old != names => {
                let first = last + 1 + usize::from(self.source.is_keyword(last + 1, "as"));
                let last = if old.is_empty() { first } else { self.source.closing_paren(first + 1)? };
                self.source.replace(first, last, &alias);
            }
            None if needs_name || !names.is_empty() => self.source.insert_after(last, &format!(" AS {alias} ")),
            _ => {}
        }
        Some(())
    }

    /// Returns the shortest column alias list, such as the `(a, b)` of `t (a, b)`, that preserves a stored query's
    /// meaning after a schema change. A newly added column gets a name that is not in `taken_names`.
    fn column_aliases(&self, item: &RangeItem, taken_names: &mut BTreeSet<String>) -> Vec<String> {
        let (mut names, mut needed) = (Vec::new(), 0);
        let (mut listed, keeps_names) = (item.aliases.iter().flatten(), self.mode == RenameMode::Aliases);
        for slot in &item.slots {
            match slot {
                ColumnSlot::Column(name, origin) => {
                    let (is_listed, new) = (listed.next().is_some(), self.new_column_name(*origin));
                    names.extend((new != Some("")).then(|| name.clone()));
                    if is_listed || (keeps_names && new.is_some()) {
                        needed = names.len();
                    }
                }
                ColumnSlot::End(relation) => {
                    for name in self.added_columns(*relation) {
                        let stem = &name[..name.floor_char_boundary(MAX_STEM_BYTES)];
                        let numbered = (1..usize::MAX).map(|number| format!("{stem}_{number}"));
                        let free = std::iter::once(name.to_owned())
                            .chain(numbered)
                            .find(|candidate| taken_names.insert(candidate.clone()));
                        if keeps_names && free.as_deref() != Some(name) {
                            needed = names.len() + 1;
                        }
                        names.extend(free);
                    }
                }
            }
        }
        names.truncate(needed);
        names
    }
}
