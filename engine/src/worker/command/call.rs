//! A meta command that waits for its result, with what its answer needs.

use memring_protocol::entry::{AccessInfo, Expiry};
use memring_protocol::level::Level;
use memring_protocol::text::{EchoFlags, MetaRequest};

use crate::effect::Ticket;
use crate::store::MissReason;

/// A meta command that waits for its result.
#[derive(Clone, Debug)]
pub(crate) struct MetaCall {
    pub(super) ticket: Ticket,
    pub(super) kind: MetaKind,
    pub(super) echo: EchoFlags,
    pub(super) quiet: bool,
    /// `v`.
    pub(super) wants_value: bool,
    /// `C` of mg: the value is not sent again if it still has this token.
    pub(super) known_token: Option<u64>,
    /// `T`.
    pub(super) touched: Option<Expiry>,
    /// `N`.
    pub(super) vivified: Option<Expiry>,
    /// `u`.
    pub(super) unnoticed: bool,
    /// Whether the client may have a lease.
    pub(super) takes_lease: bool,
    /// `L`.
    pub(super) level: Option<Level>,
    /// Why the read found nothing, if somebody watches.
    pub(super) missing: MissReason,
    /// How the item had been read, if it was read before the leader was asked for a lease.
    pub(super) seen: Option<AccessInfo>,
}

/// The meta command, with what its answer needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MetaKind {
    Get,
    /// The number of bytes sent.
    Set(usize),
    /// Whether to mark the item stale instead.
    Delete(bool),
    Arithmetic,
    Debug,
}

impl MetaCall {
    /// `expiry` interprets exptimes.
    pub(super) fn new(
        ticket: Ticket,
        kind: MetaKind,
        request: &MetaRequest<'_>,
        expiry: impl Fn(i64) -> Expiry,
    ) -> Self {
        Self {
            ticket,
            kind,
            echo: request.echo(),
            quiet: request.is_quiet(),
            wants_value: request.wants_value(),
            known_token: request.compare(),
            touched: request.exptime().map(&expiry),
            vivified: request.vivify().map(&expiry),
            unnoticed: request.is_peek(),
            takes_lease: !request.only_reads(),
            level: request.level(),
            missing: MissReason::Absent,
            seen: None,
        }
    }

    /// Who asked.
    pub(crate) fn ticket(&self) -> Ticket {
        self.ticket
    }

    /// Whether it answers with the item that it finds, even if it changes the item.
    pub(super) fn is_read(&self) -> bool {
        matches!(self.kind, MetaKind::Get | MetaKind::Debug)
    }

    /// Whether copies count this read.
    pub(crate) fn is_noticed(&self) -> bool {
        !self.unnoticed && self.kind != MetaKind::Debug
    }
}
