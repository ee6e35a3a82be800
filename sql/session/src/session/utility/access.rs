//! Statements about privileges, owners and policies.

use std::sync::Arc;

use analyzer::ddl::{
    RoleName,
    access::{AccessChange, AccessStatement, ObjectName},
    policy::PolicyAction,
};
use catalog::{
    CatalogSnapshot,
    access::{Class, roles},
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
};
use ddl::{
    PendingDdl,
    access::{grant, owner, policy},
    drop::Request,
};

use super::command::SchemaStatement;
use crate::session::{
    Session, TransactionAccess,
    functions::large_objects::{change_large_object_acl_or_owner, reassign_or_drop_large_objects},
    settings::definitions::SEARCH_PATH_SETTING,
    state::RunningStatement,
};

/// Runs a statement about privileges or owners, or CREATE SCHEMA.
pub(super) async fn run(
    session: &mut Session,
    statement: &AccessStatement,
    single: bool,
) -> SqlResult<RunningStatement> {
    let tag = match statement {
        AccessStatement::Change(change) => {
            return session.run_schema_change(SchemaStatement::Access(change), single).await;
        }
        AccessStatement::DropOwned { roles, cascade } => {
            session.drop_owned(roles, *cascade).await?;
            "DROP OWNED"
        }
        AccessStatement::CreateSchema { name, owner, if_not_exists, elements, qualifiers } => {
            session.create_schema(name.as_deref(), owner, *if_not_exists, elements, qualifiers).await?;
            "CREATE SCHEMA"
        }
    };

    session.complete_command(tag, single).await
}

impl Session {
    async fn drop_owned(&mut self, roles: &[RoleName], cascade: bool) -> SqlResult<()> {
        let request = owned_objects(&self.snapshot(), roles, cascade)?;
        self.run_schema_change(SchemaStatement::Access(&AccessChange::RevokeAll(roles.to_vec())), false).await?;
        self.run_schema_change(SchemaStatement::Drop(&request), false).await.map(drop)
    }

    /// Runs CREATE SCHEMA, and then the statements within it (`elements`) as the schema's owner. `qualifiers` are the
    /// schemas that those statements name, which must all be the new one.
    async fn create_schema(
        &mut self,
        name: Option<&str>,
        owner: &RoleName,
        if_not_exists: bool,
        elements: &[String],
        qualifiers: &[String],
    ) -> SqlResult<()> {
        let before = self.snapshot();
        let role = roles::resolve(&before, owner)?;
        let name = name.map_or_else(|| before.roles().name_of(role), str::to_owned);
        if let Some(other) = qualifiers.iter().find(|other| **other != name) {
            let message = format!("CREATE specifies a schema ({other}) different from the one being created ({name})");
            return Err(SqlError::new(SqlState("42P15"), message));
        }

        let text = format!("CREATE SCHEMA {}{}", if if_not_exists { "IF NOT EXISTS " } else { "" }, quoted(&name));
        self.run_schema_change(SchemaStatement::Define(&text, "CREATE SCHEMA"), false).await?;
        if before.has_schema(&name) || self.snapshot().securable_schema(&name)?.is_builtin() {
            return Ok(());
        }

        // The statements within CREATE SCHEMA find the new schema first in their search path.
        let path: Vec<String> =
            [&name].into_iter().chain(self.state.settings.search_path().iter()).map(|schema| quoted(schema)).collect();
        let change = AccessChange::Owner {
            class: Class::Schema,
            name: ObjectName::Plain(name),
            if_exists: false,
            to: owner.clone(),
        };
        self.run_schema_change(SchemaStatement::Access(&change), false).await?;

        self.run_as_role(role, &[format!("{SEARCH_PATH_SETTING}={}", path.join(", "))], elements).await
    }

    /// Runs statements as another role, with these settings.
    pub(super) async fn run_as_role(&mut self, role: u32, settings: &[String], statements: &[String]) -> SqlResult<()> {
        let depth = self.settings_editor().enter_function_frame(settings, Some(role))?;

        let mut result = Ok(0);
        for text in statements {
            result = self.run_utility(text).await;
            if result.is_err() {
                break;
            }
        }

        self.state.settings.leave_function_frames(depth);
        result.map(drop).map_err(SqlError::without_position)
    }
}

/// Applies one change of privileges, owners or policies to `pending`. Returns the command tag.
pub(crate) async fn apply_access_control_change(
    access: &mut TransactionAccess<'_>,
    pending: &mut PendingDdl,
    change: &AccessChange,
) -> SqlResult<&'static str> {
    if let Some(tag) = change_large_object_acl_or_owner(access, change).await? {
        return Ok(tag);
    }

    let catalog = Arc::clone(&pending.catalog);
    let session_snapshot = access.view().session_snapshot();
    let oid = |name: &RoleName| roles::resolve(&catalog, name);
    Ok(match change {
        AccessChange::Acl(change, objects) => {
            access.outbox.notices.extend(grant::run(pending, change, objects, &session_snapshot)?);
            ddl::object::extension_members::record_privileges(&catalog, pending);
            if change.grants { "GRANT" } else { "REVOKE" }
        }
        AccessChange::Defaults { roles, schemas, change } => {
            grant::alter_defaults(pending, roles, schemas, change)?;
            "ALTER DEFAULT PRIVILEGES"
        }
        AccessChange::Owner { class, name, if_exists, to } => {
            match grant::resolve(&catalog, *class, name, &session_snapshot) {
                Err(error) if *if_exists && error.sqlstate == SqlState::UNDEFINED_TABLE => {
                    access.outbox.inform(format!("{}, skipping", error.message));
                }
                objects => {
                    for object in objects? {
                        access.outbox.notices.extend(owner::alter(pending, &object, oid(to)?)?);
                        if let Some(table) = catalog.by_id(object.oid).filter(|_| object.class == Class::Table) {
                            catalog.check_not_other_temporary(table, "alter")?;
                        }
                        if let Some(sequence) = catalog.sequence(object.oid).filter(|_| object.class == Class::Sequence)
                        {
                            access.backend.sequences.check_not_other_temporary(sequence, "alter")?;
                        }
                    }
                }
            }
            class.alter_tag()
        }
        AccessChange::Reassign(roles, to) => {
            for role in roles {
                owner::reassign(pending, oid(role)?, oid(to)?)?;
            }
            for role in roles {
                reassign_or_drop_large_objects(access, oid(role)?, Some(oid(to)?)).await?;
            }
            "REASSIGN OWNED"
        }
        AccessChange::RevokeAll(roles) => {
            for role in roles {
                grant::revoke_all(pending, oid(role)?)?;
            }
            for role in roles {
                reassign_or_drop_large_objects(access, oid(role)?, None).await?;
            }
            "DROP OWNED"
        }
        AccessChange::Policy(statement) => {
            access.outbox.notices.extend(policy::run(access.gateway, pending, statement, &session_snapshot).await?);
            match statement.action {
                PolicyAction::Create { .. } => "CREATE POLICY",
                PolicyAction::Alter(_) | PolicyAction::Rename(_) => "ALTER POLICY",
                PolicyAction::Comment(_) => "COMMENT",
                PolicyAction::Drop { .. } => "DROP POLICY",
            }
        }
    })
}

/// Returns the objects that DROP OWNED drops.
pub(in crate::session) fn owned_objects(
    catalog: &CatalogSnapshot,
    roles: &[RoleName],
    cascade: bool,
) -> SqlResult<Request> {
    let mut request = Request { cascade, ..Request::default() };
    for name in roles {
        let owned = owner::owned_by(catalog, roles::resolve(catalog, name)?, "drop")?;
        for object in owned.iter().filter(|object| !matches!(object.class, Class::Database | Class::Subscription)) {
            request.named.extend(catalog.addresses_of(object)?);
        }
    }
    Ok(request)
}
