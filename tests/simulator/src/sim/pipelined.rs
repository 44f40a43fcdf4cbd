//! A client that sends several commands without waiting. As in the server, the engine's [`Pipeline`] decides when each
//! of them starts.

use bytes::Bytes;
use memring_engine::effect::Ticket;
use memring_engine::worker::{Pipeline, WorkerRequest};
use memring_protocol::binary::{self, BinaryResponder, BinaryStep, MetaFlagBuffer, Opcode};
use memring_protocol::text::{Response, TextLimits};

use super::cluster::{ClientReply, Cluster};
use super::connection::{Iteration, Protocol};
use super::wire::{self, BinaryCall};

/// The operation number of the first command, above those of the clients that run beside it.
pub(super) const FIRST_OPERATION: u64 = 1 << 32;

const LIMITS: TextLimits = TextLimits { item_bytes_max: 1 << 20, get_line_bytes_max: 1024 };

/// One connection to a node that stays up. A cluster can have one at a time.
pub struct PipelinedClient {
    node: usize,
    protocol: Protocol,
    first_operation: u64,
    requests: Vec<Bytes>,
    pipeline: Pipeline<(), Response>,
    /// The tickets of the requests that have started, by sequence number.
    tickets: Vec<Ticket>,
    responses: Vec<Response>,
}

impl PipelinedClient {
    /// Sends text commands without their last CR LF. In the binary protocol, `noreply` becomes a quiet opcode.
    pub fn send(cluster: &mut Cluster, node: usize, protocol: Protocol, lines: &[String]) -> Self {
        let mut client = Self::new(node, protocol, FIRST_OPERATION, lines);

        client.start_requests(cluster);
        client.advance(cluster);
        client
    }

    /// Starts those of the first commands that need not wait for a response, and returns how many. Their answers are
    /// left to the caller.
    pub(super) fn start_only(iteration: &mut Iteration<'_>, node: usize, first: u64, lines: &[String]) -> usize {
        let mut client = Self::new(node, Protocol::Text, first, lines);
        client.start_in(iteration);
        client.started()
    }

    fn new(node: usize, protocol: Protocol, first_operation: u64, lines: &[String]) -> Self {
        Self {
            node,
            protocol,
            first_operation,
            requests: lines.iter().map(|line| encode(protocol, line)).collect(),
            pipeline: Pipeline::default(),
            tickets: Vec::new(),
            responses: Vec::new(),
        }
    }

    /// Takes the worker's responses, and starts the commands that have waited for them.
    pub fn advance(&mut self, cluster: &mut Cluster) {
        loop {
            let answers = self.take_answers(cluster);
            if answers.is_empty() {
                return;
            }

            for answer in answers {
                self.pipeline.answer(answer.operation - FIRST_OPERATION, answer.response, 0);
            }
            while let Some(((), response)) = self.pipeline.take_next() {
                self.responses.push(response);
            }
            self.start_requests(cluster);
        }
    }

    /// Returns how many commands have started.
    pub fn started(&self) -> usize {
        self.tickets.len()
    }

    /// Returns the worker's responses once all have arrived, including those that a quiet command hides.
    pub fn responses(&self) -> Option<&[Response]> {
        (self.responses.len() == self.requests.len()).then_some(&self.responses)
    }

    /// Discards the last responses of a node that has exited, so that the next connection does not take them.
    pub(super) fn close(self, cluster: &mut Cluster) {
        self.take_answers(cluster);
    }

    fn take_answers(&self, cluster: &mut Cluster) -> Vec<ClientReply> {
        cluster.take_answers_to(FIRST_OPERATION..FIRST_OPERATION + self.requests.len() as u64)
    }

    fn start_requests(&mut self, cluster: &mut Cluster) {
        cluster.serve_on(self.node, 0, |iteration| self.start_in(iteration));
    }

    fn start_in(&mut self, iteration: &mut Iteration<'_>) {
        while !iteration.has_response()
            && let Some(ticket) = self.start_next(iteration)
        {
            self.tickets.push(ticket);
        }
    }

    /// Returns `None` if no request is left, or if the next one must wait.
    fn start_next(&mut self, iteration: &mut Iteration<'_>) -> Option<Ticket> {
        let frame = self.requests.get(self.tickets.len())?;
        let mut meta_flags = MetaFlagBuffer::new();
        let command = match self.protocol {
            Protocol::Text => wire::command_of(frame, &LIMITS),
            Protocol::Binary => match binary::parse(frame, &LIMITS, &mut meta_flags) {
                BinaryStep::Command { command, .. } => command,
                step => panic!("not a binary request: {step:?}"),
            },
        };

        let plain = WorkerRequest::Command(&command);
        let footprint = plain.footprint(|| BinaryResponder::of(frame).is_some_and(|header| header.is_quiet()));
        let may_start = self.pipeline.may_start(&footprint, Some(&command));
        let predecessors = if may_start { None } else { Some(self.pipeline.predecessors(&footprint, &command)?) };

        let ticket_of = |sequence: &u64| self.tickets[*sequence as usize];
        let after: Option<Vec<Ticket>> =
            predecessors.as_ref().map(|earlier| earlier.sequences.iter().map(ticket_of).collect());
        let request = after.as_ref().map_or(plain, |after| WorkerRequest::Queued {
            command: &command,
            after,
            extends_run: predecessors.as_ref().is_some_and(|earlier| earlier.extends_run),
            is_binary_touch: false,
        });
        let ticket = iteration.receive_pipelined(self.first_operation + self.pipeline.next_sequence(), &request)?;

        self.pipeline.start((), footprint);
        predecessors.iter().for_each(|earlier| self.pipeline.mark_queued(earlier));
        Some(ticket)
    }
}

fn encode(protocol: Protocol, line: &str) -> Bytes {
    let text = wire::text_request(line);
    if protocol == Protocol::Text {
        return text;
    }

    let command = wire::command_of(&text, &LIMITS);
    let mut packet = BinaryCall::of(&command).request().to_vec();
    if command.is_quiet() {
        let quiet_form = Opcode::of_number(packet[1]).map(|(opcode, _)| (opcode, true));
        packet[1] = (0..=u8::MAX).find(|number| Opcode::of_number(*number) == quiet_form).expect("a quiet opcode");
    }
    packet.into()
}
