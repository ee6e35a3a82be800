//! The functions of `pg_stash_advice` that change a stash. Each call is a schema change in the caller's transaction.

use analyzer::ddl::{RoleStatement, StashChange};
use catalog::{
    error::{SqlResult, sql_error},
    types::Datum,
};

use super::text_argument;
use crate::session::{Session, utility::command::SchemaStatement};

impl Session {
    /// Runs `pg_create_advice_stash`, `pg_drop_advice_stash` or `pg_set_stashed_advice`. Fails with 22004 if the name of
    /// the stash or the query id is NULL.
    pub(super) async fn change_advice_stash(&mut self, function: &str, arguments: &[Datum]) -> SqlResult<()> {
        let null_error = |what: &str| sql_error!(NULL_VALUE_NOT_ALLOWED, "{what} must not be null");
        let name = text_argument(arguments, 0).ok_or_else(|| null_error("the name of the stash"))?.to_owned();

        let change = match function {
            "pg_create_advice_stash" => StashChange::Create,
            "pg_drop_advice_stash" => StashChange::Drop,
            _ => {
                let query_id = arguments.get(1).and_then(Datum::as_i64).ok_or_else(|| null_error("the query id"))?;
                let advice = text_argument(arguments, 2);
                advice.map_or(StashChange::Remove(query_id), |advice| StashChange::Set(query_id, advice.to_owned()))
            }
        };

        let statement = RoleStatement::AdviceStash { name, change };
        let is_own_transaction = false;
        self.run_schema_change(SchemaStatement::Role(&statement), is_own_transaction).await.map(drop)
    }
}
