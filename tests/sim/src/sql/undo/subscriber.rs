//! A subscriber's copy of the table, from the messages of a slot.

use catalog::error::{SqlError, SqlState};
use parking_lot::Mutex;

use super::{Connection, Items};

/// Returns each message's type, its position, and its row's id and amount. The offsets are those of `pgoutput`.
const PEEK: &str = "SELECT kind::bigint, (lsn - '0/0')::bigint,
        CASE WHEN chr(kind) IN ('I', 'U', 'D') THEN encode(substr(data, 14, 7), 'escape')::bigint ELSE 0 END,
        CASE WHEN chr(kind) IN ('I', 'U') THEN encode(substr(data, 26), 'escape')::bigint ELSE 0 END
    FROM pg_logical_slot_peek_binary_changes('copy', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything'),
        get_byte(data, 0) AS kind";

/// The rows, and the position of the last commit that they include.
#[derive(Default)]
pub(super) struct Subscriber(Mutex<(Items, i64)>);

impl Subscriber {
    /// Creates the publication and the slot, unless they exist.
    pub async fn subscribe(connection: &mut Connection) -> Result<(), SqlError> {
        let create_slot = "SELECT count(*) FROM pg_create_logical_replication_slot('copy', 'pgoutput')";
        for statement in ["CREATE PUBLICATION everything FOR ALL TABLES", create_slot] {
            match connection.query(statement).await {
                Err(error) if error.sqlstate != SqlState::DUPLICATE_OBJECT => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Applies the slot's new transactions, and confirms them. Returns the rows.
    pub async fn catch_up(&self, connection: &mut Connection) -> Result<Items, SqlError> {
        let messages = connection.query(PEEK).await?.rows;
        let (items, position) = self.apply(&messages);
        if position > 0 {
            let confirm =
                format!("SELECT count(*) FROM pg_replication_slot_advance('copy', '0/0'::pg_lsn + {position})");
            connection.query(&confirm).await?;
        }
        Ok(items)
    }

    fn apply(&self, messages: &[Vec<i64>]) -> (Items, i64) {
        let (items, position) = &mut *self.0.lock();
        for transaction in messages.split_inclusive(|message| message[0] == i64::from(b'C')) {
            let Some(commit) = transaction.last().filter(|commit| commit[1] > *position) else { continue };
            *position = commit[1];
            for message in transaction {
                match message[0] as u8 {
                    b'I' | b'U' => _ = items.insert(message[2], message[3]),
                    b'D' => _ = items.remove(&message[2]),
                    b'T' => items.clear(),
                    _ => {}
                }
            }
        }
        (items.clone(), *position)
    }
}
