//! Writes the names and the constants of a definition so that they depend on no setting and on no later object.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::figure_colname;
use rupg_catalog::{Catalog, PG_TYPE};
use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{Node, RangeVar, TypeName};
use rupg_types::{Value, oid};

use super::{
    references::{ColumnUse, References},
    sites::Sites,
    source::Source,
};
use crate::{
    Address, Facts, Names, aliases,
    here::Here,
    oids::{INFORMATION_SCHEMA, PG_CATALOG, PUBLIC, object_of, table_of},
    parsed::{qualified, quoted},
};

/// A name with its schema. Members of `pg_catalog` need none.
pub(super) fn full_name(catalog: &Catalog, namespace: u32, name: &str) -> Option<String> {
    match namespace {
        PG_CATALOG => None,
        PUBLIC => Some(qualified("public", name)),
        _ => Some(qualified(&catalog.schema(namespace)?.name, name)),
    }
}

/// The oid of a relation.
pub(super) fn relation_oid(here: &Here<'_>, name: &RangeVar) -> Option<u32> {
    let parts = Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()));
    rupg_analyze::relation_by_names(here, &parts).ok()?
}

/// The oid of a type.
pub(super) fn type_oid(here: &Here<'_>, name: TypeName) -> Option<u32> {
    rupg_analyze::param_types(&vec![Some(Node::TypeName(Box::new(name)))], here).ok()?.pop()
}

/// Rewrites one text.
pub(super) struct Rewriter<'a> {
    pub source: Source<'a>,
    pub references: References,
    /// Resolves the names of the text.
    here: &'a Here<'a>,
    old: &'a Catalog,
    /// Has the names to write.
    new: &'a Names,
    /// The text is an expression of one table, whose columns need no qualifier.
    pub is_of_table: bool,
    /// The text is a rule. When it fires, rupg finds the columns of NEW and OLD only by their qualifier.
    pub is_rule: bool,
    /// Old names that the text has lost. A result column may have been named after one.
    lost_names: BTreeSet<String>,
}

impl<'a> Rewriter<'a> {
    pub(super) fn new(source: Source<'a>, references: References, here: &'a Here<'a>, names: [&'a Names; 2]) -> Self {
        let (old, new) = (&**names[0].catalog(), names[1]);
        Rewriter { source, references, here, old, new, is_of_table: false, is_rule: false, lost_names: BTreeSet::new() }
    }

    /// The bound text. Afterwards the thread has the types of the new catalog.
    pub(super) fn finish(mut self, sites: &Sites) -> Result<(String, References)> {
        sites.relations.iter().for_each(|name| _ = self.relation(name));
        sites.types.iter().for_each(|name| _ = self.type_name(name));
        sites.calls.iter().for_each(|location| _ = self.call(*location));
        sites.columns.iter().for_each(|column| _ = self.column(column.location, sites));
        sites.assignments.iter().for_each(|(table, location)| _ = self.assignment(table, *location));
        self.operators(sites);
        if self.references.has_caseless_text && !self.is_of_table {
            sites.casts.iter().for_each(|(to, constant)| _ = self.text_cast(to, *constant));
        }
        self.literals()?;
        sites.targets.iter().for_each(|(location, expression)| _ = self.result_name(*location, expression));
        Ok((self.source.finish(), self.references))
    }

    /// Replaces the dotted name that begins at a token. `name` is the last part of the new one.
    fn rename(&mut self, first: usize, name: &str, written: &str) -> Option<()> {
        let last = self.source.name_end(first);
        if self.source.word(last) != name {
            self.lost_names.insert(self.source.word(last).to_owned());
        }
        self.source.replace(first, last, written);
        Some(())
    }

    pub(super) fn relation(&mut self, name: &RangeVar) -> Option<()> {
        let catalog = self.new.catalog();
        let relation = catalog.relation(relation_oid(self.here, name)?)?;
        self.references.addresses.insert(Address::relation(relation.oid));
        let first = self.source.at(name.location)?;
        let last = self.source.name_end(first);
        self.source.replace(first, last, &full_name(catalog, relation.namespace, &relation.name)?);
        Some(())
    }

    pub(super) fn type_name(&mut self, name: &TypeName) -> Option<()> {
        let (catalog, first) = (self.new.catalog(), self.source.at(name.location)?);
        let oid = type_oid(self.here, TypeName { arrayBounds: Vec::new(), ..name.clone() })?;
        // The result type of RETURNS TABLE has the location of that keyword.
        if self.source.is(first, "table") {
            return None;
        }
        self.references.addresses.insert(Address::new(PG_TYPE, oid));
        let row = catalog.type_by_oid(oid);
        let written = row.and_then(|row| full_name(catalog, row.namespace, &row.name));
        if !name.pct_type {
            return self.rename(first, &row?.name, &written?);
        }
        let written = written.or_else(|| Some(qualified("pg_catalog", builtin::type_by_oid(oid)?.name)))?;
        let last = self.source.name_end(first) + 2;
        self.source.replace(first, last, &written);
        Some(())
    }

    /// The name of a function in its alias schema.
    pub(super) fn function(&mut self, first: usize, function: u32) -> Option<()> {
        let Some(id) = object_of(function) else {
            let row = builtin::proc_by_oid(function).filter(|row| row.namespace == INFORMATION_SCHEMA)?;
            return self.rename(first, row.name, &full_name(self.old, row.namespace, row.name)?);
        };
        let name = &self.new.catalog().function(function)?.name;
        self.rename(first, name, &qualified(&aliases::schema(id), name))
    }

    /// The analyser keeps one of equal expressions in the select list, GROUP BY and ORDER BY. The others take after the most similar call.
    fn call(&mut self, location: i32) -> Option<()> {
        let (source, first) = (&self.source, self.source.at(location)?);
        let last = source.name_end(first);
        let whole = |first: usize| source.closing(source.name_end(first) + 1).map(|end| source.slice(first, end));
        let is_named = |function: u32| builtin::proc_by_oid(function).is_some_and(|row| row.name == source.word(last));
        let calls = self.references.functions.iter().filter(|(_, function)| is_named(*function));
        let calls = Vec::from_iter(calls.filter_map(|(location, function)| Some((source.at(*location)?, *function))));
        let own = calls.iter().find(|(at, _)| *at == first);
        let equal = || calls.iter().find(|(at, _)| whole(*at) == whole(first));
        if let Some((_, function)) = own.or_else(equal).or(calls.first()) {
            return self.function(first, *function);
        }
        // A cast in the form of a call, or a function of ON CONFLICT's index.
        let names = Vec::from_iter((first..=last).step_by(2).map(|at| Some(Node::String(source.word(at).into()))));
        let candidates = Vec::from_iter(builtin::procs_named(source.word(last)).map(|row| row.oid));
        self.type_name(&TypeName { names, typemod: -1, location, ..TypeName::default() }).or_else(|| {
            let only = candidates.first().filter(|only| candidates.iter().all(|other| other == *only))?;
            self.function(first, *only)
        })
    }

    /// `OPERATOR(schema.name)` gets the alias schema. Any other operator gets a marker, because that form has another precedence.
    fn operators(&mut self, sites: &Sites) {
        let source = &mut self.source;
        let uses =
            self.references.operators.iter().map(|(location, id)| (location.and_then(|own| source.at(own)), *id));
        let uses = Vec::from_iter(uses);
        let explicit = Vec::from_iter(sites.operators.iter().filter_map(|location| source.at(*location)));
        for first in explicit.iter().copied() {
            let whole = |first: usize| source.slice(first, source.name_end(first + 2));
            let equal = uses.iter().filter(|(at, _)| at.is_some_and(|at| whole(at) == whole(first)));
            if let Some((_, id)) = equal.max_by_key(|(at, _)| *at == Some(first)) {
                let schema_end = source.name_end(first + 2) - 2;
                source.replace(first + 2, schema_end, &aliases::schema(*id));
            }
        }
        for (at, id) in uses.iter().filter(|(at, _)| at.is_none_or(|at| !explicit.contains(&at))) {
            let at = at.unwrap_or(source.count().saturating_sub(2));
            source.append(at, &format!(" {}", aliases::marker(*id)));
        }
    }

    /// The names by which the text must say a column's relation and the column.
    fn new_names(&self, column: &ColumnUse) -> (String, String) {
        let relation = self.new.catalog().relation(column.relation);
        let old = self.old.relation(column.relation);
        let is_by_name = column.aliases.is_none() && old.is_some_and(|old| old.name == column.names.0);
        let has_alias = usize::try_from(column.number).is_ok_and(|number| number <= column.aliases.unwrap_or(0));
        let name = relation.filter(|_| !has_alias).and_then(|relation| relation.column(column.number));
        (
            relation.filter(|_| is_by_name).map_or(&column.names.0, |relation| &relation.name).clone(),
            name.map_or(&column.names.1, |own| &own.name).clone(),
        )
    }

    /// The names that a relation's columns have only in the new catalog.
    fn added_names(&self, relation: u32) -> Vec<&str> {
        let Some((old, new)) = self.old.relation(relation).zip(self.new.catalog().relation(relation)) else {
            return Vec::new();
        };
        let added = new
            .columns
            .iter()
            .enumerate()
            .filter(|(at, new)| old.columns.get(*at).is_none_or(|old| old.name != new.name));
        added.map(|(_, column)| column.name.as_str()).collect()
    }

    fn column(&mut self, location: i32, sites: &Sites) -> Option<()> {
        let (source, first) = (&self.source, self.source.at(location)?);
        let last = source.name_end(first);
        let is_here = |own: usize| usize::try_from(location) == Ok(own);
        if let Some((_, function)) = self.references.functions.iter().find(|(own, _)| is_here(*own) && last > first) {
            // `t.f` means `f(t)`.
            let (id, name) = (object_of(*function)?, &self.new.catalog().function(*function)?.name);
            let call = format!("{}({}.*)", qualified(&aliases::schema(id), name), source.slice(first, last - 2));
            return self.rename(first, name, &call);
        }
        let uses = &self.references.columns;
        let is_equal = |own: &&ColumnUse| {
            source.at(own.location).is_some_and(|at| source.slice(at, source.name_end(at)) == source.slice(first, last))
        };
        let column = uses.iter().find(|own| is_here(own.location)).or_else(|| uses.iter().find(is_equal))?;
        let ((relation, name), is_star) = (self.new_names(column), source.is(last, "*"));
        if is_star && column.number != 0 {
            let all = Vec::from_iter(uses.iter().filter(|own| own.location == column.location));
            if all.iter().any(|own| !self.added_names(own.relation).is_empty()) {
                let list = self.column_list(&all, sites.targets.iter().any(|(own, _)| *own == location));
                return self.rename(first, "*", &list);
            }
        }
        if column.number == 0 && !is_star {
            return self.rename(first, &relation, &quoted(&relation));
        }
        let is_named = column.number > 0 && source.word(last) == column.names.1 && name != column.names.1;
        let own = if is_named { quoted(&name) } else { source.slice(last, last).to_owned() };
        let name = if is_named { name } else { source.word(last).to_owned() };
        // A new column of any relation may take a name without a qualifier.
        let is_contested = || {
            self.references.addresses.iter().any(|used| {
                used.column == 0 && used.oid != column.relation && self.added_names(used.oid).contains(&name.as_str())
            })
        };
        let qualifier = match last - first {
            _ if self.is_of_table && !is_star => None,
            0 if self.is_rule && matches!(&*relation, "new" | "old") => Some(relation),
            0 => is_contested().then(|| quoted(&relation)),
            2 if source.word(first) != column.names.0 || relation == column.names.0 => {
                Some(source.slice(first, first).to_owned())
            }
            2 => Some(quoted(&relation)),
            _ => {
                Some(full_name(self.new.catalog(), self.new.catalog().relation(column.relation)?.namespace, &relation)?)
            }
        };
        let written = qualifier.map_or_else(|| own.clone(), |qualifier| format!("{qualifier}.{own}"));
        self.rename(first, &name, &written)
    }

    /// What `*` stood for.
    fn column_list(&self, columns: &[&ColumnUse], is_result: bool) -> String {
        let mut seen = BTreeSet::new();
        let item = |column: &&ColumnUse| {
            let (relation, name) = self.new_names(column);
            let alias = (is_result && name != column.names.1).then(|| format!(" AS {}", quoted(&column.names.1)));
            qualified(&relation, &name) + &alias.unwrap_or_default()
        };
        Vec::from_iter(columns.iter().map(item).filter(|item| seen.insert(item.clone()))).join(", ")
    }

    fn assignment(&mut self, table: &RangeVar, location: i32) -> Option<()> {
        let (table, at) = (relation_oid(self.here, table)?, self.source.at(location)?);
        let index = self.old.relation(table)?.columns.iter().position(|own| own.name == self.source.word(at))?;
        let name = &self.new.catalog().relation(table)?.columns.get(index)?.name;
        self.references.addresses.insert(Address { column: index as u32 + 1, ..Address::relation(table) });
        (name != self.source.word(at)).then(|| self.source.replace(at, at, &quoted(name)))
    }

    /// The textual form of [`mark_casts`](crate::extensions::base_type::mark_casts): rupg parses a stored query by itself.
    fn text_cast(&mut self, to: &TypeName, constant: Option<i32>) -> Option<()> {
        let source = &mut self.source;
        let name = source.at(to.location).filter(|at| source.is(*at, "text") && to.arrayBounds.is_empty())?;
        let operand_end = name.checked_sub(2)?;
        let is_simple = source.is(name - 1, "::") || constant.and_then(|own| source.at(own)) == Some(operand_end);
        (is_simple && !source.is(name + 1, "::")).then(|| source.append(operand_end, "::text::varchar"))
    }

    fn literals(&mut self) -> Result<()> {
        let (facts, mut texts) = (Facts::without_path(), BTreeMap::<usize, BTreeSet<String>>::new());
        let here = Here::naming(&facts, self.new);
        for literal in &self.references.literals {
            // The analyser also reads the literals of the views that the text names.
            let is_own = |at: &usize| self.source.is_string(*at) && self.source.word(*at) == literal.text;
            let Some(at) = self.source.at(literal.location).filter(is_own) else { continue };
            let text = here.output(literal.type_oid, &literal.value)?;
            self.references.fingerprint.constants.insert((literal.type_oid, text.clone()));
            texts.entry(at).or_default().insert(text);
            if let (Value::Oid(named), oid::REGCLASS | oid::REGPROC | oid::REGPROCEDURE) =
                (&literal.value, literal.type_oid)
                && let Some(id) = table_of(*named).or(object_of(*named))
            {
                self.source.append(at, &format!(" {}", aliases::marker(id)));
            }
        }
        // BETWEEN may read its left operand as two types. The longer text has the time and the zone.
        for (at, text) in texts.iter().filter_map(|(at, all)| Some((*at, all.iter().max_by_key(|text| text.len())?))) {
            if text != self.source.word(at) {
                self.source.replace(at, at, &format!("'{}'", text.replace('\'', "''")));
            }
        }
        Ok(())
    }

    /// A result column keeps its name when the function, type or column that it was named after gets another one.
    fn result_name(&mut self, location: i32, expression: &Node) -> Option<()> {
        let name = self.lost_names.get(&figure_colname(Some(expression)))?;
        let last = self.source.expression_end(self.source.at(location)?, expression)?;
        self.source.append(last, &format!(" AS {} ", quoted(name)));
        Some(())
    }
}
