//! The built-in functions that need the running session, such as `set_config`, `pg_sleep` and the advisory locks.
//!
//! Functions that only read the catalog are in `system::functions`.

mod advice_stash;
pub(super) mod cumulative_statistics;
mod directories;
mod extension_files;
mod integrity;
pub(super) mod large_objects;
mod may_stop;
pub(super) mod origins;
mod record_functions;
mod sizes;
pub(super) mod xid;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use catalog::{
    access::SequenceUse,
    error::{Severity, SqlError, SqlResult, SqlState, sql_error},
    types::{Datum, FormatSettings, PgType},
};
use gateway::{
    Gateway,
    advisory::{AdvisoryRequest, Name, Scope},
    backend::Backend,
    jobs::JobAction,
};
use kv::waits::{self, WaitEvent};
use proto::wire::SignalRequest;

use super::{
    Session, SessionView, SettingsEditor, TransactionAccess,
    settings::{Settings, definitions::is_transaction_mode_setting, descriptions::guc_flags_of, identity},
    transaction::recording::emit_logical_message,
    utility::subscription::reset_subscription_statistics,
    walsender::is_slot_function,
};

/// The duration that stands for an endless sleep or wait: a century, which no clock overflows on.
const MAX_SLEEP_DURATION: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// How often `pg_terminate_backend` checks whether the session has ended.
const TERMINATION_POLL_INTERVAL: Duration = Duration::from_millis(20);
const INET_OID: u32 = 869;
const MICROS_PER_DAY: i64 = 24 * 3600 * 1_000_000;

/// The result of a function that returns `void`.
fn void_datum() -> Datum {
    Datum::text("")
}

fn text_argument(arguments: &[Datum], at: usize) -> Option<&str> {
    match arguments.get(at) {
        Some(Datum::Text(text)) => Some(text.as_str()),
        _ => None,
    }
}

fn is_argument_true(arguments: &[Datum], at: usize) -> bool {
    matches!(arguments.get(at), Some(Datum::Bool(true)))
}

impl Session {
    /// Evaluates the built-in function `name`. Fails with 0A000 if it is not implemented.
    pub(crate) async fn call_function(&mut self, name: &str, arguments: &[Datum]) -> SqlResult<Datum> {
        // A statement must not be retried after a call whose effect no rollback undoes.
        let is_transactional_message = name == "pg_logical_emit_message" && is_argument_true(arguments, 0);
        if !executor::plan_cache::is_repeatable_function(name) && !is_transactional_message {
            self.statement.note_irreversible_effect();
        }

        match name {
            "pg_notify" => {
                self.gateway.check_not_standby("NOTIFY")?;
                let argument = |at: usize| text_argument(arguments, at).unwrap_or_default();
                self.backend.pending.lock().notify(argument(0), argument(1))?;
                Ok(void_datum())
            }
            "cron_invoker" => Ok(Datum::text(self.snapshot().roles().name_of(self.state.settings.invoker_role_oid()))),
            "pg_create_advice_stash" | "pg_drop_advice_stash" | "pg_set_stashed_advice" => {
                Box::pin(self.change_advice_stash(name, arguments)).await.map(|()| void_datum())
            }
            pg::extensions::available::INSTALL_FILE => {
                Box::pin(self.install_extension_file(arguments)).await.map(|()| void_datum())
            }
            pg::extensions::postgis::DEFINE_SYSTEM => {
                Box::pin(self.define_reference_system(arguments)).await.map(|()| void_datum())
            }
            "set_config" => set_config(&mut self.settings_editor(), arguments),
            "pg_stat_reset_subscription_stats" => {
                Box::pin(reset_subscription_statistics(&self.view(), arguments.first())).await.map(|()| void_datum())
            }
            _ if is_slot_function(name) => {
                Box::pin(self.transaction().slot_access().eval_scalar_function(name, arguments)).await
            }
            _ if arguments.iter().any(Datum::is_null) => Ok(Datum::Null),
            "setseed" if let [Datum::Float8(seed)] = arguments => {
                self.settings_editor().set_random_seed(*seed).map(|()| void_datum())
            }
            "pg_extension_config_dump" => Box::pin(self.mark_dumped_relation(arguments)).await.map(|()| void_datum()),
            "resume_jobs" => Box::pin(self.resume_jobs(text_argument(arguments, 0))).await.map(|()| void_datum()),
            "pause_job" => Box::pin(self.steer_job(&arguments[0], JobAction::Pause)).await,
            "resume_job" => Box::pin(self.steer_job(&arguments[0], JobAction::Resume)).await,
            "cancel_job" => Box::pin(self.steer_job(&arguments[0], JobAction::Cancel)).await,
            pg::check_table::NAME => Box::pin(self.call_check_table(&arguments[0])).await,
            _ => call_strict_function(&mut self.transaction(), name, arguments).await,
        }
    }

    /// Pauses, resumes or cancels the job `id`. That takes effect at once, whatever becomes of the transaction.
    async fn steer_job(&mut self, id: &Datum, action: JobAction) -> SqlResult<Datum> {
        let Datum::Int8(id) = id else { return Err(SqlError::internal("a job's id is no bigint")) };
        let user = self.snapshot();
        self.gateway.steer_job(u64::try_from(*id).unwrap_or(0), action, Some(&user)).await.map(|()| void_datum())
    }
}

/// Evaluates a built-in function whose result is NULL for a NULL argument. `arguments` has none.
async fn call_strict_function(access: &mut TransactionAccess<'_>, name: &str, arguments: &[Datum]) -> SqlResult<Datum> {
    match name {
        _ if let Some(operation) = name.strip_prefix("pg_replication_origin_") => {
            Box::pin(origins::eval_origin_function(access, operation, arguments)).await
        }
        "current_query" => Ok(Datum::text(access.backend.current_query())),
        "system_user" => Ok(access.backend.system_user().map_or(Datum::Null, Datum::text)),
        "inet_client_addr" => ip_address(access.backend.client_address(), &access.settings.format),
        "inet_client_port" => Ok(port(access.backend.client_address())),
        "inet_server_addr" => ip_address(access.backend.server_address(), &access.settings.format),
        "inet_server_port" => Ok(port(access.backend.server_address())),
        "current_setting" => current_setting(&access.view(), arguments),
        "pg_client_encoding" => Ok(Datum::text(access.settings.parsed.client_encoding.name())),
        "pg_blocking_pids" => Box::pin(blocking_pids(access.gateway, &access.settings.format, &arguments[0])).await,
        // ALTER SYSTEM takes effect at its commit, so nothing is left to reload.
        "pg_reload_conf" => {
            if !access.snapshot().is_superuser() {
                return Err(catalog::access::denied("permission denied for function pg_reload_conf"));
            }
            Ok(Datum::Bool(true))
        }
        pg::LISTENING_CHANNEL => {
            let place = arguments[0].as_i64().unwrap_or(0) as usize;
            Ok(access.gateway.channels().channel_of(access.backend, place).map_or(Datum::Null, Datum::text))
        }
        "pg_cancel_backend" => signal_backend(&access.view(), arguments, false).await,
        "pg_terminate_backend" => signal_backend(&access.view(), arguments, true).await,
        "pg_sleep" | "pg_sleep_for" | "pg_sleep_until" => {
            let duration = sleep_duration(access.gateway, arguments);
            if !duration.is_zero() {
                waits::during(WaitEvent::Sleep, access.gateway.config().clock.sleep(duration)).await;
            }
            Ok(void_datum())
        }
        "pg_event_trigger_table_rewrite_oid" | "pg_event_trigger_table_rewrite_reason" => {
            access.statement.eval_table_rewrite_function(name)
        }
        "pg_logical_emit_message" => {
            access.gateway.check_not_standby("pg_logical_emit_message()")?;
            Box::pin(emit_logical_message(access, arguments)).await
        }
        "pg_last_xact_replay_timestamp" => Box::pin(last_replay_time(access.gateway)).await,
        "pg_export_snapshot" => access.export_snapshot().await.map(Datum::text),
        _ if large_objects::is_lo_function(name) => {
            Box::pin(large_objects::eval_large_object_function(access, name, arguments)).await
        }
        _ if name.starts_with("pg_stat_reset") || name == "pg_stat_statements_reset" => {
            access.statistics_functions().reset_statistics(name, arguments).await.map(|()| void_datum())
        }
        _ if let Some(statistic) = name.strip_prefix("pg_stat_get_") => {
            access.statistics_functions().eval_stat_get(statistic, arguments).await
        }
        "pg_stat_have_stats" => Box::pin(access.statistics_functions().pg_stat_have_stats(arguments)).await,
        "pg_stat_clear_snapshot" => {
            access.transaction.cumulative.clear_snapshot();
            Ok(void_datum())
        }
        "pg_settings_get_flags" => setting_flags(access.settings, text_argument(arguments, 0).unwrap_or_default()),
        "pg_postmaster_start_time" | "pg_conf_load_time" => Ok(Datum::TimestampTz(access.gateway.started_us() as i64)),
        "txid_status" | "pg_xact_status" => xid::xid_status(access.gateway, &arguments[0]).await,
        _ if name.ends_with("_size") => {
            let txn = access.transaction.as_open_mut().and_then(|open| open.txn.clone());
            let catalog = access.snapshot();
            sizes::eval_size_function(access.gateway, &catalog, access.catalog, txn.as_ref(), name, arguments).await
        }
        "pg_sequence_last_value" => sequence_last_value(access, &arguments[0]).await,
        _ => {
            access.backend.advisory.set_timeout(access.settings.parsed.lock_timeout);
            call_advisory_function(access.backend, name, arguments).await
        }
    }
}

/// Returns the `inet` of ADDRESS:PORT; NULL for a session without a connection, whose `address` is empty.
fn ip_address(address: &str, format: &FormatSettings) -> SqlResult<Datum> {
    let Ok(address) = address.parse::<SocketAddr>() else { return Ok(Datum::Null) };
    let inet = PgType::from_oid(INET_OID).ok_or_else(|| SqlError::internal("there is no type inet"))?;
    catalog::types::text::parse(&address.ip().to_string().into(), inet.plain(), format)
}

/// Returns the port of ADDRESS:PORT; NULL like [`ip_address`].
fn port(address: &str) -> Datum {
    address.parse::<SocketAddr>().map_or(Datum::Null, |address| Datum::Int4(address.port().into()))
}

impl crate::Session {
    /// Sends `signal` with the privileges that `pg_cancel_backend` and `pg_terminate_backend` demand. Returns whether its
    /// target exists.
    pub async fn signal(&mut self, signal: SignalRequest) -> SqlResult<bool> {
        let view = self.view();
        send_signal(&view, signal).await
    }
}

async fn send_signal(view: &SessionView<'_>, signal: SignalRequest) -> SqlResult<bool> {
    // The privilege depends on the role of the target session, so look that up on all nodes.
    // Its node checks the start again, unless it runs the previous release.
    if !view.snapshot().is_superuser() || signal.started_us != 0 {
        let sessions = view.gateway.client().gateways().await?.into_iter().flat_map(|(_, gateway)| gateway.sessions);
        let targets = Vec::from_iter(sessions.filter(|session| {
            let started_us = if signal.terminate { session.started_us } else { session.query_started_us };
            session.pid == signal.pid && [0, started_us].contains(&signal.started_us)
        }));
        if targets.is_empty() {
            return Ok(false);
        }
        for target in &targets {
            identity::check_signal_privilege(&view.snapshot(), target, signal.terminate)?;
        }
    }
    view.gateway.signal(signal).await
}

/// Implements `pg_cancel_backend` and `pg_terminate_backend` for a session on any node. Returns whether the session
/// exists. With a timeout in milliseconds as the second argument, waits and returns whether the session has ended.
async fn signal_backend(view: &SessionView<'_>, arguments: &[Datum], terminate: bool) -> SqlResult<Datum> {
    let timeout_ms = u64::try_from(arguments.get(1).and_then(|timeout| timeout.as_i64()).unwrap_or(0))
        .map_err(|_| SqlError::new(SqlState("22003"), "\"timeout\" must not be negative"))?;
    let pid = arguments[0].as_i64().and_then(|pid| u32::try_from(pid).ok()).filter(|pid| *pid > 0);
    // No session has a process id that is zero or negative.
    let Some(pid) = pid else { return Ok(Datum::Bool(false)) };

    let client = view.gateway.client().clone();
    let exists = send_signal(view, SignalRequest { pid, terminate, ..Default::default() }).await?;

    let clock = Arc::clone(&view.gateway.config().clock);
    let deadline = clock.now() + Duration::from_millis(timeout_ms).min(MAX_SLEEP_DURATION);
    if !exists || timeout_ms == 0 {
        return Ok(Datum::Bool(exists));
    }

    while clock.now() < deadline {
        clock.sleep(TERMINATION_POLL_INTERVAL).await;
        let gateways = client.gateways().await?;
        if gateways.iter().all(|(_, gateway)| gateway.sessions.iter().all(|session| session.pid != pid)) {
            return Ok(Datum::Bool(true));
        }
    }

    let message = format!("backend with PID {pid} did not terminate within {timeout_ms} milliseconds");
    view.backend.notice(SqlError::notice(Severity::Warning, SqlState::WARNING, message));
    Ok(Datum::Bool(false))
}

/// Returns the time of its source that a standby has reached; NULL if the cluster has never been one.
async fn last_replay_time(gateway: &Gateway) -> SqlResult<Datum> {
    let state = catalog::store::standby::read_state(&gateway.client().begin().await?).await?;
    Ok(state.map_or(Datum::Null, |state| Datum::TimestampTz(state.position_unix_ms.saturating_mul(1000) as i64)))
}

/// Returns the last value that a sequence has issued; NULL before the first one.
async fn sequence_last_value(access: &mut TransactionAccess<'_>, oid: &Datum) -> SqlResult<Datum> {
    let id = oid.as_i64().map(|oid| oid as u32);
    let snapshot = access.snapshot();
    let Some(sequence) = id.and_then(|id| snapshot.sequence(id)) else { return Ok(Datum::Null) };

    // If the user may not read the sequence, return NULL instead of an error, because `pg_sequences` calls this for
    // every sequence.
    let is_other_temporary = access.backend.sequences.is_other_temporary(sequence);
    if is_other_temporary || snapshot.check_sequence(sequence, SequenceUse::Current).is_err() {
        return Ok(Datum::Null);
    }

    let reader = access.reader().await?;
    let value = access.backend.sequences.value(reader.main(), sequence).await?;
    Ok(if value.called { Datum::Int8(value.last) } else { Datum::Null })
}

fn current_setting(view: &SessionView<'_>, arguments: &[Datum]) -> SqlResult<Datum> {
    let name = text_argument(arguments, 0).unwrap_or_default();
    let with_modes =
        if is_transaction_mode_setting(name) { Some(view.settings_with_transaction_modes()?) } else { None };
    match with_modes.as_ref().unwrap_or(view.settings).show(name) {
        Ok(value) => Ok(Datum::text(value)),
        Err(error) if is_argument_true(arguments, 1) && error.sqlstate == SqlState::UNDEFINED_OBJECT => Ok(Datum::Null),
        Err(error) => Err(error),
    }
}

/// Implements `set_config`, where NULL resets the setting. Returns the new value. Fails with 42704, 22023 or 55P02.
fn set_config(editor: &mut SettingsEditor<'_>, arguments: &[Datum]) -> SqlResult<Datum> {
    let name =
        text_argument(arguments, 0).ok_or_else(|| sql_error!(NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"))?;
    match text_argument(arguments, 1) {
        Some(value) if is_transaction_mode_setting(name) => {
            editor.transaction().set_mode_from_setting(name, value, true)?
        }
        value => editor.assign_setting(name, value, is_argument_true(arguments, 2))?,
    }
    current_setting(&editor.view(), &arguments[..1])
}

/// Takes or releases the advisory lock that the arguments name: one `bigint`, or two integers. Fails with 0A000 if
/// `function` is not about advisory locks.
async fn call_advisory_function(backend: &Backend, function: &str, arguments: &[Datum]) -> SqlResult<Datum> {
    let numbers: Vec<i64> = arguments.iter().filter_map(Datum::as_i64).collect();
    let name = match numbers.as_slice() {
        [first, second] => Name::Two(*first as i32, *second as i32),
        [one] => Name::One(*one),
        _ => Name::One(0),
    };
    let shared = function.ends_with("_shared");
    let request = |scope: Scope, wait: bool| AdvisoryRequest { name, shared, scope, wait, label: backend.label() };

    let locks = &backend.advisory;
    match function.strip_suffix("_shared").unwrap_or(function) {
        "pg_advisory_lock" => locks.take(request(Scope::Session, true)).await.map(|_| void_datum()),
        "pg_advisory_xact_lock" => locks.take(request(Scope::Transaction, true)).await.map(|_| void_datum()),
        "pg_try_advisory_lock" => locks.take(request(Scope::Session, false)).await.map(Datum::Bool),
        "pg_try_advisory_xact_lock" => locks.take(request(Scope::Transaction, false)).await.map(Datum::Bool),
        "pg_advisory_unlock" => {
            let unlocked = locks.unlock(name, shared).await;
            if !unlocked {
                let mode = if shared { "ShareLock" } else { "ExclusiveLock" };
                let message = format!("you don't own a lock of type {mode}");
                backend.notice(SqlError::notice(Severity::Warning, SqlState::WARNING, message));
            }
            Ok(Datum::Bool(unlocked))
        }
        "pg_advisory_unlock_all" => {
            locks.unlock_all().await;
            Ok(void_datum())
        }
        _ => Err(SqlError::unsupported(format!("the function {function}"))),
    }
}

/// Implements `pg_settings_get_flags`, which is NULL for an unknown setting.
fn setting_flags(settings: &Settings, name: &str) -> SqlResult<Datum> {
    if settings.show(name).is_err() {
        return Ok(Datum::Null);
    }
    let flags = guc_flags_of(name).map(str::to_owned);
    let array = PgType::Text.array().ok_or_else(|| SqlError::internal("text has no array type"))?;
    catalog::types::values::datum(system::access::privileges::array(flags), array.plain())
}

/// `pg_blocking_pids`: the sessions of all nodes that keep the session `pid` from getting a lock.
async fn blocking_pids(gateway: &Gateway, format: &FormatSettings, pid: &Datum) -> SqlResult<Datum> {
    let mut waits = diagnosis::lock_waits::fetch(gateway.client()).await?.by_pid;
    let wait = pid.as_i64().and_then(|pid| waits.remove(&u32::try_from(pid).ok()?)).unwrap_or_default();
    let list = format!("{{{}}}", Vec::from_iter(wait.blockers.iter().map(u32::to_string)).join(","));
    let array = PgType::Int4.array().ok_or_else(|| SqlError::internal("integer has no array type"))?;
    catalog::types::text::parse(&list.into(), array.plain(), format)
}

/// Returns the duration of a `pg_sleep` function, whose argument is seconds, an interval, or an end time.
fn sleep_duration(gateway: &Gateway, arguments: &[Datum]) -> Duration {
    let micros = match &arguments[0] {
        Datum::Float8(seconds) => {
            let wait = Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(MAX_SLEEP_DURATION);
            return wait.min(MAX_SLEEP_DURATION);
        }
        Datum::TimestampTz(until) => until.saturating_sub(gateway.now_us() as i64),
        Datum::Other(bytes) => {
            // An interval's binary form: microseconds, days, months.
            let number = |at: std::ops::Range<usize>| {
                bytes.get(at).map_or(0, |bytes| bytes.iter().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)))
            };
            let days = i64::from(number(8..12) as i32) + 30 * i64::from(number(12..16) as i32);
            (number(0..8) as i64).saturating_add(days.saturating_mul(MICROS_PER_DAY))
        }
        _ => 0,
    };
    Duration::from_micros(u64::try_from(micros).unwrap_or(0)).min(MAX_SLEEP_DURATION)
}
