//! Spans for distributed tracing. The server decides which SQL statements are traced, and exports the spans.
//!
//! A span is created only as the child of another span, so work that is not traced costs only one atomic load.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use proto::RegionId;
use tracing::{Span, level_filters::LevelFilter};

/// The `tracing` target of all spans for distributed tracing. These spans have the level TRACE.
pub const TARGET: &str = "flaredb_trace";

/// Whether the caller runs inside a span of a trace.
pub fn is_traced() -> bool {
    LevelFilter::current() == LevelFilter::TRACE && !Span::current().is_none()
}

/// Makes a child of the current span, with the arguments of `tracing::trace_span!`; `Span::none()` outside a trace.
#[macro_export]
macro_rules! child_span {
    ($($arguments:tt)+) => {
        if $crate::trace::is_traced() {
            tracing::trace_span!(target: $crate::trace::TARGET, $($arguments)+)
        } else {
            tracing::Span::none()
        }
    };
}

/// The spans of the traced proposals that are in flight, so that the store loop can record its log writes as their
/// child spans.
#[derive(Default)]
pub(crate) struct TracedProposals {
    span_count: AtomicUsize,
    spans: Mutex<Vec<(RegionId, Span)>>,
}

/// A guard for the span of one traced proposal. Dropping it removes the span from [`TracedProposals`].
pub(crate) struct TracedProposal<'a> {
    proposals_in_flight: &'a TracedProposals,
    span: Span,
}

impl TracedProposals {
    /// Starts the span of a proposal to `region`, if the caller is traced.
    pub(crate) fn start_proposal_span(&self, region: RegionId, bytes: usize) -> Option<TracedProposal<'_>> {
        let span = child_span!("raft.propose", region = region.0, bytes);
        // A span without an id is not traced.
        span.id()?;
        self.spans.lock().push((region, span.clone()));
        self.span_count.fetch_add(1, Ordering::Relaxed);
        Some(TracedProposal { proposals_in_flight: self, span })
    }

    /// Records a Raft log write in the traces of the proposals that may be waiting for it. It starts a child span under
    /// each traced proposal whose region passes `has_entries`. Drop the returned spans when the write has completed.
    pub(crate) fn record_log_write(&self, sync: bool, has_entries: impl Fn(RegionId) -> bool) -> Vec<Span> {
        if self.span_count.load(Ordering::Relaxed) == 0 {
            return Vec::new();
        }
        let spans = self.spans.lock();
        let parents = spans.iter().filter(|(region, _)| has_entries(*region));
        parents
            .map(|(_, parent)| tracing::trace_span!(target: TARGET, parent: parent, "raft.log_write", sync))
            .collect()
    }
}

impl Drop for TracedProposal<'_> {
    fn drop(&mut self) {
        self.proposals_in_flight.span_count.fetch_sub(1, Ordering::Relaxed);
        self.proposals_in_flight.spans.lock().retain(|(_, span)| span.id() != self.span.id());
    }
}
