//! CREATE, ALTER, DROP and COMMENT ON COLLATION, and the collations of domains and views. The rupg library has none of
//! these statements, so they change only the collations that an analyser catalog keeps beside the library's own.

use rupg_catalog::{Catalog, ObjRef, PG_COLLATION, RangePart};
use rupg_common::{Error, Result, SqlState};
use rupg_sql::nodes::{CreateRangeStmt, DefineStmt, DropStmt, Node, ObjectType};

use crate::{
    Address, AnalyzerCatalog, DefinitionOutcome, Object, ObjectKind, SessionSnapshot,
    catalog::collations::{UserCollation, not_collatable_error},
    collation::{Collation, CollationDefinition, Collator, DEFAULT, LocaleProvider, ViewColumn, predefined},
    ddl::policy::name_parts,
    functions::collations,
    oids::{self, object_of},
    parse::{
        collate,
        copy::{CopyOptionValue, read_option},
        parsed::{ParsedStatement, not_yet, qualified_name},
    },
    runtime::Runtime,
};

/// Returns the parts of the dotted name that a statement has as its object.
fn object_name_parts(object: Option<&Node>) -> Vec<String> {
    if let Some(Node::List(parts)) = object { name_parts(parts) } else { Vec::new() }
}

fn invalid_definition_error(message: impl Into<String>) -> Error {
    Error::new(SqlState::INVALID_OBJECT_DEFINITION, message.into())
}

fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Reads the options of CREATE COLLATION, other than FROM.
fn parse_definition(create: &DefineStmt) -> Result<CollationDefinition> {
    const OPTIONS: [&str; 6] = ["provider", "locale", "lc_collate", "lc_ctype", "deterministic", "version"];
    let mut values: [Option<String>; 6] = Default::default();
    for node in create.definition.iter().flatten() {
        let Node::DefElem(element) = node else { continue };
        let (name, place) = (element.defname.as_deref().unwrap_or_default(), usize::try_from(element.location).ok());
        let syntax = |message: String| Error::new(SqlState::SYNTAX_ERROR, message).with_position(place);
        if name == "from" {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")
                .with_detail("FROM cannot be specified together with any other options."));
        }
        if name == "rules" {
            return Err(not_yet("a collation with RULES"));
        }
        let Some(at) = OPTIONS.iter().position(|candidate| *candidate == name) else {
            return Err(syntax(format!("collation attribute \"{name}\" not recognized")));
        };
        let value = match (&element.arg, read_option(node).map(|option| option.value)) {
            (Some(Node::TypeName(name)), _) => name_parts(&name.names).join("."),
            (_, Some(CopyOptionValue::Text(text))) => text,
            _ => "true".to_owned(),
        };
        if values[at].replace(value).is_some() {
            return Err(syntax("conflicting or redundant options".to_owned()));
        }
    }
    let [provider, locale, collate, ctype, deterministic, _] = values;
    if locale.is_some() && (collate.is_some() || ctype.is_some()) {
        return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")
            .with_detail("LOCALE cannot be specified together with LC_COLLATE or LC_CTYPE."));
    }
    let name = provider.unwrap_or_else(|| "libc".to_owned());
    let provider = LocaleProvider::named(&name)
        .ok_or_else(|| invalid_definition_error(format!("unrecognized collation provider: {name}")))?;
    let is_deterministic = match deterministic.map(|value| value.to_ascii_lowercase()).as_deref() {
        None | Some("true" | "on" | "1") => true,
        Some("false" | "off" | "0") => false,
        Some(_) => return Err(Error::new(SqlState::SYNTAX_ERROR, "deterministic requires a Boolean value")),
    };
    let locale = match (locale, provider, collate, ctype) {
        (Some(locale), ..) => locale,
        (_, LocaleProvider::Icu | LocaleProvider::Builtin, ..) => {
            return Err(invalid_definition_error("parameter \"locale\" must be specified"));
        }
        (_, _, None, _) => return Err(invalid_definition_error("parameter \"lc_collate\" must be specified")),
        (.., None) => return Err(invalid_definition_error("parameter \"lc_ctype\" must be specified")),
        (_, _, Some(collate), Some(ctype)) if collate == ctype => collate,
        _ => return Err(not_yet("a collation with different LC_COLLATE and LC_CTYPE")),
    };
    if !is_deterministic && provider != LocaleProvider::Icu {
        let message = "nondeterministic collations not supported with this provider";
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
    }
    Ok(CollationDefinition { is_deterministic, ..CollationDefinition::new(provider, &locale) })
}

impl AnalyzerCatalog {
    /// Applies a statement that creates, alters or comments on a collation. A new collation gets the id `id`. Returns
    /// `None` for any other statement.
    pub(crate) fn define_collation(
        &mut self,
        parsed: &ParsedStatement,
        id: u32,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<DefinitionOutcome>> {
        const KIND: ObjectType = ObjectType::OBJECT_COLLATION;
        let (oid, schema, name) = match &parsed.node {
            Node::DefineStmt(create) if create.kind == KIND => {
                return self.create_collation(create, id, session_snapshot).map(Some);
            }
            Node::RenameStmt(rename) if rename.renameType == KIND => (
                self.resolve_user_collation(&object_name_parts(rename.object.as_ref()), session_snapshot)?,
                None,
                rename.newname.as_deref(),
            ),
            Node::AlterObjectSchemaStmt(alter) if alter.objectType == KIND => (
                self.resolve_user_collation(&object_name_parts(alter.object.as_ref()), session_snapshot)?,
                alter.newschema.as_deref(),
                None,
            ),
            Node::CommentStmt(comment) if comment.objtype == KIND => {
                let oid = self.resolve_user_collation(&object_name_parts(comment.object.as_ref()), session_snapshot)?;
                let text = comment.comment.as_deref().filter(|text| !text.is_empty()).map(str::to_owned);
                self.catalog_mut().set_description(ObjRef::new(PG_COLLATION, oid), text);
                return Ok(Some(DefinitionOutcome { changed: Vec::from_iter(object_of(oid)), ..Default::default() }));
            }
            // REFRESH VERSION has nothing to do, because each index records the version of its keys.
            Node::AlterCollationStmt(alter) => {
                self.find_collation(&name_parts(&alter.collname), &session_snapshot.schemas)?;
                let notice = Error::new(SqlState::SUCCESSFUL_COMPLETION, "version has not changed").as_notice();
                return Ok(Some(DefinitionOutcome { notices: vec![notice], ..Default::default() }));
            }
            _ => return Ok(None),
        };
        let Some(old) = self.collations.objects.get(&oid).cloned() else { return Ok(None) };
        let (schema, name) = (schema.unwrap_or(&old.schema).to_owned(), name.unwrap_or(&old.name).to_owned());
        self.check_schema(&schema)?;
        let is_in_the_way = |other: Collation| other.oid != oid || matches!(parsed.node, Node::RenameStmt(_));
        if self.find_collation(&[schema.clone(), name.clone()], &[]).is_ok_and(is_in_the_way) {
            let message = format!("collation \"{name}\" already exists in schema \"{schema}\"");
            return Err(Error::new(SqlState::DUPLICATE_OBJECT, message));
        }
        self.collations.objects.insert(oid, UserCollation { schema, name, ..old });
        Ok(Some(DefinitionOutcome { changed: Vec::from_iter(object_of(oid)), ..Default::default() }))
    }

    /// Resolves the name of a user-defined collation to its oid. Fails with 0A000 for a predefined one.
    fn resolve_user_collation(&self, name: &[String], session_snapshot: &SessionSnapshot) -> Result<u32> {
        let oid = self.find_collation(name, &session_snapshot.schemas)?.oid;
        object_of(oid).map(|_| oid).ok_or_else(|| not_yet("a change of a predefined collation"))
    }

    /// Returns the oid of the user-defined collation that the object of ALTER COLLATION names.
    pub(crate) fn altered_collation(&self, object: &Node, session_snapshot: &SessionSnapshot) -> Result<u32> {
        self.resolve_user_collation(&object_name_parts(Some(object)), session_snapshot)
    }

    fn check_schema(&self, schema: &str) -> Result<()> {
        let catalog = self.catalog();
        let exists = match schema {
            "pg_catalog" => true,
            "public" => !catalog.schema_dropped(oids::PUBLIC),
            _ => catalog.schema_by_name(schema).is_some() && !crate::catalog::aliases::is_alias_schema(schema),
        };
        let missing = || Error::new(SqlState::UNDEFINED_SCHEMA, format!("schema \"{schema}\" does not exist"));
        exists.then_some(()).ok_or_else(missing)
    }

    fn create_collation(
        &mut self,
        create: &DefineStmt,
        id: u32,
        session_snapshot: &SessionSnapshot,
    ) -> Result<DefinitionOutcome> {
        let mut parts = name_parts(&create.defnames);
        let name = parts.pop().unwrap_or_default();
        let first = || session_snapshot.schemas.iter().find(|schema| !schema.starts_with("pg_temp_")).cloned();
        let unselected = || Error::new(SqlState::UNDEFINED_SCHEMA, "no schema has been selected to create in");
        let schema = parts.pop().or_else(first).ok_or_else(unselected)?;
        self.check_schema(&schema)?;
        let (definition, is_copy) = match &create.definition[..] {
            [Some(Node::DefElem(from))] if from.defname.as_deref() == Some("from") => {
                let name = match &from.arg {
                    Some(Node::TypeName(name)) => name_parts(&name.names),
                    other => object_name_parts(other.as_ref()),
                };
                let copied = self.collation_definition(self.find_collation(&name, &session_snapshot.schemas)?.oid);
                let default_error = || invalid_definition_error("collation \"default\" cannot be copied");
                (copied.cloned().ok_or_else(default_error)?, true)
            }
            _ => (parse_definition(create)?, false),
        };
        let collation = Collation::new(oids::oid_of_relation(id), &definition)?;
        if self.find_collation(&[schema.clone(), name.clone()], &[]).is_ok() {
            let exists = format!("collation \"{name}\" already exists");
            let notice = Error::new(SqlState::DUPLICATE_OBJECT, format!("{exists}, skipping")).as_notice();
            let skipped =
                create.if_not_exists.then(|| DefinitionOutcome { notices: vec![notice], ..Default::default() });
            return skipped.ok_or_else(|| Error::new(SqlState::DUPLICATE_OBJECT, exists));
        }
        let notices = Vec::from_iter(definition.standard_form().filter(|_| !is_copy).map(|tag| {
            let message = format!("using standard form \"{tag}\" for ICU locale \"{}\"", definition.locale);
            Error::new(SqlState::SUCCESSFUL_COMPLETION, message).as_notice()
        }));
        self.collations.objects.insert(collation.oid, UserCollation { schema, name, definition, collation });
        Ok(DefinitionOutcome { notices, made: self.collation_object(id), ..Default::default() })
    }

    /// Returns the user-defined collation with this id as an object.
    pub(crate) fn collation_object(&self, id: u32) -> Option<Object> {
        let UserCollation { schema, name, .. } = self.collations.objects.get(&oids::oid_of_relation(id))?.clone();
        let objects =
            Vec::from_iter(self.catalog().schema_by_name(&schema).and_then(|schema_row| object_of(schema_row.oid)));
        let (others, tables) = (Vec::new(), Vec::new());
        Some(Object { kind: ObjectKind::Collation, schema, name, others, rule_of: None, tables, objects })
    }

    /// Returns the statements that recreate the user-defined collation with this id, and its comment.
    pub fn collation_statements(&self, id: u32) -> Vec<String> {
        let oid = oids::oid_of_relation(id);
        let Some(object) = self.collations.objects.get(&oid) else { return Vec::new() };
        let (name, CollationDefinition { provider, locale, is_deterministic }) =
            (qualified_name(&object.schema, &object.name), &object.definition);
        let options = format!("provider = {}, locale = {}", provider.name(), quote_literal(locale));
        let comment = self.catalog().description(ObjRef::new(PG_COLLATION, oid));
        let comment = comment.map(|text| format!("COMMENT ON COLLATION {name} IS {}", quote_literal(text)));
        let create = format!("CREATE COLLATION {name} ({options}, deterministic = {is_deterministic})");
        [create].into_iter().chain(comment).collect()
    }

    /// Resolves the names of DROP COLLATION. Returns the addresses, and the notices of IF EXISTS.
    pub(crate) fn dropped_collations(
        &self,
        drop: &DropStmt,
        session_snapshot: &SessionSnapshot,
    ) -> Result<(Vec<Address>, Vec<Error>)> {
        let (mut addresses, mut notices) = (Vec::new(), Vec::new());
        for name in drop.objects.iter().map(|object| object_name_parts(object.as_ref())) {
            match self.resolve_user_collation(&name, session_snapshot) {
                Ok(oid) => addresses.push(Address::new(PG_COLLATION, oid)),
                Err(error) if drop.missing_ok && error.state() == SqlState::UNDEFINED_OBJECT => {
                    let is_known = |schema: &&String| {
                        matches!(schema.as_str(), "public" | "pg_catalog")
                            || self.catalog().schema_by_name(schema).is_some()
                    };
                    notices.push(super::dependencies::skipping_notice(&match name
                        .iter()
                        .nth_back(1)
                        .filter(|qualifier| !is_known(qualifier))
                    {
                        Some(schema) => format!("schema \"{schema}\" does not exist"),
                        None => format!("collation \"{}\" does not exist", name.join(".")),
                    }));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((addresses, notices))
    }

    /// Takes the collation out of CREATE DOMAIN, which the rupg library would reject. Fails with 0A000 for a collation
    /// with a locale in any other definition of a type.
    pub(crate) fn take_domain_collation(
        &self,
        node: &mut Node,
        text: &str,
        session_snapshot: &SessionSnapshot,
    ) -> Result<Option<Collation>> {
        let clause = match node {
            Node::CreateDomainStmt(domain) => domain.collClause.as_deref_mut(),
            Node::AlterTableStmt(alter) if alter.objtype != ObjectType::OBJECT_TYPE => None,
            Node::CompositeTypeStmt(_) | Node::AlterTableStmt(_) if collate::names_locale(text) => {
                return Err(not_yet("a collation with a locale on an attribute of a type"));
            }
            Node::CreateRangeStmt(range) => return self.check_range_option(range, session_snapshot).map(|()| None),
            _ => None,
        };
        let Some(clause) = clause else { return Ok(None) };
        let found = self.find_collation(&name_parts(&clause.collname), &session_snapshot.schemas);
        let found = found.map_err(|error| error.with_position(usize::try_from(clause.location).ok()))?;
        clause.collname = vec![Some(Node::String("default".into()))];
        Ok(Some(found))
    }

    /// Fails with 0A000 if a range type names a collation that the rupg library does not know.
    fn check_range_option(&self, range: &CreateRangeStmt, session_snapshot: &SessionSnapshot) -> Result<()> {
        for option in range.params.iter().flatten() {
            if let Node::DefElem(option) = option
                && let (Some("collation"), Some(Node::TypeName(name))) = (option.defname.as_deref(), &option.arg)
                && !collate::is_rupg_collation(&name_parts(&name.names))
            {
                self.find_collation(&name_parts(&name.names), &session_snapshot.schemas)?;
                return Err(not_yet("a range type over texts in the order of a locale"));
            }
        }
        Ok(())
    }

    /// Fails with 0A000 if `changed` has a range type in addition to this catalog whose bounds are not in byte order.
    /// The rupg library compares the bounds of ranges itself.
    pub(crate) fn check_range_collation(&self, changed: &Catalog) -> Result<()> {
        crate::catalog::types::install_catalog_types(self);
        let new = changed.types().filter(|row| self.catalog().type_by_oid(row.oid).is_none());
        for row in new {
            if let Some(RangePart::Range(range)) = &row.range
                && [0, DEFAULT].contains(&range.collation)
                && collations::collator_of_type(range.subtype, self).is_some()
            {
                return Err(not_yet("a range type over texts in the order of a locale")
                    .with_hint("Create the type with the option COLLATION = \"C\"."));
            }
        }
        Ok(())
    }

    /// Returns the collator of the values of a type, which may be rows, unless a column gives them another collation.
    pub fn type_collator(&self, type_oid: u32) -> Option<Collator> {
        crate::catalog::types::install_catalog_types(self);
        collations::collator_of_type(type_oid, self)
    }

    /// Records the collation of the domain that `changed` has in addition to this catalog.
    pub(crate) fn set_domain_collation(&mut self, changed: &Catalog, collation: Option<Collation>) {
        let Some(collation) = collation else { return };
        let mut domains = changed.types().filter(|row| row.domain.is_some()).map(|row| row.oid);
        let new = domains.find(|oid| self.catalog().type_by_oid(*oid).is_none());
        self.collations.domains.extend(new.map(|oid| (oid, collation)));
    }

    /// Returns the collation of a column of the type `type_oid` with the COLLATE clause `name`, under the search path
    /// `schemas`. Returns `None` if the type has no collations, and fails with 42804 if there is a clause all the same.
    pub fn collation_for_column(
        &self,
        type_oid: u32,
        name: Option<&[String]>,
        schemas: &[String],
    ) -> Result<Option<Collation>> {
        crate::catalog::types::install_catalog_types(self);
        let explicit_collation = name.map(|name| self.find_collation(name, schemas)).transpose()?;
        match (self.type_collation(type_oid), explicit_collation) {
            (None, Some(_)) => Err(not_collatable_error(type_oid)),
            (of_type, explicit_collation) => Ok(explicit_collation.or(of_type)),
        }
    }

    /// Fails with 42P21 or 42P22 if the view with this id has conflicting collations, and with 42P16 if a column has
    /// another collation than in the catalog `before`. Does nothing for another object.
    pub fn check_view_collations(&self, id: u32, before: &Self, session_snapshot: &SessionSnapshot) -> Result<()> {
        let new = match self.view_collations(id, session_snapshot) {
            Err(error) if matches!(error.state().as_str(), "42P21" | "42P22" | "42804") => {
                return Err(error.with_position(None));
            }
            other => other,
        };
        let (Ok(old), Ok(new)) = (before.view_collations(id, session_snapshot), new) else { return Ok(()) };
        let of_type = |type_oid: u32| self.type_collation(type_oid).map(|collation| collation.oid);
        for (at, (name, column_type, _)) in before.columns_of_view(id).into_iter().enumerate() {
            let [from, to] =
                [&old, &new].map(|all| all.get(at).and_then(|column| column.collation).or(of_type(column_type)));
            if let (Some(from), Some(to), true) = (from, to, from != to) {
                let (from, to) = (before.collation_name(from), self.collation_name(to));
                let message = format!("cannot change collation of view column \"{name}\" from \"{from}\" to \"{to}\"");
                return Err(Error::new(SqlState::INVALID_TABLE_DEFINITION, message));
            }
        }
        Ok(())
    }

    /// Returns what the COLLATE clauses and the collated columns in the view with this id make of its columns. The list
    /// is empty if there are none. Fails like a query that reads the view, and with 42P22 if a column has conflicting
    /// collations.
    pub fn view_collations(&self, id: u32, session_snapshot: &SessionSnapshot) -> Result<Vec<ViewColumn>> {
        let mut texts = self.catalog().relations().filter_map(|relation| relation.view.as_ref());
        let is_collated = self.has_declared_collations() || texts.any(|view| collate::may_have_clause(&view.text));
        let oid = oids::oid_of_relation(id);
        let Some(view) = self.catalog().relation(oid).filter(|candidate| is_collated && candidate.view.is_some())
        else {
            return Ok(Vec::new());
        };
        let runtime = Runtime::for_analysis(session_snapshot, self);
        let Some(mut query) = rupg_analyze::view_query(&runtime, oid)? else { return Ok(Vec::new()) };
        let targets = collations::apply_to_query(&mut query, self, &runtime, || session_snapshot.schemas.clone())?;
        if let Some((_, column)) = targets.iter().zip(&view.columns).find(|(collation, _)| collation.is_conflict()) {
            let message = format!("could not determine which collation to use for view column \"{}\"", column.name);
            return Err(collations::runtime::indeterminate_error(message));
        }
        let column = |(collation, target): (&collations::ExprCollation, &rupg_analyze::Target)| ViewColumn {
            collation: collation.collation().map(|collation| collation.oid),
            type_mod: target.expr.typmod,
        };
        Ok(targets.iter().zip(&query.targets).map(column).collect())
    }

    /// Lets `regcollation` resolve and show the predefined collations, and the user-defined ones of this catalog.
    pub fn add_collation_names(&mut self) -> Result<()> {
        let built_in = predefined().iter().map(|builtin| (builtin.oid, "pg_catalog".to_owned(), builtin.name.clone()));
        let of_users =
            self.collations.objects.iter().map(|(oid, object)| (*oid, object.schema.clone(), object.name.clone()));
        let (all, others) = (Vec::from_iter(built_in.chain(of_users)), self.catalog().next_oid());
        for (oid, schema, name) in all {
            let namespace = self.ensure_schema(&schema)?;
            let (owner, provider, encoding, (libc_locale, locale, version)) =
                (oids::OWNER, b'c', -1, Default::default());
            let row = rupg_catalog::Collation {
                oid,
                name,
                namespace,
                owner,
                provider,
                encoding,
                libc_locale,
                locale,
                version,
            };
            self.catalog_mut().set_next_oid(oid);
            self.catalog_mut().create_collation(row, None);
        }
        self.catalog_mut().set_next_oid(others);
        Ok(())
    }
}
