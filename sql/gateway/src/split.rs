//! Asks PD to split regions, for SPLIT AT and for a restore.

use std::time::Duration;

use bytes::Bytes;
use catalog::error::{SqlResult, sql_error};
use proto::wire::OperatorState;

use crate::config::GatewayConfig;

/// The first pause before polling PD or retrying, about the duration of a split. It doubles each time.
const LOOK_AFTER: Duration = Duration::from_millis(5);
/// The longest pause between polls of PD for a running split.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// Maximum number of split requests to PD, which take about five seconds in all. Retries are needed because PD refuses
/// to split a region that has no leader or is being changed.
const ATTEMPTS: u32 = 25;
/// The longest pause before a failed split request is sent to PD again.
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// Asks PD to split regions at `keys`, and waits until the splits are done. Fails with 55000 if PD keeps refusing.
pub async fn split_at(config: GatewayConfig, keys: Vec<Bytes>) -> SqlResult<()> {
    let mut failure = String::new();
    let mut backoff = kv::Backoff::new(LOOK_AFTER, ATTEMPT_PAUSE);
    for _ in 0..ATTEMPTS {
        if !failure.is_empty() {
            config.clock.sleep(backoff.next_pause()).await;
            failure.clear();
        }

        match config.pd.split_at(keys.clone()).await {
            Ok(operators) if operators.is_empty() => {
                // EXPLAIN sends no request that would correct the region cache.
                config.client.on_split(&keys);
                return Ok(());
            }
            Ok(operators) => {
                for id in operators {
                    if let Some(reason) = await_operator(&config, id).await? {
                        failure = reason;
                    }
                }
            }
            Err(kv::PdError::Refused(reason)) => failure = reason,
            Err(error) => return Err(error.into()),
        }
    }

    Err(sql_error!(OBJECT_NOT_IN_PREREQUISITE_STATE, "the regions could not be split: {failure}")
        .with_detail("Some of the borders may be there; the statement can be repeated."))
}

/// Waits for a PD operator (here, a region split) to end. Returns the reason if it failed.
async fn await_operator(config: &GatewayConfig, id: u64) -> SqlResult<Option<String>> {
    let mut backoff = kv::Backoff::new(LOOK_AFTER, LOOK_AGAIN);
    loop {
        match config.pd.operator(id).await? {
            Some(status) if status.state() == OperatorState::Running => {
                config.clock.sleep(backoff.next_pause()).await;
            }
            Some(status) if status.state() == OperatorState::Done => return Ok(None),
            Some(status) => return Ok(Some(status.outcome)),
            None => return Ok(Some("PD has changed".into())),
        }
    }
}
