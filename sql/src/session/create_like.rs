//! CREATE TABLE with LIKE: the clause is written out as the definitions of the other table, then the statement runs.

use std::sync::Arc;

use catalog::{
    CatalogSnapshot, ColumnDescriptor, acl,
    error::{SqlError, SqlResult, SqlState},
    name::quoted,
    system::made,
};
use futures::future::BoxFuture;
use pg::{CreateLike, Like};

use super::{Session, command::SchemaStatement, portal::Running};
use crate::{
    ddl::definition::{self, Definitions},
    statement::{Command, parse_one},
};

impl Session {
    /// Runs one. `single`: outside of a transaction and alone in its message.
    pub(super) fn create_like<'a>(
        &'a mut self,
        create: &'a CreateLike,
        sql: &'a str,
        single: bool,
    ) -> BoxFuture<'a, SqlResult<Running>> {
        Box::pin(async move {
            self.open(false)?;
            let snapshot = self.snapshot();
            let (schema, name) = &create.table;
            let known = create.if_not_exists && snapshot.resolve(schema.as_deref(), name).is_ok();
            let (text, after) = written_out(&snapshot, create, sql)?;
            for text in std::iter::once(text).chain(after.into_iter().filter(|_| !known)) {
                match parse_one(&text).map_err(SqlError::without_position)? {
                    Command::Sql(statement) => self.schema_change(SchemaStatement::Sql(&statement), false).await?,
                    Command::Define(tag) => self.schema_change(SchemaStatement::Define(&text, tag), false).await?,
                    _ => return Err(SqlError::internal("LIKE was written out as another statement")),
                };
            }
            if single {
                self.commit().await?;
            }
            Ok(Running::done("CREATE TABLE"))
        })
    }
}

/// The statement without LIKE, and those that make what it can't say.
fn written_out(snapshot: &Arc<CatalogSnapshot>, create: &CreateLike, sql: &str) -> SqlResult<(String, Vec<String>)> {
    let (schema, name) = &create.table;
    let schema = schema.as_ref().map_or(String::new(), |schema| format!("{}.", quoted(schema)));
    let new = format!("{schema}{}", quoted(name));
    let (mut text, mut copied, mut after) = (String::new(), 0, Vec::new());
    for like in &create.likes {
        let definitions = definitions(snapshot, like, &new)?;
        snapshot.check(&snapshot.securable_relation(&like.table)?, acl::SELECT)?;
        if definitions.columns.is_empty() {
            return Err(SqlError::unsupported("LIKE of a table without columns"));
        }
        text.push_str(&sql[copied..like.at.0]);
        text.push_str(&definitions.elements().join(", "));
        copied = like.at.1;
        after.extend(definitions.after);
    }
    text.push_str(&sql[copied..]);
    Ok((text, after))
}

fn definitions(snapshot: &Arc<CatalogSnapshot>, like: &Like, new: &str) -> SqlResult<Definitions> {
    let (schema, name) = (like.table.0.as_deref(), &like.table.1);
    let unknown = match snapshot.resolve(schema, name) {
        Ok(table) => return Ok(definition::of_table(snapshot, table, like, new)),
        Err(error) => error,
    };
    let Some(view) = snapshot.view(schema, name) else {
        return match snapshot.resolve_sequence(schema, name) {
            Ok(_) => Err(SqlError::new(
                SqlState::WRONG_OBJECT_TYPE,
                format!("relation \"{name}\" is invalid in LIKE clause"),
            )
            .with_detail("This operation is not supported for sequences.")),
            Err(_) => Err(unknown),
        };
    };
    let columns =
        made::views(snapshot)?.into_iter().find(|known| known.object.id == view.id).map(|known| known.columns);
    let typed = |column: &ColumnDescriptor| (column.name.clone(), definition::typed(snapshot, column));
    Ok(Definitions { columns: columns.iter().flatten().map(typed).collect(), ..Definitions::default() })
}
