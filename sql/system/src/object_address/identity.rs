//! Finds the kind and the qualified name of the object at an address.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    error::{SqlError, SqlResult},
    name::quoted,
};
use pg::{
    Address,
    catalog::{
        PG_AMOP, PG_AMPROC, PG_ATTRDEF, PG_CAST, PG_CLASS, PG_CONSTRAINT, PG_OPCLASS, PG_OPERATOR, PG_OPFAMILY,
        PG_POLICY, PG_PROC, PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL, PG_REWRITE, PG_TRIGGER, PG_TYPE,
    },
    oid,
};

use super::{
    DEFAULT_ACL_KINDS, NAMED_KINDS, PG_AUTH_MEMBERS, PG_DEFAULT_ACL, PG_LARGEOBJECT, PG_PARAMETER_ACL, PG_TRANSFORM,
    PG_USER_MAPPING, Row, class_of,
};

/// The types that have a name in the SQL standard, which needs no schema.
const STANDARD_TYPES: [u32; 16] = [
    oid::BIT,
    oid::BOOL,
    oid::BPCHAR,
    oid::FLOAT4,
    oid::FLOAT8,
    oid::INT2,
    oid::INT4,
    oid::INT8,
    oid::INTERVAL,
    oid::NUMERIC,
    oid::TIME,
    oid::TIMESTAMP,
    oid::TIMESTAMPTZ,
    oid::TIMETZ,
    oid::VARBIT,
    oid::VARCHAR,
];

/// The names of an object, which do not depend on the search path.
#[derive(Clone, Debug, Default)]
pub struct ObjectIdentity {
    /// The object's schema, if it has one of its own.
    pub schema: Option<String>,
    /// The object's name, if that is unique within its schema.
    pub name: Option<String>,
    /// The identity as one text, such as `a_check on public.t`.
    pub text: String,
    /// The names that `pg_get_object_address` takes.
    pub names: Vec<String>,
    /// The arguments that `pg_get_object_address` takes.
    pub arguments: Vec<String>,
}

type IdentityResult = SqlResult<Option<ObjectIdentity>>;

/// Returns the kind of the object at `address`, and its identity if it exists. Fails with XX000 for a class that is no
/// system table of objects.
pub fn identify(catalog: &Arc<CatalogSnapshot>, address: Address) -> SqlResult<(String, Option<ObjectIdentity>)> {
    let names = IdentityReader(catalog);
    if let Some(kind) = NAMED_KINDS.iter().find(|kind| class_of(kind.table) == address.class) {
        let identity = names
            .with_row(kind.table, address.oid, |row| names.named_identity(row, kind.name_column, kind.schema_column))?;
        return Ok((kind.noun.to_owned(), identity));
    }

    let with = |table: &str, read: &dyn Fn(&Row) -> IdentityResult| names.with_row(table, address.oid, read);
    let (kind, identity) = match address.class {
        PG_CLASS => return names.relation_or_column(address),
        PG_PROC => {
            let letter = Row::by_oid(catalog, "pg_proc", address.oid)?.map(|row| row.letter("prokind"));
            let kind = match letter {
                None => "routine",
                Some(b'a') => "aggregate",
                Some(b'p') => "procedure",
                Some(_) => "function",
            };
            (kind, with("pg_proc", &|row| names.routine(row))?)
        }
        PG_CONSTRAINT => match Row::by_oid(catalog, "pg_constraint", address.oid)? {
            None => ("constraint", None),
            Some(row) if row.oid("conrelid") == 0 => ("domain constraint", names.domain_constraint(&row)?),
            Some(row) => ("table constraint", names.subobject_identity(&row, "conname", "conrelid", true)?),
        },
        PG_TYPE => ("type", names.data_type(address.oid)?),
        PG_CAST => ("cast", with("pg_cast", &|row| names.cast(row))?),
        PG_ATTRDEF => ("default value", with("pg_attrdef", &|row| names.column_default(row))?),
        PG_OPERATOR => ("operator", with("pg_operator", &|row| names.operator(row))?),
        PG_OPCLASS => ("operator class", with("pg_opclass", &|row| names.opclass_or_family(row, "opc"))?),
        PG_OPFAMILY => ("operator family", with("pg_opfamily", &|row| names.opclass_or_family(row, "opf"))?),
        PG_AMOP => ("operator of access method", with("pg_amop", &|row| names.family_member(row, true))?),
        PG_AMPROC => ("function of access method", with("pg_amproc", &|row| names.family_member(row, false))?),
        PG_REWRITE => {
            ("rule", with("pg_rewrite", &|row| names.subobject_identity(row, "rulename", "ev_class", false))?)
        }
        PG_TRIGGER => {
            ("trigger", with("pg_trigger", &|row| names.subobject_identity(row, "tgname", "tgrelid", false))?)
        }
        PG_POLICY => ("policy", with("pg_policy", &|row| names.subobject_identity(row, "polname", "polrelid", false))?),
        PG_DEFAULT_ACL => ("default acl", with("pg_default_acl", &|row| names.default_acl(row))?),
        PG_PUBLICATION_REL => {
            let read = |row: &Row| names.publication_member(names.relation(row.oid("prrelid"))?, row.oid("prpubid"));
            ("publication relation", with("pg_publication_rel", &read)?)
        }
        PG_PUBLICATION_NAMESPACE => {
            let read = |row: &Row| {
                names.publication_member(Some(unquoted_identity(names.schema(row.oid("pnnspid"))?)), row.oid("pnpubid"))
            };
            ("publication namespace", with("pg_publication_namespace", &read)?)
        }
        PG_LARGEOBJECT => ("large object", Some(unquoted_identity(address.oid.to_string()))),
        PG_AUTH_MEMBERS => ("role membership", with("pg_auth_members", &|row| Ok(Some(names.membership(row))))?),
        PG_PARAMETER_ACL => ("parameter ACL", None),
        PG_TRANSFORM => ("transform", None),
        PG_USER_MAPPING => ("user mapping", None),
        other => return Err(SqlError::internal(format!("unrecognized object class: {other}"))),
    };
    Ok((kind.to_owned(), identity))
}

/// Returns the identity that consists of one unquoted name.
fn unquoted_identity(name: String) -> ObjectIdentity {
    ObjectIdentity { text: name.clone(), names: vec![name], ..ObjectIdentity::default() }
}

/// Reads the names of objects from the system tables.
struct IdentityReader<'a>(&'a Arc<CatalogSnapshot>);

impl IdentityReader<'_> {
    fn with_row(&self, table: &str, oid: u32, read: impl Fn(&Row) -> IdentityResult) -> IdentityResult {
        Row::by_oid(self.0, table, oid)?.map_or(Ok(None), |row| read(&row))
    }

    fn name(&self, table: &str, column: &str, oid: u32) -> SqlResult<String> {
        Ok(Row::by_oid(self.0, table, oid)?.map(|row| row.text(column).to_owned()).unwrap_or_default())
    }

    fn schema(&self, oid: u32) -> SqlResult<String> {
        self.name("pg_namespace", "nspname", oid)
    }

    /// Returns the identity of an object with a unique name. `schema_column` is empty if it is in no schema.
    fn named_identity(&self, row: &Row, name_column: &str, schema_column: &str) -> IdentityResult {
        let name = row.text(name_column).to_owned();
        let schema = (!schema_column.is_empty()).then(|| self.schema(row.oid(schema_column))).transpose()?;
        let alias = |schema: &String| {
            if **schema == *self.0.searched().temporary { "pg_temp".to_owned() } else { schema.clone() }
        };

        let names = Vec::from_iter(schema.iter().map(alias).chain([name.clone()]));
        let text = Vec::from_iter(names.iter().map(|part| quoted(part))).join(".");
        Ok(Some(ObjectIdentity { schema, name: Some(name), text, names, arguments: Vec::new() }))
    }

    fn relation(&self, oid: u32) -> IdentityResult {
        self.with_row("pg_class", oid, |row| self.named_identity(row, "relname", "relnamespace"))
    }

    fn column(&self, relation: u32, number: i64) -> IdentityResult {
        let columns = Row::find_all(self.0, "pg_attribute", "attrelid", &pg::Value::Oid(relation))?;
        let Some(column) = columns.iter().find(|row| row.number("attnum") == number) else { return Ok(None) };
        Ok(self.relation(relation)?.map(|mut identity| {
            identity.text = format!("{}.{}", identity.text, quoted(column.text("attname")));
            identity.names.push(column.text("attname").to_owned());
            identity
        }))
    }

    fn relation_or_column(&self, address: Address) -> SqlResult<(String, Option<ObjectIdentity>)> {
        let Some(row) = Row::by_oid(self.0, "pg_class", address.oid)? else { return Ok(("relation".to_owned(), None)) };
        let kind = match row.letter("relkind") {
            b'i' | b'I' => "index",
            b'S' => "sequence",
            b't' => "toast table",
            b'v' => "view",
            b'm' => "materialized view",
            b'c' => "composite type",
            _ => "table",
        };

        Ok(match address.column as i32 {
            0 => (kind.to_owned(), self.relation(address.oid)?),
            number => (format!("{kind} column"), self.column(address.oid, number.into())?),
        })
    }

    fn column_default(&self, row: &Row) -> IdentityResult {
        let column = self.column(row.oid("adrelid"), row.number("adnum"))?;
        Ok(column.map(|column| ObjectIdentity {
            text: format!("for {}", column.text),
            schema: None,
            name: None,
            ..column
        }))
    }

    /// Returns the identity of a relation's constraint, rule, trigger or policy.
    fn subobject_identity(
        &self,
        row: &Row,
        name_column: &str,
        relation_column: &str,
        has_schema: bool,
    ) -> IdentityResult {
        let name = row.text(name_column);
        Ok(self.relation(row.oid(relation_column))?.map(|relation| ObjectIdentity {
            schema: relation.schema.filter(|_| has_schema),
            name: None,
            text: format!("{} on {}", quoted(name), relation.text),
            names: [relation.names, vec![name.to_owned()]].concat(),
            arguments: Vec::new(),
        }))
    }

    fn data_type(&self, oid: u32) -> IdentityResult {
        let Some(row) = Row::by_oid(self.0, "pg_type", oid)? else { return Ok(None) };
        let Some(mut identity) = self.named_identity(&row, "typname", "typnamespace")? else { return Ok(None) };

        let element =
            Row::by_oid(self.0, "pg_type", row.oid("typelem"))?.filter(|candidate| candidate.oid("typarray") == oid);
        if let Some(element) = element {
            identity.text = format!("{}[]", self.type_text(element.oid("oid"))?);
        } else if STANDARD_TYPES.contains(&oid) {
            identity.text = pg::types::shown(oid);
        }
        Ok(Some(ObjectIdentity { names: vec![identity.text.clone()], ..identity }))
    }

    fn type_text(&self, oid: u32) -> SqlResult<String> {
        Ok(self.data_type(oid)?.map_or_else(|| "NONE".to_owned(), |identity| identity.text))
    }

    fn domain_constraint(&self, row: &Row) -> IdentityResult {
        let name = row.text("conname");
        Ok(self.data_type(row.oid("contypid"))?.map(|domain| ObjectIdentity {
            name: None,
            text: format!("{} on {}", quoted(name), domain.text),
            arguments: vec![name.to_owned()],
            ..domain
        }))
    }

    fn routine(&self, row: &Row) -> IdentityResult {
        let arguments = row.oids("proargtypes").into_iter().map(|oid| self.type_text(oid));
        let arguments = arguments.collect::<SqlResult<Vec<_>>>()?;
        let Some(identity) = self.named_identity(row, "proname", "pronamespace")? else { return Ok(None) };
        Ok(Some(ObjectIdentity {
            name: None,
            text: format!("{}({})", identity.text, arguments.join(",")),
            arguments,
            ..identity
        }))
    }

    fn operator(&self, row: &Row) -> IdentityResult {
        let Some(identity) = self.named_identity(row, "oprname", "oprnamespace")? else { return Ok(None) };
        let left = self.type_text(row.oid("oprleft"))?;
        let right = self.type_text(row.oid("oprright"))?;
        let text = format!("{}.{}({left},{right})", quoted(&identity.names[0]), row.text("oprname"));
        let arguments = if row.oid("oprleft") == 0 { vec![right] } else { vec![left, right] };
        Ok(Some(ObjectIdentity { name: None, text, arguments, ..identity }))
    }

    fn cast(&self, row: &Row) -> IdentityResult {
        let source = self.type_text(row.oid("castsource"))?;
        let target = self.type_text(row.oid("casttarget"))?;
        Ok(Some(ObjectIdentity {
            text: format!("({source} AS {target})"),
            arguments: vec![target],
            ..unquoted_identity(source)
        }))
    }

    /// Returns the identity of an operator class or family. The names of its columns begin with `prefix`.
    fn opclass_or_family(&self, row: &Row, prefix: &str) -> IdentityResult {
        let method = self.name("pg_am", "amname", row.oid(&format!("{prefix}method")))?;
        Ok(self.named_identity(row, &format!("{prefix}name"), &format!("{prefix}namespace"))?.map(|mut identity| {
            identity.text = format!("{} USING {}", identity.text, quoted(&method));
            identity.names.insert(0, method);
            identity
        }))
    }

    fn family_member(&self, row: &Row, is_operator: bool) -> IdentityResult {
        let (noun, prefix, number) =
            if is_operator { ("operator", "amop", "amopstrategy") } else { ("function", "amproc", "amprocnum") };
        let number = row.number(number);
        let column = |name: &str| row.oid(&format!("{prefix}{name}"));
        let left = self.type_text(column("lefttype"))?;
        let right = self.type_text(column("righttype"))?;

        Ok(self.with_row("pg_opfamily", column("family"), |row| self.opclass_or_family(row, "opf"))?.map(|family| {
            ObjectIdentity {
                text: format!("{noun} {number} ({left}, {right}) of {}", family.text),
                names: [family.names, vec![number.to_string()]].concat(),
                arguments: vec![left, right],
                ..ObjectIdentity::default()
            }
        }))
    }

    fn membership(&self, row: &Row) -> ObjectIdentity {
        let [member, role] = ["member", "roleid"].map(|column| self.0.roles().name_of(row.oid(column)));
        ObjectIdentity { text: format!("membership of role {member} in role {role}"), ..ObjectIdentity::default() }
    }

    fn default_acl(&self, row: &Row) -> IdentityResult {
        let letter = row.letter("defaclobjtype");
        let mut identity = unquoted_identity(self.0.roles().name_of(row.oid("defaclrole")));
        identity.text = format!("for role {}", quoted(&identity.text));
        if row.oid("defaclnamespace") != 0 {
            let schema = self.schema(row.oid("defaclnamespace"))?;
            identity.text = format!("{} in schema {}", identity.text, quoted(&schema));
            identity.names.push(schema);
        }

        let objects =
            DEFAULT_ACL_KINDS.iter().find(|(candidate, _)| *candidate == letter).map_or("", |(_, objects)| objects);
        let text = format!("{} on {objects}", identity.text);
        let arguments = vec![char::from(letter).to_string()];
        Ok(Some(ObjectIdentity { text, arguments, ..identity }))
    }

    fn publication_member(&self, member: Option<ObjectIdentity>, publication: u32) -> IdentityResult {
        let publication = self.name("pg_publication", "pubname", publication)?;
        Ok(member.map(|member| ObjectIdentity {
            text: format!("{} in publication {publication}", member.text),
            names: member.names,
            arguments: vec![publication],
            ..ObjectIdentity::default()
        }))
    }
}
