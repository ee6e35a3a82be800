//! Tells a node its machine's region and zone, which Kubernetes does not show to a pod.
//!
//! The operator copies them from the machine into an annotation of the pod. The pod's init container waits for that, and
//! writes a config file to the volume. A volume stays in its zone, so a pod that has the file starts without the operator.

use std::{path::Path, time::Duration};

use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many polls a pod waits that has the file of an earlier one.
const POLLS_WITH_FILE: u32 = 25;

/// Returns the annotation for a pod on `machine`: its labels as for `flaredb start --labels`.
pub fn labels_of(machine: &Node) -> String {
    let label = |key: &str| {
        let value = machine.labels().get(&format!("topology.kubernetes.io/{key}")).filter(|value| !value.is_empty())?;
        Some(format!("{key}={value}"))
    };
    let labels = ["region", "zone"].into_iter().filter_map(label).chain([format!("host={}", machine.name_any())]);
    Vec::from_iter(labels).join(",")
}

/// Waits for the annotation in the file `from`, and writes the config file `to`.
pub async fn write_config(from: &Path, to: &Path) -> anyhow::Result<()> {
    tracing::info!("waiting for the operator to name this machine's zone");
    let polls = if to.exists() { POLLS_WITH_FILE } else { u32::MAX };
    for _ in 0..polls {
        let labels = std::fs::read_to_string(from).with_context(|| format!("reading {}", from.display()))?;
        if !labels.is_empty() {
            let unfinished = to.with_extension("new");
            std::fs::write(
                &unfinished,
                format!("labels = {}\n", serde_json::json!(Vec::from_iter(labels.split(',')))),
            )?;
            std::fs::File::open(&unfinished)?.sync_all()?;
            return Ok(std::fs::rename(unfinished, to)?);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    tracing::warn!("the operator does not answer, so the node keeps its labels");
    Ok(())
}
