//! The service through which other nodes fetch this node's metric samples for the web console's charts.

use tonic::{Request, Response, async_trait};
use web_console::wire::{ListSamplesRequest, ListSamplesResponse, samples_server::Samples};

use super::services::{RpcResult, Services};

#[async_trait]
impl Samples for Services {
    async fn list(&self, request: Request<ListSamplesRequest>) -> RpcResult<ListSamplesResponse> {
        let samples = self.node.store().map(|store| self.console.samples_after(store.0, request.get_ref().after_ms));
        Ok(Response::new(ListSamplesResponse { samples: samples.unwrap_or_default() }))
    }
}
