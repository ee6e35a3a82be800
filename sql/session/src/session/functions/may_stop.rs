//! Implements `flaredb.may_stop`, which asks PD whether a store may stop.

use std::collections::BTreeSet;

use catalog::{
    CatalogSnapshot,
    access::denied,
    error::{SqlResult, sql_error},
    role::READ_ALL_STATS,
};
use kv::PdError;
use pg::{Array, Rows, Value};
use proto::StoreId;

/// Returns PD's answer for the store in `arguments`, as one row. Like the views of the schema `flaredb`, it needs the
/// role `pg_read_all_stats`. Fails with 22023 if there is no such store.
pub(super) async fn answer_rows(catalog: &CatalogSnapshot, pd: &dyn kv::Pd, arguments: &[Value]) -> SqlResult<Rows> {
    if !catalog.acts_as(catalog.user(), READ_ALL_STATS) {
        return Err(denied("permission denied for function may_stop"));
    }
    let [Value::Int8(store_id)] = arguments else { return Ok(Rows::new()) };
    let store = u64::try_from(*store_id).map_err(|_| sql_error!(INVALID_PARAMETER_VALUE, "no store {store_id}"))?;

    let answer = match pd.ask_may_stop(StoreId(store)).await {
        Err(PdError::Refused(reason)) => return Err(sql_error!(INVALID_PARAMETER_VALUE, "{reason}")),
        answer => answer?,
    };

    let voters = answer.obstacles.iter().flat_map(|obstacle| &obstacle.unfit_voters);
    let stores = id_array(BTreeSet::from_iter(voters.map(|voter| voter.store_id)));
    let regions = id_array(answer.obstacles.iter().map(|obstacle| obstacle.region_id));
    Ok(vec![vec![Value::Bool(answer.may_stop), Value::Text(answer.reason), stores, regions]])
}

fn id_array(ids: impl IntoIterator<Item = u64>) -> Value {
    Value::Array(Box::new(Array::one(ids.into_iter().map(|id| Some(Value::Int8(id as i64))).collect())))
}
