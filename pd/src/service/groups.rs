//! Takes the gateways' reports of their loads, and tells where a database is led.

use proto::{
    StoreId,
    placement::REPORTED_TABLES_MAX,
    wire::{DatabaseLeaderResponse, ReportLoadsRequest, ReportLoadsResponse, StoreState},
};

use super::{Answer, RequestError, Service};
use crate::{ClockReading, cluster::StoreSummary};

impl Service {
    /// Keeps a gateway's report for the next planning rounds. Refuses one that is too long, or from an unknown store.
    pub(super) fn report_loads(&self, now: ClockReading, request: &ReportLoadsRequest) -> Answer<ReportLoadsResponse> {
        if request.tables.len() > REPORTED_TABLES_MAX {
            return Err(RequestError::Refused(format!("a report of loads has at most {REPORTED_TABLES_MAX} tables")));
        }

        let mut state = self.state.lock();
        let store = StoreId(request.store_id);
        if state.cluster.store(store).is_none() {
            return Err(RequestError::Refused(format!("store {} is not registered in this cluster", store.0)));
        }
        state.groups.report(now, store, request.tables.clone());
        Ok(ReportLoadsResponse {})
    }

    /// Returns the database's home, if it has one that can lead at present.
    pub(super) fn database_leader(&self, now: ClockReading, database: u32) -> DatabaseLeaderResponse {
        let state = self.state.lock();
        let home = state.groups.home_of_database(database);
        let can_lead =
            |store: &StoreSummary<'_>| store.state == StoreState::Up && store.live && !store.slow && !store.stopping;
        let mut stores = state.cluster.store_looks(now).filter(can_lead).map(|store| store.record.id);
        DatabaseLeaderResponse { store_id: stores.find(|id| home == Some(StoreId(*id))).unwrap_or(0) }
    }
}
