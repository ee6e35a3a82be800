//! Statements about privileges, owners and policies.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot,
    access::{Class, Securable, roles},
    error::{Severity, SqlError, SqlResult, SqlState},
    name::quoted,
    role::POSTGRES_OID,
    system::functions,
    types::Datum,
};
use futures::future::BoxFuture;
use pg::{
    RoleName, Shown,
    access::{AccessChange, AccessStatement, ObjectName},
    policy::PolicyAction,
};

use super::{OwnStatement, shared};
use crate::{
    ddl::{Pending, grant, owner, policy},
    session::{Session, command::SchemaStatement, portal::Running, settings::SEARCH_PATH},
};

/// Each of these statements has one of these words.
const WORDS: [&str; 6] = ["grant", "revoke", "owner", "owned", "policy", "schema"];

pub(super) fn read(sql: &str, body: &str) -> SqlResult<Option<Arc<dyn OwnStatement>>> {
    let body = body.to_ascii_lowercase();
    match WORDS.iter().any(|word| body.contains(word)) {
        true => Ok(AccessStatement::parse(sql)?.map(shared)),
        false => Ok(None),
    }
}

impl OwnStatement for AccessStatement {
    fn run<'a>(&'a self, session: &'a mut Session, single: bool) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            let tag = match self {
                AccessStatement::Change(change) => {
                    return session.schema_change(SchemaStatement::Access(change), single).await;
                }
                AccessStatement::DropOwned { roles, cascade } => {
                    session.drop_owned(roles, *cascade).await.map(|()| "DROP OWNED")?
                }
                AccessStatement::CreateSchema { name, owner, if_not_exists, elements } => session
                    .create_schema(name.as_deref(), owner, *if_not_exists, elements)
                    .await
                    .map(|()| "CREATE SCHEMA")?,
            };
            if single {
                session.commit().await?;
            }
            Ok(Running::done(tag))
        })
    }
}

impl Session {
    /// Makes one change in `pending`; the command tag.
    pub(in crate::session) async fn change_access(
        &mut self,
        pending: &mut Pending,
        change: &AccessChange,
    ) -> SqlResult<&'static str> {
        let (catalog, facts) = (Arc::clone(&pending.catalog), self.facts());
        let oid = |name: &RoleName| roles::resolve(&catalog, name);
        Ok(match change {
            AccessChange::Acl(change, objects) => {
                self.notices.extend(grant::run(pending, change, objects, &facts)?);
                if change.grants { "GRANT" } else { "REVOKE" }
            }
            AccessChange::Defaults { roles, schemas, change } => {
                grant::alter_defaults(pending, roles, schemas, change)?;
                "ALTER DEFAULT PRIVILEGES"
            }
            AccessChange::Owner { class, name, if_exists, to } => {
                match grant::resolve(&catalog, *class, name, &facts) {
                    Err(error) if *if_exists && error.sqlstate == SqlState::UNDEFINED_TABLE => {
                        self.notices.push(SqlError::notice(
                            Severity::Notice,
                            SqlState::SUCCESS,
                            format!("{}, skipping", error.message),
                        ));
                    }
                    found => {
                        for object in found? {
                            self.notices.extend(owner::alter(pending, &object, oid(to)?)?);
                        }
                    }
                }
                class.alter_tag()
            }
            AccessChange::Reassign(roles, to) => {
                roles.iter().try_for_each(|role| owner::reassign(pending, oid(role)?, oid(to)?))?;
                "REASSIGN OWNED"
            }
            AccessChange::RevokeAll(roles) => {
                roles.iter().try_for_each(|role| grant::revoke_all(pending, oid(role)?))?;
                "DROP OWNED"
            }
            AccessChange::Policy(statement) => {
                let gateway = Arc::clone(&self.gateway);
                self.notices.extend(policy::run(&gateway, pending, statement, &facts).await?);
                match statement.action {
                    PolicyAction::Create { .. } => "CREATE POLICY",
                    PolicyAction::Alter(_) | PolicyAction::Rename(_) => "ALTER POLICY",
                    PolicyAction::Comment(_) => "COMMENT",
                    PolicyAction::Drop { .. } => "DROP POLICY",
                }
            }
        })
    }

    /// Each object is dropped with CASCADE. Without `cascade` the statement then fails if another role has lost something.
    async fn drop_owned(&mut self, roles: &[RoleName], cascade: bool) -> SqlResult<()> {
        let before = self.snapshot();
        let mut owned = Vec::new();
        for name in roles {
            owned.extend(owner::owned_by(&before, roles::resolve(&before, name)?, "drop")?);
        }
        owned.retain(|object| object.class != Class::Database);
        owned.sort_by_key(|object| object.class);
        self.schema_change(SchemaStatement::Access(&AccessChange::RevokeAll(roles.to_vec())), false).await?;
        let notices = self.notices.len();
        for object in &owned {
            let now = self.snapshot();
            if now.securable(object.oid).is_some() {
                let text = drop_statement(&now, object)?;
                self.run_as(POSTGRES_OID, &[], &[text]).await?;
                self.notices.truncate(notices);
                if !cascade {
                    let changed = self.open(false)?.pending.as_ref().map(|pending| Arc::clone(&pending.catalog));
                    changed.iter().try_for_each(|after| check_restricted((&now, after), object, &owned))?;
                }
            }
        }

        Ok(())
    }

    async fn create_schema(
        &mut self,
        name: Option<&str>,
        owner: &RoleName,
        if_not_exists: bool,
        elements: &[String],
    ) -> SqlResult<()> {
        let before = self.snapshot();
        let role = roles::resolve(&before, owner)?;
        let name = name.map_or_else(|| before.roles().name_of(role), str::to_owned);
        let text = format!("CREATE SCHEMA {}{}", if if_not_exists { "IF NOT EXISTS " } else { "" }, quoted(&name));
        self.schema_change(SchemaStatement::Define(&text, "CREATE SCHEMA"), false).await?;
        if before.has_schema(&name) || self.snapshot().securable_schema(&name)?.is_builtin() != (name == "public") {
            return Ok(());
        }
        let path: Vec<String> =
            [&name].into_iter().chain(self.settings.path().iter()).map(|schema| quoted(schema)).collect();
        let change = AccessChange::Owner {
            class: Class::Schema,
            name: ObjectName::Plain(name),
            if_exists: false,
            to: owner.clone(),
        };
        self.schema_change(SchemaStatement::Access(&change), false).await?;
        self.run_as(role, &[format!("{SEARCH_PATH}={}", path.join(", "))], elements).await
    }

    /// Runs statements as another role, with these settings.
    async fn run_as(&mut self, role: u32, settings: &[String], statements: &[String]) -> SqlResult<()> {
        let depth = self.enter_frame(settings, Some(role))?;
        let mut result = Ok(0);
        for text in statements {
            if result.is_ok() {
                result = Box::pin(self.run_utility(text)).await;
            }
        }
        self.leave_frames(depth);
        result.map(drop).map_err(SqlError::without_position)
    }
}

fn drop_statement(catalog: &CatalogSnapshot, object: &Securable) -> SqlResult<String> {
    let qualified = catalog.seen_from(catalog.searched().nowhere());
    if !matches!(object.class, Class::Function | Class::Procedure | Class::Aggregate) {
        return Ok(format!("DROP {} CASCADE", owner::described(&qualified, object)));
    }
    let Datum::Text(arguments) = functions::shown(&qualified, Shown::IdentityArguments, &[Datum::Oid(object.oid)])?
    else {
        return Err(SqlError::internal(format!("the function {} has no signature", object.name)));
    };
    let schema = quoted(object.schema.as_deref().unwrap_or_default());
    Ok(format!("DROP ROUTINE {schema}.{}({}) CASCADE", quoted(&object.name), arguments.as_str()))
}

/// 2BP01 when the drop of `object` has taken something from an object outside of `owned`.
fn check_restricted(
    (before, after): (&CatalogSnapshot, &CatalogSnapshot),
    object: &Securable,
    owned: &[Securable],
) -> SqlResult<()> {
    let is_same = |old: &catalog::Table| {
        after.by_id(old.id).is_some_and(|new| {
            (&old.columns, &old.checks, &old.foreign_keys, &old.special_indexes)
                == (&new.columns, &new.checks, &new.foreign_keys, &new.special_indexes)
        })
    };
    let tables = before.tables().filter(|table| !is_same(table)).map(|table| Securable::table(table));
    let sequences = before.sequences().filter(|known| known.owner.is_none() && after.sequence(known.id).is_none());
    let gone = before.objects().filter(|known| known.extension.is_none() && after.object(known.id).is_none());
    let objects = gone.filter_map(|known| {
        let table = || before.tables().find(|table| known.goes_with(table.id)).map(|table| Securable::table(table));
        Securable::object(known).or_else(table)
    });
    let mut lost = tables.chain(sequences.map(|sequence| Securable::sequence(sequence))).chain(objects);
    let Some(other) = lost.find(|lost| !owned.contains(lost)) else { return Ok(()) };
    let message = "cannot drop desired object(s) because other objects depend on them";
    Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_detail(format!("{} depends on {}", owner::described(before, &other), owner::described(before, object)))
        .with_hint("Use DROP ... CASCADE to drop the dependent objects too."))
}
