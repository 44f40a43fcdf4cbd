//! The way from a mirror to the nodes of one side: a balancer, a link that can be cut, and the server's part of a
//! connection. As with TCP, a request that was delayed still arrives after the mirror has given up.

use std::cell::{Cell, RefCell};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use memring_client::feed::{FeedRequest, PageRequest};
use memring_client::{Connection, Error, Limits};
use memring_engine::report::{DumpCursor, dump, feed_page, feed_response};
use memring_mirror::{Connecting, Connector};
use memring_protocol::text::Response;
use memring_tests::sim::steps::millis;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;

use super::region::Region;

/// Any batch fits, so one read returns whole requests.
const PIPE_BYTES: usize = 64 << 10;

pub(super) struct Route {
    /// The balancer leads to the last, and the earlier ones stay up.
    pub(super) regions: RefCell<Vec<Rc<Region>>>,
    pub(super) is_cut: Cell<bool>,
    /// The flushes that have succeeded.
    pub(super) flushes: Cell<usize>,
    latency: Duration,
    turn: Cell<usize>,
}

/// A route under one of the balancer's names.
pub(super) struct NamedRoute(pub(super) Rc<Route>, pub(super) [String; 1]);

struct Session {
    route: Rc<Route>,
    region: Rc<Region>,
    node: usize,
    run: u64,
    stream: DuplexStream,
    is_feed_reader: bool,
}

impl Route {
    pub(super) fn new(region: Rc<Region>, latency: Duration) -> Rc<Self> {
        let regions = RefCell::new(vec![region]);
        Rc::new(Self { regions, is_cut: Cell::new(false), flushes: Cell::new(0), latency, turn: Cell::new(0) })
    }

    pub(super) fn region(&self) -> Rc<Region> {
        Rc::clone(self.regions.borrow().last().expect("there is one"))
    }

    fn resolve(&self, address: &str) -> Option<(Rc<Region>, usize)> {
        let Ok(address) = address.parse::<SocketAddr>() else {
            self.turn.update(|turn| turn + 1);
            return Some((self.region(), self.region().serving(self.turn.get())?));
        };

        self.regions.borrow().iter().find_map(|region| {
            let cluster = region.cluster();
            let node = (0..cluster.size()).find(|node| cluster.address_of(*node).ip() == address.ip())?;
            cluster.is_running(node).then(|| (Rc::clone(region), node))
        })
    }
}

impl Connector for NamedRoute {
    fn addresses(&self) -> &[String] {
        &self.1
    }

    fn connect<'a>(&'a self, address: &'a str, limits: Limits) -> Connecting<'a> {
        Box::pin(async move {
            let (region, node) = self.0.resolve(address).ok_or(Error::Connect(ErrorKind::ConnectionRefused.into()))?;
            let (near, stream) = tokio::io::duplex(PIPE_BYTES);

            let run = region.hosts[node].run.get();
            let session = Session { route: Rc::clone(&self.0), region, node, run, stream, is_feed_reader: false };
            tokio::task::spawn_local(session.serve());
            Ok(Connection::in_memory(near, address, limits))
        })
    }

    fn describe(&self, error: Error) -> String {
        error.to_string()
    }
}

impl Session {
    async fn serve(mut self) {
        let mut input = vec![0; PIPE_BYTES];
        while let Ok(length @ 1..) = self.stream.read(&mut input).await {
            if self.answer(&commands_of(&input[..length])).await.is_none() {
                break;
            }
        }
        self.set_feed_reader(false);
    }

    /// Returns `None` if the connection closes.
    async fn answer(&mut self, commands: &[String]) -> Option<()> {
        self.reach_node(self.route.latency).await?;

        let responses = match FeedRequest::parse(commands[0].as_bytes()) {
            Some(FeedRequest::Read(request)) => vec![self.read_feed(&request)?],
            _ if commands[0].starts_with("lru_crawler") => return self.send_dump().await,
            _ => self.region.call(self.node, commands).await?,
        };

        let mut output = BytesMut::new();
        responses.iter().for_each(|response| response.encode(&mut output));
        self.stream.write_all(&output).await.ok()?;

        self.route.flushes.update(|count| count + usize::from(responses[0] == Response::Ok));
        Some(())
    }

    async fn reach_node(&self, delay: Duration) -> Option<()> {
        let host = &self.region.hosts[self.node];
        if !delay.is_zero() {
            sleep(delay).await;
        }
        while self.route.is_cut.get() || (host.run.get() == self.run && !self.region.cluster().is_up(self.node)) {
            sleep(millis(250)).await;
        }

        (host.run.get() == self.run && (self.is_feed_reader || !host.is_finishing.get())).then_some(())
    }

    fn read_feed(&mut self, request: &PageRequest) -> Option<Response> {
        let now = self.region.cluster().cluster_time(self.node);
        let mut page = match feed_page(self.region.cluster().shared(self.node)?, now, request, false) {
            Ok(page) => page,
            Err(refusal) => return Some(*refusal),
        };

        let host = &self.region.hosts[self.node];
        page.is_last = host.is_finishing.get() && host.requests.get() == 0 && page.unread == 0;
        self.set_feed_reader(!page.is_last && request.bytes > 0);
        Some(feed_response(&page))
    }

    fn set_feed_reader(&mut self, is_reader: bool) {
        let was_reader = std::mem::replace(&mut self.is_feed_reader, is_reader);
        self.region.hosts[self.node]
            .feed_readers
            .update(|count| count + usize::from(is_reader) - usize::from(was_reader));
    }

    /// Lists slowly, so that faults meet the listing.
    async fn send_dump(&mut self) -> Option<()> {
        self.stream.write_all(b"OK\r\n").await.ok()?;

        let mut cursor = Some(DumpCursor::default());
        while let Some(from) = cursor {
            self.reach_node(millis(50)).await?;
            let now = self.region.cluster().node_now(self.node);
            let (items, next) = dump(self.region.cluster().shared(self.node)?, now, from, 16);
            cursor = next;

            for item in items {
                let line =
                    format!("key={} exp=-1 la=0 cas={} size={}\n", item.key.escape_ascii(), item.cas, item.size());
                self.stream.write_all(line.as_bytes()).await.ok()?;
            }
        }
        self.stream.write_all(b"END\r\n").await.ok()
    }
}

/// Splits requests whose values have no line ends.
fn commands_of(input: &[u8]) -> Vec<String> {
    let mut lines = std::str::from_utf8(input).expect("keys and values are text").lines();
    let mut commands = Vec::new();
    while let Some(line) = lines.next() {
        let value = line.starts_with("ms ").then(|| lines.next().expect("a value follows"));
        commands.push(value.map_or_else(|| line.to_owned(), |value| format!("{line}\r\n{value}")));
    }
    commands
}
