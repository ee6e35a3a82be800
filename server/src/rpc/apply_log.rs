//! The node's side of the call ApplyLog, by which a standby receives one step of its source's change log.

use catalog::error::{SqlError, SqlResult, SqlState};
use futures::{StreamExt, stream};
use gateway::Gateway;
use proto::{
    Timestamp,
    wire::{
        ApplyLogRequest, LoggedChange,
        apply_log_request::{Header, Part},
    },
};
use tonic::Streaming;

/// Receives the next message. A call that ends before its last message must not commit a part of the step.
async fn receive(requests: &mut Streaming<ApplyLogRequest>) -> SqlResult<Part> {
    let part = requests.message().await.ok().flatten().and_then(|request| request.part);
    part.ok_or_else(|| SqlError::new(SqlState::CONNECTION_FAILURE, "flaredb restore has stopped sending the changes"))
}

fn header_error() -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, "a step must have one header, in its first message")
}

async fn next_page(requests: &mut Streaming<ApplyLogRequest>) -> SqlResult<Option<Vec<LoggedChange>>> {
    match receive(requests).await? {
        Part::Changes(page) => Ok(Some(page.changes)),
        Part::End(_) => Ok(None),
        Part::Header(_) => Err(header_error()),
    }
}

/// Applies the step that `requests` carry. Fails like `backup::cluster::apply_log_step`.
pub(super) async fn apply(gateway: &Gateway, mut requests: Streaming<ApplyLogRequest>) -> SqlResult<()> {
    let Part::Header(Header { since, next: Some(next) }) = receive(&mut requests).await? else {
        return Err(header_error());
    };

    let pages = stream::try_unfold(requests, |mut requests| async move {
        let page = next_page(&mut requests).await;
        page.map(|page| page.map(|page| (page, requests)))
    });
    backup::cluster::apply_log_step(gateway, Timestamp(since), next, pages.boxed()).await
}
