//! What the dropped notes know of the things that today's catalog lacks.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{
    CatalogSnapshot, Table,
    error::{SqlResult, sql_error},
    garbage::Garbage,
    store::{
        self,
        dropped::{self, DroppedNote, Operation},
    },
};
use kv::Client;
use proto::Timestamp;

/// The last state of what has gone since the flashback's time.
#[derive(Default)]
pub(super) struct Remains {
    /// The last timestamp at which each dropped table, sequence or object has existed, by id.
    pub last_seen: BTreeMap<u32, Timestamp>,
    /// The last descriptor of each dropped table, by id.
    pub last_tables: BTreeMap<u32, Table>,
    /// The last descriptor that has used each dropped storage, by storage id.
    pub last_users: BTreeMap<u64, Table>,
}

impl Remains {
    /// Reads the remains of the tables among `ids`. Fails with 72000 if the rows of one are gone.
    pub async fn read(
        client: &Client,
        past: &CatalogSnapshot,
        today: &CatalogSnapshot,
        ids: &BTreeSet<u32>,
    ) -> SqlResult<Self> {
        let mut remains = Remains::default();
        let mut storage_last_seen = BTreeMap::new();
        let mut add = |storage: Option<Garbage>, note: DroppedNote| {
            let seen_ts = Timestamp(note.seen_ts);
            match storage {
                Some(Garbage::Storage(storage_id)) => _ = storage_last_seen.insert(storage_id, seen_ts),
                Some(_) => return,
                None => {}
            }
            let object =
                note.object.filter(|it| it.database == past.database_id() && it.operation() == Operation::Drop);
            if let Some(object) = object {
                let last_seen = remains.last_seen.entry(object.oid).or_default();
                *last_seen = seen_ts.max(*last_seen);
            }
        };
        dropped::visit(&client.begin().await?, &mut add).await?;

        for table in ids.iter().filter_map(|id| past.by_id(*id)) {
            if today.table_with_storage(table.storage_id).is_some() {
                continue;
            }
            let relation = past.relation_id(table.id);
            let Some(seen_ts) = storage_last_seen.get(&table.storage_id) else {
                return Err(sql_error!(SNAPSHOT_TOO_OLD, "the rows of table \"{}\" have been deleted", table.name));
            };
            for sequence in past.owned_sequences(table.id) {
                remains.last_seen.entry(sequence.id).or_insert(*seen_ts);
            }
            let last_user = store::descriptor(&client.begin_at(*seen_ts), relation).await?;
            remains.last_users.extend(last_user.map(|user| (table.storage_id, user)));

            if let Some(seen_ts) = remains.last_seen.get(&table.id).filter(|_| !today.has(table.id)) {
                let last = store::descriptor(&client.begin_at(*seen_ts), relation).await?;
                remains.last_tables.extend(last.map(|last| (table.id, last)));
            }
        }
        Ok(remains)
    }
}
