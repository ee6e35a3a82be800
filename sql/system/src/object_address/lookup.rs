//! Finds the address of an object by its kind and its name.

use std::sync::Arc;

use analyzer::ddl::ObjectReference;
use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    name::PG_CATALOG,
    oids,
    role::acl,
};
use pg::{
    Address, Value,
    authority::Authority,
    catalog::{
        PG_ATTRDEF, PG_CAST, PG_CONSTRAINT, PG_OPERATOR, PG_PROC, PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL, PG_TYPE,
    },
};

use super::{
    DEFAULT_ACL_KINDS, NAMED_KINDS, NamedObjectKind, PG_DEFAULT_ACL, PG_LARGEOBJECT, Row, class_of,
    invalid_parameter_error,
};

/// The kinds of relations, each with its letters in `pg_class.relkind`.
const RELATION_KINDS: [(&str, &[u8]); 6] = [
    ("table", b"rp"),
    ("index", b"iI"),
    ("sequence", b"S"),
    ("view", b"v"),
    ("materialized view", b"m"),
    ("foreign table", b"f"),
];
/// The other kinds that `pg_get_object_address` takes, apart from [`NAMED_KINDS`].
const OTHER_KINDS: &str = "aggregate, cast, default acl, default value, domain constraint, foreign table column, \
    function, function of access method, large object, operator, operator class, operator family, \
    operator of access method, policy, procedure, publication namespace, publication relation, rule, table column, \
    table constraint, transform, trigger, type, user mapping";
/// The kinds that `pg_identify_object` returns and `pg_get_object_address` does not take.
const UNSUPPORTED_KINDS: &str = "composite type, composite type column, index column, materialized view column, \
    sequence column, toast table, toast table column, view column";

/// Fails with 22023 unless `pg_get_object_address` takes this kind of object.
pub(super) fn check_kind(kind: &str) -> SqlResult<()> {
    let kinds = NAMED_KINDS.iter().map(|named_kind| named_kind.noun).chain(RELATION_KINDS.map(|(noun, _)| noun));
    if kinds.chain(OTHER_KINDS.split(", ")).any(|candidate| candidate == kind) {
        return Ok(());
    }
    let reason =
        if UNSUPPORTED_KINDS.split(", ").any(|candidate| candidate == kind) { "unsupported" } else { "unrecognized" };
    Err(invalid_parameter_error(format!("{reason} object type \"{kind}\"")))
}

/// Fails with 22023 if a reference has too few or too many names or arguments for its kind.
pub(super) fn check_lengths(reference: &ObjectReference) -> SqlResult<()> {
    let kind = reference.kind.as_str();
    let names = reference.names.len();
    let arguments = reference.arguments.as_ref().map_or(0, Vec::len);

    let is_typed = matches!(kind, "type" | "cast" | "transform" | "domain constraint" | "large object");
    let is_member = kind.ends_with("of access method");
    let has_one_name = is_typed
        || matches!(kind, "user mapping" | "publication namespace")
        || NAMED_KINDS.iter().any(|named_kind| named_kind.noun == kind && named_kind.schema_column.is_empty());
    let least_names = if is_member { 3 } else { 1 + usize::from(matches!(kind, "operator class" | "operator family")) };
    let expected_arguments = match kind {
        "cast" | "default acl" | "domain constraint" | "transform" | "user mapping" => 1,
        "publication namespace" | "publication relation" => 1,
        _ if is_member || kind == "operator" => 2,
        _ => arguments,
    };

    let message = match names {
        0 if !is_typed => "name list length must be at least 1".to_owned(),
        _ if has_one_name && names != 1 => "name list length must be exactly 1".to_owned(),
        _ if names < least_names => format!("name list length must be at least {least_names}"),
        _ if arguments != expected_arguments => format!("argument list length must be exactly {expected_arguments}"),
        _ => return Ok(()),
    };
    Err(invalid_parameter_error(message))
}

/// Returns the address of the object that `reference` names under the catalog's search path. Fails with 3F000 for an
/// unknown schema, with 42704, 42P01, 42703 or 42883 for an unknown object, and with 42809 for one of another kind.
pub fn resolve(catalog: &Arc<CatalogSnapshot>, reference: &ObjectReference) -> SqlResult<Address> {
    let lookup = NameResolver(catalog);
    let kind = reference.kind.as_str();
    let names = &reference.names[..];
    let arguments = reference.arguments.as_deref().unwrap_or_default();
    let [first, argument] = [names, arguments].map(|list| list.first().map_or("", String::as_str));

    if let Some(kind) = NAMED_KINDS.iter().find(|named_kind| named_kind.noun == kind) {
        return lookup.address_by_name(kind, names);
    }
    match kind {
        "table column" | "foreign table column" | "default value" => lookup.resolve_column(kind, names),
        "function" | "procedure" | "aggregate" | "routine" => {
            lookup.resolve_routine(kind, names, reference.arguments.as_deref())
        }
        "type" => lookup.resolve_type(first).map(|oid| Address::new(PG_TYPE, oid)),
        "cast" => lookup.resolve_cast(lookup.resolve_type(first)?, lookup.resolve_type(argument)?),
        "domain constraint" => lookup.resolve_domain_constraint(lookup.resolve_type(first)?, argument),
        "table constraint" => {
            lookup.resolve_subobject("constraint", "table", names, ["pg_constraint", "conrelid", "conname"])
        }
        "rule" => lookup.resolve_subobject(kind, "relation", names, ["pg_rewrite", "ev_class", "rulename"]),
        "trigger" => lookup.resolve_subobject(kind, "table", names, ["pg_trigger", "tgrelid", "tgname"]),
        "policy" => lookup.resolve_subobject(kind, "table", names, ["pg_policy", "polrelid", "polname"]),
        "operator" => lookup.resolve_operator(names, arguments),
        "operator class" => lookup.resolve_opclass_or_family(kind, "pg_opclass", "opc", names),
        "operator family" => lookup.resolve_opclass_or_family(kind, "pg_opfamily", "opf", names),
        "operator of access method" => {
            lookup.resolve_family_member(["operator", "amop", "amopstrategy"], names, arguments)
        }
        "function of access method" => {
            lookup.resolve_family_member(["function", "amproc", "amprocnum"], names, arguments)
        }
        "default acl" => lookup.resolve_default_acl(names, argument),
        "publication relation" | "publication namespace" => lookup.resolve_publication_member(kind, names, argument),
        "large object" => {
            let oid = pg::io::plain_input(pg::oid::OID, first)?;
            Ok(Address::new(PG_LARGEOBJECT, oid.as_oid().unwrap_or(0)))
        }
        "transform" => {
            let type_name = lookup.format_type(lookup.resolve_type(first)?);
            lookup.oid_by_name("language", argument)?;
            Err(undefined_object_error(format!("transform for type {type_name} language \"{argument}\"")))
        }
        "user mapping" => {
            Err(undefined_object_error(format!("user mapping for user \"{first}\" on server \"{argument}\"")))
        }
        _ => lookup.resolve_relation_of_kind(kind, names),
    }
}

fn undefined_object_error(description: String) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, description + " does not exist")
}

/// Resolves names under a session's search path.
struct NameResolver<'a>(&'a Arc<CatalogSnapshot>);

impl NameResolver<'_> {
    fn rows(&self, table: &str, column: &str, oid: u32) -> SqlResult<Vec<Row>> {
        Row::find_all(self.0, table, column, &Value::Oid(oid))
    }

    /// Returns the oids of the schemas in which to search for a name, in order, and the name's last part.
    fn search_path<'n>(&self, names: &'n [String], is_relation: bool) -> SqlResult<(Vec<u32>, &'n str)> {
        let catalog = self.0;
        let whole = names.join(".");
        match names {
            [name] => {
                let mut schemas = catalog.schemas();
                if !schemas.iter().any(|schema| schema == PG_CATALOG) {
                    let is_temporary = |schema: &&String| ***schema == *catalog.searched().temporary;
                    let at = schemas.iter().take_while(is_temporary).count();
                    schemas.insert(at, PG_CATALOG.to_owned());
                }
                Ok((schemas.iter().map(|schema| oids::schema_of(catalog, schema)).collect(), name.as_str()))
            }
            [database, _, _] if *database != catalog.own_database().name => {
                let display_name = if is_relation { format!("\"{whole}\"") } else { whole };
                Err(sql_error!(FEATURE_NOT_SUPPORTED, "cross-database references are not implemented: {display_name}"))
            }
            [schema, name] | [_, schema, name] => {
                let schema = catalog.securable_schema(catalog.searched().meant(schema))?;
                catalog.check(&schema, acl::USAGE).map(|()| (vec![schema.oid], name.as_str()))
            }
            _ => {
                let noun = if is_relation { "relation" } else { "qualified" };
                Err(SqlError::syntax(format!("improper {noun} name (too many dotted names): {whole}")))
            }
        }
    }

    /// Returns the rows of a system table that have this name, in the order of the search path. `columns` are those of
    /// the name and of the schema.
    fn visible_rows(&self, table: &str, columns: [&str; 2], names: &[String]) -> SqlResult<Vec<Row>> {
        let (mut schemas, name) = self.search_path(names, table == "pg_class")?;
        // The search path finds only relations and types in the temporary schema.
        if names.len() == 1 && !matches!(table, "pg_class" | "pg_type") {
            schemas.retain(|schema| Some(*schema) != self.0.temporary_schema_oid(&self.0.searched().temporary));
        }

        let rank = |row: &Row| schemas.iter().position(|schema| *schema == row.oid(columns[1]));
        let mut rows = Row::find_all(self.0, table, columns[0], &Value::text(name))?;
        rows.retain(|row| rank(row).is_some());
        rows.sort_by_key(rank);
        Ok(rows)
    }

    fn address_by_name(&self, kind: &NamedObjectKind, names: &[String]) -> SqlResult<Address> {
        let whole = names.join(".");
        let rows = match kind.schema_column {
            "" => Row::find_all(self.0, kind.table, kind.name_column, &Value::text(whole.as_str()))?,
            schema_column => self.visible_rows(kind.table, [kind.name_column, schema_column], names)?,
        };

        let message = format!("{} \"{whole}\" does not exist", kind.noun);
        rows.first().map(|row| Address::new(class_of(kind.table), row.oid("oid"))).ok_or_else(|| match kind.noun {
            "schema" => SqlError::new(SqlState::INVALID_SCHEMA_NAME, message),
            "database" => SqlError::new(SqlState::INVALID_CATALOG_NAME, message),
            "collation" => undefined_object_error(format!("collation \"{whole}\" for encoding \"UTF8\"")),
            _ => SqlError::new(SqlState::UNDEFINED_OBJECT, message),
        })
    }

    fn oid_by_name(&self, kind: &str, name: &str) -> SqlResult<u32> {
        Ok(resolve(self.0, &ObjectReference::new(kind, vec![name.to_owned()]))?.oid)
    }

    fn resolve_relation(&self, names: &[String]) -> SqlResult<Row> {
        let relation = self.visible_rows("pg_class", ["relname", "relnamespace"], names)?.into_iter().next();
        relation.ok_or_else(|| SqlError::undefined_table(&names[names.len().saturating_sub(2)..].join(".")))
    }

    fn resolve_relation_of_kind(&self, kind: &str, names: &[String]) -> SqlResult<Address> {
        let row = self.resolve_relation(names)?;
        if RELATION_KINDS.iter().any(|(noun, letters)| *noun == kind && !letters.contains(&row.letter("relkind"))) {
            let article = if kind == "index" { "an" } else { "a" };
            sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not {article} {kind}", row.text("relname"));
        }
        Ok(Address::relation(row.oid("oid")))
    }

    /// Resolves the name of a column, or of its default value.
    fn resolve_column(&self, kind: &str, names: &[String]) -> SqlResult<Address> {
        let Some((name, table)) = names.split_last().filter(|(_, table)| !table.is_empty()) else {
            return Err(SqlError::syntax("column name must be qualified"));
        };

        let relation = self.resolve_relation(table)?.oid("oid");
        let text = table.join(".");
        let columns = self.rows("pg_attribute", "attrelid", relation)?;
        let number = columns.iter().find(|row| row.text("attname") == name).map(|row| row.number("attnum"));

        let (address, noun) = match kind {
            "default value" => {
                let defaults = self.rows("pg_attrdef", "adrelid", relation)?;
                let default = defaults.iter().find(|row| Some(row.number("adnum")) == number);
                (default.map(|row| Address::new(PG_ATTRDEF, row.oid("oid"))), "default value for column")
            }
            _ => (number.map(|number| Address { column: number as u32, ..Address::relation(relation) }), "column"),
        };
        let message = format!("{noun} \"{name}\" of relation \"{text}\" does not exist");
        address.ok_or_else(|| SqlError::new(SqlState::UNDEFINED_COLUMN, message))
    }

    /// Resolves the name of a relation's constraint, rule, trigger or policy. `noun` and `holder` name it and its
    /// relation in the error.
    fn resolve_subobject(
        &self,
        noun: &str,
        holder: &str,
        names: &[String],
        [table, parent_column, name_column]: [&str; 3],
    ) -> SqlResult<Address> {
        let Some((name, relation)) = names.split_last().filter(|(_, relation)| !relation.is_empty()) else {
            return Err(SqlError::syntax("must specify relation and object name"));
        };

        let relation = self.resolve_relation(relation)?;
        let rows = self.rows(table, parent_column, relation.oid("oid"))?;
        let Some(row) = rows.iter().find(|row| row.text(name_column) == name) else {
            sql_bail!(
                UNDEFINED_OBJECT,
                "{noun} \"{name}\" for {holder} \"{}\" does not exist",
                relation.text("relname")
            );
        };
        Ok(Address::new(class_of(table), row.oid("oid")))
    }

    fn resolve_type(&self, text: &str) -> SqlResult<u32> {
        let session_snapshot = pg::SessionSnapshot { schemas: self.0.schemas(), ..pg::SessionSnapshot::default() };
        Ok(pg::catalog::Analysis::parse_type(&**self.0, text, &session_snapshot)
            .map_err(|error| error.with_position(None))?
            .0)
    }

    fn resolve_types(&self, texts: &[String]) -> SqlResult<Vec<u32>> {
        texts.iter().map(|text| self.resolve_type(text)).collect()
    }

    fn format_type(&self, oid: u32) -> String {
        self.0.shown_type(oid)
    }

    fn resolve_routine(&self, kind: &str, names: &[String], arguments: Option<&[String]>) -> SqlResult<Address> {
        let types = arguments.map(|texts| self.resolve_types(texts)).transpose()?;
        let candidates = self.visible_rows("pg_proc", ["proname", "pronamespace"], names)?;
        let routine =
            candidates.iter().find(|row| types.as_ref().is_none_or(|types| row.oids("proargtypes") == *types));

        let list = Vec::from_iter(types.iter().flatten().map(|oid| self.format_type(*oid))).join(", ");
        let text = format!(
            "{}({})",
            names.join("."),
            if list.is_empty() && kind == "aggregate" { "*" } else { list.as_str() }
        );
        let Some(routine) = routine else {
            sql_bail!(UNDEFINED_FUNCTION, "{kind} {text} does not exist");
        };

        let message = match (kind, routine.letter("prokind")) {
            ("function", b'p') => format!("{text} is not a function"),
            ("procedure", letter) if letter != b'p' => format!("{text} is not a procedure"),
            ("aggregate", letter) if letter != b'a' => format!("function {text} is not an aggregate"),
            _ => return Ok(Address::new(PG_PROC, routine.oid("oid"))),
        };
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
    }

    /// Resolves the name of an operator. A prefix operator has one argument.
    fn resolve_operator(&self, names: &[String], arguments: &[String]) -> SqlResult<Address> {
        let mut types = self.resolve_types(arguments)?;
        let right = types.pop().unwrap_or(0);
        let left = types.pop();

        let candidates = self.visible_rows("pg_operator", ["oprname", "oprnamespace"], names)?;
        let operator =
            candidates.iter().find(|row| (row.oid("oprleft"), row.oid("oprright")) == (left.unwrap_or(0), right));
        operator.map(|row| Address::new(PG_OPERATOR, row.oid("oid"))).ok_or_else(|| {
            let left = left.map(|oid| self.format_type(oid) + " ").unwrap_or_default();
            let message = format!("operator does not exist: {left}{} {}", names.join("."), self.format_type(right));
            SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
        })
    }

    fn resolve_cast(&self, source: u32, target: u32) -> SqlResult<Address> {
        let cast = self.rows("pg_cast", "castsource", source)?.into_iter().find(|row| row.oid("casttarget") == target);
        cast.map(|row| Address::new(PG_CAST, row.oid("oid"))).ok_or_else(|| {
            let [source, target] = [source, target].map(|oid| self.format_type(oid));
            undefined_object_error(format!("cast from type {source} to type {target}"))
        })
    }

    fn resolve_domain_constraint(&self, domain: u32, name: &str) -> SqlResult<Address> {
        let constraint =
            self.rows("pg_constraint", "contypid", domain)?.into_iter().find(|row| row.text("conname") == name);
        let constraint = constraint.map(|row| Address::new(PG_CONSTRAINT, row.oid("oid")));
        constraint.ok_or_else(|| {
            undefined_object_error(format!("constraint \"{name}\" for domain {}", self.format_type(domain)))
        })
    }

    /// Resolves the name of an operator class or family, which begins with its access method.
    fn resolve_opclass_or_family(&self, noun: &str, table: &str, prefix: &str, names: &[String]) -> SqlResult<Address> {
        let (method, names) =
            names.split_first().ok_or_else(|| invalid_parameter_error("name list length must be at least 2"))?;
        let [name, schema, method_column] = ["name", "namespace", "method"].map(|column| format!("{prefix}{column}"));
        let oid = self.oid_by_name("access method", method)?;

        let rows = self.visible_rows(table, [name.as_str(), schema.as_str()], names)?;
        let Some(row) = rows.iter().find(|row| row.oid(&method_column) == oid) else {
            sql_bail!(UNDEFINED_OBJECT, "{noun} \"{}\" does not exist for access method \"{method}\"", names.join("."));
        };
        Ok(Address::new(class_of(table), row.oid("oid")))
    }

    /// Resolves an operator or a function of an operator family. The last name is its number.
    fn resolve_family_member(
        &self,
        [noun, prefix, numbers]: [&str; 3],
        names: &[String],
        types: &[String],
    ) -> SqlResult<Address> {
        let (number, names) =
            names.split_last().ok_or_else(|| invalid_parameter_error("name list length must be at least 3"))?;
        let family = self.resolve_opclass_or_family("operator family", "pg_opfamily", "opf", names)?.oid;
        let number = number.parse::<i64>().unwrap_or(0);
        let operand_types = self.resolve_types(types)?;

        let table = format!("pg_{prefix}");
        let is_match = |row: &Row| {
            let row_types = ["lefttype", "righttype"].map(|column| row.oid(&format!("{prefix}{column}")));
            row.number(numbers) == number && operand_types == row_types
        };
        let member = self.rows(&table, &format!("{prefix}family"), family)?.into_iter().find(is_match);
        member.map(|row| Address::new(class_of(&table), row.oid("oid"))).ok_or_else(|| {
            let family = format!("operator family {} for access method {}", names[1..].join("."), names[0]);
            undefined_object_error(format!("{noun} {number} ({}) of {family}", types.join(", ")))
        })
    }

    /// Resolves default privileges. `names` are the role and, optionally, the schema.
    fn resolve_default_acl(&self, names: &[String], objects: &str) -> SqlResult<Address> {
        let written = objects.chars().next().unwrap_or_default();
        let Some((letter, objects)) =
            DEFAULT_ACL_KINDS.into_iter().find(|(candidate, _)| char::from(*candidate) == written)
        else {
            return Err(invalid_parameter_error(format!("unrecognized default ACL object type \"{written}\""))
                .with_hint("Valid object types are \"r\", \"S\", \"f\", \"T\", \"n\", \"L\"."));
        };

        let role = names.first().map_or("", String::as_str);
        let schema = names.get(1);
        let namespace = schema.map_or(0, |name| oids::schema_of(self.0, name));
        let rows =
            self.rows("pg_default_acl", "defaclrole", self.0.roles().named(role).map_or(0, |role_row| role_row.oid))?;

        let default_acl =
            rows.iter().find(|row| (row.oid("defaclnamespace"), row.letter("defaclobjtype")) == (namespace, letter));
        default_acl.map(|row| Address::new(PG_DEFAULT_ACL, row.oid("oid"))).ok_or_else(|| {
            let place = schema.map(|name| format!(" in schema \"{name}\"")).unwrap_or_default();
            undefined_object_error(format!("default ACL for user \"{role}\"{place} on {objects}"))
        })
    }

    /// Resolves the membership of a table or a schema in a publication.
    fn resolve_publication_member(&self, kind: &str, names: &[String], publication: &str) -> SqlResult<Address> {
        let name = names.last().map_or("", String::as_str);
        let (class, noun, member, [table, member_column, within]) = match kind {
            "publication relation" => {
                let member = self.resolve_relation(names)?.oid("oid");
                (PG_PUBLICATION_REL, "relation", member, ["pg_publication_rel", "prrelid", "prpubid"])
            }
            _ => {
                let member = self.oid_by_name("schema", name)?;
                (PG_PUBLICATION_NAMESPACE, "schema", member, ["pg_publication_namespace", "pnnspid", "pnpubid"])
            }
        };

        let oid = self.oid_by_name("publication", publication)?;
        let rows = self.rows(table, member_column, member)?;
        let Some(row) = rows.iter().find(|row| row.oid(within) == oid) else {
            return Err(undefined_object_error(format!(
                "publication {noun} \"{name}\" in publication \"{publication}\""
            )));
        };
        Ok(Address::new(class, row.oid("oid")))
    }
}
