//! `SessionSnapshot`: the session state that functions can read. It is plain data that can be sent between threads.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use rupg_common::Result;
use rupg_types::{DateFormat, IntervalStyle};

use crate::{
    Zone,
    catalog::{Function, authority::Authority, languages},
    parse::{backslashes, settings::parse_bool},
};

/// The PostgreSQL version that FlareDB emulates, as reported by `server_version`.
pub const SERVER_VERSION: &str = "18.0";
/// The emulated version as a number, as reported by `server_version_num`.
pub const SERVER_VERSION_NUM: &str = "180000";
/// The result of `version()`. Drivers parse the number after `PostgreSQL`.
pub const VERSION: &str = concat!("PostgreSQL 18.0 (FlareDB ", env!("CARGO_PKG_VERSION"), ")");

/// The clock of a session. Times are microseconds since 2000-01-01 UTC.
pub trait SessionClock: std::fmt::Debug + Send + Sync {
    /// Returns the current time, for `clock_timestamp()`.
    fn now(&self) -> i64;
    /// The time of the last [`SessionClock::start_statement`].
    fn statement_start(&self) -> i64;
    /// Records the start of a client statement.
    fn start_statement(&self);
}

/// A session's settings, user, database and times, as of one statement.
#[derive(Clone, Debug)]
pub struct SessionSnapshot {
    /// The setting `TimeZone`.
    pub zone: Zone,
    /// The setting `DateStyle`.
    pub date_format: DateFormat,
    /// The setting `IntervalStyle`.
    pub interval_style: IntervalStyle,
    /// `extra_float_digits`. Above 0, floats are shown as the shortest text that round-trips.
    pub extra_float_digits: i32,
    /// True if the setting `bytea_output` is `escape` rather than `hex`.
    pub bytea_escape: bool,
    /// The setting `default_text_search_config`, as a canonical name such as `pg_catalog.english`.
    pub text_search: Arc<str>,
    /// The user that runs the statement.
    pub user: User,
    /// The name of the session's database.
    pub database: String,
    /// The schemas of `search_path` that exist. A leading `pg_catalog` is omitted, because it is searched first by
    /// default.
    pub schemas: Vec<String>,
    /// When the transaction began, in microseconds since 2000-01-01 UTC.
    pub transaction_start: i64,
    /// The session's clock. `None` outside a session, where the current time is always `transaction_start`.
    pub clock: Option<Arc<dyn SessionClock>>,
    /// The session id that is reported as the backend's process id.
    pub pid: i32,
    /// `check_function_bodies`: validate the body of a new function.
    pub check_bodies: bool,
    /// The custom settings (with a dot in their names) that the session has set, for extensions or the application.
    pub extensions: Arc<BTreeMap<String, String>>,
}

impl SessionSnapshot {
    /// Returns the standard form of a text that the session is to run. Fails like [`backslashes::standardize`].
    pub fn standard_text<'a>(&self, text: &'a str) -> Result<Cow<'a, str>> {
        if self.extensions.contains_key(backslashes::SETTING) {
            backslashes::standardize(text)
        } else {
            Ok(Cow::Borrowed(text))
        }
    }

    /// Like [`SessionSnapshot::standard_text`], for the body of a function, whose SET clause overrides the session.
    pub fn standard_body<'a>(&self, function: &'a Function) -> Result<Cow<'a, str>> {
        let clause = function
            .options
            .settings
            .iter()
            .find_map(|clause| clause.strip_prefix(backslashes::SETTING)?.strip_prefix('='));
        match clause.and_then(parse_bool) {
            None => self.standard_text(&function.source),
            Some(true) => Ok(Cow::Borrowed(&function.source)),
            Some(false) => backslashes::standardize(&function.source),
        }
    }
}

impl Default for SessionSnapshot {
    fn default() -> Self {
        SessionSnapshot {
            zone: Zone::utc(),
            date_format: DateFormat::ISO_MDY,
            interval_style: IntervalStyle::Postgres,
            extra_float_digits: 1,
            bytea_escape: false,
            text_search: languages::default(),
            user: User::default(),
            database: "postgres".to_owned(),
            schemas: vec!["public".to_owned()],
            transaction_start: 0,
            clock: None,
            pid: 0,
            check_bodies: false,
            extensions: Arc::default(),
        }
    }
}

/// The session settings that control how values are parsed and formatted. A function may change them during a
/// statement.
#[derive(Clone, Debug)]
pub struct ValueSettings {
    /// The setting `TimeZone`.
    pub zone: Zone,
    /// The setting `DateStyle`.
    pub date_format: DateFormat,
    /// The setting `IntervalStyle`.
    pub interval_style: IntervalStyle,
    /// The setting `extra_float_digits`.
    pub extra_float_digits: i32,
    /// True if the setting `bytea_output` is `escape` rather than `hex`.
    pub bytea_escape: bool,
    /// The setting `default_text_search_config`.
    pub text_search: Arc<str>,
    /// The custom settings (with a dot in their names) that the session has set.
    pub extensions: Arc<BTreeMap<String, String>>,
}

/// The user of a statement.
#[derive(Clone, Debug)]
pub struct User {
    /// The name that `current_user` returns.
    pub current: Arc<str>,
    /// The name that `session_user` returns.
    pub session: Arc<str>,
    /// The checker of the user's privileges. `None` for FlareDB's internal statements and expressions, which are not
    /// checked.
    pub authority: Option<Arc<dyn Authority>>,
    /// True if there is a client session, and [`SessionSnapshot::schemas`] is its search path. If false, a function
    /// defined with `AS '…'` resolves names with the search path from when it was created.
    pub has_search_path: bool,
}

impl User {
    /// Returns the user whose privileges `authority` checks.
    pub fn of(authority: Arc<dyn Authority>) -> Self {
        User {
            current: authority.user_name().into(),
            session: authority.session_user_name().into(),
            authority: Some(authority),
            has_search_path: true,
        }
    }
}

impl Default for User {
    fn default() -> Self {
        static POSTGRES: LazyLock<Arc<str>> = LazyLock::new(|| "postgres".into());
        User { current: Arc::clone(&POSTGRES), session: Arc::clone(&POSTGRES), authority: None, has_search_path: false }
    }
}
