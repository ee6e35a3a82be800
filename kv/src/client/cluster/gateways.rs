//! Requests that are sent to every node instead of a region, mostly to the nodes' SQL gateways.

use std::time::Duration;

use futures::future::join_all;
use proto::{
    StoreId,
    wire::{
        CallBackRequest, GatewayRequest, GatewayResponse, HandBackRequest, KvRequest, ListSessionsRequest,
        OutliveRequest, PokeRequest, RequestHeader, SignalRequest, Store, StoreState, StoreStatus, gateway_request,
        kv_request, kv_response,
    },
};

use crate::{Client, Error, client::routing::unexpected_response_error};

/// A store that has not answered within this time is treated as down.
const STORE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long table lock requests use a cached list of stores. A request may miss a node that has just joined, but the
/// list expires before the request is retried.
const STORE_LIST_MAX_AGE: Duration = Duration::from_millis(150);

fn into_gateway_responses(answers: Vec<(StoreId, kv_response::Body)>) -> Result<Vec<GatewayResponse>, Error> {
    let answer = |(_, answer)| match answer {
        kv_response::Body::Gateway(answer) => Ok(answer),
        _ => Err(unexpected_response_error("request to gateways")),
    };
    answers.into_iter().map(answer).collect()
}

fn is_gateway_restart_ack(answer: &kv_response::Body) -> bool {
    matches!(answer, kv_response::Body::Outlive(_))
}

impl Client {
    /// Sends the same request to all stores in parallel, and returns the responses. Stores that do not answer are left
    /// out.
    pub(crate) async fn broadcast_to_stores(
        &self,
        body: kv_request::Body,
    ) -> Result<Vec<(StoreId, kv_response::Body)>, Error> {
        Ok(self.send_to_stores(self.store_ids().await?, body).await)
    }

    async fn store_ids(&self) -> Result<Vec<StoreId>, Error> {
        let requested_at = self.inner.clock.now();
        let stores = self.inner.pd.stores().await?.into_iter();
        let stores = Vec::from_iter(stores.filter_map(|StoreStatus { store, .. }| Some(StoreId(store?.id))));
        *self.inner.stores.ids.lock() = Some((stores.clone(), requested_at));
        Ok(stores)
    }

    /// Returns the ids of the cluster's stores, from a list that is at most `age` old.
    pub(crate) async fn cached_store_ids(&self, age: Duration) -> Result<Vec<StoreId>, Error> {
        let known_stores = self.inner.stores.ids.lock().clone();
        match known_stores.filter(|(_, fetched_at)| self.inner.clock.now().since(*fetched_at) < age) {
            Some((stores, _)) => Ok(stores),
            None => self.store_ids().await,
        }
    }

    /// Sends a table lock request to all gateways, using a briefly cached list of stores. A node that has just joined
    /// may be missed, and is then treated like one that is down.
    async fn broadcast_to_gateways(&self, body: gateway_request::Body) -> Result<Vec<GatewayResponse>, Error> {
        let stores = self.cached_store_ids(STORE_LIST_MAX_AGE).await?;
        let request = kv_request::Body::Gateway(GatewayRequest { body: Some(body) });
        into_gateway_responses(self.send_to_stores(stores, request).await)
    }

    /// Sends the same request to `stores` in parallel, and returns the responses that arrive.
    pub(crate) async fn send_to_stores(
        &self,
        stores: Vec<StoreId>,
        body: kv_request::Body,
    ) -> Vec<(StoreId, kv_response::Body)> {
        let call_store = |store| {
            let header =
                RequestHeader { deadline_ms: STORE_RESPONSE_TIMEOUT.as_millis() as u64, ..RequestHeader::default() };
            let request = KvRequest { header: Some(header), body: Some(body.clone()) };
            async move { (store, self.inner.rpc.call(store, request).await) }
        };

        let mut answers = Vec::new();
        for (store, reply) in join_all(stores.into_iter().map(call_store)).await {
            match reply.map(|reply| reply.response.body) {
                Ok(Some(answer)) => answers.push((store, answer)),
                Ok(None) => tracing::debug!(%store, "a store refused to answer"),
                Err(error) => tracing::debug!(%store, %error, "a store does not answer"),
            }
        }
        answers
    }

    /// After a restart, asks all stores to reject delayed writes from this node's earlier processes. Returns whether
    /// every store that is not removed has confirmed this.
    pub async fn outlive(&self) -> Result<bool, Error> {
        let stores = self.inner.pd.stores().await?.into_iter().filter_map(|status| status.store);
        let members: Vec<_> = stores.filter(|store| store.state() != StoreState::Removed).collect();

        let answers = self.broadcast_to_stores(kv_request::Body::Outlive(OutliveRequest {})).await?;
        let reports_outlived =
            |store: &Store| answers.iter().any(|(id, answer)| id.0 == store.id && is_gateway_restart_ack(answer));
        Ok(members.iter().all(reports_outlived))
    }

    /// Returns the SQL sessions and their table use for each node that answers.
    pub async fn gateways(&self) -> Result<Vec<(StoreId, GatewayResponse)>, Error> {
        let list = gateway_request::Body::ListSessions(ListSessionsRequest {});
        let answers = self.broadcast_to_stores(kv_request::Body::Gateway(GatewayRequest { body: Some(list) })).await?;
        let gateway = |(store, answer)| match answer {
            kv_response::Body::Gateway(answer) => Ok((store, answer)),
            _ => Err(unexpected_response_error("session list")),
        };
        answers.into_iter().map(gateway).collect()
    }

    /// Cancels a session's statement, or terminates the session, on whichever node it runs. Returns `false` if no
    /// answering node has the session.
    pub async fn signal(&self, signal: SignalRequest) -> Result<bool, Error> {
        let request = GatewayRequest { body: Some(gateway_request::Body::Signal(signal)) };
        let answers = self.broadcast_to_stores(kv_request::Body::Gateway(request)).await?;
        Ok(answers.iter().any(|(_, answer)| matches!(answer, kv_response::Body::Gateway(answer) if answer.signalled)))
    }

    /// Asks all gateways to stop using a table, so that a session can lock it. Returns the responses that arrive.
    pub async fn call_back(&self, call_back: CallBackRequest) -> Result<Vec<GatewayResponse>, Error> {
        self.broadcast_to_gateways(gateway_request::Body::CallBack(call_back)).await
    }

    /// Sends a request to all gateways, and returns the responses that arrive.
    pub async fn ask_gateways(&self, body: gateway_request::Body) -> Result<Vec<GatewayResponse>, Error> {
        into_gateway_responses(
            self.broadcast_to_stores(kv_request::Body::Gateway(GatewayRequest { body: Some(body) })).await?,
        )
    }

    /// Sends a request to the gateway on the node of `store`. Returns `None` if that does not answer.
    pub async fn ask_gateway(&self, store: StoreId, body: gateway_request::Body) -> Option<GatewayResponse> {
        let request = kv_request::Body::Gateway(GatewayRequest { body: Some(body) });
        into_gateway_responses(self.send_to_stores(vec![store], request).await).ok()?.pop()
    }

    /// Tells all gateways that a session has released some or all of its lock modes on a table.
    pub async fn hand_back(&self, hand_back: HandBackRequest) -> Result<(), Error> {
        self.broadcast_to_gateways(gateway_request::Body::HandBack(hand_back)).await.map(drop)
    }

    /// Tells all gateways that there are new NOTIFY messages for their listening sessions.
    pub async fn poke_listeners(&self) -> Result<(), Error> {
        let poke = GatewayRequest { body: Some(gateway_request::Body::Poke(PokeRequest {})) };
        self.broadcast_to_stores(kv_request::Body::Gateway(poke)).await.map(|_| ())
    }

    /// The store of this client's own node, if it has one.
    pub fn local_store(&self) -> Option<StoreId> {
        self.inner.rpc.local_store()
    }
}
