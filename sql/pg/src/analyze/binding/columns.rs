//! Updates the column and field names in a stored definition, such as a view, after a schema change has renamed them.

use std::collections::BTreeSet;

use rupg_sql::nodes::RangeVar;

use super::{
    range_table::{ColumnName, ColumnOrigin},
    references::ColumnUse,
    rewrite::{RenameMode, StoredSqlRewriter, full_name, relation_oid},
    sites::NameLocations,
};
use crate::{
    Address,
    catalog::aliases,
    oids::object_of,
    parse::parsed::{qualified_name, quoted},
};

impl<'a> StoredSqlRewriter<'a> {
    /// Returns the new name of a renamed column, an empty string for a dropped column, and `None` for an unchanged one.
    pub(super) fn new_column_name(&self, (relation, number): ColumnOrigin) -> Option<&'a str> {
        let old = self.old.relation(relation)?.column(number)?;
        let new = self.new.catalog().relation(relation)?.column(number)?;
        (new.name != old.name).then_some(if new.dropped { "" } else { new.name.as_str() })
    }

    /// Returns the names of the columns that a relation has in the new catalog but not in the old one.
    pub(super) fn added_columns(&self, relation: u32) -> Vec<&'a str> {
        let both = self.old.relation(relation).zip(self.new.catalog().relation(relation));
        let added = both.into_iter().flat_map(|(old, new)| new.columns.iter().skip(old.columns.len()));
        added.map(|column| column.name.as_str()).collect()
    }

    /// The names of a relation's added and renamed columns.
    fn new_column_names(&self, relation: u32) -> Vec<&'a str> {
        let numbers = (1..i16::MAX).take(self.old.relation(relation).map_or(0, |old| old.columns.len()));
        let renamed = numbers.filter_map(|number| self.new_column_name((relation, number)));
        renamed.chain(self.added_columns(relation)).collect()
    }

    /// Returns true if a relation other than the one with the oid `own_relation` has gained a column called `name`, by
    /// ADD or RENAME COLUMN. An unqualified `name` could then resolve to the wrong column.
    fn is_new_in_other_relation(&self, name: &str, own_relation: u32) -> bool {
        let mut others = self.references.addresses.iter().filter(|used| used.column == 0 && used.oid != own_relation);
        others.any(|used| self.new_column_names(used.oid).contains(&name))
    }

    /// Returns the new table qualifier and column name for a column reference after a rename. `name` is how the stored
    /// SQL text spelled the reference before the rename.
    fn new_names(&self, column: &ColumnUse, name: &ColumnName) -> (String, String) {
        let follows = column.is_target || !self.aliased_items.contains(&column.names[0].qualifier);
        let is_table_name = |old: &rupg_catalog::Relation| follows && name.is_table_name && old.name == name.qualifier;
        let table = self.old.relation(column.origin.0).filter(|old| is_table_name(old));
        let table = table.and_then(|old| self.new.catalog().relation(old.oid));
        let renamed = self.new_column_name(column.origin).filter(|_| follows && !name.is_alias);
        (table.map_or(&name.qualifier, |new| &new.name).clone(), renamed.unwrap_or(name.column.as_str()).to_owned())
    }

    /// Resolves the name in tokens `first` to `last` as a column of `table`, the target of an INSERT, UPDATE or DELETE.
    ///
    /// The analysed tree cannot answer this: there a view is replaced by its base table, and the ON CONFLICT target is
    /// missing.
    fn rewrite_target_column(&self, table: &RangeVar, first: usize, last: usize) -> Option<ColumnUse> {
        let (old, column) = (self.old.relation(relation_oid(self.runtime, table)?)?, self.source.word(last).to_owned());
        let alias = table.alias.as_ref().and_then(|alias| alias.aliasname.as_deref());
        let own_name = alias.unwrap_or(old.name.as_str());
        let qualifier = if last > first { self.source.word(last - 2) } else { own_name };
        let origin =
            (old.oid, old.column_number(&column).filter(|_| qualifier == own_name || qualifier == "excluded")?);
        let name =
            ColumnName { qualifier: qualifier.to_owned(), column, is_table_name: alias.is_none(), is_alias: false };
        Some(ColumnUse { location: 0, origin, names: vec![name], is_target: true })
    }

    /// Rewrites the dotted name at a location: a column, `*`, a whole row, a parameter, or a call in the form `t.f`.
    pub(super) fn rewrite_column_ref(&mut self, location: i32, sites: &NameLocations) -> Option<()> {
        let (source, first, place) =
            (&self.source, self.source.token_index(location)?, usize::try_from(location).ok()?);
        let (last, uses) = (source.name_end(first), &self.references.columns);
        if let Some((_, function)) =
            self.references.functions.iter().find(|(candidate, _)| *candidate == place && last > first)
        {
            let (id, name) = (object_of(*function)?, &self.new.catalog().function(*function)?.name);
            let call =
                format!("{}({}.*)", qualified_name(&aliases::schema_name(id), name), source.slice(first, last - 2));
            return self.replace_name(first, name, &call);
        }
        if let Some(number) = self.references.parameters.get(&place).copied() {
            let is_captured = first == last && self.is_new_in_other_relation(source.word(first), 0);
            return if is_captured { self.replace_name(first, "", &format!("${number}")) } else { None };
        }
        // A column reference may be missing from the analysed tree, because the analyser merges equal expressions of
        // the select list, GROUP BY and ORDER BY. In that case use another reference with the same text.
        let is_equal = |column_use: &&ColumnUse| {
            source
                .token_index(column_use.location)
                .is_some_and(|at| source.slice(at, source.name_end(at)) == source.slice(first, last))
        };
        let analysed = || {
            uses.iter().find(|column_use| column_use.location == place).or_else(|| uses.iter().find(is_equal)).cloned()
        };
        let target =
            sites.write_targets.get(&location).and_then(|table| self.rewrite_target_column(table, first, last));
        let column = target.or_else(analysed)?;
        if source.is_keyword(last, "*") && column.origin.1 != 0 {
            let all = Vec::from_iter(uses.iter().filter(|column_use| column_use.location == column.location));
            let origins = BTreeSet::from_iter(all.iter().map(|column| column.origin.0));
            if self.mode == RenameMode::Aliases
                || origins.iter().any(|origin| !self.new_column_names(*origin).is_empty())
            {
                let list =
                    self.star_expansion(&all, first, sites.targets.iter().any(|(candidate, _)| *candidate == location));
                return self.replace_name(first, "*", &list);
            }
        }
        self.rewrite_column(&column, first, last)
    }

    /// Returns the name of `column` that the SQL text uses at token `first`. A column can have several names, because
    /// each enclosing join may give it an alias. If several match, the outermost join's name is returned.
    fn name_in_text<'c>(&self, column: &'c ColumnUse, first: usize) -> &'c ColumnName {
        let (source, last) = (&self.source, self.source.name_end(first));
        let fits = |name: &&ColumnName| {
            (first == last || source.word(last - 2) == name.qualifier)
                && (source.is_keyword(last, "*") || source.word(last) == name.column)
        };
        column.names.iter().rfind(fits).unwrap_or(&column.names[0])
    }

    fn rewrite_column(&mut self, column: &ColumnUse, first: usize, last: usize) -> Option<()> {
        let (source, old) = (&self.source, self.name_in_text(column, first));
        let ((relation, name), is_star) = (self.new_names(column, old), source.is_keyword(last, "*"));
        if column.origin.1 == 0 && !is_star {
            return self.replace_name(first, &relation, &quoted(&relation));
        }
        let is_renamed = source.word(last) == old.column && name != old.column;
        let own_name = if is_renamed { quoted(&name) } else { source.slice(last, last).to_owned() };
        let name = if is_renamed { name } else { source.word(last).to_owned() };
        let has_aliases = self.mode == RenameMode::Aliases;
        let qualifier = match last - first {
            _ if self.is_of_table && !is_star => None,
            // Keep the qualifier as written if the column has no relation name. That is the case for a merged USING
            // column, and for the source row in a MERGE clause.
            _ if relation.is_empty() => (last > first).then(|| source.slice(first, last - 2).to_owned()),
            0 if self.is_rule && matches!(&*relation, "new" | "old") => Some(relation),
            0 => ((is_renamed && has_aliases) || self.is_new_in_other_relation(&name, column.origin.0))
                .then(|| quoted(&relation)),
            2 if source.word(first) != old.qualifier || relation == old.qualifier => {
                Some(source.slice(first, first).to_owned())
            }
            length if length == 2 || has_aliases => Some(quoted(&relation)),
            _ => full_name(self.new.catalog(), self.new.catalog().relation(column.origin.0)?.namespace, &relation)
                .or_else(|| Some(quoted(&relation))),
        };
        let written = qualifier.map_or_else(|| own_name.clone(), |qualifier| format!("{qualifier}.{own_name}"));
        self.replace_name(first, &name, &written)
    }

    /// Returns the explicit column list that replaces the `*` reference starting at token `first`.
    fn star_expansion(&self, columns: &[&ColumnUse], first: usize, is_result: bool) -> String {
        let mut seen = BTreeSet::new();
        let item = |column: &&ColumnUse| {
            let old = self.name_in_text(column, first);
            let (relation, name) = self.new_names(column, old);
            let written = if relation.is_empty() { quoted(&name) } else { qualified_name(&relation, &name) };
            if is_result && name != old.column { format!("{written} AS {}", quoted(&old.column)) } else { written }
        };
        Vec::from_iter(columns.iter().map(item).filter(|item| seen.insert(item.clone()))).join(", ")
    }

    /// Updates the name of a target column listed in INSERT, SET or ON CONFLICT, after a rename.
    pub(super) fn rewrite_assignment(&mut self, table: &RangeVar, location: i32) -> Option<()> {
        let (table, at) = (relation_oid(self.runtime, table)?, self.source.token_index(location)?);
        let number = self.old.relation(table)?.column_number(self.source.word(at))?;
        self.references.addresses.insert(Address { column: u32::try_from(number).ok()?, ..Address::relation(table) });
        let name = self.new_column_name((table, number))?;
        self.source.replace(at, at, &quoted(name));
        Some(())
    }

    /// Rewrites the references to a renamed field of a composite type, such as the `f` in `(row).f`.
    ///
    /// The parse tree has no source location for a field. So the tokens are searched for the forms `(…).f`, `[…].f`,
    /// `parameter.f` and `SET column.f`.
    pub(super) fn rewrite_field_refs(&mut self, origin: ColumnOrigin, sites: &NameLocations) -> Option<()> {
        let new = quoted(self.new_column_name(origin)?);
        let (source, old) = (&self.source, self.old.relation(origin.0)?.column(origin.1)?.name.clone());
        let brackets =
            (0..source.token_count()).filter(|at| source.is_keyword(*at, ")") || source.is_keyword(*at, "]"));
        let parameters = self.references.parameters.keys().filter_map(|location| source.token_index(*location));
        let assigned = sites.assignments.iter().filter_map(|(_, location)| source.token_index(*location));
        let rows = brackets.chain(parameters).chain(assigned);
        let fields = rows.flat_map(|row| (row + 2..=source.name_end(row)).step_by(2));
        let fields = Vec::from_iter(fields.filter(|at| source.word(*at) == old));
        fields.into_iter().for_each(|at| self.source.replace(at, at, &new));
        self.lost_names.insert(old);
        Some(())
    }
}
