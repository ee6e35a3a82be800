//! OpenTelemetry traces: the export over OTLP/gRPC, and the trace context between nodes.
//!
//! ```text
//!   sql.statement ── kv.Prewrite ──(another node)── kv.serve ── raft.propose ── raft.log_write
//! ```
//!
//! The setting `flaredb.trace_sample_rate` chooses the statements. `raftstore::trace` makes the spans below them.

use std::{collections::HashMap, sync::OnceLock};

use anyhow::Context;
use opentelemetry::{propagation::TextMapPropagator, trace::TracerProvider};
use opentelemetry_otlp::WithExportConfig;
use opentelemetry_sdk::{Resource, propagation::TraceContextPropagator, trace::SdkTracerProvider};
use proto::wire::KvRequest;
use raftstore::trace::{TARGET, is_traced};
use tracing::{Level, Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::{Layer, filter::Targets, registry::LookupSpan};

/// The name of W3C Trace Context's header.
const TRACEPARENT: &str = "traceparent";

/// OpenTelemetry's tracer provider, and the tokio runtime that drives its connection. Set only if traces are exported.
static EXPORT: OnceLock<(SdkTracerProvider, tokio::runtime::Runtime)> = OnceLock::new();

/// Returns the layer that sends spans to the collector at `endpoint`, such as `http://127.0.0.1:4317`.
///
/// Spans leave in batches from a bounded queue, which drops them while the collector is away.
pub fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(endpoint: &str) -> anyhow::Result<impl Layer<S> + use<S>> {
    anyhow::ensure!(endpoint.starts_with("http://"), "--otlp-endpoint {endpoint:?} is not http://HOST:PORT");

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).thread_name("otlp").enable_all().build()?;
    let exporter = {
        let _entered = runtime.enter();
        opentelemetry_otlp::SpanExporter::builder().with_tonic().with_endpoint(endpoint).build()
    };
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter.with_context(|| format!("--otlp-endpoint {endpoint:?}"))?)
        .with_resource(Resource::builder().with_service_name("flaredb").build())
        .build();

    let tracer = EXPORT.get_or_init(|| (provider, runtime)).0.tracer("flaredb");
    let layer = tracing_opentelemetry::layer().with_tracer(tracer).with_location(false).with_threads(false);
    Ok(layer.with_tracked_inactivity(false).with_filter(Targets::new().with_target(TARGET, Level::TRACE)))
}

/// Sends the spans that are still queued. Call it before the process ends.
pub fn flush() {
    if let Some(Err(error)) = EXPORT.get().map(|(provider, _)| provider.force_flush()) {
        tracing::info!(%error, "the last spans were not exported");
    }
}

/// Returns whether this process exports traces.
pub fn is_exporting() -> bool {
    EXPORT.get().is_some()
}

/// Writes the current span into the header of a request to another node.
pub fn inject(request: &mut KvRequest) {
    if is_traced() {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject_context(&Span::current().context(), &mut headers);
        request.header.get_or_insert_default().traceparent = headers.remove(TRACEPARENT).unwrap_or_default();
    }
}

/// Returns the span in which this node serves another node's request; `Span::none()` if the request is not traced.
pub fn serving_span(request: &KvRequest) -> Span {
    let Some(header) = request.header.as_ref().filter(|header| !header.traceparent.is_empty()) else {
        return Span::none();
    };
    let headers = HashMap::from([(TRACEPARENT.to_owned(), header.traceparent.clone())]);
    let span = tracing::trace_span!(target: TARGET, parent: None, "kv.serve", otel.kind = "server");
    // Ignore the error, which only means that this process does not export traces.
    let _ = span.set_parent(TraceContextPropagator::new().extract(&headers));
    span
}
