//! The settings by which a node finds out that a client has vanished (manual, 20.3.1). Pure logic, without I/O.

use std::time::Duration;

use super::values::parse_timeout;

/// The names of the settings in [`ConnectionSettings`].
pub(crate) const CONNECTION_SETTING_NAMES: [&str; 5] = [
    "tcp_keepalives_idle",
    "tcp_keepalives_interval",
    "tcp_keepalives_count",
    "tcp_user_timeout",
    "client_connection_check_interval",
];

/// A session's settings for its client's socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionSettings {
    /// `tcp_keepalives_idle`: the silence after which the first keepalive probe is sent.
    pub keepalive_idle: Duration,
    /// `tcp_keepalives_interval`: the time between two probes.
    pub keepalive_interval: Duration,
    /// `tcp_keepalives_count`: the number of unanswered probes after which the client counts as gone.
    pub keepalive_count: u32,
    /// `tcp_user_timeout`: how long sent data may stay unacknowledged or unread, in milliseconds; 0 for no limit.
    pub user_timeout_ms: u32,
    /// `client_connection_check_interval`; `None` lets a statement go on without its client.
    pub check_interval: Option<Duration>,
}

impl ConnectionSettings {
    /// Parses the settings. `show` returns the value of a named setting, formatted as by SHOW.
    pub(crate) fn parse<'a>(show: impl Fn(&str) -> &'a str) -> Self {
        let [idle, interval, count, user_timeout, check_interval] = CONNECTION_SETTING_NAMES.map(show);
        let number = |value: &str| value.parse::<u32>().unwrap_or_default();
        ConnectionSettings {
            keepalive_idle: Duration::from_secs(number(idle).into()),
            keepalive_interval: Duration::from_secs(number(interval).into()),
            keepalive_count: number(count),
            user_timeout_ms: number(user_timeout),
            check_interval: parse_timeout(check_interval),
        }
    }

    /// Returns the silence after which the keepalive probes give a client up.
    pub fn silence_limit(&self) -> Duration {
        self.keepalive_idle.saturating_add(self.keepalive_interval.saturating_mul(self.keepalive_count))
    }
}
