//! The collations in an analyser catalog: those of the database, of columns and of domains, and the user-defined ones.
//! They are kept beside the rupg library's catalog, which rejects most collations.

use std::collections::BTreeMap;

use rupg_analyze::types;
use rupg_common::{Error, Result, SqlState};

use crate::{
    AnalyzerCatalog,
    catalog::aliases,
    collation::{self, Collation, CollationDefinition, Collator, predefined},
    extensions::base_type,
    oids::{object_of, oid_of},
    parse::{
        collate::{self, ParenthesesMode},
        parsed::{qualified_name, quoted},
    },
};

/// A collation made by CREATE COLLATION.
#[derive(Clone, Debug)]
pub(crate) struct UserCollation {
    pub schema: String,
    pub name: String,
    pub definition: CollationDefinition,
    pub collation: Collation,
}

/// What an analyser catalog knows about collations.
#[derive(Clone, Debug, Default)]
pub(crate) struct CollationCatalog {
    /// The collation of the database.
    pub default: Collation,
    /// The user-defined collations, by oid.
    pub objects: BTreeMap<u32, UserCollation>,
    /// The columns whose collation is not their type's, by the table's oid and the position from 0.
    pub columns: BTreeMap<(u32, usize), Collation>,
    /// The domains with a COLLATE clause, by oid.
    pub domains: BTreeMap<u32, Collation>,
    /// While a partition is being attached: the type and the collator of each column of its parent's key.
    pub of_bounds: Vec<(u32, Option<Collator>)>,
    /// Deparsed texts name the user-defined collations by id, as stored definitions do.
    pub shows_ids: bool,
}

/// Returns the error 42704 for the collation with this dotted name.
pub(crate) fn undefined_error(name: &[String]) -> Error {
    let message = format!("collation \"{}\" for encoding \"UTF8\" does not exist", name.join("."));
    Error::new(SqlState::UNDEFINED_OBJECT, message)
}

/// Returns the error 42804 for a COLLATE clause on a value of this type.
pub(crate) fn not_collatable_error(type_oid: u32) -> Error {
    Error::new(SqlState::DATATYPE_MISMATCH, format!("collations are not supported by type {}", types::name(type_oid)))
}

impl AnalyzerCatalog {
    /// Sets the collation of the database.
    pub fn set_default_collation(&mut self, default: Collation) {
        if std::mem::replace(&mut self.collations.default, default) != default {
            self.invalidate_type_list();
        }
    }

    /// Sets the collation of the visible column at the 0-based position `at` of the table with this id. `collator` is
    /// used only if this catalog lacks the collation.
    pub fn set_column_collation(&mut self, table: u32, at: usize, oid: u32, collator: Option<Collator>) {
        let collation = self.collation(oid).unwrap_or(Collation { oid, collator, ..Collation::default() });
        self.collations.columns.insert((oid_of(table), at), collation);
    }

    /// Returns false if all texts are in byte order and follow their types, unless a COLLATE clause says otherwise.
    pub(crate) fn has_collations(&self) -> bool {
        self.collations.default.collator.is_some() || self.has_declared_collations()
    }

    /// Returns true if some column or domain has a collation of its own.
    pub(crate) fn has_declared_collations(&self) -> bool {
        !self.collations.columns.is_empty() || !self.collations.domains.is_empty()
    }

    /// Looks up a collation by oid.
    pub fn collation(&self, oid: u32) -> Option<Collation> {
        match oid {
            collation::DEFAULT => Some(self.collations.default),
            _ if object_of(oid).is_some() => self.collations.objects.get(&oid).map(|object| object.collation),
            _ => Collation::new(oid, self.collation_definition(oid)?).ok(),
        }
    }

    /// Returns the definition of a collation other than "default".
    pub fn collation_definition(&self, oid: u32) -> Option<&CollationDefinition> {
        let definition = self.collations.objects.get(&oid).map(|object| &object.definition);
        definition.or_else(|| predefined().iter().find(|builtin| builtin.oid == oid).map(|builtin| &builtin.definition))
    }

    /// Resolves the dotted name of a collation under the search path `schemas`. Fails with 42704 if there is none.
    pub fn find_collation(&self, parts: &[String], schemas: &[String]) -> Result<Collation> {
        let within = |schema: &str, name: &str| match schema {
            "pg_catalog" if name == "default" => Some(collation::DEFAULT),
            "pg_catalog" if let Some(builtin) = predefined().iter().find(|builtin| builtin.name == name) => {
                Some(builtin.oid)
            }
            _ => self.collations.objects.iter().find_map(|(oid, object)| {
                let is_named = object.schema == schema && object.name == name;
                (is_named || object_of(*oid).is_some_and(|id| aliases::schema_name(id) == schema)).then_some(*oid)
            }),
        };
        let oid = match parts {
            [name] => {
                let implicit = Some("pg_catalog").filter(|_| !schemas.iter().any(|schema| schema == "pg_catalog"));
                let path = schemas.iter().map(String::as_str).filter(|schema| !aliases::is_alias_schema(schema));
                implicit.into_iter().chain(path).find_map(|schema| within(schema, name))
            }
            [schema, name] | [_, schema, name] => within(schema, name),
            _ => None,
        };
        oid.and_then(|oid| self.collation(oid)).ok_or_else(|| undefined_error(parts))
    }

    /// Returns the name of a collation without its schema and without quotes.
    pub fn collation_name(&self, oid: u32) -> &str {
        let name = self.collations.objects.get(&oid).map(|object| &object.name);
        name.or_else(|| predefined().iter().find(|builtin| builtin.oid == oid).map(|builtin| &builtin.name))
            .map_or("default", |name| name)
    }

    /// Returns the name of a collation as SQL, with its schema unless the search path `schemas` finds it.
    pub(crate) fn collation_display_name(&self, oid: u32, schemas: &[String]) -> String {
        let name = self.collation_name(oid);
        match self.find_collation(&[name.to_owned()], schemas) {
            Ok(found) if found.oid == oid => quoted(name),
            _ => qualified_name(self.collations.objects.get(&oid).map_or("pg_catalog", |object| &object.schema), name),
        }
    }

    /// Returns the name by which a stored definition refers to a collation. It survives a rename.
    fn pinned_collation_name(&self, oid: u32) -> String {
        match object_of(oid) {
            Some(id) => qualified_name(&aliases::schema_name(id), self.collation_name(oid)),
            None => quoted(self.collation_name(oid)),
        }
    }

    /// Rewrites the COLLATE clauses of a definition so that they no longer depend on the search path `schemas`. The
    /// names are spelled as in the catalog `new`. Fails with 42704 for an unknown collation.
    pub(crate) fn with_pinned_collations(&self, text: &str, schemas: &[String], new: &Self) -> Result<String> {
        collate::map_collation_names(
            text,
            |name| Ok(new.pinned_collation_name(self.find_collation(name, schemas)?.oid)),
        )
    }

    /// Turns the markers in a deparsed text into COLLATE clauses, for a reader with the search path `schemas`. Unless
    /// the text is to be stored, it also gets its user-defined casts back.
    pub(crate) fn with_collate_clauses(&self, text: &str, parentheses: ParenthesesMode, schemas: &[String]) -> String {
        let with_casts =
            (!self.collations.shows_ids).then(|| crate::parse::cast_marks::marks_to_casts(text, parentheses));
        let text = with_casts.as_deref().unwrap_or(text);
        collate::markers_to_clauses(text, parentheses, &|name| match self
            .find_collation(&collate::name_parts(name), schemas)
        {
            Ok(found) if self.collations.shows_ids => self.pinned_collation_name(found.oid),
            Ok(found) => self.collation_display_name(found.oid, schemas),
            Err(_) => name.to_owned(),
        })
    }

    /// Returns the collation that values of a type have unless something else decides, or `None` if the type has no
    /// collation (`pg_type.typcollation`).
    pub fn type_collation(&self, type_oid: u32) -> Option<Collation> {
        let row = types::row(type_oid).filter(|row| row.collation != 0)?;
        if base_type::find_through_arrays(type_oid).is_some_and(|(_, base)| !base.is_text) {
            return None;
        }
        let inner = [row.base, row.elem].into_iter().find(|inner| object_of(*inner).is_some());
        match (self.collations.domains.get(&type_oid), inner) {
            (Some(domain), _) => Some(*domain),
            (None, Some(inner)) => self.type_collation(inner),
            (None, None) if row.collation == collation::C => Some(Collation::BYTEWISE),
            (None, None) => self.collation(row.collation),
        }
    }

    /// Like [`AnalyzerCatalog::type_collation`], for a domain that the rupg library may not know on this thread yet.
    pub(crate) fn domain_collation(&self, mut type_oid: u32) -> Option<Collation> {
        while let Some(row) = self.catalog().type_by_oid(type_oid) {
            if let Some(collation) = self.collations.domains.get(&type_oid) {
                return Some(*collation);
            }
            type_oid = row.domain.as_ref().map_or(row.element, |domain| domain.base);
        }
        self.type_collation(type_oid)
    }

    /// Returns the collation of VALUE in the CHECK constraints of a domain. As in PostgreSQL, it is that of the base
    /// type, whatever the domain's COLLATE clause says.
    pub(crate) fn domain_value_collation(&self, domain: u32) -> Option<Collation> {
        let domain_row = self.catalog().type_by_oid(domain).and_then(|row| row.domain.as_ref());
        self.domain_collation(domain_row.map_or(domain, |domain_row| domain_row.base))
    }

    /// Returns the collation of the column of type `type_oid` at the 0-based position `at` of a table or composite
    /// type.
    pub(crate) fn column_collation(&self, (relation, at): (u32, usize), type_oid: u32) -> Option<Collation> {
        let of_type = self.type_collation(type_oid)?;
        let declared = || {
            let attribute =
                self.catalog().relation(relation)?.columns.iter().filter(|column| !column.dropped).nth(at)?;
            let is_declared = object_of(relation).is_some() && attribute.collation != types::row(type_oid)?.collation;
            self.collation(attribute.collation).filter(|_| is_declared)
        };
        // The texts of system tables have the collation "C".
        let is_system = crate::oids::is_system(relation) || (1..rupg_catalog::FIRST_NORMAL_OID).contains(&relation);
        let system = (is_system && of_type.collator.is_some()).then_some(Collation::BYTEWISE);
        self.collations.columns.get(&(relation, at)).copied().or_else(declared).or(system).or(Some(of_type))
    }
}
