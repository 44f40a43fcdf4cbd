//! What a subscriber of `tracing` learns about calls.

use std::time::Duration;

use memring_client::Client;
use tracing::level_filters::LevelFilter;
use tracing::{Dispatch, Instrument};
use tracing_subscriber::fmt::format::FmtSpan;

use crate::stand_in::{Nature, StandIn};

#[tokio::test]
async fn spans_name_commands_servers_and_errors_but_no_keys_or_values() {
    // While there is only one subscriber, a thread of another test can disable a span for all threads.
    let _second = Dispatch::new(tracing_subscriber::fmt().with_max_level(LevelFilter::OFF).finish());

    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_max_level(LevelFilter::TRACE).with_span_events(FmtSpan::CLOSE);
    let _guard =
        tracing::subscriber::set_default(subscriber.with_ansi(false).with_writer(file.reopen().unwrap()).finish());

    let server = StandIn::start(Nature::default()).await;
    let long = Duration::from_secs(20);
    let builder = Client::builder().servers([server.address.to_string()]);
    let client = builder.deadline(long).attempt(long).connect_within(long).connect().await.unwrap();

    client.set_for("secret", "secret", long).instrument(tracing::info_span!("request")).await.unwrap();
    client.get_many(&["secret", "secret-2"]).await.unwrap();
    client.set_many(&[("secret", "secret"), ("secret 2", "secret")], long).await.unwrap_err();
    server.change(|nature| nature.says = Some("secret\r\n"));
    assert!(client.get("secret").await.unwrap_err().to_string().contains("secret"));

    let log = std::fs::read_to_string(file.path()).unwrap().replace('"', "");
    assert!(!log.contains("secret"), "{log}");
    for expected in [
        &format!("request:memring{{command=set keys=1 server={}}}: memring_client: close", server.address),
        &format!("attempt failed server={} error=OutOfProtocol", server.address),
        "{command=get_many keys=2}",
        "{command=set_many keys=2 error=InvalidKey}",
        "{command=get keys=1 error=OutOfProtocol}",
    ] {
        assert!(log.contains(expected), "{expected}: {log}");
    }
}
