//! The errors for names that nothing in scope has. They search all range tables, to say what may have been meant.

use pg::{Error, SqlState, ast::RangeVar, tree::Relation};

use super::{Item, Lateral, Level, Visibility, column::system_column, invalid_reference, out_of_reach};
use crate::{Analyzer, syntax::error_at};

/// The most edits by which a suggestion may differ from what was written.
const MAX_DISTANCE: usize = 3;

/// Returns the number of characters that must be inserted, removed or replaced to turn one name into another.
fn edit_distance(one: &str, other: &str) -> usize {
    let mut row = Vec::from_iter(0..=other.chars().count());
    for (done, a) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], done + 1);
        for (at, b) in other.chars().enumerate() {
            let best = (diagonal + usize::from(a != b)).min(row[at] + 1).min(row[at + 1] + 1);
            diagonal = std::mem::replace(&mut row[at + 1], best);
        }
    }
    row.pop().unwrap_or_default()
}

/// An entry of a range table, with its level and its position there.
#[derive(Clone, Copy)]
struct Entry<'s> {
    level: &'s Level,
    index: usize,
    relation: &'s Relation,
}

impl<'s> Entry<'s> {
    fn item(self) -> Option<&'s Item> {
        self.level.names.iter().find(|item| item.relation == Some(self.index))
    }

    fn column_names(self) -> impl Iterator<Item = &'s str> {
        (0..self.relation.columns.len()).filter_map(|at| self.relation.column_name(at))
    }
}

impl Analyzer<'_> {
    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.levels().flat_map(|(_, level)| {
            level.query.relations.iter().enumerate().map(move |(index, relation)| Entry { level, index, relation })
        })
    }

    fn needs_lateral(&self, item: Option<&Item>) -> bool {
        !self.level().is_lateral && item.is_some_and(|item| item.lateral == Lateral::Only)
    }

    /// Returns the error 42703 for a column, which was written with the name of a `table` or without.
    pub(crate) fn missing_column(&self, table: Option<&str>, name: &str, at: Option<usize>) -> Error {
        let written = table.map_or_else(|| format!("\"{name}\""), |table| format!("{table}.{name}"));
        let error = error_at(SqlState::UNDEFINED_COLUMN, format!("column {written} does not exist"), at);
        let has_column = |entry: &Entry<'_>| {
            let is_system = table.is_none() && system_column(name).is_some() && self.has_system_columns(entry.relation);
            table.is_none_or(|table| table == entry.relation.name)
                && (is_system || entry.column_names().any(|column| column == name))
        };

        match Vec::from_iter(self.entries().filter(has_column))[..] {
            [] => match &self.similar_columns(table, name)[..] {
                [one] => error.with_hint(format!("Perhaps you meant to reference the column \"{one}\".")),
                [one, other] => error.with_hint(format!(
                    "Perhaps you meant to reference the column \"{one}\" or the column \"{other}\"."
                )),
                _ => error,
            },
            [entry] => {
                let error = error.with_detail(format!(
                    "There is a column named \"{name}\" in table \"{}\", but it cannot be referenced from this part of \
                     the query.",
                    entry.relation.name
                ));
                if self.needs_lateral(entry.item()) {
                    error.with_hint("To reference that column, you must mark this subquery with LATERAL.")
                } else if table.is_none() && entry.item().is_some_and(|item| item.visibility == Visibility::Qualified) {
                    error.with_hint("To reference that column, you must use a table-qualified name.")
                } else {
                    error
                }
            }
            _ => {
                let error = error.with_detail(format!(
                    "There are columns named \"{name}\", but they are in tables that cannot be referenced from this \
                     part of the query."
                ));
                if table.is_none() { error.with_hint("Try using a table-qualified name.") } else { error }
            }
        }
    }

    /// Returns the qualified names of the columns that are closest to a misspelt one.
    fn similar_columns(&self, table: Option<&str>, name: &str) -> Vec<String> {
        let mut candidates = Vec::new();
        for entry in self.entries() {
            let penalty = table.map_or(0, |table| edit_distance(table, &entry.relation.name));
            for column in entry.column_names() {
                let distance = edit_distance(column, name);
                if distance <= name.len() / 2 && distance + penalty <= MAX_DISTANCE {
                    candidates.push((distance + penalty, format!("{}.{column}", entry.relation.name)));
                }
            }
        }

        let best = candidates.iter().map(|(distance, _)| *distance).min();
        candidates.into_iter().filter(|(distance, _)| Some(*distance) == best).map(|(_, name)| name).collect()
    }

    /// Returns the error for a `qualifier` that names no visible relation.
    pub(super) fn missing_item(&self, qualifier: &[&str], column: &str, at: Option<usize>) -> Error {
        let whole = || [qualifier, &[column]].concat().join(".");
        let (schema, name) = match *qualifier {
            [name] => (None, name),
            [database, _, _] if database != self.session.database => {
                let message = format!("cross-database references are not implemented: {}", whole());
                return error_at(SqlState::FEATURE_NOT_SUPPORTED, message, at);
            }
            [schema, name] | [_, schema, name] => (Some(schema), name),
            _ => {
                let message = format!("improper qualified name (too many dotted names): {}", whole());
                return error_at(SqlState::SYNTAX_ERROR, message, at);
            }
        };

        let table = self.find_relation(schema, name).map(|table| table.oid);
        let is_meant = |Entry { relation, .. }: &Entry<'_>| {
            let is_with_query = schema.is_none() && relation.cte.as_ref().is_some_and(|cte| cte.name == name);
            relation.name == name || Some(relation.oid) == table || is_with_query
        };
        let error = invalid_reference(SqlState::UNDEFINED_TABLE, name, at);
        let (own_name, item) = match self.entries().find(is_meant) {
            Some(entry) => (&*entry.relation.name, entry.item()),
            None if self.levels().any(|(_, level)| level.join_aliases.iter().any(|alias| alias == name)) => {
                (name, self.levels().flat_map(|(_, level)| &level.names).find(|item| item.name == name))
            }
            None => {
                return error_at(
                    SqlState::UNDEFINED_TABLE,
                    format!("missing FROM-clause entry for table \"{name}\""),
                    at,
                );
            }
        };

        let by_alias = self.qualified_item(&[own_name], at).ok().flatten();
        if own_name != name && by_alias.zip(item).is_some_and(|((_, aliased), item)| std::ptr::eq(aliased, item)) {
            return error.with_hint(format!("Perhaps you meant to reference the table alias \"{own_name}\"."));
        }
        let error = error.with_detail(out_of_reach(own_name));
        if self.needs_lateral(item) {
            error.with_hint("To reference that table, you must mark this subquery with LATERAL.")
        } else {
            error
        }
    }

    /// Adds an explanation to the error for an unknown relation, if a later item of WITH has its name.
    pub(super) fn explain_later_item(&self, error: Error, table: &RangeVar) -> Error {
        let name = table.relname.as_deref().unwrap_or_default();
        let is_later = self.levels().any(|(_, level)| level.later_items.iter().any(|item| item == name));
        if !is_later || table.schemaname.is_some() {
            return error;
        }
        error
            .with_detail(format!(
                "There is a WITH item named \"{name}\", but it cannot be referenced from this part of the query."
            ))
            .with_hint("Use WITH RECURSIVE, or re-order the WITH items to remove forward references.")
    }
}
