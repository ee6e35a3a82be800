//! The root span of a statement's trace. [`platform::telemetry`] exports it.

use platform::telemetry;
use raftstore::trace::TARGET;
use tracing::Span;

/// Returns the root span of a session's next statement if that is sampled, and otherwise `Span::none()`.
pub fn statement_span(session: &session::Session) -> Span {
    let rate = session.log().trace_sample_rate();
    if rate == 0.0 || !telemetry::is_exporting() || rand::random::<f64>() >= rate {
        return Span::none();
    }

    let backend = session.backend();
    tracing::trace_span!(
        target: TARGET,
        parent: None,
        "sql.statement",
        otel.kind = "server",
        db.system.name = "flaredb",
        db.namespace = backend.database.name,
        user.name = backend.user,
        pid = backend.pid,
        db.query.text = tracing::field::Empty,
        db.response.status_code = tracing::field::Empty,
    )
}
