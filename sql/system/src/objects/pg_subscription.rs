//! `pg_subscription`: the subscriptions of one database. The crate `session` adds those of the other databases.

use catalog::{
    CatalogSnapshot,
    error::SqlResult,
    system_table::{SystemTable, oid, text, truth},
    types::Datum,
};
use pg::Value;

use crate::access::privileges;

pub fn add_rows(rows: &mut SystemTable, snapshot: &CatalogSnapshot) -> SqlResult<()> {
    let mut model = vec![Value::Null; rows.columns().len()];
    for (object, subscription) in snapshot.subscriptions() {
        if let Some(at) = rows.place("subpublications") {
            model[at] = privileges::array(subscription.publications.iter().cloned());
        }

        let streaming = if subscription.parallel {
            "p"
        } else if subscription.streaming {
            "t"
        } else {
            "f"
        };
        let columns = [
            ("oid", oid(object.id)),
            ("subdbid", oid(snapshot.own_database().oid)),
            ("subskiplsn", text(format!("{:X}/{:X}", subscription.skip_lsn >> 32, subscription.skip_lsn as u32))),
            ("subname", text(&object.name)),
            ("subowner", oid(snapshot.subscription_owner(object))),
            ("subenabled", truth(subscription.enabled)),
            ("subbinary", truth(subscription.binary)),
            ("substream", text(streaming)),
            ("subtwophasestate", text("d")),
            ("subdisableonerr", truth(subscription.disable_on_error)),
            ("subpasswordrequired", truth(!subscription.password_optional)),
            ("subrunasowner", truth(subscription.run_as_owner)),
            ("subfailover", truth(false)),
            ("suborigin", text(if subscription.only_local { "none" } else { "any" })),
            ("subconninfo", text(&subscription.connection)),
            ("subslotname", subscription.slot_name.as_ref().map_or(Datum::Null, text)),
            ("subsynccommit", text(&subscription.synchronous_commit)),
        ];
        rows.push_like(&model, &columns);
    }
    Ok(())
}
