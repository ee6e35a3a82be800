//! The bank workload ([`super::bank`]) with transactions that behave like large ones: they flush their buffered writes
//! to the stores after each step. Some steps are rolled back to a savepoint, and some transactions pause while their
//! flushed writes hold locks.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use kv::{CommitOptions, Error, SortedRunBuilder, SortedWrite};
use proto::wire::MutationKind;
use rand_chacha::ChaCha8Rng;

use super::bank::{
    ACCOUNTS, Accounts, BankContents, Outcome, Pause, TABLES, account_key, counter_key, decode_balance, encode_number,
    encode_transfer, error_outcome, read_all, read_balances, read_counter, record_key,
};
use crate::{
    check::ledger::Transfer,
    cluster::nodes::{Application, StartedNode},
    runtime::{Owner, World},
};

/// One in this many bank transfers pauses for longer than a lock's TTL.
const SLOW_ONE_IN: u64 = 8;
/// One in this many bank transfers first empties all accounts of the payer's table by sorted writes.
const SORTED_ONE_IN: u64 = 3;
/// How long a slow transfer pauses.
const SLOW: Duration = Duration::from_secs(4);

/// Sets the distinct `keys` to `value` by sorted writes, and buffers the writes that are skipped.
pub(super) async fn put_sorted(txn: &kv::Txn, keys: Vec<Bytes>, value: &[u8]) -> Result<(), Error> {
    let mut rows = SortedRunBuilder::default();
    let write = SortedWrite { kind: MutationKind::Put, tag: 0, value };
    for key in &keys {
        rows.push(key, write.encode(&mut Vec::new()));
    }
    let part = txn.send_sorted(rows.sort()?, txn.start_ts(), kv::LockOrder::Any).await?;
    txn.finish_sorted(&part).await?.rows().try_for_each(|(key, _)| txn.put(key.to_vec(), value.to_vec()))
}

/// Configures the simulated nodes with such tiny transaction write buffers that transactions flush their writes to the
/// stores at every opportunity.
pub struct SpillingApplication;

impl Application for SpillingApplication {
    type Client = LargeClient;

    fn client_config(&self, _: &mut dyn rand::Rng) -> kv::ClientConfig {
        // These tiny limits make a transaction flush its writes to the stores before it commits. One buffered write
        // starts a background flush, and a few more force a synchronous one.
        kv::ClientConfig { spill_bytes: 250, flush_keys: 1, spill_rows: 0, ..kv::ClientConfig::default() }
    }

    fn move_in(&self, floor: StartedNode) -> BoxFuture<'static, Result<LargeClient, String>> {
        let StartedNode { node, world, owner, .. } = floor;
        Box::pin(async move { Ok(LargeClient { client: node.client(), world, owner }) })
    }
}

/// A bank client on one node, whose transfers flush their writes to the stores before the commit.
#[derive(Clone)]
pub struct LargeClient {
    client: kv::Client,
    world: World,
    owner: Owner,
}

impl LargeClient {
    async fn has_balance(&self, txn: &kv::Txn, account: u64, expected: u64) -> Result<bool, Error> {
        Ok(decode_balance(txn.get(&account_key(account)).await?) == expected)
    }

    async fn move_money(&self, id: u64, transfer: Transfer) -> Result<bool, Error> {
        let Transfer { from, to, amount } = transfer;
        let txn = self.client.begin().await?;
        let source = decode_balance(txn.get(&account_key(from)).await?);
        let target = decode_balance(txn.get(&account_key(to)).await?);
        if source < amount {
            return Ok(false);
        }

        txn.put(account_key(from), encode_number(source + 1))?;
        txn.make_room().await?;
        if id.is_multiple_of(SORTED_ONE_IN) {
            let savepoint = txn.savepoint();
            let keys = (from % TABLES..ACCOUNTS).step_by(TABLES as usize).map(account_key).collect();
            put_sorted(&txn, keys, &encode_number(0)).await?;
            txn.roll_back_to(&savepoint).await?;
        }

        let savepoint = txn.savepoint();
        // Empty the payer's account and an unrelated one, flush these writes, and then roll them back to the savepoint.
        let other = (0..ACCOUNTS).find(|account| ![from, to].contains(account)).unwrap_or_default();
        txn.put(account_key(other), encode_number(0))?;
        txn.put(account_key(from), encode_number(0))?;
        txn.make_room().await?;
        txn.roll_back_to(&savepoint).await?;
        let sees_rollback = self.has_balance(&txn, from, source + 1).await?;

        txn.put(account_key(from), encode_number(source - amount))?;
        txn.put(account_key(to), encode_number(target + amount))?;
        txn.make_room().await?;
        if id.is_multiple_of(SLOW_ONE_IN) {
            self.world.sleep(self.owner, SLOW).await;
        }

        let sees_credit = self.has_balance(&txn, to, target + amount).await?;
        txn.insert(record_key(id, from), encode_transfer(&transfer))?;
        drop(savepoint);
        txn.commit(CommitOptions::default()).await?;

        // A transaction that has lost its locks may read anything, but cannot commit. So check its reads only after the
        // commit has succeeded.
        if !(sees_rollback && sees_credit) {
            self.world.fail(format!("transfer {id} has not read what it had written"));
        }
        self.world.count("spilled transactions committed", 1);
        Ok(true)
    }
}

#[async_trait]
impl Accounts for LargeClient {
    fn border(rng: &mut ChaCha8Rng) -> Option<Bytes> {
        kv::Client::border(rng)
    }

    async fn open(&mut self) -> Result<(), String> {
        self.client.open().await
    }

    async fn transfer(&mut self, id: u64, transfer: Transfer) -> Outcome<()> {
        match self.move_money(id, transfer).await {
            Ok(true) => Outcome::Done(()),
            Ok(false) => Outcome::Refused,
            Err(error) => error_outcome(&error),
        }
    }

    async fn balances(&mut self, first: u64, pause: Pause) -> Option<BTreeMap<u64, u64>> {
        read_balances(&self.client.begin().await.ok()?, first, pause).await.ok()
    }

    async fn increment(&mut self, counter: u64) -> Outcome<u64> {
        let done = async {
            let txn = self.client.begin().await?;
            let value = read_counter(&txn, counter).await?.unwrap_or_default() + 1;
            txn.delete(counter_key(counter, value - 1))?;
            txn.make_room().await?;
            txn.put(counter_key(counter, value), encode_number(value))?;
            txn.make_room().await?;
            txn.commit(CommitOptions::default()).await.map(|_| value)
        };
        match done.await {
            Ok(value) => Outcome::Done(value),
            Err(error) => error_outcome(&error),
        }
    }

    async fn books(&mut self) -> Result<BankContents, String> {
        read_all(&self.client).await.map_err(|e| e.to_string())
    }
}
