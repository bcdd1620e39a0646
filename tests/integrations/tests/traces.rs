//! Tests that trace contexts propagate between clients over real sockets and appear as links in
//! OpenTelemetry.
//!
//! This file has a single test, because a process has only one source of trace contexts.

use opentelemetry::trace::{SpanContext, TracerProvider as _};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider, SpanData};
use rm_core::runtime::trace::set_source;
use rm_net::telemetry::{OpenTelemetry, trace_context};
use rm_rwlock::AcquireError;
use rm_test_support::net::{Cluster, within};
use tracing::Instrument as _;
use tracing_subscriber::layer::SubscriberExt as _;

/// Returns the finished span with the given name and label.
fn finished(exporter: &InMemorySpanExporter, name: &str, label: &str) -> Option<SpanData> {
    let spans = exporter.get_finished_spans().expect("the exporter works");
    spans.into_iter().find(|span| {
        let mut attributes = span.attributes.iter();
        span.name == name
            && (label.is_empty()
                || attributes.any(|one| one.key.as_str() == "label" && one.value.as_str() == label))
    })
}

fn is_linked(span: &SpanData, to: &SpanContext) -> bool {
    let mut links = span.links.iter();
    links.any(|link| {
        let there = &link.span_context;
        (there.trace_id(), there.span_id()) == (to.trace_id(), to.span_id())
    })
}

// Use a single-threaded runtime, because the subscriber is thread-local.
#[tokio::test]
async fn waiter_links_to_its_holder_and_the_holder_receives_the_waiters_trace() {
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(exporter.clone())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let _listening = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    set_source(OpenTelemetry).expect("no other source is set");
    assert!(
        set_source(OpenTelemetry).is_err(),
        "the source can be set only once"
    );

    let cluster = Cluster::start().await;
    let (one, two) = (cluster.client("one").await, cluster.client("two").await);
    let held = one.rw_lock("x");
    let writer = held.write().label("resize");
    let writer = writer
        .into_future()
        .instrument(tracing::info_span!("holds"));
    let writer = within("granted", writer).await.expect("free");
    let holding = finished(&exporter, "lock.acquire", "resize").expect("the span has finished");

    let wanted = two.rw_lock("x");
    let busy = within("denied", wanted.try_write().into_future())
        .await
        .expect_err("held");
    let AcquireError::Busy { holders } = busy else {
        panic!("{busy}");
    };
    assert_eq!(holders[0].trace, trace_context(&holding.span_context));

    let waiting = async { wanted.write().label("move").await };
    let waiting = waiting.instrument(tracing::info_span!("waits"));
    let let_go = async {
        let waiter = writer.wanted().await.expect("valid");
        drop(writer);
        waiter
    };
    let both = async { tokio::join!(waiting, let_go) };
    let (granted, waiter) = within("handed over", both).await;
    drop(granted.expect("free now"));

    let waited = finished(&exporter, "lock.acquire", "move").expect("the span has finished");
    assert_eq!(waiter.trace, trace_context(&waited.span_context));
    assert!(
        is_linked(&waited, &holding.span_context),
        "{:?}",
        waited.links
    );
    let caller = finished(&exporter, "waits", "").expect("the span has finished");
    assert_eq!(waited.parent_span_id, caller.span_context.span_id());
}
