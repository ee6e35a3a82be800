//! Restores one database of a backup under a new name, or some of its tables, into a running cluster.
//!
//! One node does the work in one transaction (`ddl::database::database_copy`). It asks for key ranges, and this module
//! answers from the backup's files.

use anyhow::{Context, anyhow};
use futures::{
    SinkExt, TryStreamExt,
    channel::mpsc::{Sender, channel},
};
use platform::{channels::reason, clock::on_thread};
use proto::{
    KeyRange,
    wire::{
        Done, RestoreDatabaseRequest,
        restore_database_request::{Names, Step},
        restore_database_response::{Outcome, Step as ResponseStep},
    },
};
use tonic::{Code, Status};

use super::{Nodes, RestorePoint, format, nodes::backup_client};

/// Sends one message. Returns `false` if the call has ended; its responses then say why.
async fn send(requests: &mut Sender<RestoreDatabaseRequest>, step: Step) -> bool {
    requests.send(RestoreDatabaseRequest { step: Some(step) }).await.is_ok()
}

/// Sends the keys and values in `ranges`.
async fn send_ranges(
    requests: &mut Sender<RestoreDatabaseRequest>,
    point: &RestorePoint<'_>,
    ranges: Vec<KeyRange>,
) -> anyhow::Result<()> {
    let mut runs = point.runs(ranges);
    let mut keys = 0;
    let progress = tools::progress::spinner("restoring");
    while let Some(run) = runs.try_next().await? {
        let file = on_thread(move || format::pack(&run)).await?;
        keys += file.rows;
        progress.set_message(format!("{keys} keys"));
        if !send(requests, Step::Content(file.content)).await {
            return Ok(());
        }
    }

    send(requests, Step::End(Done {})).await;
    Ok(())
}

fn restore_error(status: Status, names: &Names) -> anyhow::Error {
    let proof = match names.tables[..] {
        [] => format!("the database \"{}\" exists", names.new_name),
        _ => "flaredb.jobs shows a new flashback that has succeeded".to_owned(),
    };
    match status.code() {
        Code::FailedPrecondition | Code::InvalidArgument => anyhow!("{}", status.message()),
        _ => anyhow!(
            "the restore was interrupted: {}\nIf {proof}, it is complete. Otherwise run the command again.",
            reason(&status)
        ),
    }
}

/// Restores what `names` says as it was at `point`. It appears complete or not at all. Fails if the backup lacks it, or
/// if a name is taken.
pub async fn restore_database(nodes: &Nodes, point: &RestorePoint<'_>, names: &Names) -> anyhow::Result<Outcome> {
    let opening = nodes.call_with_retry(None, async |node| {
        let (requests, receiver) = channel(0);
        let response = backup_client(node).restore_database(receiver).await;
        response.map(|response| response.map(|responses| (requests, responses)))
    });
    let (mut requests, mut responses) = opening.await?;

    send(&mut requests, Step::Names(names.clone())).await;

    loop {
        let response = responses.message().await.map_err(|status| restore_error(status, names))?;
        let step = response.and_then(|response| response.step);
        match step.context("the node has ended the restore without an outcome")? {
            ResponseStep::Wanted(request) => {
                send_ranges(&mut requests, point, request.ranges.into_iter().map(KeyRange::from).collect()).await?;
            }
            ResponseStep::Outcome(mut outcome) => {
                let warning = |role: &String| {
                    format!("the role \"{role}\" did not exist, and was created without LOGIN or other attributes")
                };
                outcome.warnings.extend(outcome.created_roles.iter().map(warning));
                return Ok(outcome);
            }
        }
    }
}
