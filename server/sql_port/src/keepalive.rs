//! Ends the sessions of vanished clients, so that their locks become free.
//!
//! | the session | what notices |
//! |---|---|
//! | waits for its client | the kernel's keepalive probes fail the read |
//! | has sent data that is not acknowledged | the kernel sends no probes then, so a monitor applies their time limit |
//! | runs a statement, or waits for a lock | the monitor looks at the socket every `client_connection_check_interval` |
//!
//! `TCP_USER_TIMEOUT` is no default for the second case, because it also ends a live client that reads slowly.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use gateway::cancel::CancelToken;
use kv::Clock;
use platform::{
    clock::{SystemClock, Tasks},
    tcp::{TcpInfo, limit_backoff},
};
use rustix::net::{Shutdown, shutdown, sockopt};
use session::{ConnectionSettings, Session};
use tokio::sync::watch;

/// The longest keepalive times that Linux accepts.
const KEEPALIVE_TIME_MAX: Duration = Duration::from_secs(32_767);
/// The most keepalive probes that Linux accepts.
const KEEPALIVE_COUNT_MAX: u32 = 127;
/// A client counts as silent only after this many unanswered packets. One may simply be on its way.
const UNANSWERED_MIN: u8 = 2;
/// The shortest pause of a monitor. Any role can set the check interval, and must not keep a core busy with it.
const PAUSE_MIN: Duration = Duration::from_millis(20);
/// The number of looks at a socket within the silence limit.
const LOOKS_PER_LIMIT: u32 = 8;
/// Monitors with equal pauses wake in this many batches, because waking the runtime costs far more than a look.
const BATCHES_PER_PAUSE: u32 = 16;

/// Applies a session's [`ConnectionSettings`] to its socket. Dropping it ends the socket's monitor.
pub struct Keepalive {
    socket: Arc<OwnedFd>,
    applied_settings: ConnectionSettings,
    monitor: watch::Sender<ConnectionSettings>,
}

impl Keepalive {
    /// Starts to monitor `socket`, the descriptor of the session's client.
    pub fn start(socket: Arc<OwnedFd>, session: &Session, tasks: &Tasks) -> Keepalive {
        Keepalive::new(socket, session.connection_settings(), session.cancel_token(), tasks)
    }

    /// Starts to monitor any socket. `cancel` learns that the peer is gone, if the settings have a check interval.
    pub fn new(socket: Arc<OwnedFd>, settings: ConnectionSettings, cancel: CancelToken, tasks: &Tasks) -> Keepalive {
        set_options(&socket, settings);
        let (sender, changes) = watch::channel(settings);
        tasks.run("sql connection monitor", monitor(Arc::clone(&socket), changes, cancel));
        Keepalive { socket, applied_settings: settings, monitor: sender }
    }

    /// Applies the session's current settings, if they have changed.
    pub fn follow(&mut self, session: &Session) {
        let settings = session.connection_settings();
        if settings != self.applied_settings {
            self.applied_settings = settings;
            set_options(&self.socket, settings);
            self.monitor.send_replace(settings);
        }
    }
}

fn set_options(socket: &OwnedFd, settings: ConnectionSettings) {
    // The kernel probes a client that has stopped reading ever more rarely, up to two minutes apart. An older kernel
    // refuses to change that.
    let _ = limit_backoff(socket.as_fd(), settings.silence_limit() / (2 * u32::from(UNANSWERED_MIN)));

    let set = || -> io::Result<()> {
        sockopt::set_tcp_keepintvl(socket, settings.keepalive_interval.min(KEEPALIVE_TIME_MAX))?;
        sockopt::set_tcp_keepcnt(socket, settings.keepalive_count.min(KEEPALIVE_COUNT_MAX))?;
        sockopt::set_tcp_keepidle(socket, settings.keepalive_idle.min(KEEPALIVE_TIME_MAX))?;
        Ok(sockopt::set_tcp_user_timeout(socket, settings.user_timeout_ms)?)
    };
    if let Err(error) = set() {
        tracing::warn!(%error, "the keepalive options of a SQL connection were not set");
    }
}

/// Returns whether the client has answered nothing for as long as the keepalive probes would wait. With
/// `tcp_user_timeout`, the kernel decides that.
fn is_client_unresponsive(info: TcpInfo, settings: ConnectionSettings) -> bool {
    settings.user_timeout_ms == 0 && info.unanswered >= UNANSWERED_MIN && info.since_ack >= settings.silence_limit()
}

/// Returns whether a running statement is to be given up. A client may close its connection right after its last
/// message, such as COMMIT, so that message gets one interval.
fn should_cancel_statement(info: TcpInfo, settings: ConnectionSettings) -> bool {
    !info.is_established && settings.check_interval.is_some_and(|interval| info.since_data >= interval)
}

/// Lengthens a pause that begins at `now`, so that it ends with a batch.
fn until_batch(pause: Duration, now: Duration) -> Duration {
    let step = (pause / BATCHES_PER_PAUSE).as_nanos();
    Duration::from_nanos_u128((now + pause).as_nanos().next_multiple_of(step)) - now
}

async fn monitor(socket: Arc<OwnedFd>, mut changes: watch::Receiver<ConnectionSettings>, cancel: CancelToken) {
    loop {
        let settings = *changes.borrow_and_update();
        let pause = (settings.silence_limit() / LOOKS_PER_LIMIT).min(settings.check_interval.unwrap_or(Duration::MAX));
        let pause =
            until_batch(pause.clamp(PAUSE_MIN, KEEPALIVE_TIME_MAX), Duration::from_micros(SystemClock.wall_us()));
        let is_over = tokio::select! {
            changed = changes.changed() => changed.is_err(),
            () = SystemClock.sleep(pause) => false,
        };
        let Some(mut info) = TcpInfo::of(socket.as_fd()).ok().filter(|_| !is_over) else { return };

        let settings = *changes.borrow();
        if is_client_unresponsive(info, settings) {
            // This wakes a session that reads or writes. It fails only if the connection has ended already.
            let _ = shutdown(&*socket, Shutdown::Both);
            info.is_established = false;
        }
        if should_cancel_statement(info, settings) {
            return cancel.lose_client();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_that_begin_close_together_end_together() {
        let ms = Duration::from_millis;
        let end = |now| now + until_batch(ms(1600), now);
        assert_eq!([100, 101, 199, 200].map(ms).map(end), [1700, 1800, 1800, 1800].map(ms));
    }

    #[test]
    fn only_a_client_that_does_not_answer_or_has_left_is_given_up() {
        let second = Duration::from_secs(1);
        let settings = ConnectionSettings {
            keepalive_idle: 2 * second,
            keepalive_interval: second,
            keepalive_count: 2,
            user_timeout_ms: 0,
            check_interval: Some(second),
        };

        let slow = TcpInfo { is_established: true, unanswered: 1, since_ack: 60 * second, since_data: 60 * second };
        assert!(!is_client_unresponsive(slow, settings) && !should_cancel_statement(slow, settings));
        assert!(is_client_unresponsive(TcpInfo { unanswered: 2, ..slow }, settings));
        assert!(!is_client_unresponsive(TcpInfo { unanswered: 2, since_ack: 3 * second, ..slow }, settings));

        let closed = TcpInfo { is_established: false, ..slow };
        assert!(should_cancel_statement(closed, settings));
        assert!(!should_cancel_statement(TcpInfo { since_data: second / 2, ..closed }, settings));
        assert!(!should_cancel_statement(closed, ConnectionSettings { check_interval: None, ..settings }));
    }
}
