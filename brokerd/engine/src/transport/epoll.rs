//! The epoll instance of a worker's thread. A socket either has a number, which identifies it to the worker, or a
//! waiting task. Never reads or writes.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::os::fd::RawFd;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Registry, Token};
use parking_lot::Mutex;
use slab::Slab;

/// Events per poll. The worker handles them before it polls again.
const MAX_EVENTS: usize = 256;
/// Marks the tokens of sockets with waiting tasks.
const TASK_BIT: usize = 1 << 31;
/// The token of the waker. No socket uses it.
const WAKER_TOKEN: Token = Token(u32::MAX as usize);

thread_local! {
    /// This thread's sockets with waiting tasks.
    static TASKS: RefCell<Option<Tasks>> = const { RefCell::new(None) };
}

struct Tasks {
    registry: Registry,
    waiting: Slab<Arc<Mutex<State>>>,
}

/// The waiting tasks of a worker that shares its thread with others, as in the simulator.
pub(crate) struct SimulatedThread(Option<Tasks>);

impl SimulatedThread {
    /// Takes over from the latest [`Sockets::new`].
    pub(crate) fn take() -> Self {
        Self(TASKS.take())
    }

    /// Gives the thread to this worker for the duration of `work`.
    pub(crate) fn enter<T>(&mut self, work: impl FnOnce() -> T) -> T {
        TASKS.set(self.0.take());
        let result = work();
        self.0 = TASKS.take();
        result
    }
}

pub struct Sockets {
    epoll: mio::Poll,
    events: Events,
}

#[derive(Clone, Copy, Debug)]
pub struct Ready {
    pub is_readable: bool,
    pub is_writable: bool,
    pub has_ended: bool,
}

impl From<&Event> for Ready {
    fn from(event: &Event) -> Self {
        let has_ended = event.is_read_closed() || event.is_error();
        Self { is_readable: event.is_readable() || has_ended, is_writable: event.is_writable() || has_ended, has_ended }
    }
}

impl Sockets {
    pub fn new() -> io::Result<Self> {
        let epoll = mio::Poll::new()?;
        let registry = epoll.registry().try_clone()?;
        TASKS.set(Some(Tasks { registry, waiting: Slab::new() }));
        Ok(Self { epoll, events: Events::with_capacity(MAX_EVENTS) })
    }

    pub fn registry(&self) -> io::Result<Registry> {
        self.epoll.registry().try_clone()
    }

    pub fn waker(&self) -> io::Result<mio::Waker> {
        mio::Waker::new(self.epoll.registry(), WAKER_TOKEN)
    }

    /// Waits until a socket is ready or `patience` has passed, then wakes the tasks of ready sockets.
    pub fn wait(&mut self, patience: Duration) {
        if let Err(error) = self.epoll.poll(&mut self.events, Some(patience)) {
            self.events.clear();
            assert!(error.kind() == ErrorKind::Interrupted, "a thread that hears of no socket: {error}");
        }
        for event in &self.events {
            if let Some(place) = task_slot(event.token()) {
                wake(place, event.into());
            }
        }
    }

    /// Whether the last [`Self::wait`] found a ready socket.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// The ready sockets with a number, from the last [`Self::wait`].
    pub fn ready(&self) -> impl Iterator<Item = (u32, Ready)> {
        let named = self.events.iter().filter(|event| event.token().0 & TASK_BIT == 0);
        named.filter_map(|event| Some((u32::try_from(event.token().0).ok()?, event.into())))
    }
}

/// Assigns a number to a socket, by which epoll reports it to the worker. `is_known` means that the socket is already
/// registered.
pub(super) fn register_with_token(registry: &Registry, socket: RawFd, number: u32, is_known: bool) -> io::Result<()> {
    register(registry, socket, Token(number as usize), Interest::READABLE, is_known)
}

fn register(registry: &Registry, socket: RawFd, token: Token, interest: Interest, is_known: bool) -> io::Result<()> {
    let source = &mut SourceFd(&socket);
    if is_known { registry.reregister(source, token, interest) } else { registry.register(source, token, interest) }
}

/// Also reports the socket when the kernel can take more data.
pub(super) fn watch_writable(registry: &Registry, socket: RawFd, number: u32) -> io::Result<()> {
    registry.reregister(&mut SourceFd(&socket), Token(number as usize), Interest::READABLE | Interest::WRITABLE)
}

/// Readiness of a socket for tasks of one thread. The socket is registered only when a task has to wait. Often the
/// first data arrives together with the connection.
#[derive(Debug)]
pub(crate) struct Readiness(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    slot: Option<usize>,
    is_readable: bool,
    is_writable: bool,
    has_ended: bool,
    task: Option<Waker>,
}

fn task_slot(Token(number): Token) -> Option<usize> {
    (number & TASK_BIT != 0 && number != WAKER_TOKEN.0).then_some(number & !TASK_BIT)
}

fn wake(place: usize, ready: Ready) {
    let waiting = TASKS.with_borrow(|tasks| tasks.as_ref()?.waiting.get(place).cloned());
    let Some(waiting) = waiting else { return };
    let mut state = waiting.lock();
    state.is_readable |= ready.is_readable;
    state.is_writable |= ready.is_writable;
    state.has_ended |= ready.has_ended;
    let task = state.task.take();
    drop(state);
    task.into_iter().for_each(Waker::wake);
}

fn with_tasks<T>(act: impl FnOnce(&mut Tasks) -> io::Result<T>) -> io::Result<T> {
    let none = || io::Error::other("this thread has no sockets");
    let found = TASKS.try_with(|tasks| tasks.borrow_mut().as_mut().map(act));
    found.ok().flatten().unwrap_or_else(|| Err(none())) // fails if the thread is ending
}

impl Readiness {
    /// For an unregistered socket. It counts as ready until a read or write shows otherwise.
    pub(crate) fn new() -> Self {
        let state = State { slot: None, is_readable: true, is_writable: true, has_ended: false, task: None };
        Self(Arc::new(Mutex::new(state)))
    }

    /// For a socket that the thread has registered by number.
    pub(super) fn from_worker_token(socket: RawFd) -> io::Result<Self> {
        let waits = Self::new();
        waits.register_task(socket, Interest::READABLE, true)?;
        Ok(waits)
    }

    pub(super) fn is_registered(&self) -> bool {
        self.0.lock().slot.is_some()
    }

    /// Registers the socket for a task. `is_known` means that the epoll instance already has the socket.
    fn register_task(&self, socket: RawFd, interest: Interest, is_known: bool) -> io::Result<()> {
        let slot = self.0.lock().slot;
        let new = with_tasks(|tasks| {
            let at = slot.unwrap_or_else(|| tasks.waiting.insert(self.0.clone()));
            let told = register(&tasks.registry, socket, Token(TASK_BIT | at), interest, is_known);
            if told.is_err() && slot.is_none() {
                tasks.waiting.remove(at);
            }
            told.map(|()| at)
        })?;
        self.0.lock().slot = Some(new);
        Ok(())
    }

    pub(super) fn deregister(self, socket: RawFd) -> io::Result<()> {
        if self.is_registered() {
            return with_tasks(|tasks| tasks.registry.deregister(&mut SourceFd(&socket)));
        }
        Ok(())
    }

    /// Records that all data was read. Epoll reports new data, but not the end of the stream again.
    pub(super) fn mark_drained(&self) {
        let mut state = self.0.lock();
        state.is_readable = state.has_ended;
    }

    /// Records that a read would block. An earlier end of stream then belonged to the previous socket in this slot.
    pub(crate) fn clear_readable(&self) {
        let mut state = self.0.lock();
        (state.is_readable, state.has_ended) = (false, false);
    }

    pub(super) fn clear_writable(&self) {
        self.0.lock().is_writable = false;
    }

    pub(crate) fn poll_readable(&self, socket: RawFd, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.is_readable {
            return Poll::Ready(Ok(()));
        }
        state.task = Some(cx.waker().clone());
        let is_known = state.slot.is_some();
        drop(state);
        if is_known {
            return Poll::Pending;
        }
        self.register_task(socket, Interest::READABLE, false)
            .map_or_else(|error| Poll::Ready(Err(error)), |()| Poll::Pending)
    }

    pub(super) fn poll_writable(&self, socket: RawFd, cx: &Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.0.lock();
        if state.is_writable {
            return Poll::Ready(Ok(()));
        }
        state.task = Some(cx.waker().clone());
        let is_known = state.slot.is_some();
        drop(state);
        let both = Interest::READABLE | Interest::WRITABLE;
        self.register_task(socket, both, is_known).map_or_else(|error| Poll::Ready(Err(error)), |()| Poll::Pending)
    }
}

impl Drop for Readiness {
    fn drop(&mut self) {
        let Some(place) = self.0.lock().slot else { return };
        let is_its = |waiting: &Arc<Mutex<State>>| Arc::ptr_eq(waiting, &self.0);
        let _ = with_tasks(|tasks| {
            Ok(if tasks.waiting.get(place).is_some_and(is_its) { tasks.waiting.try_remove(place) } else { None })
        }); // fails harmlessly if the thread is ending
    }
}

/// Runs a test without a worker, and polls the sockets of its tasks.
#[cfg(test)]
pub(crate) async fn with_epoll<T>(test: impl Future<Output = T>) -> T {
    let mut sockets = Sockets::new().unwrap_or_else(|error| panic!("{error}"));
    let tell = async {
        loop {
            sockets.wait(Duration::ZERO);
            assert_eq!(sockets.ready().count(), 0, "tasks have all sockets");
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        done = test => done,
        () = tell => unreachable!("it goes on for ever"),
    }
}
