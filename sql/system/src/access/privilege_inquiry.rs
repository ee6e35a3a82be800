//! The access privilege inquiry functions, such as `has_table_privilege`, `pg_has_role` and `row_security_active`
//! (PostgreSQL manual, table 9.67).

use std::sync::Arc;

use analyzer::ddl::RoleName;
use catalog::{
    Address, CatalogSnapshot,
    access::{Class, Securable, all_privileges, roles},
    error::{SqlError, SqlResult, sql_bail, sql_error},
    oids,
    role::acl::{self, HeldPrivileges, Privileges},
    types::Datum,
};
use pg::{Value, authority::Authority};

/// Maps the `x` in a function name `has_x_privilege` to the class of object that the function checks.
const CLASSES: [(&str, Class); 9] = [
    ("table", Class::Table),
    ("column", Class::Table),
    ("any_column", Class::Table),
    ("sequence", Class::Sequence),
    ("schema", Class::Schema),
    ("database", Class::Database),
    ("function", Class::Function),
    ("type", Class::Type),
    ("language", Class::Language),
];

/// Evaluates the function `name`, or returns `None` if it is not handled here. An unknown object name is an error,
/// while an unknown oid gives NULL.
pub fn call(name: &str, catalog: &CatalogSnapshot, arguments: &[Datum]) -> Option<SqlResult<Datum>> {
    let word = name.strip_prefix("has_").and_then(|name| name.strip_suffix("_privilege"));
    let answer = match name {
        // Large objects are not part of the catalog.
        "has_largeobject_privilege" => return None,
        _ if word.is_none() && !matches!(name, "pg_has_role" | "row_security_active") => return None,
        _ if arguments.iter().any(Datum::is_null) => Ok(None),
        "pg_has_role" => has_role(catalog, arguments).map(Some),
        "row_security_active" => resolve_object(catalog, Class::Table, &arguments[0]).map(|object| {
            let table = object.and_then(|object| catalog.by_id(object.oid));
            Some(table.is_some_and(|table| catalog.has_row_security(table, catalog.user())))
        }),
        _ => has_privilege(catalog, word?, arguments),
    };
    Some(answer.map(|answer| answer.map_or(Datum::Null, Datum::Bool)))
}

/// Implements `pg_get_acl`: returns the ACL column of the object's row in its system table. Fails with 0A000 for a
/// large object.
pub fn acl_of(catalog: &Arc<CatalogSnapshot>, arguments: &[Value]) -> SqlResult<Value> {
    let Address { class, oid: object, column } = crate::object_address::address_in(arguments);
    let (name, key, acl) = match class {
        1259 if column != 0 => ("pg_attribute", "attrelid", "attacl"),
        1259 => ("pg_class", "oid", "relacl"),
        1247 => ("pg_type", "oid", "typacl"),
        1255 => ("pg_proc", "oid", "proacl"),
        1262 => ("pg_database", "oid", "datacl"),
        2612 => ("pg_language", "oid", "lanacl"),
        2615 => ("pg_namespace", "oid", "nspacl"),
        2613 | 2995 => return Err(SqlError::unsupported("pg_get_acl of a large object")),
        _ => return Ok(Value::Null),
    };

    let table = crate::find_rows(catalog, name, key, &Value::Oid(object))?;
    let mut rows = table.rows().iter();
    let row =
        rows.find(|row| table.place("attnum").is_none_or(|position| row[position].as_i64() == Some(column.into())));
    Ok(row.zip(table.place(acl)).map_or(Value::Null, |(row, position)| row[position].clone()))
}

/// Reads the arguments of `has_largeobject_privilege`: the role, the object's oid, and the privileges asked for. Fails
/// with 42704 for an unknown role, and with 22023 for an unknown privilege.
pub fn large_object_inquiry(catalog: &CatalogSnapshot, arguments: &[Datum]) -> SqlResult<(u32, u32, HeldPrivileges)> {
    let (role, rest) = arguments.split_at(arguments.len() - 2);
    let privilege_named =
        |word: &str| acl::named(word).filter(|privilege| [acl::SELECT, acl::UPDATE].contains(privilege));
    Ok((resolve_role(catalog, role.first())?, oid_argument(&rest[0]), parse_privileges(&rest[1], privilege_named)?))
}

fn oid_argument(argument: &Datum) -> u32 {
    argument.as_i64().unwrap_or_default() as u32
}

fn resolve_role(catalog: &CatalogSnapshot, argument: Option<&Datum>) -> SqlResult<u32> {
    match argument {
        None => Ok(catalog.user()),
        Some(Datum::Text(name)) => roles::resolve_grantee(catalog, &RoleName::Named(name.as_str().to_owned())),
        Some(oid) => Ok(oid_argument(oid)),
    }
}

/// Parses a privilege list such as `SELECT, UPDATE WITH GRANT OPTION`. `privilege_named` maps an upper-case privilege
/// name to its bit. Fails with 22023 for an unknown name.
fn parse_privileges(list: &Datum, privilege_named: impl Fn(&str) -> Option<Privileges>) -> SqlResult<HeldPrivileges> {
    let mut required = HeldPrivileges::default();
    let Datum::Text(list) = list else { return Ok(required) };
    for item in list.as_str().split(',').map(str::trim) {
        let upper = item.to_ascii_uppercase();
        let option = upper.strip_suffix(" WITH GRANT OPTION").or_else(|| upper.strip_suffix(" WITH ADMIN OPTION"));
        let unknown = || sql_error!(INVALID_PARAMETER_VALUE, "unrecognized privilege type: \"{item}\"");
        let privilege = privilege_named(option.unwrap_or(&upper)).ok_or_else(unknown)?;

        if option.is_some() {
            required.options |= privilege;
        } else {
            required.privileges |= privilege;
        }
    }
    Ok(required)
}

fn has_role(catalog: &CatalogSnapshot, arguments: &[Datum]) -> SqlResult<bool> {
    const MEMBER: Privileges = acl::CREATE;
    const SET: Privileges = acl::UPDATE;

    let (member, rest) = arguments.split_at(arguments.len() - 2);
    let member = resolve_role(catalog, member.first())?;
    let role = resolve_role(catalog, rest.first())?;

    let requested = parse_privileges(&rest[1], |word| {
        [("MEMBER", MEMBER), ("USAGE", acl::USAGE), ("SET", SET)]
            .iter()
            .find(|candidate| candidate.0 == word)
            .map(|entry| entry.1)
    })?;

    Ok((requested.options != 0 && catalog.roles().is_admin(member, role))
        || (requested.privileges & MEMBER != 0 && catalog.is_member(member, role))
        || (requested.privileges & SET != 0 && catalog.can_set_role(member, role))
        || (requested.privileges & acl::USAGE != 0 && catalog.acts_as(member, role)))
}

fn has_privilege(catalog: &CatalogSnapshot, word: &str, arguments: &[Datum]) -> SqlResult<Option<bool>> {
    let (role, rest) = arguments.split_at(arguments.len() - if word == "column" { 3 } else { 2 });
    let role = resolve_role(catalog, role.first())?;
    // FlareDB has no grants on tablespaces, parameters and foreign servers.
    let Some(&(_, class)) = CLASSES.iter().find(|(candidate, _)| *candidate == word) else {
        return Ok(Some(catalog.roles().is_superuser(role)));
    };

    let is_own_view = class == Class::Table && is_own_view(&rest[0]);
    let object = if is_own_view { None } else { resolve_object(catalog, class, &rest[0])? };
    let valid = if word.ends_with("column") { acl::OF_COLUMNS } else { all_privileges(class) };
    let requested =
        parse_privileges(&rest[rest.len() - 1], |word| acl::named(word).filter(|privilege| privilege & !valid == 0))?;
    if is_own_view {
        let may_read = requested.privileges & acl::SELECT != 0 && catalog.acts_as(role, catalog::role::READ_ALL_STATS);
        return Ok(Some(may_read || catalog.roles().is_superuser(role)));
    }

    let Some(object) = object else {
        // Nothing can be granted on a TOAST table or on the index of a system table, so only the owner has privileges.
        let table =
            crate::table_of_internal_relation(catalog, oid_argument(&rest[0])).filter(|_| class == Class::Table);
        let table = table.and_then(|oid| catalog.securable(oid));
        return Ok(table.map(|table| catalog.acts_as(role, catalog.protection(&table).owner)));
    };
    if (class, object.class) == (Class::Table, Class::Type) {
        // A table privilege was asked for on a composite type. None can be granted there, so only the type's owner has
        // it.
        return Ok(Some(catalog.acts_as(role, catalog.protection(&object).owner)));
    }

    let has = |held_privileges: HeldPrivileges| {
        held_privileges.privileges & requested.privileges != 0 || held_privileges.options & requested.options != 0
    };
    let has_column = |number: u32| has(catalog.held_on_column(role, &object, number));
    Ok(match (word, &rest[1]) {
        ("sequence", _) if object.class != class => {
            sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not a sequence", object.name);
        }
        // The type is a relation's row type, which has no ACL. Everyone has USAGE on it, and only the owner has the
        // grant option.
        ("type", _) if object.class != class => {
            Some(requested.privileges != 0 || catalog.acts_as(role, catalog.protection(&object).owner))
        }
        ("any_column", _) => Some(
            has(catalog.held(role, &object)) || catalog.protection(&object).columns.keys().copied().any(has_column),
        ),
        ("column", Datum::Text(name)) => {
            let column =
                catalog.columns_with_privileges(&object).into_iter().find(|(_, candidate)| candidate == name.as_str());
            Some(has_column(column.ok_or_else(|| SqlError::undefined_column(name.as_str(), &object.name))?.0))
        }
        ("column", column) => {
            // Verify that the column exists only for tables. Listing a view's columns is costly, and
            // `information_schema` calls this function once for each column.
            let is_there = object.class != Class::Table
                || column.as_i64() < Some(0)
                || catalog.columns_of(&object).iter().any(|(candidate, _)| *candidate == oid_argument(column));
            is_there.then(|| has_column(oid_argument(column)))
        }
        _ => Some(has(catalog.held(role, &object))),
    })
}

/// Returns whether a name or oid argument means a view of the schema `flaredb`, whose privileges are fixed.
fn is_own_view(argument: &Datum) -> bool {
    match argument {
        Datum::Text(name) => catalog::cluster::names_own_view(&oids::relation_name(name.as_str())),
        oid => catalog::cluster::is_own_view(oid_argument(oid)),
    }
}

/// Resolves a name or oid argument to an object.
fn resolve_object(catalog: &CatalogSnapshot, class: Class, argument: &Datum) -> SqlResult<Option<Securable>> {
    let Datum::Text(name) = argument else {
        let oid = oid_argument(argument);
        let temporary = || catalog.temporary_schema_name(oid);
        return Ok(match class {
            Class::Database => catalog.database_by_id(oid).map(Securable::database),
            Class::Schema => catalog.securable(oid).or_else(|| catalog.securable_schema(temporary()?).ok()),
            _ => catalog.securable(oid),
        });
    };
    let name = name.as_str();
    match class {
        Class::Schema => catalog.securable_schema(name).map(Some),
        Class::Database => Ok(Some(Securable::database(&catalog.database(name)?))),
        Class::Language => Securable::language(name).map(Some),
        Class::Function | Class::Type => {
            let alias = if class == Class::Type { pg::oid::REGTYPE } else { pg::oid::REGPROCEDURE };
            let session_snapshot = pg::SessionSnapshot { schemas: catalog.schemas(), ..pg::SessionSnapshot::default() };
            let object = pg::Runtime::for_analysis(&session_snapshot, &catalog.shared()).input(alias, name, -1)?;
            Ok(object.as_oid().and_then(|oid| catalog.securable(oid)))
        }
        _ => catalog.securable_relation(&oids::relation_name(name)).map(Some),
    }
}
