//! The audit lines of the gRPC port: administrators' calls that change or export something, and the public KV service.

use std::sync::Arc;

use axum::http::Request;
use catalog::configuration::audit::AuditClass;
use gateway::{
    Gateway,
    audit_log::{AUDIT_LOG, is_stored},
};
use platform::tls::certificate::CertificateRole;

use super::incoming::{Caller, MissingAuditLine};

/// The administrators' calls that only report, or that repeat while a logged call's work goes on.
const UNLOGGED_CALLS: [&str; 22] = [
    "ClusterStatus",
    "GetCluster",
    "ListStores",
    "GetStore",
    "ListRegions",
    "GetRegion",
    "ListOperations",
    "ListJobs",
    "GetOperation",
    "WaitOperation",
    "ListOperators",
    "ListSchedulers",
    "CheckTables",
    "ListKeys",
    "GetBackupSchedule",
    "RenewBackup",
    "EndBackup",
    "Activity",
    "RestoreRows",
    "GetStandby",
    "ApplyLog",
    "SetStandbyError",
];

/// The calls of the admin API after which rows leave the cluster.
const EXPORTS: [&str; 2] = ["CreateBackup", "SetBackupSchedule"];

/// The calls of the public KV service that change nothing.
const KV_READS: [&str; 3] = ["ListNamespaces", "Read", "List"];

/// Logs a call before it is served or refused. Its message is not read, so a line has no password and no key.
///
/// A call that reads or writes data is refused if its line cannot be stored. The others may be needed to make room.
pub(super) fn log_call<B>(request: &mut Request<B>, gateway: Option<&Arc<Gateway>>) {
    let path = request.uri().path();
    let in_package = path.strip_prefix("/flaredb.v1.").or_else(|| path.strip_prefix("/flaredb.admin.v1."));
    let call = in_package.and_then(|path| path.split_once('/'));
    let Some((service, method)) = call else { return };
    let (required_role, is_selected) = match service {
        "Admin" | "Encryption" | "Backup" => (CertificateRole::Admin, !UNLOGGED_CALLS.contains(&method)),
        "PublicKv" => {
            let class = if KV_READS.contains(&method) { AuditClass::Read } else { AuditClass::Write };
            let catalog = gateway.map(|gateway| gateway.known_catalog());
            (
                CertificateRole::Client,
                catalog.is_some_and(|catalog| catalog.configuration().audited_classes().contains(class)),
            )
        }
        _ => return,
    };

    let caller = request.extensions().get::<Arc<Caller>>();
    let admitted = caller.is_some_and(|caller| caller.subject.role >= required_role);
    if admitted && !is_selected {
        return;
    }

    let user = caller.map(|caller| caller.subject.name.as_str());
    let client = caller.map(|caller| caller.address.to_string());
    let is_logged =
        is_stored(|| tracing::info!(target: AUDIT_LOG, event = "call", user, client, service, method, admitted));
    if !is_logged && (matches!(service, "PublicKv" | "Backup") || EXPORTS.contains(&method)) {
        request.extensions_mut().insert(MissingAuditLine);
    }
}
