//! Answers the calls of other gateways.

use std::time::Duration;

use async_trait::async_trait;
use catalog::table_locks::{Modes, SessionId, record::Holder};
use proto::wire::{CallBackRequest, GatewayRequest, GatewayResponse, GroupUsage, JobStatus, gateway_request::Body};
use table::counters::Counter;

use crate::Gateway;

/// The longest time that this node delays its answer to another node's table lock request, waiting for local sessions
/// to release the table. It is limited so that the requester does not consider this node dead.
const CALL_BACK_WAIT: Duration = Duration::from_millis(500);

impl Gateway {
    /// Returns this node's rows of `flaredb.usage`.
    async fn usage(&self) -> Vec<GroupUsage> {
        if let Some(catalog) = self.catalog.get() {
            self.resource_groups.measure_for_usage(&self.config, catalog).await;
        }
        self.charge_catalogs();
        let store_id = self.client().local_store().unwrap_or_default().0;
        let backends = self.backends.all();
        let members = backends.iter().map(|backend| &backend.resources);
        let rows = self.resource_groups.usage(&self.known_catalog(), members, self.config.clock.now());
        rows.into_iter().map(|row| GroupUsage { store_id, ..row }).collect()
    }

    /// Handles the announcement that a session, on any node, wants a DDL lock on a table. Returns the conflicting locks
    /// of this node's sessions. A node that has not started ignores it, and reads all table locks at startup.
    async fn on_lock_announced(&self, call: CallBackRequest) -> GatewayResponse {
        let Some(catalog) = self.catalog.get() else { return GatewayResponse::default() };
        let session = SessionId { gateway: call.gateway_id, pid: call.pid };
        let holder = Holder { session, change_seq: call.change_seq, modes: Modes::from_bits(call.modes as u8) };

        let gateway_id = self.id();
        // A requester on this node checks the local sessions' locks itself, so there is nothing to report.
        let uses = if session.gateway == gateway_id {
            Vec::new()
        } else {
            let wait = Duration::from_millis(call.wait_ms).min(CALL_BACK_WAIT);
            catalog.called_back(call.table.into(), holder, wait).await
        };
        GatewayResponse { gateway_id, uses, ..GatewayResponse::default() }
    }
}

#[async_trait]
impl kv::GatewayService for Gateway {
    async fn call(&self, request: GatewayRequest) -> GatewayResponse {
        match request.body {
            Some(Body::ListSessions(_)) => {
                let uses = self.table_lock_uses();
                let sessions = self.backends.list();
                GatewayResponse { gateway_id: self.id(), sessions, uses, ..GatewayResponse::default() }
            }
            Some(Body::XidReport(request)) => {
                let xid_report = Some(self.backends.xids.report(request, &*self.config.clock).await);
                GatewayResponse { gateway_id: self.id(), xid_report, ..GatewayResponse::default() }
            }
            Some(Body::XidStatus(request)) => {
                let xid_status = self.backends.xids.status(request.xid).into();
                GatewayResponse { xid_status, ..GatewayResponse::default() }
            }
            Some(Body::CallBack(call)) => self.on_lock_announced(call).await,
            Some(Body::HandBack(back)) => {
                if let Some(catalog) = self.catalog.get() {
                    let session = SessionId { gateway: back.gateway_id, pid: back.pid };
                    let holder =
                        Holder { session, change_seq: back.change_seq, modes: Modes::from_bits(back.modes as u8) };
                    catalog.barriers().set(back.table.into(), holder);
                }
                GatewayResponse::default()
            }
            Some(Body::Signal(signal)) => {
                GatewayResponse { signalled: self.backends.signal(&signal).is_some(), ..GatewayResponse::default() }
            }
            Some(Body::Counters(request)) if request.analysed_oid != 0 => {
                let counters = self.node_counters().of(request.database_id);
                counters.clear(Counter::ModifiedRows, request.analysed_oid);
                counters.clear(Counter::DeadRows, request.analysed_oid);
                GatewayResponse::default()
            }
            Some(Body::Counters(request)) if request.reset || request.reset_oid != 0 => {
                self.backends.flush_session_times(self.counters(), self.now_us());
                let only = Some(request.reset_oid).filter(|oid| *oid != 0);
                let catalog = self.catalog.get().and_then(|catalog| catalog.loaded(request.database_id));
                self.node_counters().reset(request.database_id, catalog.as_deref(), only, self.now_us());
                GatewayResponse::default()
            }
            Some(Body::Counters(request)) => {
                self.backends.flush_session_times(self.counters(), self.now_us());
                let counters = self.node_counters().of(request.database_id).list(&request.object_ids);
                let reset_us = self.counters().get(Counter::ResetTime, request.database_id);
                GatewayResponse {
                    counters,
                    counted_since_us: reset_us.max(self.started_us()),
                    ..GatewayResponse::default()
                }
            }
            Some(Body::Statements(request)) => {
                GatewayResponse { statements: self.statements().answer(&request), ..GatewayResponse::default() }
            }
            Some(Body::ListJobs(_)) => {
                let store_id = self.client().local_store().unwrap_or_default().0;
                let jobs = self.client().jobs().list();
                let jobs = jobs.into_iter().map(|job| JobStatus { store_id, ..job }).collect();
                GatewayResponse { jobs, ..GatewayResponse::default() }
            }
            Some(Body::JobsChanged(_)) => {
                if let Ok(jobs) = self.jobs()
                    && let Err(error) = jobs.read_open_jobs().await
                {
                    tracing::debug!(%error, "the open jobs were not read");
                }
                GatewayResponse::default()
            }
            Some(Body::Usage(_)) => GatewayResponse { usage: self.usage().await, ..GatewayResponse::default() },
            Some(Body::ListTasks(_)) => GatewayResponse { tasks: self.standing_tasks(), ..GatewayResponse::default() },
            Some(Body::ListShortcuts(_)) => {
                let shortcuts = self.client().shortcuts().statuses(self.client().local_store().unwrap_or_default());
                GatewayResponse { shortcuts, ..GatewayResponse::default() }
            }
            Some(Body::Poke(_)) => {
                self.notify_channels.wake_delivery();
                GatewayResponse::default()
            }
            None => GatewayResponse::default(),
        }
    }
}
