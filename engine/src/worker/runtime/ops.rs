//! Operations that take more than one turn: found by number, each with one timer.
//!
//! Must not know what an operation does.

use super::context::Context;
use super::slab::{Slab, SlabKey};
use super::timers::Timer;
use crate::now::Mono;

/// The number of an operation. It is not used again for the next operation in the same place.
pub(crate) type OpId = u64;

/// The upper half of a number tells apart the operations of one place.
const GENERATION_SHIFT: u32 = 32;

#[derive(Debug)]
struct Running<T> {
    op: T,
    wake_at: Option<Mono>,
}

/// All operations of one kind on a thread.
#[derive(Debug)]
pub(crate) struct Ops<T> {
    running: Slab<Running<T>>,
    /// Makes the timer of an operation.
    timer: fn(OpId) -> Timer,
}

impl<T> Ops<T> {
    pub(crate) fn new(timer: fn(OpId) -> Timer) -> Self {
        Self { running: Slab::new(u32::MAX), timer }
    }

    /// How many are under way.
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    #[inline]
    pub(crate) fn insert(&mut self, op: T) -> OpId {
        let key = self.running.insert(Running { op, wake_at: None });
        u64::from(key.generation) << GENERATION_SHIFT | u64::from(key.index)
    }

    /// Ends an operation and its timer.
    #[inline]
    pub(crate) fn close(&mut self, id: OpId, ctx: &mut Context<'_>) -> Option<T> {
        let Running { op, wake_at } = self.running.remove(slab_key(id))?;
        if let Some(at) = wake_at {
            ctx.timers.cancel(at);
        }
        Some(op)
    }

    /// Like [`Ops::close`], for an operation that nobody needs any more: it is dropped in place.
    pub(crate) fn discard(&mut self, id: OpId, ctx: &mut Context<'_>) {
        self.clear_timer(id, ctx);
        self.running.discard(slab_key(id));
    }

    #[inline]
    pub(crate) fn get(&self, id: OpId) -> Option<&T> {
        self.running.get(slab_key(id)).map(|running| &running.op)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: OpId) -> Option<&mut T> {
        self.running.get_mut(slab_key(id)).map(|running| &mut running.op)
    }

    fn clear_timer(&mut self, id: OpId, ctx: &mut Context<'_>) {
        if let Some(at) = self.running.get_mut(slab_key(id)).and_then(|running| running.wake_at.take()) {
            ctx.timers.cancel(at);
        }
    }

    /// Wakes an operation at `at`, and at no time set before.
    pub(crate) fn set_timer(&mut self, at: Mono, id: OpId, ctx: &mut Context<'_>) {
        let Some(running) = self.running.get_mut(slab_key(id)) else { return };
        if let Some(at) = running.wake_at {
            ctx.timers.cancel(at);
        }
        running.wake_at = Some(ctx.timers.insert(at, (self.timer)(id)));
    }

    /// Whether an operation exists and has no timer.
    pub(crate) fn has_no_timer(&self, id: OpId) -> bool {
        self.running.get(slab_key(id)).is_some_and(|running| running.wake_at.is_none())
    }

    /// When an operation's timer goes off, if it has one.
    pub(crate) fn wake_at(&self, id: OpId) -> Option<Mono> {
        self.running.get(slab_key(id))?.wake_at
    }

    /// The timer of an operation has gone off.
    pub(crate) fn on_timer_fired(&mut self, id: OpId) {
        if let Some(running) = self.running.get_mut(slab_key(id)) {
            running.wake_at = None;
        }
    }
}

fn slab_key(id: OpId) -> SlabKey {
    SlabKey { index: id as u32, generation: (id >> GENERATION_SHIFT) as u32 }
}
