//! Tables of operations that last longer than one step. Each operation has an id and at most one timer.

use memring_cluster::now::Mono;

use super::context::Context;
use super::slab::{Slab, SlabKey};
use super::timers::Timer;

/// The id of an operation. The next operation with the same slab index gets another id.
pub(crate) type OpId = u64;

/// The upper half of an id is the slab generation.
const GENERATION_SHIFT: u32 = 32;

#[derive(Debug)]
struct Running<T> {
    op: T,
    /// The time of its timer. Entries of the wheel with another time are cancelled.
    wake_at: Option<Mono>,
}

/// All operations of one kind on a thread.
#[derive(Debug)]
pub(crate) struct Ops<T> {
    running: Slab<Running<T>>,
    /// Names an operation of this kind as the owner of a timer.
    timer: fn(OpId) -> Timer,
}

impl<T> Ops<T> {
    pub(crate) fn new(timer: fn(OpId) -> Timer) -> Self {
        Self { running: Slab::new(u32::MAX), timer }
    }

    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    #[inline]
    pub(crate) fn insert(&mut self, op: T) -> OpId {
        op_id(self.running.insert(Running { op, wake_at: None }))
    }

    /// Ends an operation and its timer.
    #[inline(always)] // A call would copy the operation once more.
    pub(crate) fn close(&mut self, id: OpId, ctx: &mut Context<'_>) -> Option<T> {
        let Running { op, wake_at } = self.running.remove(slab_key(id))?;
        if let Some(at) = wake_at {
            ctx.timers.cancel(at);
        }
        Some(op)
    }

    /// Like [`Ops::close`], but drops the operation without moving it.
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
        let Some(running) = self.running.get_mut(slab_key(id)) else { return };
        if let Some(at) = running.wake_at.take() {
            ctx.timers.cancel(at);
        }
    }

    /// Sets an operation's timer to `at`, replacing any earlier timer.
    pub(crate) fn set_timer(&mut self, at: Mono, id: OpId, ctx: &mut Context<'_>) {
        let Some(running) = self.running.get_mut(slab_key(id)) else { return };
        if let Some(previous) = running.wake_at {
            ctx.timers.cancel(previous);
        }

        let timer = (self.timer)(id);
        running.wake_at = Some(ctx.timers.insert(at, timer));
    }

    /// Whether the operation is still running, and has no timer.
    pub(crate) fn has_no_timer(&self, id: OpId) -> bool {
        self.running.get(slab_key(id)).is_some_and(|running| running.wake_at.is_none())
    }

    pub(crate) fn wake_at(&self, id: OpId) -> Option<Mono> {
        self.running.get(slab_key(id))?.wake_at
    }

    /// Returns the time of an operation's timer, which the caller clears when that fires.
    pub(crate) fn wake_time(&mut self, id: OpId) -> Option<&mut Option<Mono>> {
        self.running.get_mut(slab_key(id)).map(|running| &mut running.wake_at)
    }
}

#[inline]
fn op_id(key: SlabKey) -> OpId {
    u64::from(key.generation) << GENERATION_SHIFT | u64::from(key.index)
}

fn slab_key(id: OpId) -> SlabKey {
    SlabKey { index: id as u32, generation: (id >> GENERATION_SHIFT) as u32 }
}
