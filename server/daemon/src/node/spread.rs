//! Runs `--spread-connections`: the engine decides how many connections go, and the workers close them.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use memring_server::limits::connections::Connections;
use memring_server::net::reactor::ThreadWaker;
use memring_server::node::control::ControlLoop;

/// Long enough for busy clients to reconnect, so that each round sees the effect of those before.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// Never returns.
pub(crate) async fn run(control: Rc<ControlLoop>, connections: Arc<Connections>, workers: Vec<Arc<ThreadWaker>>) {
    loop {
        tokio::time::sleep(ROUND_INTERVAL).await;

        let mut count = 0;
        control.call(|control, now, effects| count = control.spread_connections(now, connections.current(), effects));

        if count > 0 {
            connections.registry.retire_oldest(count as usize);
            workers.iter().for_each(|worker| worker.notify());
        }
    }
}
