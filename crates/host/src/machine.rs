//! Faults of a simulated machine: clock skew, process pauses and disk latency.
//!
//! A machine is identified by the runtime that its process runs on. A pause stops only the tasks spawned through
//! [`crate::task`]. Tasks that libraries spawn keep running, so the caller must also partition a paused machine.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tokio::runtime::{Handle, Id};

thread_local! {
    static MACHINES: RefCell<HashMap<Id, Machine>> = RefCell::default();
    /// Whether any machine has had a fault. Most runs have none and can skip the lookup of the current machine.
    static HAS_ANY_FAULT: Cell<bool> = const { Cell::new(false) };
    static DATA_THREADS: Cell<usize> = const { Cell::new(1) };
}

/// The simulator's handle on a machine.
#[derive(Clone, Default)]
pub struct Machine {
    state: Rc<State>,
}

#[derive(Default)]
struct State {
    clock_offset_ms: Cell<i64>,
    disk_delay_ms: Cell<u64>,
    is_paused: Cell<bool>,
    /// The tasks that were polled during the pause.
    wakers: RefCell<Vec<Waker>>,
}

impl Machine {
    /// Assigns the current runtime to this machine.
    pub fn boot(&self) {
        MACHINES.with_borrow_mut(|machines| {
            machines.retain(|_, machine| !Rc::ptr_eq(&machine.state, &self.state));
            machines.insert(Handle::current().id(), self.clone());
        });
    }

    /// Forgets all machines of this thread.
    pub fn forget_all() {
        MACHINES.with_borrow_mut(HashMap::clear);
        HAS_ANY_FAULT.set(false);
        DATA_THREADS.set(1);
    }

    /// Sets the number of data threads of every machine. Each gets its own shards and tasks, on the machine's one runtime.
    pub fn set_data_threads(count: usize) {
        DATA_THREADS.set(count);
    }

    /// Skews the machine's wall clock.
    pub fn set_clock_offset_ms(&self, offset_ms: i64) {
        HAS_ANY_FAULT.set(true);
        self.state.clock_offset_ms.set(offset_ms);
    }

    /// Adds between half and all of `delay_ms` as latency to blocking work.
    pub fn set_disk_delay_ms(&self, delay_ms: u64) {
        HAS_ANY_FAULT.set(true);
        self.state.disk_delay_ms.set(delay_ms);
    }

    /// Pauses the process, as SIGSTOP does. Time keeps advancing.
    pub fn pause(&self) {
        HAS_ANY_FAULT.set(true);
        self.state.is_paused.set(true);
    }

    /// Whether the process is paused or its disk is slow.
    #[must_use]
    pub fn is_stalled(&self) -> bool {
        self.state.is_paused.get() || self.state.disk_delay_ms.get() > 0
    }

    /// Resumes the process.
    pub fn resume(&self) {
        self.state.is_paused.set(false);
        self.state.wakers.take().into_iter().for_each(Waker::wake);
    }
}

fn current<R>(read: impl FnOnce(&State) -> R) -> Option<R> {
    if !HAS_ANY_FAULT.get() {
        return None;
    }
    let id = Handle::try_current().ok()?.id();
    MACHINES.with_borrow(|machines| machines.get(&id).map(|machine| read(&machine.state)))
}

pub(crate) fn clock_offset_ms() -> i64 {
    current(|machine| machine.clock_offset_ms.get()).unwrap_or(0)
}

pub(crate) fn data_threads() -> usize {
    DATA_THREADS.get()
}

pub(crate) fn disk_delay_ms() -> u64 {
    current(|machine| machine.disk_delay_ms.get()).unwrap_or(0)
}

/// A task that is not polled while its machine is paused.
pub struct Pausable<F> {
    task: Pin<Box<F>>,
}

impl<F> Pausable<F> {
    pub fn new(task: F) -> Self {
        Self { task: Box::pin(task) }
    }
}

impl<F: Future> Future for Pausable<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let is_paused = current(|machine| {
            if machine.is_paused.get() {
                machine.wakers.borrow_mut().push(context.waker().clone());
            }
            machine.is_paused.get()
        });
        if is_paused == Some(true) { Poll::Pending } else { self.task.as_mut().poll(context) }
    }
}
