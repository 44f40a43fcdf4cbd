//! A reactor's tasks, each with a number of its own, and when they are due.
//!
//! Must not know what they do.

use std::collections::BTreeSet;
use std::rc::Rc;

use memring_engine::now::Mono;

use super::{LocalWaker, Task};

/// No deadline.
const NEVER: Mono = Mono(u64::MAX);

/// See the top of the file.
pub(super) struct Tasks {
    slots: Vec<TaskSlot>,
    free: Vec<usize>,
    deadlines: BTreeSet<(Mono, usize)>,
    /// The first of those.
    next_deadline: Mono,
}

struct TaskSlot {
    waker: Rc<LocalWaker>,
    /// `None` while it runs.
    task: Option<Box<dyn Task>>,
    /// When it runs whatever happens. It may have moved its deadline back since: then it runs in vain, once. So a deadline that
    /// moves with every request costs nothing.
    deadline: Mono,
}

impl Default for Tasks {
    fn default() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), deadlines: BTreeSet::new(), next_deadline: NEVER }
    }
}

impl Tasks {
    /// Takes a number for a task that is about to come.
    pub(super) fn reserve(&mut self, waker: impl FnOnce(usize) -> LocalWaker) -> Rc<LocalWaker> {
        let index = self.free.pop().unwrap_or(self.slots.len());
        let waker = Rc::new(waker(index));
        let slot = TaskSlot { waker: Rc::clone(&waker), task: None, deadline: NEVER };
        if index == self.slots.len() {
            self.slots.push(slot);
        } else {
            self.slots[index] = slot;
        }
        waker
    }

    /// The task of this number has come.
    pub(super) fn fill(&mut self, index: usize, task: Box<dyn Task>) {
        self.slots[index].task = Some(task);
    }

    /// Takes a task out to run it. `None` if it runs, or is over: a wake-up may come late.
    #[inline(always)]
    pub(super) fn take(&mut self, index: usize) -> Option<Box<dyn Task>> {
        self.slots.get_mut(index)?.task.take()
    }

    /// It has run, and must do so again at this time at the latest.
    #[inline(always)]
    pub(super) fn put_back(&mut self, index: usize, task: Box<dyn Task>, deadline: Option<Mono>) -> &Rc<LocalWaker> {
        let slot = &mut self.slots[index];
        slot.task = Some(task);
        if let Some(deadline) = deadline
            && deadline < slot.deadline
        {
            if slot.deadline != NEVER {
                self.deadlines.remove(&(slot.deadline, index));
            }
            slot.deadline = deadline;
            self.deadlines.insert((deadline, index));
            self.next_deadline = self.first_deadline();
        }
        &self.slots[index].waker
    }

    /// It is over.
    pub(super) fn free(&mut self, index: usize) {
        let deadline = std::mem::replace(&mut self.slots[index].deadline, NEVER);
        if deadline != NEVER {
            self.deadlines.remove(&(deadline, index));
            self.next_deadline = self.first_deadline();
        }
        self.free.push(index);
    }

    /// When the first of them is due.
    pub(super) fn next_deadline(&self) -> Mono {
        self.next_deadline
    }

    /// Takes the first deadline away, and says whose it was.
    pub(super) fn take_due(&mut self) -> Option<usize> {
        let (_, index) = self.deadlines.pop_first()?;
        self.slots[index].deadline = NEVER;
        self.next_deadline = self.first_deadline();
        Some(index)
    }

    fn first_deadline(&self) -> Mono {
        self.deadlines.first().map_or(NEVER, |(deadline, _)| *deadline)
    }
}
