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
        match self.call(Body::ClusterStatus(ClusterStatusRequest {}), self.deadline()).await? {
            Out::ClusterStatus(status) => Ok(status),
            _ => Err(unexpected_response()),
        }
    }

    /// Confirms the present cluster time, so that data may expire by it after a jump of the clocks.
    pub async fn confirm_time(&self) -> Result<wire::ConfirmTimeResponse, PdError> {
        match self.call(Body::ConfirmTime(wire::ConfirmTimeRequest {}), self.deadline()).await? {
            Out::ConfirmTime(confirmation) => Ok(confirmation),
            _ => Err(unexpected_response()),
        }
    }

    /// Asks PD for a region change, such as a split or a move. Returns the operators (multi-step changes) that PD has
    /// started for it; none if nothing needs to change.
    pub async fn plan(&self, request: PlanRequest) -> Result<PlanResponse, PdError> {
        match self.call(Body::Plan(request), self.deadline()).await? {
            Out::Plan(planned) => Ok(planned),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns PD's running and recently finished operators. An operator is a multi-step change to a region.
    pub async fn operators(&self, request: OperatorsRequest) -> Result<OperatorsResponse, PdError> {
        match self.call(Body::Operators(request), self.deadline()).await? {
            Out::Operators(found) => Ok(found),
            _ => Err(unexpected_response()),
        }
    }

    /// Cancels an operator: a change to a region that PD is executing.
    pub async fn cancel_operator(&self, id: u64) -> Result<CancelOperatorResponse, PdError> {
        match self.call(Body::CancelOperator(CancelOperatorRequest { id }), self.deadline()).await? {
            Out::CancelOperator(ended) => Ok(ended),
            _ => Err(unexpected_response()),
        }
    }

    /// Starts, reads or ends the long operations of administrators. A refusal is a part of the response.
    pub async fn operations(
        &self,
        action: wire::operations_request::Action,
    ) -> Result<wire::OperationsResponse, PdError> {
        let request = Box::new(wire::OperationsRequest { action: Some(action) });
        match self.call(Body::Operations(request), self.deadline()).await? {
            Out::Operations(response) => Ok(response),
            _ => Err(unexpected_response()),
        }
    }

    /// Drains a store, cancels its draining, or removes it.
    pub async fn change_store(&self, request: StoreChangeRequest) -> Result<StoreChangeResponse, PdError> {
        match self.call(Body::StoreChange(request), self.deadline()).await? {
            Out::StoreChange(changed) => Ok(changed),
            _ => Err(unexpected_response()),
        }
    }

    /// Enables or disables the named scheduler, and returns the list of PD's schedulers.
    pub async fn schedulers(&self, request: SchedulersRequest) -> Result<SchedulersResponse, PdError> {
        match self.call(Body::Schedulers(request), self.deadline()).await? {
            Out::Schedulers(list) => Ok(list),
            _ => Err(unexpected_response()),
        }
    }

    /// Returns PD's view of one region, with any operator (multi-step change) that is running on it.
    pub async fn find_region(&self, request: FindRegionRequest) -> Result<FindRegionResponse, PdError> {
        match self.call(Body::FindRegion(request), self.deadline()).await? {
            Out::FindRegion(found) => Ok(found),
            _ => Err(unexpected_response()),
        }
    }
}
