//! Takes a [`Mark`] of a session, and returns to it.

use gateway::backend::Backend;
use table::write::recorder::ChangeRecorder;

use crate::session::{
    Session,
    settings::{ChangedSettings, Values},
    state::{
        CommitWork, Mark, OpenTransaction, SessionState, StatementState, SubtransactionStart, Traces, Transaction,
        TransactionState, Undo,
    },
};

impl Session {
    /// Records the state to which [`Self::undo_since`] returns. Except for a savepoint, no response may be sent between
    /// the two calls.
    #[inline]
    pub(crate) fn mark(&self, undo: Undo) -> Mark {
        // The patterns name every field, so that a new one does not compile without a decision about its undoing.
        let Session {
            backend,
            state,
            outbox,
            statement,
            // These are shared with other sessions, or belong to the client's message.
            node: _,
            gateway: _,
            catalog: _,
            request_in_progress: _,
            copy_in: _,
            finished: _,
        } = self;
        let SessionState {
            settings,
            portals,
            transaction,
            audit,
            // A change of these is a lasting effect.
            prepared_statements: _,
            replication: _,
            // This has caches, and what only a commit changes.
            name_resolution: _,
        } = state;
        let StatementState {
            // Whoever runs the statement again resets these.
            is_speculative: _,
            nextval_calls: _,
            // These span all attempts.
            deadline: _,
            has_lasting_effect: _,
            has_outdated_settings: _,
            round_trips: _,
            // These end with the query or the command that sets them.
            active_queries: _,
            final_commit: _,
            is_in_vacuum: _,
            ddl_commands: _,
        } = statement;
        let Transaction {
            state: transaction_state,
            fence,
            tables,
            // The counters have subtransactions of their own.
            cumulative: _,
            // These hold for the whole transaction.
            message_us: _,
            snapshot_catalog: _,
            old_snapshots: _,
            snapshot_exporter: _,
            // These belong to the node, or to work in the background.
            spill: _,
            lock_release: _,
            commits_in_doubt: _,
            schema_change_in_doubt: _,
        } = transaction;

        let traces = (undo != Undo::Savepoint).then(|| Traces {
            notice_counts: (outbox.notices.len(), backend.notice_count()),
            parameter_status_count: outbox.parameter_changes.len(),
            sequence_values: backend.sequences.current_values(),
            unnamed_cursors: portals.unnamed_cursors,
            audit_position: audit.position,
        });
        let mut mark = Mark { settings: settings.values(), traces, commit_work: None, subtransaction: None };
        let open = match transaction_state {
            TransactionState::Open(open) if undo != Undo::Retry => open,
            _ => return mark,
        };

        let OpenTransaction {
            txn,
            deferred,
            read_only,
            pending,
            settings: settings_at_end,
            // Each of these knows which savepoint it follows.
            savepoints: _,
            large_objects: _,
            // These hold for the whole transaction.
            explicit: _,
            first_snapshot: _,
            now_us: _,
            deferrable: _,
            past_read: _,
            isolation: _,
            staged: _,
            locator_keys: _,
        } = &**open;
        let noted_catalog = txn.as_ref().and_then(ChangeRecorder::of).map(ChangeRecorder::noted_catalog);
        mark.commit_work =
            Some(CommitWork { deferred: deferred.lock().place(), noted_catalog: noted_catalog.unwrap_or_default() });
        mark.subtransaction = (undo == Undo::Savepoint).then(|| SubtransactionStart {
            read_only: *read_only,
            advisory_locks: backend.advisory.place(),
            weak_table_locks: fence.place(),
            strong_table_locks: tables.place(),
            schema_changes: pending.clone(),
            notifications: backend.pending.lock().place(),
            settings_at_end: settings_at_end.clone(),
        });
        mark
    }

    /// Restores all that `mark` has. The writes since then must be undone already, because their locks end here.
    pub(crate) fn undo_since(&mut self, mark: &Mark) {
        let Mark { settings, traces, commit_work, subtransaction } = mark;
        if let Some(start) = subtransaction {
            self.undo_subtransaction(start, settings);
        }

        if let Some(CommitWork { deferred, noted_catalog }) = commit_work
            && let Some(open) = self.state.transaction.resumable_mut()
        {
            open.deferred.lock().roll_back_to(deferred);
            if let Some(recorder) = open.txn.as_ref().and_then(ChangeRecorder::of) {
                recorder.roll_back_to(noted_catalog.clone());
            }
        }

        self.discard_notices_since(mark);
        if let Some(traces) = traces {
            let Traces {
                parameter_status_count,
                sequence_values,
                unnamed_cursors,
                notice_counts: _,
                audit_position: _,
            } = traces;
            self.outbox.parameter_changes.truncate(*parameter_status_count);
            self.state.settings.remove_custom_not_in(settings);
            self.backend.sequences.restore(sequence_values);
            self.state.portals.unnamed_cursors = *unnamed_cursors;
        }
    }

    /// Drops the notices that were raised since `mark`, and keeps the audit log from repeating its lines.
    pub(crate) fn discard_notices_since(&mut self, mark: &Mark) {
        let Some(traces) = &mark.traces else { return };
        let (command_notices, function_notices) = traces.notice_counts;
        self.outbox.notices.truncate(command_notices);
        self.backend.truncate_notices(function_notices);
        self.state.audit.position = traces.audit_position;
    }

    fn undo_subtransaction(&mut self, start: &SubtransactionStart, values: &Values) {
        self.state.transaction.release_locks_since(start, &self.backend);
        self.backend.pending.lock().roll_back_to(start.notifications);
        let changes = self.state.settings.restore(values);
        self.outbox.parameter_changes.extend(changes);

        let Some(open) = self.state.transaction.resumable_mut() else { return };
        open.read_only = start.read_only;
        // If no SET had run before the savepoint, its values apply both after COMMIT and after ROLLBACK.
        if open.settings.is_some() {
            let unchanged = || ChangedSettings { rolled_back: values.clone(), committed: values.clone() };
            open.settings = Some(start.settings_at_end.clone().unwrap_or_else(unchanged));
        }

        // The tables and indexes that were created since are garbage.
        if let Some(pending) = &open.pending {
            let (storage, indexes) = pending.made_since(start.schema_changes.as_deref());
            self.gateway.collect(storage);
            self.gateway.collect_indexes(indexes);
        }
        open.pending.clone_from(&start.schema_changes);
    }
}

impl Transaction {
    /// Releases the advisory locks and the table locks that the subtransaction has taken.
    pub(super) fn release_locks_since(&self, start: &SubtransactionStart, backend: &Backend) {
        backend.advisory.end_since(start.advisory_locks);
        self.fence.end_since(start.weak_table_locks);
        self.tables.end_since(start.strong_table_locks);
    }
}
