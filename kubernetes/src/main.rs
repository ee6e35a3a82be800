//! The Kubernetes operator of FlareDB. It runs each `FlareCluster` of its namespace, and never costs a quorum.
//!
//! ```text
//!   resource ─┬─► validation ─► certificates, Services, the pods' template
//!             └─► observation: pods, claims, stores ─► plan: one step ─► Kubernetes, or the admin API ─► status
//! ```
//!
//! Each round reads everything anew, and takes at most one step. What is under way shows in the objects themselves: a
//! claim's annotation, a pod's revision, an operation of PD. So the operator may be killed at any time.
//!
//! The database decides what is safe. The operator knows it only through the public admin API, and stops no node that
//! has a store without a yes from PD. The StatefulSet only recreates pods (`OnDelete`).
//!
//! | module | |
//! | --- | --- |
//! | `resource`, `names` | the resource, and the names of all that it has |
//! | `validation`, `plan`, `manifests` | what is refused, the next step, and the wanted objects; pure |
//! | `objects`, `observation`, `round`, `status` | one round |
//! | `certificates`, `admin`, `topology` | the CA, the admin API's client, and the pods' init container |

mod admin;
mod certificates;
mod manifests;
mod names;
mod objects;
mod observation;
mod plan;
mod quantity;
mod resource;
mod round;
mod status;
mod topology;
mod validation;

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::Parser;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client, CustomResourceExt, ResourceExt,
    runtime::{
        Controller,
        controller::Action,
        events::{Recorder, Reporter},
        reflector::ObjectRef,
        watcher,
    },
};

use crate::{resource::FlareCluster, round::Operator};

/// The pause after a round that could not even write the status.
const ERROR_PAUSE: Duration = Duration::from_secs(5);

/// Runs FlareDB clusters in Kubernetes.
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Runs the clusters of the current namespace.
    Run {
        /// The image that has this program, for the pods' init container.
        #[arg(long)]
        image: String,
    },
    /// Prints the definition of the resource FlareCluster.
    Definition,
    /// Writes a pod's zone into a config file of `flaredb start`. The pods' init container runs it.
    Topology {
        /// The file in which the pod sees its annotation.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        /// The config file.
        #[arg(long, value_name = "FILE")]
        to: PathBuf,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    match Command::parse() {
        Command::Run { image } => run(image).await?,
        Command::Definition => println!("{}", serde_json::to_string_pretty(&FlareCluster::crd())?),
        Command::Topology { from, to } => topology::write_config(&from, &to).await?,
    }
    Ok(())
}

async fn run(image: String) -> anyhow::Result<()> {
    let client = Client::try_default().await?;
    let recorder = Recorder::new(client.clone(), Reporter::from(names::MANAGER));
    let operator = Arc::new(Operator { client: client.clone(), recorder, image });

    let cluster_of = |pod: Pod| Some(ObjectRef::new(pod.labels().get(names::CLUSTER_LABEL)?).within(&pod.namespace()?));
    let own_pods = watcher::Config::default().labels(names::CLUSTER_LABEL);
    Controller::new(Api::<FlareCluster>::default_namespaced(client.clone()), watcher::Config::default())
        .watches(Api::default_namespaced(client), own_pods, cluster_of)
        .shutdown_on_signal()
        .run(round::reconcile, |_, _, _| Action::requeue(ERROR_PAUSE), operator)
        .for_each(async |outcome| {
            if let Err(error) = outcome {
                tracing::warn!("{:#}", anyhow::Error::from(error));
            }
        })
        .await;
    Ok(())
}

/// `UPDATE_GOLDENFILES=1` writes the file anew.
#[test]
fn the_chart_has_the_definition_of_the_resource() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/helm/flaredb/crds/flarecluster.json");
    let definition = format!("{}\n", serde_json::to_string_pretty(&FlareCluster::crd()).unwrap());
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(path, &definition).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == definition, "run the test with UPDATE_GOLDENFILES=1");
}
