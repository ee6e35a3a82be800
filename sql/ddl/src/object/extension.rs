//! CREATE, ALTER and COMMENT ON EXTENSION (PostgreSQL manual, 38.17).
//!
//! An extension's script creates its objects like ordinary statements. Each member records its extension, and can only
//! be dropped together with it.

use std::{collections::BTreeSet, sync::Arc};

use analyzer::define::{self, StoredObject};
use catalog::{
    CatalogSnapshot, Object, ObjectDescriptor,
    access::{Securable, all_privileges},
    descriptor::PUBLIC_SCHEMA,
    error::{SqlError, SqlResult, SqlState, sql_bail, sql_error},
    role::{acl, protection::Protection},
};
use gateway::Gateway;
use pg::{
    ObjectKind, ParsedStatement,
    ast::Node,
    catalog::{Catalog, Definition, PartOids, Row, with_current},
    extensions::{CreateExtension, Extension, Statement, available::LANGUAGE, pg_cron},
};

use super::unaccent;
use crate::{
    PendingDdl,
    expressions::{Dependents, unwritable},
    report,
};

/// Runs CREATE, ALTER or COMMENT ON EXTENSION, adding its catalog changes to `pending`. Returns notices for the client.
pub async fn run(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    statement: Statement,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    match statement {
        Statement::Create(create) => self::create(gateway, pending, &create, session_snapshot).await,
        Statement::Drop { .. } => Err(SqlError::internal("DROP EXTENSION is a request to drop")),
        Statement::Update { name, version } => update(gateway, pending, &name, version.as_deref()).await,
        Statement::SetSchema { name, schema } => set_schema(pending, &name, &schema).map(|()| Vec::new()),
        // Old dumps contain COMMENT ON EXTENSION plpgsql. Accept and ignore it.
        Statement::Comment { name, .. } if name == LANGUAGE => Ok(Vec::new()),
        Statement::Comment { name, text } => {
            let (object, _) = find_installed(&pending.catalog, &name)?;
            let others = vec![text.unwrap_or_default()];
            pending.put_object(Arc::new(ObjectDescriptor { others, version: object.version + 1, ..(*object).clone() }));
            Ok(Vec::new())
        }
    }
}

/// Looks up an installed extension. Fails with 42704 if there is none of that name, and 42501 unless the user owns it.
/// Also returns its built-in definition, if it has one.
pub(crate) fn find_installed(catalog: &CatalogSnapshot, name: &str) -> SqlResult<(Object, Option<&'static Extension>)> {
    if name == LANGUAGE {
        return Err(SqlError::unsupported(format!("a change of the extension {LANGUAGE}")));
    }
    let missing = || sql_error!(UNDEFINED_OBJECT, "extension \"{name}\" does not exist");
    let object = catalog.extension(name).cloned().ok_or_else(missing)?;
    Securable::object(&object).iter().try_for_each(|extension| catalog.check_owner(extension))?;
    Ok((object, pg::extensions::named(name)))
}

fn check_version(extension: &Extension, version: Option<&str>) -> SqlResult<()> {
    let Some(version) = version.filter(|version| *version != extension.version) else { return Ok(()) };
    let name = extension.name;
    let message = format!("extension \"{name}\" has no installation script nor update path for version \"{version}\"");
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message))
}

/// Returns the schema for a new extension's members. Fails with 3F000 if there is none.
pub fn target_schema(
    catalog: &catalog::CatalogSnapshot,
    create: &CreateExtension,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<String> {
    let missing = |message: &str| SqlError::new(SqlState::INVALID_SCHEMA_NAME, message);
    match &create.schema {
        _ if create.name == pg_cron::NAME => Ok(catalog::name::PG_CATALOG.to_owned()),
        Some(schema) if !catalog.has_schema(schema) => Err(missing(&format!("schema \"{schema}\" does not exist"))),
        Some(schema) => Ok(schema.clone()),
        None => session_snapshot
            .schemas
            .iter()
            .find(|schema| !schema.starts_with(catalog::descriptor::TEMPORARY))
            .filter(|first| *first != catalog::name::INFORMATION_SCHEMA)
            .cloned()
            .ok_or_else(|| missing("no schema has been selected to create in")),
    }
}

/// Installs the extension `required`, which that of `create` needs. Fails with 42704 without CASCADE.
async fn create_required(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    (create, required): (&CreateExtension, &str),
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<SqlError> {
    if !create.cascade {
        return Err(sql_error!(UNDEFINED_OBJECT, "required extension \"{required}\" is not installed")
            .with_hint("Use CREATE EXTENSION ... CASCADE to install required extensions too."));
    }

    let first = CreateExtension { name: required.to_owned(), version: None, ..create.clone() };
    create_boxed(gateway, pending, &first, session_snapshot).await?;
    Ok(report::notice(format!("installing required extension \"{required}\"")))
}

/// Boxes [`create`], which is recursive.
fn create_boxed<'a>(
    gateway: &'a Gateway,
    pending: &'a mut PendingDdl,
    statement: &'a CreateExtension,
    session_snapshot: &'a pg::SessionSnapshot,
) -> futures::future::BoxFuture<'a, SqlResult<Vec<SqlError>>> {
    Box::pin(create(gateway, pending, statement, session_snapshot))
}

async fn create(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    create: &CreateExtension,
    session_snapshot: &pg::SessionSnapshot,
) -> SqlResult<Vec<SqlError>> {
    let name = &create.name;
    if name == LANGUAGE || pending.catalog.extension(name).is_some() {
        let exists = sql_error!(DUPLICATE_OBJECT, "extension \"{name}\" already exists");
        return Ok(vec![report::duplicate(exists, create.if_not_exists)?]);
    }

    pending.catalog.check_not_in_script("CREATE EXTENSION")?;
    let schema = target_schema(&pending.catalog, create, session_snapshot)?;
    let Some(extension) = pg::extensions::named(name) else {
        let known_names: Vec<&str> = pg::extensions::ALL.iter().map(|extension| extension.name).collect();
        return Err(sql_error!(FEATURE_NOT_SUPPORTED, "extension \"{name}\" is not available")
            .with_detail(format!("FlareDB has the extensions {LANGUAGE}, {}.", known_names.join(", ")))
            .with_hint("A superuser installs the files of others with flaredb.install_extension_file."));
    };
    check_version(extension, create.version.as_deref())?;
    if name == unaccent::NAME {
        gateway.check_cluster_version(&[proto::version::Feature::UnaccentRules]).await?;
    }

    // Check the user's CREATE privilege on the schema here. The usual check of new objects does not cover an
    // extension's, because they belong to `postgres`.
    if schema != PUBLIC_SCHEMA {
        pending.catalog.check(&pending.catalog.securable_schema(&schema)?, acl::CREATE)?;
    }

    let mut notices = Vec::new();
    if let Some(required) = extension.requires.filter(|required| pending.catalog.extension(required).is_none()) {
        notices.push(create_required(gateway, pending, (create, required), session_snapshot).await?);
    }

    let statements = extension.statements_in(&schema)?;
    let id = gateway.new_oids(&pending.catalog, 1 + statements.len() as u32).await?;
    let object = ObjectDescriptor {
        schema: schema.clone(),
        statements: vec![format!("CREATE EXTENSION \"{name}\"")],
        path: vec![schema],
        others: vec![extension.comment.to_owned()],
        ..ObjectDescriptor::with_properties(id, ObjectKind::Extension, name.clone(), None)
    };
    add_members(gateway, pending, &object, id + 1, &statements).await?;
    pending.put_object(Arc::new(object));
    Ok(notices)
}

/// Runs ALTER EXTENSION … UPDATE: adds the members that the extension's script has gained since its installation.
async fn update(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    name: &str,
    version: Option<&str>,
) -> SqlResult<Vec<SqlError>> {
    pending.catalog.check_not_in_script("ALTER EXTENSION")?;
    let (object, extension) = find_installed(&pending.catalog, name)?;
    let unavailable = || sql_error!(FEATURE_NOT_SUPPORTED, "extension \"{name}\" is not available");
    let extension = extension.ok_or_else(unavailable)?;
    check_version(extension, version)?;

    let mut missing = extension.statements_in(&object.schema)?;
    if name == unaccent::NAME {
        let members = Vec::from_iter(members_of(&pending.catalog, object.id).cloned());
        if let Some(notice) = unaccent::update_rules(gateway, pending, &members, &missing).await? {
            return Ok(vec![notice]);
        }
    }

    let members = members_of(&pending.catalog, object.id);
    let installed =
        BTreeSet::from_iter(members.filter_map(|member| Some(member_identity(member.statements.first()?).to_owned())));
    missing.retain(|statement| !installed.contains(member_identity(statement.text())));
    if missing.is_empty() {
        let message = format!("version \"{}\" of extension \"{name}\" is already installed", extension.version);
        return Ok(vec![report::notice(message)]);
    }

    let first_id = gateway.new_oids(&pending.catalog, missing.len() as u32).await?;
    add_members(gateway, pending, &object, first_id, &missing).await?;
    // The new version makes concurrent updates of the extension conflict.
    pending.put_object(Arc::new(ObjectDescriptor { version: object.version + 1, ..(*object).clone() }));
    Ok(Vec::new())
}

/// Runs ALTER EXTENSION … SET SCHEMA: moves the members, and rewrites the definitions that name them. Fails with 0A000
/// if the extension is not relocatable, or if a member has left its schema.
///
/// Of an extension that is not built in, only the descriptor moves. The session moves its members by their own ALTER.
fn set_schema(pending: &mut PendingDdl, name: &str, schema: &str) -> SqlResult<()> {
    let before = Arc::clone(&pending.catalog);
    let (object, extension) = find_installed(&before, name)?;
    let target = before.securable_schema(schema)?;
    before.check(&target, acl::CREATE)?;
    if object.schema == schema {
        return Ok(());
    }

    check_may_move(&before, &object, extension, &target)?;
    check_member_owners(&before, &object)?;

    let members = Vec::from_iter(members_of(&before, object.id));
    for member in &members {
        check_names_unused(&*before, &*before.definition_of(member.id)?, Some(target.oid))?;
    }

    let path = vec![schema.to_owned()];
    let version = object.version + 1;
    pending.put_object(Arc::new(ObjectDescriptor { schema: schema.to_owned(), path, version, ..(*object).clone() }));
    let moved_members = members_after_move(&pending.catalog, &object);
    let moved_ids = Vec::from_iter(moved_members.iter().map(|member| member.id));
    pending.put_objects(moved_members);

    for member in moved_ids.iter().filter_map(|id| pending.catalog.object(*id)) {
        pending.catalog.definition_of(member.id).map_err(|error| unwritable(&member.name, &error))?;
    }
    Dependents::of(&before, catalog::dependency::with_users(moved_ids, &before)).follow(pending, &before)
}

/// Fails with 55000 if the schema `target` is a member of the extension, and with 0A000 if anything else keeps the
/// extension in its schema. `builtin` is its definition, if it is built in.
fn check_may_move(
    catalog: &CatalogSnapshot,
    extension: &ObjectDescriptor,
    builtin: Option<&Extension>,
    target: &Securable,
) -> SqlResult<()> {
    let name = &extension.name;
    if extension.script_members().any(|id| id == target.oid) {
        let schema = &target.name;
        sql_bail!(
            OBJECT_NOT_IN_PREREQUISITE_STATE,
            "cannot move extension \"{name}\" into schema \"{schema}\" because the extension contains the schema"
        );
    }

    let refusal = || sql_error!(FEATURE_NOT_SUPPORTED, "extension \"{name}\" does not support SET SCHEMA");
    let is_relocatable = builtin.is_some_and(Extension::is_relocatable)
        || extension.script_extension().is_some_and(|installed| installed.relocatable);
    if !is_relocatable {
        return Err(refusal());
    }
    if !catalog.has_schema(&target.name) {
        return Err(SqlError::unsupported("an extension in a system schema or a temporary schema"));
    }

    for other in catalog.of_kind(ObjectKind::Extension) {
        let Some(installed) = other.script_extension() else { continue };
        if installed.requires.contains(name) && installed.no_relocate.contains(name) {
            let message = format!("cannot SET SCHEMA of extension \"{name}\" because other extensions prevent it");
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail(format!("Extension \"{}\" requests no relocation of extension \"{name}\".", other.name)));
        }
    }

    let ids = catalog.ids_in_extension(extension.id).chain(extension.script_members());
    for member in ids.filter_map(|id| catalog.securable(id)) {
        if member.schema.as_ref().is_some_and(|schema| *schema != extension.schema) {
            let detail = format!("{} is not in the extension's schema \"{}\"", member.name, extension.schema);
            return Err(refusal().with_detail(detail));
        }
    }
    Ok(())
}

/// Fails with 42501 unless the user owns what an extension's scripts have created in its schema. PostgreSQL exempts
/// relations and types.
fn check_member_owners(catalog: &CatalogSnapshot, extension: &ObjectDescriptor) -> SqlResult<()> {
    let objects = extension.script_members().filter_map(|id| catalog.object(id));
    let objects = objects.filter(|object| !matches!(object.kind, ObjectKind::View | ObjectKind::Type));
    let mut members = objects.filter_map(|object| Securable::object(object)).filter(|member| member.schema.is_some());
    members.try_for_each(|member| catalog.check_owner(&member))
}

/// Returns the next versions of the members of an extension that has a new schema in `catalog`, and of the members of
/// the extensions that require it. Their statements stay, and find each other through a new search path.
fn members_after_move(catalog: &CatalogSnapshot, moved: &ObjectDescriptor) -> Vec<Object> {
    let mut members = Vec::new();
    for extension in catalog.of_kind(ObjectKind::Extension) {
        let required = pg::extensions::named(&extension.name).and_then(|script| script.requires);
        if extension.id != moved.id && required != Some(moved.name.as_str()) {
            continue;
        }

        let path = script_path(catalog, extension);
        for member in members_of(catalog, extension.id) {
            let schema = if extension.id == moved.id { &extension.schema } else { &member.schema };
            let next = ObjectDescriptor { version: member.version + 1, ..(**member).clone() };
            members.push(Arc::new(ObjectDescriptor { schema: schema.clone(), path: path.clone(), ..next }));
        }
    }
    members
}

/// Returns the search path of an extension's script: its schema, and that of the extension that it requires.
fn script_path(catalog: &CatalogSnapshot, extension: &ObjectDescriptor) -> Vec<String> {
    let required = pg::extensions::named(&extension.name).and_then(|script| catalog.extension(script.requires?));
    let mut schemas = vec![extension.schema.clone()];
    schemas.extend(required.map(|required| required.schema.clone()).filter(|schema| *schema != extension.schema));
    schemas
}

fn members_of(catalog: &CatalogSnapshot, extension: u32) -> impl Iterator<Item = &catalog::Object> {
    catalog.ids_in_extension(extension).filter_map(|id| catalog.object(id))
}

/// Returns the part of a script's statement that identifies its member. A view keeps its installed query.
fn member_identity(statement: &str) -> &str {
    let text = statement.trim();
    text.split_once(" AS").filter(|_| text.starts_with("CREATE VIEW ")).map_or(text, |(head, _)| head)
}

/// Runs statements of an extension's script. The objects that they create get consecutive ids.
async fn add_members(
    gateway: &Gateway,
    pending: &mut PendingDdl,
    extension: &ObjectDescriptor,
    first_id: u32,
    statements: &[ParsedStatement],
) -> SqlResult<()> {
    if statements.is_empty() {
        return Ok(());
    }

    let schemas = script_path(&pending.catalog, extension);
    let mut catalog = CatalogSnapshot::clone(&pending.catalog);
    let mut created = Vec::new();
    for (id, statement) in (first_id..=u32::MAX).zip(statements) {
        let shared = catalog.shared();
        let statements = vec![statement.text().to_owned()];
        let kind = if matches!(statement.node(), Node::ViewStmt(_)) { ObjectKind::View } else { ObjectKind::Function };
        let script = StoredObject {
            id,
            kind,
            schema: &extension.schema,
            statements: &statements,
            path: &schemas,
            creation_path: &schemas,
            parts: &PartOids::default(),
        };
        let definition = with_current(&shared, || define::load(&shared, &script))?;
        check_names_unused(&*shared, &definition, None)?;

        let with_member = super::overlay(&shared, [&definition]);
        let pg::Object { kind, name, objects, others, mut parts, .. } =
            super::stored_form(&definition, &with_member, &with_member)?.object;
        super::draw_oids(gateway, &catalog, &mut parts).await?;

        let path = schemas.clone();
        let extension_id = Some(extension.id);
        let member = ObjectDescriptor {
            id,
            kind,
            name,
            version: 1,
            statements,
            path,
            objects,
            others,
            parts,
            extension: extension_id,
            ..extension.clone()
        };
        catalog.put_object(Arc::new(member.clone()));
        created.push(member);
    }

    let views =
        Vec::from_iter(created.iter().filter(|object| object.kind == ObjectKind::View).filter_map(Securable::object));
    pending.put_objects(created.into_iter().map(Arc::new));
    for view in views {
        let initial = view.initial_protection();
        let granted = [(initial.owner, all_privileges(view.class)), (acl::PUBLIC, acl::SELECT)];
        pending.protect(&view, Protection { acl: Some(acl::Acl::of(initial.owner, &granted)), ..initial });
    }
    Ok(())
}

/// Fails if a user's object has the name of a new member, or of one that moves to the schema with the oid `target`.
fn check_names_unused(catalog: &dyn Catalog, definition: &Definition, target: Option<u32>) -> SqlResult<()> {
    for row in &definition.rows {
        let (namespace, name) = row.qualified_name();
        let namespace = target.unwrap_or(namespace);
        let (state, message) = match row {
            Row::Function(new)
                if catalog.functions_named(namespace, name).iter().any(|old| old.input_types == new.input_types) =>
            {
                (SqlState("42723"), format!("function \"{name}\" already exists with same argument types"))
            }
            Row::Operator(new) if catalog.operator_for(namespace, name, new.left, new.right).is_some() => {
                (SqlState("42723"), format!("operator {name} already exists"))
            }
            Row::OperatorClass(new) if catalog.operator_class_named(new.method, namespace, name).is_some() => {
                (SqlState::DUPLICATE_OBJECT, format!("operator class \"{name}\" already exists"))
            }
            Row::Relation(_) if catalog.relation_named(namespace, name).is_some() => {
                (SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
            }
            Row::Type(new)
                if !new.is_array() && catalog.type_named(namespace, name).is_some_and(|old| !old.is_array()) =>
            {
                (SqlState::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))
            }
            _ => continue,
        };
        return Err(SqlError::new(state, message));
    }
    Ok(())
}

/// Fails with 0A000 if `old` is a member of a built-in extension whose other functions would ignore its replacement.
pub(super) fn check_replaceable(catalog: &CatalogSnapshot, old: &ObjectDescriptor) -> SqlResult<()> {
    let extension = old.extension.and_then(|id| pg::extensions::named(&catalog.object(id)?.name));
    let Some(extension) = extension.filter(|extension| extension.inlined.contains(&old.name.as_str())) else {
        return Ok(());
    };
    Err(SqlError::unsupported(format!("replacing the function {} of the extension {}", old.name, extension.name))
        .with_hint(
            "The extension's other functions would not call it. Convert their results in a function of your own.",
        ))
}

/// Completes the descriptor `new` of a member that a statement has changed. The statement of the script stays if it can,
/// because it identifies the member. Fails with 0A000 if the statements of other members would lose their meaning.
pub(super) fn alter_member(
    catalog: &CatalogSnapshot,
    old: &ObjectDescriptor,
    new: &mut ObjectDescriptor,
    parsed: &ParsedStatement,
) -> SqlResult<()> {
    if old.kind == ObjectKind::OperatorClass {
        return Err(SqlError::unsupported("a change of an extension's operator class"));
    }
    if let Some(user) = catalog.users_of(old.id).find(|user| user.extension.is_some()).filter(|_| parsed.renames()) {
        return Err(SqlError::unsupported(format!("such a change of what {} is made of", user.name)));
    }
    if matches!(parsed.node(), Node::CommentStmt(_) | Node::AlterFunctionStmt(_)) {
        new.statements = [&old.statements[..], &[parsed.text().to_owned()]].concat();
    }
    Ok(())
}
