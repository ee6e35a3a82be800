//! Drives the operations of administrators ([`crate::admin`]): stores them and their holds, and takes their steps.

use bytes::Bytes;
use prost::Message;
use proto::{
    KeyRange, RegionId, StoreId,
    version::Feature,
    wire::{
        Hold, Operation, OperationsRequest, OperationsResponse, Refusal, RefusalCode, StoreChange, StoreChangeRequest,
        StoreState, operation::Goal, operations_request::Action, plan_request::Kind,
    },
};

use super::{Answer, RequestError, Service, State};
use crate::{
    ClockReading, MetaError, MetaWrite, Records,
    admin::{
        CANCELLED_BY_HAND, Operations,
        holds::{self, HoldChange},
        invalid, not_found,
        progress::{NextStep, Situation},
        refusal, refused,
        region_change::not_ready_reason,
    },
    keys, meta,
    operator::{OperatorId, Plan},
};

/// The most operators that one step starts. Each costs a write of ids, while timestamps and repairs wait for their turn.
const OPERATORS_PER_STEP: usize = 32;

/// Why an action has failed.
enum ActionError {
    Refusal(Refusal),
    /// PD cannot answer now.
    Request(RequestError),
}

impl From<Refusal> for ActionError {
    fn from(refusal: Refusal) -> Self {
        ActionError::Refusal(refusal)
    }
}

impl From<RequestError> for ActionError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(reason) => ActionError::Refusal(refused(reason)),
            other => ActionError::Request(other),
        }
    }
}

impl From<MetaError> for ActionError {
    fn from(error: MetaError) -> Self {
        ActionError::Request(error.into())
    }
}

/// Decodes the records of one kind, with their sequence numbers.
fn load_records<M: Message + Default>(durable: &Records, key_of: fn(u64) -> Bytes) -> Result<Vec<(u64, M)>, MetaError> {
    let sequence = |key: &Bytes| keys::decode_u64(&key[key.len() - 8..]).unwrap_or_default();
    let records = durable.range(key_of(0)..=key_of(u64::MAX));
    records.map(|(key, value)| Ok((sequence(key), meta::decode(key, value)?))).collect()
}

/// Reads the operations from PD's durable records.
pub(super) fn load(durable: &Records) -> Result<Operations, MetaError> {
    let mut operations = Operations::default();
    for (_, operation) in load_records(durable, keys::operation)? {
        operations.put(Operation { attempts: 0, blocked_since_ms: None, ..operation });
    }
    Ok(operations)
}

/// Reads the holds from PD's durable records.
pub(super) fn load_holds(durable: &Records) -> Result<Vec<HoldChange>, MetaError> {
    Ok(load_records(durable, keys::hold)?.into_iter().map(|(number, hold)| (number, Some(hold))).collect())
}

fn hold_writes(changes: &[HoldChange]) -> impl Iterator<Item = MetaWrite> {
    changes.iter().map(|(number, hold)| (keys::hold(*number), hold.as_ref().map(|hold| hold.encode_to_vec().into())))
}

fn operation_write(operation: &Operation) -> MetaWrite {
    meta::put(keys::operation(operation.sequence), operation)
}

impl State {
    /// Returns whether `plan` would undo a move by hand, also one that has not got its hold yet.
    pub(super) fn is_barred_by_hold(&self, plan: &Plan) -> bool {
        let is_held =
            |id| self.cluster.region(id).is_some_and(|view| self.cluster.holds().of(&view.region.range).is_some());
        holds::yields_to_hold(plan) && plan.regions().any(|id| is_held(id) || self.operations.will_hold(id))
    }

    /// Returns whether an operation removes `store` as soon as the clients of its node have left.
    pub(super) fn awaits_removal(&self, now: ClockReading, store: StoreId) -> bool {
        let removes = |operation: &Operation| matches!(operation.goal, Some(Goal::RemoveStore(id)) if id == store.0);
        self.operations.running().any(removes) && self.situation(now).awaits_clients(store)
    }

    fn situation(&self, now: ClockReading) -> Situation<'_> {
        Situation { cluster: &self.cluster, operators: &self.operators, rules: &self.rules, now }
    }

    fn next_step(&self, now: ClockReading, operation: &Operation) -> NextStep {
        let situation = self.situation(now);
        match operation.goal.as_ref() {
            Some(Goal::RegionChange(request)) => situation.change_regions(operation, request),
            Some(Goal::DrainStore(store)) => situation.empty_store(StoreId(*store), false),
            Some(Goal::RemoveStore(store)) => situation.empty_store(StoreId(*store), true),
            Some(Goal::FinalizeUpgrade(target)) => situation.raise_version(self.version.active, *target),
            Some(Goal::GatewayTask(gateway)) if self.gateways.is_alive(*gateway, now.monotonic_ms) => {
                NextStep::Wait("its node is at work".to_owned())
            }
            Some(Goal::GatewayTask(_)) => NextStep::End(Err(refusal(RefusalCode::Aborted, "its node has stopped"))),
            None => NextStep::End(Err(invalid("the operation has no goal that this version of PD knows"))),
        }
    }

    /// Returns the changes of holds that follow from the success of `operation` at the physical time `now_ms`.
    fn holds_after(&self, operation: &Operation, now_ms: u64) -> Vec<HoldChange> {
        let view = operation.region_ids.first().and_then(|id| self.cluster.region(RegionId(*id)));
        let (Some(hold_ms), Some(view)) = (operation.hold_ms, view) else { return Vec::new() };
        let range = &view.region.range;
        let earlier = self.cluster.holds().of(range).cloned().unwrap_or_default();
        let leader_store = match &operation.goal {
            Some(Goal::RegionChange(request)) if let Some(Kind::TransferLeader(r)) = &request.kind => r.to_store,
            _ if view.has_voter_on(StoreId(earlier.leader_store)) => earlier.leader_store,
            _ => 0,
        };

        let mut changes = self.cluster.holds().release(range);
        if hold_ms > 0 {
            let unused = operation.unused_keys.clone().map(KeyRange::from);
            let ranges = holds::held_keys(range, unused.as_ref()).iter().map(Into::into).collect();
            let hold =
                Hold { ranges, expires_ms: now_ms.saturating_add(hold_ms).max(earlier.expires_ms), leader_store };
            changes.push((operation.sequence, Some(hold)));
        }
        changes
    }
}

impl Service {
    /// The future must not be dropped: a write would then be missing from memory.
    pub(super) async fn operations(
        &self,
        now: ClockReading,
        request: &OperationsRequest,
    ) -> Answer<OperationsResponse> {
        let _driver = self.operations_lock.lock().await;
        let outcome = match &request.action {
            Some(Action::Start(operation)) => self.start_operation(now, operation).await.map(|one| vec![one]),
            Some(Action::Get(id)) => self.advance_operation(now, id).await.map(|one| vec![one]),
            Some(Action::Cancel(id)) => self.cancel_operation(now, id).await.map(|one| vec![one]),
            Some(Action::Finish(report)) => self.finish_task(now, report).await.map(|one| vec![one]),
            Some(Action::List(includes_ended)) => Ok(self.list_operations(*includes_ended)),
            Some(Action::ReleaseRegion(id)) => self.release_region(RegionId(*id)).await.map(|()| Vec::new()),
            None => Err(invalid("the request has no action that this version of PD knows").into()),
        };

        match outcome {
            Ok(operations) => Ok(OperationsResponse { operations, refusal: None }),
            Err(ActionError::Refusal(refusal)) => {
                Ok(OperationsResponse { refusal: Some(refusal), ..Default::default() })
            }
            Err(ActionError::Request(error)) => Err(error),
        }
    }

    /// Takes the steps that are due, and removes the holds that have ended.
    pub(super) async fn advance_operations(&self, now: ClockReading) -> Result<(), MetaError> {
        let _driver = self.operations_lock.lock().await;
        self.store_after_upgrade().await?;

        let ids = Vec::from_iter(self.state.lock().operations.running().map(|operation| operation.id.clone()));
        for id in ids {
            if let Err(ActionError::Request(RequestError::Meta(error))) = self.advance_operation(now, &id).await {
                return Err(error);
            }
        }

        let Ok(now_ms) = self.physical_ms(now) else { return Ok(()) };
        let expired = self.state.lock().cluster.holds().expire(now_ms);
        self.change_holds(expired).await
    }

    fn physical_ms(&self, now: ClockReading) -> Answer<u64> {
        let physical_ms = self.oracle.lock().timekeeper.physical_ms(now);
        physical_ms.ok_or_else(|| RequestError::Busy("PD is new, and does not know the time yet".to_owned()))
    }

    fn unix_ms(&self, physical_ms: u64) -> u64 {
        physical_ms.saturating_add_signed(self.clock_history().offset_ms())
    }

    /// Writes records of operations and holds, if the cluster version has them.
    async fn store_records(&self, writes: Vec<MetaWrite>) -> Result<(), MetaError> {
        if writes.is_empty() {
            return Ok(());
        }
        if !self.state.lock().version.allows(Feature::StoredOperations) {
            self.state.lock().operations.has_unstored = true;
            return Ok(());
        }

        let _writer = self.write_lock.lock().await;
        // The next service may have read the records already, in the same term.
        if self.has_failed() {
            return Err(MetaError::Unknown("the service has ended".to_owned()));
        }
        self.write(writes).await
    }

    /// Stores what is only in memory, once the cluster version allows that.
    async fn store_after_upgrade(&self) -> Result<(), MetaError> {
        let writes = {
            let state = self.state.lock();
            if !state.operations.has_unstored || !state.version.allows(Feature::StoredOperations) {
                return Ok(());
            }
            let holds = state.cluster.holds().all();
            state.operations.all().map(operation_write).chain(hold_writes(&holds)).collect()
        };

        self.store_records(writes).await?;
        self.state.lock().operations.has_unstored = false;
        Ok(())
    }

    async fn change_holds(&self, changes: Vec<HoldChange>) -> Result<(), MetaError> {
        self.store_records(hold_writes(&changes).collect()).await?;
        self.state.lock().cluster.change_holds(changes);
        Ok(())
    }

    async fn release_region(&self, id: RegionId) -> Result<(), ActionError> {
        let changes = {
            let cluster = &self.state.lock().cluster;
            let view = cluster.region(id).ok_or_else(|| not_found(format!("no region {}", id.0)))?;
            cluster.holds().release(&view.region.range)
        };
        Ok(self.change_holds(changes).await?)
    }

    fn list_operations(&self, includes_ended: bool) -> Vec<Operation> {
        let state = self.state.lock();
        let listed = state.operations.all().rev().filter(|operation| includes_ended || operation.ended_unix_ms == 0);
        // The keys of all splits together might not fit into a response.
        listed.map(|operation| Operation { goal: None, region: None, ..operation.clone() }).collect()
    }

    async fn start_operation(&self, now: ClockReading, new: &Operation) -> Result<Operation, ActionError> {
        let known = self.state.lock().operations.get(&new.id).map(|known| known.fingerprint.clone());
        match known {
            Some(fingerprint) if fingerprint == new.fingerprint => return self.advance_operation(now, &new.id).await,
            Some(_) => {
                let reason = format!("another request has had the id {:?}", new.id);
                return Err(refusal(RefusalCode::AlreadyExists, reason).into());
            }
            None => {}
        }

        let sequence = self.state.lock().operations.next_sequence()?;
        let started_unix_ms = self.unix_ms(self.physical_ms(now)?);
        let mut operation = Operation { sequence, started_unix_ms, ..new.clone() };
        self.begin_goal(now, &mut operation).await?;

        // No operator starts before the goal is stored, so that a repeated request finds it at any later PD.
        self.store_records(vec![operation_write(&operation)]).await?;
        tracing::info!(operation = operation.id, method = operation.method, "an operation begins");
        self.state.lock().operations.put(operation);
        self.advance_operation(now, &new.id).await
    }

    /// Checks that the goal can be reached, and does what may be repeated without a record.
    async fn begin_goal(&self, now: ClockReading, operation: &mut Operation) -> Result<(), ActionError> {
        match &mut operation.goal {
            Some(Goal::RegionChange(request)) => {
                let mut state = self.state.lock();
                if let Some(reason) = not_ready_reason(&state.cluster, now, request) {
                    return Err(RequestError::Busy(reason).into());
                }

                let holds = operation.hold_ms.is_some_and(|hold_ms| hold_ms > 0);
                operation.region =
                    state.situation(now).check_region_change(request, holds)?.map(|view| (&view.region).into());

                // A goal that is reached already gets no operator, which would replace PD's own.
                let own = operation.region.as_ref().and_then(|region| state.operators.of_region(RegionId(region.id)));
                if let Some(id) = own.filter(|own| holds && holds::yields_to_hold(&own.plan)).map(|own| own.id) {
                    state.operators.cancel(now, id, "the region is held by hand");
                }
            }
            Some(Goal::DrainStore(store)) => self.set_store(now, *store, StoreChange::Drain).await?,
            Some(Goal::RemoveStore(store)) => {
                let state = self.state.lock().cluster.store(StoreId(*store)).map(|record| record.state());
                if state != Some(StoreState::Removed) {
                    self.set_store(now, *store, StoreChange::Drain).await?;
                }
            }
            Some(Goal::FinalizeUpgrade(target)) => *target = self.finalize_upgrade(now).await?.target,
            Some(Goal::GatewayTask(_)) | None => {}
        }
        Ok(())
    }

    async fn set_store(&self, now: ClockReading, store_id: u64, change: StoreChange) -> Result<(), ActionError> {
        if self.state.lock().cluster.store(StoreId(store_id)).is_none() {
            return Err(not_found(format!("no store {store_id}")).into());
        }

        match self.change_store(now, &StoreChangeRequest { store_id, change: change.into() }).await {
            // The stores that could take the replicas may not have reported yet.
            Err(RequestError::Refused(reason))
                if change == StoreChange::Drain && !self.state.lock().cluster.has_settled(now) =>
            {
                Err(RequestError::Busy(reason).into())
            }
            changed => Ok(changed.map(drop)?),
        }
    }

    /// Takes an operation's next steps, and returns it.
    async fn advance_operation(&self, now: ClockReading, id: &str) -> Result<Operation, ActionError> {
        let known = self.state.lock().operations.get(id).cloned();
        let mut operation = known.ok_or_else(|| not_found(format!("no operation {id:?}")))?;
        if operation.ended_unix_ms != 0 {
            return Ok(operation);
        }

        let step = self.state.lock().next_step(now, &operation);
        match step {
            NextStep::Wait(progress) => operation.progress = progress,
            NextStep::Blocked(obstacle) => {
                operation.progress = obstacle.reason;
                operation.blocked_since_ms.get_or_insert(now.monotonic_ms);
            }
            NextStep::Start(plans) => {
                operation.attempts += u32::from(plans.len() <= OPERATORS_PER_STEP);
                operation.blocked_since_ms = None;
                operation.progress = "its operators have started".to_owned();
                for plan in plans.into_iter().take(OPERATORS_PER_STEP) {
                    match self.start_operator(now, plan).await {
                        Ok(operator) => operation.operator_ids.push(operator.0),
                        Err(RequestError::Meta(error)) => return Err(error.into()),
                        Err(RequestError::Refused(reason) | RequestError::Busy(reason)) => operation.progress = reason,
                    }
                    self.state.lock().operations.put(operation.clone());
                }
            }
            NextStep::RemoveStore(store) => match self.set_store(now, store.0, StoreChange::Remove).await {
                Ok(()) => return self.end_operation(now, operation, Ok(Vec::new())).await,
                Err(ActionError::Refusal(obstacle)) => operation.progress = obstacle.reason,
                Err(error) => return Err(error),
            },
            NextStep::End(outcome) => return self.end_operation(now, operation, outcome).await,
        }

        self.state.lock().operations.put(operation.clone());
        Ok(operation)
    }

    async fn cancel_operation(&self, now: ClockReading, id: &str) -> Result<Operation, ActionError> {
        let operation = self.advance_operation(now, id).await?;
        if operation.ended_unix_ms != 0 {
            return Ok(operation);
        }

        match operation.goal {
            Some(Goal::FinalizeUpgrade(_)) => return Err(refused("finalizing an upgrade cannot be cancelled").into()),
            Some(Goal::DrainStore(store) | Goal::RemoveStore(store)) => {
                self.set_store(now, store, StoreChange::Up).await?
            }
            _ => {}
        }
        for operator in &operation.operator_ids {
            self.state.lock().operators.cancel(now, OperatorId(*operator), CANCELLED_BY_HAND);
        }
        self.end_operation(now, operation, Err(refusal(RefusalCode::Cancelled, CANCELLED_BY_HAND))).await
    }

    async fn finish_task(&self, now: ClockReading, report: &Operation) -> Result<Operation, ActionError> {
        let known = self.state.lock().operations.get(&report.id).cloned();
        let operation = known.ok_or_else(|| not_found(format!("no operation {:?}", report.id)))?;
        if operation.ended_unix_ms != 0 {
            return Ok(operation);
        }

        let outcome = report.failure.clone().map_or(Ok(Vec::new()), Err);
        self.end_operation(now, Operation { result: report.result.clone(), ..operation }, outcome).await
    }

    /// Stores an operation's outcome together with its hold.
    async fn end_operation(
        &self,
        now: ClockReading,
        mut operation: Operation,
        outcome: Result<Vec<RegionId>, Refusal>,
    ) -> Result<Operation, ActionError> {
        let now_ms = self.physical_ms(now)?;
        operation.ended_unix_ms = self.unix_ms(now_ms).max(1);
        match outcome {
            Ok(regions) => operation.region_ids = regions.iter().map(|region| region.0).collect(),
            Err(failure) => operation.failure = Some(failure),
        }
        let (holds, forgotten) = {
            let state = self.state.lock();
            (state.holds_after(&operation, now_ms), state.operations.next_to_forget())
        };

        let operation = Operation { goal: None, region: None, progress: String::new(), ..operation };
        let mut writes = vec![operation_write(&operation)];
        writes.extend(hold_writes(&holds).chain(forgotten.map(|sequence| (keys::operation(sequence), None))));
        self.store_records(writes).await?;

        let failure = operation.failure.as_ref().map(|failure| failure.reason.as_str());
        tracing::info!(operation = operation.id, method = operation.method, failure, "an operation has ended");
        let mut state = self.state.lock();
        state.cluster.change_holds(holds);
        if let Some(sequence) = forgotten {
            state.operations.forget(sequence);
        }
        state.operations.put(operation.clone());
        Ok(operation)
    }
}
