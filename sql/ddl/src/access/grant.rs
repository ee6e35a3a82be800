//! GRANT, REVOKE and ALTER DEFAULT PRIVILEGES, for every class of object (manual, 5.7). Pure logic, without I/O.

use std::{collections::BTreeMap, sync::Arc};

use analyzer::ddl::{
    RoleName,
    access::{AclChange, ObjectName},
};
use catalog::{
    CatalogSnapshot,
    access::{Class, Securable, all_privileges, default_acl, denied, roles},
    cluster::{FLAREDB, names_own_view},
    error::{Severity, SqlError, SqlResult, SqlState, sql_bail, sql_error},
    large_object::Metadata,
    role::{
        acl::{self, Acl, AclItem, Grantors, HeldPrivileges, Privileges},
        protection::{DefaultAcl, Protection},
    },
};

use crate::{PendingDdl, report};

/// Resolves a name in a statement about objects of `class`. Fails with 42809 for a relation of another class.
pub fn resolve(
    catalog: &CatalogSnapshot,
    class: Class,
    name: &ObjectName,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<Securable>> {
    Ok(vec![match name {
        ObjectName::Relation(name) if names_own_view(name) => {
            return Err(SqlError::unsupported("a change of a view in the schema flaredb"));
        }
        ObjectName::Relation(name) => match catalog.securable_relation(name)? {
            securable if class == Class::Table || securable.class == class => securable,
            securable => {
                let article = if class == Class::Index { "an" } else { "a" };
                sql_bail!(WRONG_OBJECT_TYPE, "\"{}\" is not {article} {}", securable.name, class.noun());
            }
        },
        ObjectName::Plain(name) if class == Class::Database => Securable::database(&catalog.database(name)?),
        ObjectName::Plain(name) if class == Class::Language => Securable::language(name)?,
        ObjectName::Plain(name) if matches!(class, Class::Publication | Class::EventTrigger | Class::Subscription) => {
            return Ok(Vec::from_iter(Securable::object(catalog.unqualified(class, name)?)));
        }
        ObjectName::Plain(name) => catalog.securable_schema(name)?,
        ObjectName::Typed(name) => {
            let kind = if class == Class::Aggregate { Class::Function } else { class }.object_type();
            let oid = analyzer::define::find(&catalog.shared(), session_snapshot, kind, &name.node)?.oid;
            check_not_dependent_type(catalog, class, oid)?;

            let securable =
                catalog.securable(oid).filter(|securable| all_privileges(securable.class) == all_privileges(class));
            let securable = securable
                .ok_or_else(|| SqlError::unsupported("an owner or a privilege of a part of another object"))?;
            catalog.check_schema_usage(&securable)?;
            if class == Class::Aggregate && securable.class != class && !securable.is_builtin() {
                let function = catalog.addresses_of(&securable)?.pop().map(|address| catalog.described(address));
                sql_bail!(WRONG_OBJECT_TYPE, "{} is not an aggregate", function.unwrap_or_default());
            }
            securable
        }
        ObjectName::AllIn(schema) => {
            catalog.check(&catalog.securable_schema(schema)?, acl::USAGE)?;
            let all = catalog.members_of(schema).into_iter().filter_map(|id| catalog.securable(id));

            let is_meant = |securable: &Securable| match class {
                Class::Function => matches!(securable.class, Class::Function | Class::Aggregate),
                Class::Procedure => securable.class == class,
                _ => all_privileges(securable.class) == all_privileges(class),
            };
            return Ok(all
                .filter(|securable| securable.schema.as_ref() == Some(schema) && is_meant(securable))
                .collect());
        }
    }])
}

/// Fails with 0LP01 for an array or a multirange type, which has the owner and the privileges of another type.
fn check_not_dependent_type(catalog: &CatalogSnapshot, class: Class, oid: u32) -> SqlResult<()> {
    let (kind, other) = match pg::catalog::Catalog::type_of(catalog, oid).filter(|_| class == Class::Type) {
        Some(row) if row.is_array() => ("array", "element"),
        Some(row) if row.multirange_of().is_some() => ("multirange", "range"),
        _ => return Ok(()),
    };
    Err(sql_error!(INVALID_GRANT_OPERATION, "cannot set privileges of {kind} types")
        .with_hint(format!("Set the privileges of the {other} type instead.")))
}

/// The privileges that a statement names.
struct RequestedPrivileges {
    /// The privileges on whole objects; `None` means ALL.
    object_level: Option<Privileges>,
    /// The privileges on columns, by column name.
    column_level: Vec<(String, Privileges)>,
}

impl RequestedPrivileges {
    /// Parses the privilege list of a GRANT or REVOKE. Fails with 42601 for an unknown privilege, and with 0LP01 for
    /// one that is not in `valid`.
    fn parse(change: &AclChange, valid: Privileges) -> SqlResult<Self> {
        let mut requested = RequestedPrivileges { object_level: Some(0), column_level: Vec::new() };
        for (name, columns) in &change.privileges {
            let parse_privilege = |name: &String| {
                acl::named(name).ok_or_else(|| SqlError::syntax(format!("unrecognized privilege type \"{name}\"")))
            };
            let privilege = name.as_ref().map(parse_privilege).transpose()?;

            let (valid, noun) = match change.class {
                Class::Table if columns.is_empty() => (valid, "relation".to_owned()),
                Class::Table => (acl::OF_COLUMNS, "column".to_owned()),
                class if columns.is_empty() => (valid, class.noun()),
                _ => sql_bail!(INVALID_GRANT_OPERATION, "column privileges are only valid for relations"),
            };
            if let Some(privilege) = privilege.filter(|privilege| privilege & !valid != 0) {
                sql_bail!(INVALID_GRANT_OPERATION, "invalid privilege type {} for {noun}", acl::name(privilege));
            }

            if columns.is_empty() {
                requested.object_level = requested.object_level.zip(privilege).map(|(earlier, new)| earlier | new)
            } else {
                requested.column_level.extend(columns.iter().map(|column| (column.clone(), privilege.unwrap_or(valid))))
            }
        }
        Ok(requested)
    }
}

/// The state of one GRANT or REVOKE statement.
struct GrantExecution<'a> {
    catalog: &'a CatalogSnapshot,
    change: &'a AclChange,
    grantees: Vec<u32>,
    warnings: Vec<SqlError>,
}

/// Runs GRANT or REVOKE. Returns its warnings.
pub fn run(
    pending: &mut PendingDdl,
    change: &AclChange,
    names: &[ObjectName],
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let catalog = Arc::clone(&pending.catalog);
    check_grantor(&catalog, change)?;

    let (own_names, names): (Vec<_>, Vec<_>) = names.iter().partition(|name| is_in_own_schema(change.class, name));
    let objects = names
        .into_iter()
        .map(|name| resolve(&catalog, change.class, name, session_snapshot))
        .collect::<SqlResult<Vec<_>>>()?;

    let mut execution = GrantExecution::new(&catalog, change)?;
    // GRANT … ON TABLE also accepts sequences.
    let sequence_privileges = if change.class == Class::Table { acl::USAGE } else { 0 };
    let privileges = RequestedPrivileges::parse(change, all_privileges(change.class) | sequence_privileges)?;

    for object in objects.iter().flatten() {
        let mut protection = Protection::clone(&pending.catalog.protection(object));
        let rewound = protection.after_rewind();
        execution.apply_to_object(object, &privileges, &mut protection)?;
        if let Some(mut rewound) = rewound {
            GrantExecution::new(execution.catalog, change)?.apply_to_object(object, &privileges, &mut rewound)?;
            protection.set_rewound(&rewound);
        }
        pending.protect(object, protection);
    }

    // This is no error, because a script may walk over all schemas that psql lists.
    if !own_names.is_empty() {
        let message = "the privileges on the members of the schema flaredb are fixed, and have not changed";
        execution.warnings.push(report::warning(message).with_hint("The members of pg_monitor can read its views."));
    }
    Ok(execution.warnings)
}

/// Returns whether `name` means a view of the schema `flaredb`, or all members of that schema.
fn is_in_own_schema(class: Class, name: &ObjectName) -> bool {
    match name {
        ObjectName::Relation(name) => class == Class::Table && names_own_view(name),
        ObjectName::AllIn(schema) => schema == FLAREDB,
        ObjectName::Plain(_) | ObjectName::Typed(_) => false,
    }
}

/// Fails with 0A000 if GRANTED BY names a role other than the current user.
fn check_grantor(catalog: &CatalogSnapshot, change: &AclChange) -> SqlResult<()> {
    match change.grantor.as_ref().map(|grantor| roles::resolve(catalog, grantor)).transpose()? {
        Some(oid) if oid != catalog.user() => Err(sql_error!(FEATURE_NOT_SUPPORTED, "grantor must be current user")),
        _ => Ok(()),
    }
}

/// Runs GRANT or REVOKE on the metadata of the large object `oid`. Returns its warnings.
pub fn on_large_object(
    catalog: &CatalogSnapshot,
    change: &AclChange,
    oid: u32,
    metadata: &mut Metadata,
) -> SqlResult<Vec<SqlError>> {
    check_grantor(catalog, change)?;
    let mut execution = GrantExecution::new(catalog, change)?;
    let all = all_privileges(Class::LargeObject);
    let requested = RequestedPrivileges::parse(change, all)?.object_level;

    let mut acl = metadata.effective_acl();
    let owner = metadata.owner;
    let roles = catalog.roles_of(catalog.user(), true);
    if !catalog.is_superuser() && acl.held(&roles, owner) == HeldPrivileges::default() {
        return Err(denied(format!("permission denied for large object {oid}")));
    }

    let text = format!("\"large object {oid}\"");
    let (grantor, allowed) =
        execution.select_best_grantor(&acl, owner, requested.unwrap_or(all), requested.is_none(), &text);
    execution.apply(&mut acl, owner, grantor, allowed)?;
    metadata.acl = Some(acl);
    if let Some(rewound) = &mut metadata.rewound {
        let acl = rewound.acl.get_or_insert_with(|| default_acl(Class::LargeObject, owner));
        execution.apply(acl, owner, grantor, allowed)?;
    }
    Ok(execution.warnings)
}

impl<'a> GrantExecution<'a> {
    fn new(catalog: &'a CatalogSnapshot, change: &'a AclChange) -> SqlResult<Self> {
        let grantees =
            change.grantees.iter().map(|name| roles::resolve_grantee(catalog, name)).collect::<SqlResult<_>>()?;
        Ok(GrantExecution { catalog, change, grantees, warnings: Vec::new() })
    }

    fn warn(&mut self, state: &'static str, message: String) {
        self.warnings.push(SqlError::notice(Severity::Warning, SqlState(state), message));
    }

    fn apply_to_object(
        &mut self,
        object: &Securable,
        requested: &RequestedPrivileges,
        protection: &mut Protection,
    ) -> SqlResult<()> {
        let all = all_privileges(object.class);
        let name = &object.name;
        let owner = protection.owner;
        let whole = requested.object_level.unwrap_or(all);

        match object.class {
            Class::Index => sql_bail!(WRONG_OBJECT_TYPE, "\"{name}\" is an index"),
            Class::Language if matches!(name.as_str(), "c" | "internal") => {
                return Err(sql_error!(WRONG_OBJECT_TYPE, "language \"{name}\" is not trusted")
                    .with_detail("GRANT and REVOKE are not allowed on untrusted languages, because only superusers can use untrusted languages."));
            }
            _ if whole & !all == 0 => {}
            Class::Sequence => {
                self.warn("0LP01", format!("sequence \"{name}\" only supports USAGE, SELECT, and UPDATE privileges"))
            }
            _ => sql_bail!(INVALID_GRANT_OPERATION, "invalid privilege type USAGE for table"),
        }

        let before = protection.acl.clone().unwrap_or_else(|| default_acl(object.class, owner));
        if whole & all != 0 {
            if self.catalog.held(self.catalog.user(), object) == HeldPrivileges::default() {
                return Err(object.refusal());
            }
            let (grantor, allowed) = self.select_best_grantor(
                &before,
                owner,
                whole & all,
                requested.object_level.is_none(),
                &format!("\"{name}\""),
            );
            self.apply(protection.acl.insert(before.clone()), owner, grantor, allowed)?;
        }

        for (number, (column, privileges)) in self.column_privileges(object, requested, protection)? {
            let text = format!("column \"{column}\" of relation \"{name}\"");
            let column_privileges = self.catalog.held_on_column(self.catalog.user(), object, number);
            if (column_privileges.privileges | column_privileges.options) & acl::OF_COLUMNS == 0 {
                return Err(denied(format!("permission denied for {text}")));
            }

            let acl = protection.columns.entry(number).or_default();
            let both = Acl { items: [&before.items[..], &acl.items].concat() };
            let (grantor, allowed) =
                self.select_best_grantor(&both, owner, privileges, privileges == acl::OF_COLUMNS, &text);
            self.apply(acl, owner, grantor, allowed)?;
        }
        Ok(())
    }

    /// Returns the column privileges to grant or revoke, by `attnum`. Revoking a privilege on a whole table also
    /// revokes it on each column. Fails with 42703 for an unknown column.
    fn column_privileges(
        &self,
        object: &Securable,
        requested: &RequestedPrivileges,
        protection: &Protection,
    ) -> SqlResult<BTreeMap<u32, (String, Privileges)>> {
        let mut changed = BTreeMap::new();
        if requested.column_level.is_empty() && protection.columns.is_empty() {
            return Ok(changed);
        }

        let all = self.catalog.columns_with_privileges(object);
        let implied =
            if self.change.grants { 0 } else { requested.object_level.unwrap_or(Privileges::MAX) & acl::OF_COLUMNS };
        let granted = all.iter().filter(|(number, _)| implied != 0 && protection.columns.contains_key(number));
        changed.extend(granted.map(|(number, name)| (*number, (name.clone(), implied))));

        for (name, privileges) in &requested.column_level {
            let (number, _) = all
                .iter()
                .find(|(_, candidate)| candidate == name)
                .ok_or_else(|| SqlError::undefined_column(name, &object.name))?;
            changed.entry(*number).or_insert_with(|| (name.clone(), 0)).1 |= privileges;
        }
        Ok(changed)
    }

    /// Returns the role to record as grantor, and the subset of `required_privileges` that this role may grant. Warns
    /// if that subset is empty, or if it is incomplete and the statement did not say ALL.
    fn select_best_grantor(
        &mut self,
        acl: &Acl,
        owner: u32,
        required_privileges: Privileges,
        is_all: bool,
        display_name: &str,
    ) -> (u32, Privileges) {
        let user = self.catalog.user();
        let roles = if self.catalog.is_superuser() { vec![owner] } else { self.catalog.roles_of(user, true) };
        let able = roles.into_iter().map(|role| (role, acl.held(&[role], owner).options & required_privileges));
        let (grantor, allowed) = able.rev().max_by_key(|(_, allowed)| allowed.count_ones()).unwrap_or((user, 0));

        if allowed == 0 || (allowed != required_privileges && !is_all) {
            let some = if allowed == 0 { "no" } else { "not all" };
            let (state, done) =
                if self.change.grants { ("01007", "were granted") } else { ("01006", "could be revoked") };
            self.warn(state, format!("{some} privileges {done} for {display_name}"));
        }
        (grantor, allowed)
    }

    fn apply(&self, acl: &mut Acl, owner: u32, grantor: u32, privileges: Privileges) -> SqlResult<()> {
        let grantors = Grantors { owner, inherited: &|role| self.catalog.roles_of(role, true) };
        let options = if self.change.grant_option { privileges } else { 0 };
        for &grantee in &self.grantees {
            let item = AclItem { grantee, grantor, privileges, options };
            if self.change.grants {
                acl.grant(item, &grantors)?;
            } else {
                acl.revoke(AclItem { privileges: privileges & !options, ..item }, self.change.cascade, &grantors)?;
            }
        }
        Ok(())
    }
}

/// Returns the letter for a kind of object in [`DefaultAcl::objects`], as in `pg_default_acl.defaclobjtype`.
fn default_acl_object_type(class: Class) -> &'static str {
    match class {
        Class::Table | Class::View | Class::MaterializedView => "r",
        Class::Sequence => "S",
        Class::Statistics | Class::TextSearchConfiguration | Class::TextSearchDictionary => "",
        Class::LargeObject => "L",
        Class::Function | Class::Procedure | Class::Routine | Class::Aggregate => "f",
        Class::Type | Class::Domain => "T",
        Class::Schema => "n",
        Class::OperatorClass | Class::OperatorFamily => "",
        Class::Publication | Class::EventTrigger | Class::Subscription => "",
        Class::Index | Class::Operator | Class::Extension | Class::Language | Class::Database => "",
        Class::Collation => "",
    }
}

/// Runs ALTER DEFAULT PRIVILEGES for the objects that these roles will create in these schemas.
pub fn alter_defaults(
    pending: &mut PendingDdl,
    roles: &[RoleName],
    schemas: &[String],
    change: &AclChange,
) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let execution = GrantExecution::new(&catalog, change)?;
    let all = all_privileges(change.class);
    let privileges = RequestedPrivileges::parse(change, all)?;
    if !privileges.column_level.is_empty() {
        sql_bail!(INVALID_GRANT_OPERATION, "default privileges cannot be set for columns");
    }

    let mut places = schemas.iter().map(|schema| catalog.securable_schema(schema)).collect::<SqlResult<Vec<_>>>()?;
    if places.is_empty() {
        places.push(catalog.own_database());
    } else if change.class == Class::Schema {
        sql_bail!(INVALID_GRANT_OPERATION, "cannot use IN SCHEMA clause when using GRANT/REVOKE ON SCHEMAS");
    } else if change.class == Class::LargeObject {
        sql_bail!(INVALID_GRANT_OPERATION, "cannot use IN SCHEMA clause when using GRANT/REVOKE ON LARGE OBJECTS");
    }

    // Nothing can be created in the schema `flaredb`, and pg_dump fails at the defaults of a schema that it does not see.
    places.retain(|place| place.oid != pg::oids::FLAREDB);

    let objects = default_acl_object_type(change.class);
    for role in if roles.is_empty() { &[RoleName::Current] } else { roles } {
        let role = roles::resolve(&catalog, role)?;
        if !catalog.acts_as(catalog.user(), role) {
            return Err(denied("permission denied to change default privileges"));
        }
        for place in &places {
            let initial = if schemas.is_empty() { default_acl(change.class, role) } else { Acl::default() };

            let mut protection = Protection::clone(&pending.catalog.protection(place));
            let at = protection.defaults.iter().position(|default| default.role == role && default.objects == objects);
            let mut acl = at.map_or_else(|| initial.clone(), |at| protection.defaults.remove(at).acl);

            execution.apply(&mut acl, role, role, privileges.object_level.unwrap_or(all))?;
            let acl = acl.sorted();
            if acl != initial {
                protection.defaults.push(DefaultAcl { role, objects: objects.to_owned(), acl });
            }
            pending.protect(place, protection);
        }
    }
    Ok(())
}

/// Returns the ACL that ALTER DEFAULT PRIVILEGES gives to a new object of `owner`. Returns `None` if that equals the
/// built-in default ACL.
pub fn first_acl(catalog: &CatalogSnapshot, class: Class, schema: Option<&str>, owner: u32) -> Option<Acl> {
    let defaults_of = |place: Securable| {
        let applies =
            |default: &&DefaultAcl| default.role == owner && default.objects == default_acl_object_type(class);
        catalog.protection(&place).defaults.iter().find(applies).map(|default| default.acl.clone())
    };

    let initial = default_acl(class, owner);
    let mut acl = defaults_of(catalog.own_database()).unwrap_or_else(|| initial.clone());
    let added = schema.and_then(|schema| defaults_of(catalog.securable_schema(schema).ok()?));
    for item in added.into_iter().flat_map(|added| added.items) {
        acl.add(item);
    }
    Some(acl.sorted()).filter(|acl| *acl != initial)
}

/// Removes a role from all ACLs, default privileges and policies of this database, and revokes the memberships that it
/// has granted, for DROP OWNED.
pub fn revoke_all(pending: &mut PendingDdl, role: u32) -> SqlResult<()> {
    let catalog = Arc::clone(&pending.catalog);
    let mut roles = (**catalog.roles()).clone();
    roles.namespace_grants.retain(|grant| grant.role != role);
    super::membership::revoke_grants_by(&mut roles, role);
    pending.put_roles_if_changed(roles);

    // The grants that wait for a rewind are in no index.
    let mut records = catalog.protected_for(role);
    if catalog.database_by_id(catalog.database_id()).is_some_and(|database| database.pending_rewind.is_some()) {
        let is_waiting = |record: &Protection| record.rewound.as_ref().is_some_and(|grants| grants.mentions(role));
        let all = catalog.protected_in_database().into_iter();
        records.extend(all.filter(|(_, record)| is_waiting(record) && !record.mentions(role)));
    }

    for (object, protection) in records {
        let mut protection = Protection::clone(&protection);
        let grantors = Grantors { owner: protection.owner, inherited: &|role| catalog.roles_of(role, true) };
        for acl in protection.acls_mut().filter(|_| role != grantors.owner) {
            for item in acl.clone().items.into_iter().filter(|item| item.grantee == role || item.grantor == role) {
                acl.revoke(item, true, &grantors)?;
            }
        }

        if object.class != Class::Database || object == catalog.own_database() {
            protection.defaults.retain_mut(|default| {
                default.acl.items.retain(|item| item.grantee != role);
                let is_initial = |class| {
                    default.objects == default_acl_object_type(class) && default.acl == default_acl(class, default.role)
                };
                let is_idle = match object.class {
                    Class::Schema => default.acl.items.is_empty(),
                    _ => {
                        [Class::Table, Class::Sequence, Class::Function, Class::Type, Class::Schema, Class::LargeObject]
                            .into_iter()
                            .any(is_initial)
                    }
                };
                default.role != role && !is_idle
            });
        }

        // A role must not be able to remove itself from a restrictive policy with DROP OWNED.
        let may_change = catalog.acts_as(catalog.user(), protection.owner);
        for policy in protection.policies.iter_mut().filter(|policy| policy.permissive || may_change) {
            policy.roles.retain(|bound| *bound != role);
        }
        let unbound = protection.policies.extract_if(.., |policy| policy.roles.is_empty());
        for id in unbound.flat_map(|policy| policy.conditions()) {
            pending.drop_object(id);
        }
        pending.protect(&object, protection);
    }
    Ok(())
}
