//! Rewrites the names and constants of a definition so that they depend on no setting and on no object created later.

use std::collections::{BTreeMap, BTreeSet};

use rupg_analyze::figure_colname;
use rupg_catalog::{Catalog, PG_CONSTRAINT, PG_TYPE};
use rupg_common::Result;
use rupg_pgcatalog::builtin;
use rupg_sql::nodes::{Node, RangeVar, TypeName};
use rupg_types::{Value, oid};

use super::{references::References, sites::NameLocations, source::SourceEditor};
use crate::{
    Address, AnalyzerCatalog, SessionSnapshot,
    catalog::aliases,
    oids::{INFORMATION_SCHEMA, PG_CATALOG, PUBLIC, object_of, table_of},
    parse::parsed::{qualified_name, quoted},
    runtime::Runtime,
};

/// Returns `name` qualified with the schema whose oid is `namespace`. Returns `None` for `pg_catalog`, which needs no
/// qualifier.
pub(crate) fn full_name(catalog: &Catalog, namespace: u32, name: &str) -> Option<String> {
    match namespace {
        PG_CATALOG => None,
        PUBLIC => Some(qualified_name("public", name)),
        _ => Some(qualified_name(&catalog.schema(namespace)?.name, name)),
    }
}

/// Resolves a relation's name to its oid.
pub(super) fn relation_oid(runtime: &Runtime<'_>, name: &RangeVar) -> Option<u32> {
    let parts = Vec::from_iter(name.schemaname.as_deref().into_iter().chain(name.relname.as_deref()));
    rupg_analyze::relation_by_names(runtime, &parts).ok()?
}

/// Resolves a type's name to its oid.
pub(super) fn type_oid(runtime: &Runtime<'_>, name: TypeName) -> Option<u32> {
    rupg_analyze::param_types(&vec![Some(Node::TypeName(Box::new(name)))], runtime).ok()?.pop()
}

/// How a rename of a relation or its columns is applied to a stored query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameMode {
    /// Each reference to the relation or column is rewritten to use the new name.
    References,
    /// The old names are kept as aliases, as in `FROM new_name AS old_name (old_column)`, so the rest of the query
    /// stays unchanged.
    Aliases,
}

/// Adapts the composite values inside `value` to an ALTER TYPE: removes dropped attributes, and adds new ones as NULL.
/// `old` and `new` are the catalogs before and after the change.
fn adapt_composite_values(type_oid: u32, value: &mut Value, old: &Catalog, new: &Catalog) {
    let Some(row) = old.type_by_oid(type_oid) else { return };
    match (&row.domain, value) {
        (Some(domain), value) => adapt_composite_values(domain.base, value, old, new),
        (_, Value::Array(array)) => {
            array
                .values
                .iter_mut()
                .flatten()
                .for_each(|element| adapt_composite_values(row.element, element, old, new));
        }
        (_, Value::Record(record)) => {
            let Some((before, after)) = old.relation(row.relation).zip(new.relation(row.relation)) else { return };
            let mut fields = std::mem::take(&mut record.types).into_iter().zip(std::mem::take(&mut record.values));
            for (at, column) in after.columns.iter().enumerate() {
                let field = before.columns.get(at).filter(|column| !column.dropped).and_then(|_| fields.next());
                let (field_type, mut field) = field.unwrap_or((column.ty, Value::Null));
                if !column.dropped {
                    adapt_composite_values(field_type, &mut field, old, new);
                    record.types.push(field_type);
                    record.values.push(field);
                }
            }
        }
        _ => {}
    }
}

/// Rewrites one stored SQL text, so that its names and constants mean the same under all session settings.
pub(super) struct StoredSqlRewriter<'a> {
    pub source: SourceEditor<'a>,
    pub references: References,
    /// Resolves the names in the SQL text, using the search path and the catalog from before the schema change.
    pub runtime: &'a Runtime<'a>,
    pub old: &'a Catalog,
    /// The catalog after the schema change, if there is one. The rewritten text uses the object names in this catalog.
    pub new: &'a AnalyzerCatalog,
    /// True if the text is an expression over a single table, such as a CHECK condition, so that its columns need no
    /// qualifier.
    pub is_of_table: bool,
    /// True if the text is a CREATE RULE. Its NEW and OLD columns must be qualified, or the rupg library would not find
    /// them when the rule fires.
    pub is_rule: bool,
    /// The names that this rewrite has replaced in the text. An output column that took its name from one of them needs
    /// an alias to keep that name.
    pub lost_names: BTreeSet<String>,
    pub mode: RenameMode,
    /// The FROM items that were given their old table and column names as aliases. References to these items need no
    /// rewriting after a rename.
    pub aliased_items: BTreeSet<String>,
}

impl<'a> StoredSqlRewriter<'a> {
    pub(super) fn new(
        source: SourceEditor<'a>,
        references: References,
        runtime: &'a Runtime<'a>,
        names: [&'a AnalyzerCatalog; 2],
    ) -> Self {
        let (old, new) = (&**names[0].catalog(), names[1]);
        StoredSqlRewriter {
            source,
            references,
            runtime,
            old,
            new,
            is_of_table: false,
            is_rule: false,
            lost_names: BTreeSet::new(),
            mode: RenameMode::References,
            aliased_items: BTreeSet::new(),
        }
    }

    /// Applies all rewrites, and returns the new SQL text and the objects that it references. As a side effect, the
    /// types of the catalog `self.new` stay registered with the rupg library on this thread.
    pub(super) fn finish(mut self, sites: &NameLocations) -> Result<(String, References)> {
        sites.relations.iter().for_each(|name| _ = self.rewrite_relation(name));
        sites.types.iter().for_each(|name| _ = self.rewrite_type_name(name));
        sites.calls.iter().for_each(|location| _ = self.rewrite_call(*location));
        self.rewrite_from_items(sites);
        sites.columns.iter().for_each(|column| _ = self.rewrite_column_ref(column.location, sites));
        self.references.fields.clone().into_iter().for_each(|field| _ = self.rewrite_field_refs(field, sites));
        sites.arbiters.iter().for_each(|(table, location)| _ = self.rewrite_arbiter_name(table, *location));
        sites.assignments.iter().for_each(|(table, location)| _ = self.rewrite_assignment(table, *location));
        self.pin_operators(sites);
        if self.references.has_caseless_text && !self.is_of_table {
            sites.casts.iter().for_each(|(to, constant)| _ = self.preserve_text_cast(to, *constant));
        }
        self.rewrite_literals()?;
        sites.targets.iter().for_each(|(location, expression)| _ = self.keep_output_name(*location, expression));
        Ok((self.source.finish(), self.references))
    }

    /// Replaces the dotted name that starts at token `first` with the SQL text `written`. `name` is the unqualified new
    /// name. If the unqualified name changes, its old spelling is added to `lost_names`.
    pub(super) fn replace_name(&mut self, first: usize, name: &str, written: &str) -> Option<()> {
        let last = self.source.name_end(first);
        if self.source.word(last) != name {
            self.lost_names.insert(self.source.word(last).to_owned());
        }
        self.source.replace(first, last, written);
        Some(())
    }

    pub(super) fn rewrite_relation(&mut self, name: &RangeVar) -> Option<()> {
        let catalog = self.new.catalog();
        let relation = catalog.relation(relation_oid(self.runtime, name)?)?;
        self.references.addresses.insert(Address::relation(relation.oid));
        let first = self.source.token_index(name.location)?;
        let last = self.source.name_end(first);
        self.source.replace(first, last, &full_name(catalog, relation.namespace, &relation.name)?);
        Some(())
    }

    pub(super) fn rewrite_type_name(&mut self, name: &TypeName) -> Option<()> {
        let (catalog, first) = (self.new.catalog(), self.source.token_index(name.location)?);
        let oid = type_oid(self.runtime, TypeName { arrayBounds: Vec::new(), ..name.clone() })?;
        // RETURNS TABLE has no type name to rewrite: the location of its result type points at the keyword TABLE.
        if self.source.is_keyword(first, "table") {
            return None;
        }
        self.references.addresses.insert(Address::new(PG_TYPE, oid));
        let row = catalog.type_by_oid(oid);
        let written = row.and_then(|row| full_name(catalog, row.namespace, &row.name));
        if !name.pct_type {
            return self.replace_name(first, &row?.name, &written?);
        }
        let written = written.or_else(|| Some(qualified_name("pg_catalog", builtin::type_by_oid(oid)?.name)))?;
        let last = self.source.name_end(first) + 2;
        self.source.replace(first, last, &written);
        Some(())
    }

    /// Rewrites the function name at token `first`. A user-defined function `f` becomes `pg_object_<id>.f`. That
    /// synthetic schema contains only this function, so no other overload can ever be chosen.
    pub(super) fn rewrite_function_name(&mut self, first: usize, function: u32) -> Option<()> {
        let Some(id) = object_of(function) else {
            let row = builtin::proc_by_oid(function).filter(|row| row.namespace == INFORMATION_SCHEMA)?;
            return self.replace_name(first, row.name, &full_name(self.old, row.namespace, row.name)?);
        };
        let name = &self.new.catalog().function(function)?.name;
        self.replace_name(first, name, &qualified_name(&aliases::schema_name(id), name))
    }

    /// Rewrites the function name of the call at `location` to refer to the function that the analyser chose.
    ///
    /// The analysed tree may lack this call, because the analyser merges equal expressions. In that case this uses the
    /// function chosen for another call with the same text, or else with the same name.
    fn rewrite_call(&mut self, location: i32) -> Option<()> {
        let (source, first) = (&self.source, self.source.token_index(location)?);
        let last = source.name_end(first);
        let whole = |first: usize| source.closing_paren(source.name_end(first) + 1).map(|end| source.slice(first, end));
        let is_named = |function: u32| builtin::proc_by_oid(function).is_some_and(|row| row.name == source.word(last));
        let calls = self.references.functions.iter().filter(|(_, function)| is_named(*function));
        let calls =
            Vec::from_iter(calls.filter_map(|(location, function)| Some((source.token_index(*location)?, *function))));
        let call = calls.iter().find(|(at, _)| *at == first);
        let equal = || calls.iter().find(|(at, _)| whole(*at) == whole(first));
        if let Some((_, function)) = call.or_else(equal).or(calls.first()) {
            return self.rewrite_function_name(first, *function);
        }
        // The analysed tree has no call of a function with this name. So the text is either a cast written like a call,
        // such as `int4(x)`, or a function in the index expression of ON CONFLICT.
        let names = Vec::from_iter((first..=last).step_by(2).map(|at| Some(Node::String(source.word(at).into()))));
        let candidates = Vec::from_iter(builtin::procs_named(source.word(last)).map(|row| row.oid));
        self.rewrite_type_name(&TypeName { names, typemod: -1, location, ..TypeName::default() }).or_else(|| {
            let only = candidates.first().filter(|only| candidates.iter().all(|other| other == *only))?;
            self.rewrite_function_name(first, *only)
        })
    }

    /// Ties each use of a user-defined operator to its object id, so that an overload created later cannot be chosen.
    ///
    /// `OPERATOR(schema.name)` becomes `OPERATOR(pg_object_<id>.name)`. A bare operator is instead followed by the SQL
    /// comment `/*pg_object_<id>*/`, because the `OPERATOR` form would change its precedence.
    fn pin_operators(&mut self, sites: &NameLocations) {
        let source = &mut self.source;
        let uses = self
            .references
            .operators
            .iter()
            .map(|(location, id)| (location.and_then(|offset| source.token_index(offset)), *id));
        let uses = Vec::from_iter(uses);
        let explicit = Vec::from_iter(sites.operators.iter().filter_map(|location| source.token_index(*location)));
        for first in explicit.iter().copied() {
            let whole = |first: usize| source.slice(first, source.name_end(first + 2));
            let equal = uses.iter().filter(|(at, _)| at.is_some_and(|at| whole(at) == whole(first)));
            if let Some((_, id)) = equal.max_by_key(|(at, _)| *at == Some(first)) {
                let schema_end = source.name_end(first + 2) - 2;
                source.replace(first + 2, schema_end, &aliases::schema_name(*id));
            }
        }
        for (at, id) in uses.iter().filter(|(at, _)| at.is_none_or(|at| !explicit.contains(&at))) {
            let at = at.unwrap_or(source.token_count().saturating_sub(2));
            source.insert_after(at, &format!(" {}", aliases::marker(*id)));
        }
    }

    /// Rewrites the name in the `ON CONSTRAINT name` at a location.
    fn rewrite_arbiter_name(&mut self, table: &RangeVar, location: i32) -> Option<()> {
        let (table, at) = (relation_oid(self.runtime, table)?, self.source.token_index(location)? + 2);
        let oid = self.old.constraints_of(table).find(|constraint| constraint.name == self.source.word(at))?.oid;
        self.references.addresses.insert(Address::new(PG_CONSTRAINT, oid));
        self.source.replace(at, at, &quoted(&self.new.catalog().constraint(oid)?.name));
        Some(())
    }

    /// Rewrites `x::text` to `x::text::varchar::text` in the SQL text, so that the analyser does not drop the cast. The
    /// cast matters, because it makes a comparison with `citext` case-sensitive.
    /// [`mark_casts`](crate::extensions::base_type::mark_casts) does the same for a parse tree.
    fn preserve_text_cast(&mut self, to: &TypeName, constant: Option<i32>) -> Option<()> {
        let source = &mut self.source;
        let name =
            source.token_index(to.location).filter(|at| source.is_keyword(*at, "text") && to.arrayBounds.is_empty())?;
        let operand_end = name.checked_sub(2)?;
        let is_simple = source.is_keyword(name - 1, "::")
            || constant.and_then(|offset| source.token_index(offset)) == Some(operand_end);
        (is_simple && !source.is_keyword(name + 1, "::")).then(|| source.insert_after(operand_end, "::text::varchar"))
    }

    fn rewrite_literals(&mut self) -> Result<()> {
        let (session_snapshot, mut texts) =
            (SessionSnapshot::without_path(), BTreeMap::<usize, BTreeSet<String>>::new());
        let runtime = Runtime::for_analysis(&session_snapshot, self.new);
        for literal in &self.references.literals {
            // Skip literals that are not in this SQL text. The list also has literals from the views that the query
            // reads.
            let is_own = |at: &usize| self.source.is_string(*at) && self.source.word(*at) == literal.text;
            let Some(at) = self.source.token_index(literal.location).filter(is_own) else { continue };
            let mut value = literal.value.clone();
            adapt_composite_values(literal.type_oid, &mut value, self.old, self.new.catalog());
            let text = runtime.output(literal.type_oid, &value)?;
            self.references.fingerprint.constants.insert((literal.type_oid, text.clone()));
            texts.entry(at).or_default().insert(text);
            if let (
                Value::Oid(object_oid),
                oid::REGCLASS | oid::REGPROC | oid::REGPROCEDURE | oid::REGCONFIG | oid::REGDICTIONARY,
            ) = (&literal.value, literal.type_oid)
                && let Some(id) = table_of(*object_oid).or(object_of(*object_oid))
            {
                self.source.insert_after(at, &format!(" {}", aliases::marker(id)));
            }
        }
        // BETWEEN may parse one literal twice, for example as a date and as a timestamp, which gives two normalised
        // spellings. Store the longer spelling, because it includes the time of day and the zone.
        for (at, text) in texts.iter().filter_map(|(at, all)| Some((*at, all.iter().max_by_key(|text| text.len())?))) {
            if text != self.source.word(at) {
                self.source.replace(at, at, &format!("'{}'", text.replace('\'', "''")));
            }
        }
        Ok(())
    }

    /// Adds an alias to a select-list item whose output name would change because of a rename. For example, if the
    /// function `f` is renamed to `g`, then `f(x)` becomes `g(x) AS f`.
    fn keep_output_name(&mut self, location: i32, expression: &Node) -> Option<()> {
        let name = self.lost_names.get(&figure_colname(Some(expression)))?;
        let last = self.source.expression_end(self.source.token_index(location)?, expression)?;
        self.source.insert_after(last, &format!(" AS {} ", quoted(name)));
        Some(())
    }
}
