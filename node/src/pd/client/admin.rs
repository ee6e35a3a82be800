//! The calls of PD that serve administrators.

use kv::PdError;
use proto::wire::{
    self, CancelOperatorRequest, CancelOperatorResponse, ClusterStatusRequest, ClusterStatusResponse,
    FindRegionRequest, FindRegionResponse, OperatorsRequest, OperatorsResponse, PlanRequest, PlanResponse,
    SchedulersRequest, SchedulersResponse, StoreChangeRequest, StoreChangeResponse, pd_request::Body,
    pd_response::Body as Out,
};

use super::{PdClient, unexpected_response};

impl PdClient {
    /// Returns the cluster's status as PD knows it.
    pub async fn cluster_status(&self) -> Result<ClusterStatusResponse, PdError> {
        ask!(self, ClusterStatus(ClusterStatusRequest {}))
    }

    /// Confirms the present cluster time, so that data may expire by it after a jump of the clocks.
    pub async fn confirm_time(&self) -> Result<wire::ConfirmTimeResponse, PdError> {
        ask!(self, ConfirmTime(wire::ConfirmTimeRequest {}))
    }

    /// Asks PD for a region change, such as a split or a move. Returns the operators (multi-step changes) that PD has
    /// started for it; none if nothing needs to change.
    pub async fn plan(&self, request: PlanRequest) -> Result<PlanResponse, PdError> {
        ask!(self, Plan(request))
    }

    /// Returns PD's running and recently finished operators. An operator is a multi-step change to a region.
    pub async fn operators(&self, request: OperatorsRequest) -> Result<OperatorsResponse, PdError> {
        ask!(self, Operators(request))
    }

    /// Cancels an operator: a change to a region that PD is executing.
    pub async fn cancel_operator(&self, id: u64) -> Result<CancelOperatorResponse, PdError> {
        ask!(self, CancelOperator(CancelOperatorRequest { id }))
    }

    /// Starts, reads or ends the long operations of administrators. A refusal is a part of the response.
    pub async fn operations(
        &self,
        action: wire::operations_request::Action,
    ) -> Result<wire::OperationsResponse, PdError> {
        let request = Box::new(wire::OperationsRequest { action: Some(action) });
        ask!(self, Operations(request))
    }

    /// Drains a store, cancels its draining, or removes it.
    pub async fn change_store(&self, request: StoreChangeRequest) -> Result<StoreChangeResponse, PdError> {
        ask!(self, StoreChange(request))
    }

    /// Enables or disables the named scheduler, and returns the list of PD's schedulers.
    pub async fn schedulers(&self, request: SchedulersRequest) -> Result<SchedulersResponse, PdError> {
        ask!(self, Schedulers(request))
    }

    /// Returns PD's view of one region, with any operator (multi-step change) that is running on it.
    pub async fn find_region(&self, request: FindRegionRequest) -> Result<FindRegionResponse, PdError> {
        ask!(self, FindRegion(request))
    }
}
