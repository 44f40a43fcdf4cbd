//! Serves a mirror's `/metrics` for Prometheus.

use std::rc::Rc;
use std::time::Duration;

use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use memring_mirror::Status;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Further clients wait. Each connection serves one request, within the timeout.
const CONNECTIONS_MAX: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(200);

pub(super) async fn run(status: Rc<dyn Fn() -> Status>, listener: Option<&TcpListener>) -> ! {
    let Some(listener) = listener else { std::future::pending::<!>().await };

    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }

        match listener.accept().await {
            Ok((stream, _)) => drop(connections.spawn_local(serve(Rc::clone(&status), stream))),
            Err(_) => sleep(ACCEPT_AGAIN_AFTER).await,
        }
    }
}

async fn serve(status: Rc<dyn Fn() -> Status>, stream: TcpStream) {
    let answer = |request: Request<_>| {
        let response = Response::builder().header(CONTENT_TYPE, "text/plain; version=0.0.4");
        std::future::ready(match request.uri().path() {
            "/metrics" => response.body(text(&status())),
            _ => response.status(StatusCode::NOT_FOUND).body("a mirror serves only /metrics\n".to_owned()),
        })
    };

    // A failed request concerns only its client.
    let connection = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), service_fn(answer));
    let _ = timeout(REQUEST_TIMEOUT, connection).await;
}

fn text(status: &Status) -> String {
    let Status { lag, backlog, is_caught_up, totals, .. } = *status;
    let metrics = [
        ("lag_seconds", "The target has all changes that are older than this.", lag.as_secs_f64()),
        ("backlog_changes", "Changes that wait in the mirror and in the longest log of a node.", backlog as f64),
        ("caught_up", "1 if the copy is complete, the lag is small, and no gap is open.", is_caught_up.into()),
        ("gap_open", "1 while a gap is neither healed nor acknowledged.", status.has_open_gap().into()),
        ("gaps_total", "Times that the target may have missed changes.", totals.gaps as f64),
        ("healed_gaps_total", "Flushes of the target after a gap.", totals.healed_gaps as f64),
        ("sent_keys_total", "Keys that were stored, deleted or invalidated in the target.", totals.sent as f64),
        ("dropped_values_total", "Values that were deleted because they could not be copied.", totals.dropped as f64),
        ("early_repeats_total", "Repeats that were sent early for lack of memory.", totals.early_repeats as f64),
    ];

    let families = metrics.map(|(name, help, value)| {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let name = format!("memring_mirror_{name}");
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
    });
    families.concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_alert_uses_metrics_that_exist() {
        let alerts = include_str!("../../../../deploy/grafana/alerts.yaml");
        let used = Vec::from_iter(alerts.split([' ', '(', '[']).filter(|word| word.starts_with("memring_mirror_")));

        let text = text(&Status::default());
        assert!(!used.is_empty() && used.iter().all(|name| text.contains(&format!("\n{name} "))), "{used:?}");
    }

    #[test]
    fn the_manual_lists_each_metric() {
        let page = include_str!("../../../../docs/reference/mirror.md");
        let text = text(&Status::default());

        let served = text.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
        let served: Vec<String> = served.map(|(name, help)| format!("| `{name}` | {help} |")).collect();
        assert_eq!(served, Vec::from_iter(page.lines().filter(|line| line.starts_with("| `memring_mirror_"))));
    }
}
