//! Copies the namespaces of the KV service from one cluster to another, through that service.
//!
//! It has no feed of changes and no read-only mode. So both sides are listed in the order of their keys and the
//! differences are written, until a pass after a pause finds none.

use std::{cmp::Ordering, collections::VecDeque, path::Path, time::Duration};

use anyhow::{Context, bail};
use bytes::Bytes;
use kv::Clock;
use platform::{clock::SystemClock, stubs::public_kv_client::PublicKvClient};
use proto::wire::{
    CreateNamespaceRequest, KeyChange, KeyValue, ListNamespacesRequest, ListRequest, Namespace, WriteRequest,
};
use tokio_postgres::Client;
use tonic::{Code, transport::Channel};

use super::servers::query_texts;
use crate::remote::{EndpointOptions, describe_status};

/// The most changes in one request, which is the service's limit.
const BATCH_KEYS: usize = 1000;
/// The bytes at which a request is sent. With one more value, it stays below the service's 8 MiB.
const BATCH_BYTES: usize = 4 << 20;
/// The longest answer that is accepted. A page has about 4 MiB.
const ANSWER_BYTES: usize = 16 << 20;
/// The passes after which a source counts as still written. The first copies, and eventual writes may lag in the next.
const MAX_PASSES: usize = 6;

/// The KV service of one node.
#[derive(Clone)]
pub(super) struct KvService {
    client: PublicKvClient<Channel>,
    address: String,
}

impl KvService {
    /// Connects to `endpoint`, or else to a node of the cluster that `sql` is connected to.
    pub async fn connect(sql: &Client, endpoint: Option<&str>, certs_dir: Option<&Path>) -> anyhow::Result<KvService> {
        let live = "SELECT address FROM flaredb.stores WHERE state = 'up' ORDER BY silent_ms LIMIT 1";
        let address = match endpoint {
            Some(endpoint) => endpoint.to_owned(),
            None => query_texts(sql, live).await?.pop().context("the cluster has no store that is up")?,
        };

        let channel = EndpointOptions::new(address.clone(), certs_dir).channels()?.open(&address, None)?;
        Ok(KvService { client: PublicKvClient::new(channel).max_decoding_message_size(ANSWER_BYTES), address })
    }

    fn error(&self, status: tonic::Status) -> anyhow::Error {
        describe_status(status).context(format!("asking the KV service at {}", self.address))
    }

    pub async fn namespaces(&self) -> anyhow::Result<Vec<Namespace>> {
        let answer = self.client.clone().list_namespaces(ListNamespacesRequest {}).await;
        Ok(answer.map_err(|status| self.error(status))?.into_inner().namespaces)
    }

    async fn write(&self, namespace: &str, changes: Vec<KeyChange>) -> anyhow::Result<()> {
        if !changes.is_empty() {
            let request = WriteRequest { namespace: namespace.to_owned(), changes };
            self.client.clone().write(request).await.map_err(|status| self.error(status))?;
        }
        Ok(())
    }
}

/// Reads the pairs of a namespace in the order of their keys.
struct Listing<'a> {
    service: &'a KvService,
    /// The request for the next page, or `None` after the last.
    request: Option<ListRequest>,
    page: VecDeque<KeyValue>,
    last_key: Bytes,
}

impl<'a> Listing<'a> {
    fn new(service: &'a KvService, namespace: &str) -> Self {
        let request = ListRequest { namespace: namespace.to_owned(), ..ListRequest::default() };
        Listing { service, request: Some(request), page: VecDeque::new(), last_key: Bytes::new() }
    }

    async fn next(&mut self) -> anyhow::Result<Option<KeyValue>> {
        while self.page.is_empty()
            && let Some(request) = self.request.take()
        {
            match self.service.client.clone().list(request.clone()).await {
                Ok(answer) => {
                    let answer = answer.into_inner();
                    self.page.extend(answer.pairs.into_iter().filter(|pair| pair.key > self.last_key));
                    if !answer.token.is_empty() {
                        self.request = Some(ListRequest { token: answer.token, ..request });
                    }
                }
                // A long listing outlasts its snapshot, and goes on in a new one.
                Err(status) if status.code() == Code::OutOfRange && !request.token.is_empty() => {
                    self.request =
                        Some(ListRequest { start_key: self.last_key.clone(), token: Bytes::new(), ..request });
                }
                Err(status) => return Err(self.service.error(status)),
            }
        }

        let pair = self.page.pop_front();
        if let Some(pair) = &pair {
            self.last_key = pair.key.clone();
        }
        Ok(pair)
    }
}

/// Writes to the target's namespace what differs from the source's. Returns whether anything did.
async fn mend(source: &KvService, target: &KvService, namespace: &str) -> anyhow::Result<bool> {
    let mut source_pairs = Listing::new(source, namespace);
    let mut target_pairs = Listing::new(target, namespace);
    let mut wanted = source_pairs.next().await?;
    let mut present = target_pairs.next().await?;

    let mut has_differed = false;
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    loop {
        let order = match (&wanted, &present) {
            (Some(wanted), Some(present)) => wanted.key.cmp(&present.key),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };
        let new = if order.is_le() { std::mem::replace(&mut wanted, source_pairs.next().await?) } else { None };
        let old = if order.is_ge() { std::mem::replace(&mut present, target_pairs.next().await?) } else { None };

        let change = match (new, old) {
            (Some(new), old) if old.as_ref() != Some(&new) => KeyChange { key: new.key, value: Some(new.value) },
            (None, Some(old)) => KeyChange { key: old.key, value: None },
            _ => continue,
        };
        has_differed = true;
        batch_bytes += change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
        batch.push(change);

        if batch.len() >= BATCH_KEYS || batch_bytes >= BATCH_BYTES {
            target.write(namespace, std::mem::take(&mut batch)).await?;
            batch_bytes = 0;
        }
    }

    target.write(namespace, batch).await?;
    Ok(has_differed)
}

/// Makes the target's namespaces equal to the source's. Fails unless the source has no writes for the time `quiet`.
pub(super) async fn copy(source: &KvService, target: &KvService, quiet: Duration) -> anyhow::Result<()> {
    let mut different = Vec::new();
    for pass in 0..MAX_PASSES {
        let namespaces = source.namespaces().await?;
        different.clear();
        for namespace in &namespaces {
            let request = CreateNamespaceRequest { namespace: Some(namespace.clone()) };
            target.client.clone().create_namespace(request).await.map_err(|status| target.error(status))?;
            if mend(source, target, &namespace.name).await? {
                different.push(namespace.name.clone());
            }
        }

        if namespaces.is_empty() || (pass > 0 && different.is_empty()) {
            println!("All {} namespaces of the KV service are equal.", namespaces.len());
            return Ok(());
        }
        SystemClock.sleep(quiet).await;
    }
    bail!("these namespaces are still written: {}. Stop their clients, and run the command again", different.join(", "))
}
