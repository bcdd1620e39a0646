//! The state machine that decides which task or thread watches a client's socket.
//!
//! Each event returns the task to wake. The caller supplies the time and performs all I/O.
//!
//! **Invariant.** The session's task either watches the socket or runs its watchdog. It runs the
//! watchdog exactly in the [exclusive](ReadMode::is_exclusive) modes, so an event from another task
//! that enters or leaves those modes returns [`Wake::Session`].

use rm_core::time::Time;

use super::request_pattern::RequestPattern;

/// The readers of one connection. `R` identifies the runtime of the direct reader's task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SocketReaders<R> {
    /// Only the session's task watches the socket.
    Background,
    /// The session's task and the reader's task both watch the socket.
    Shared(R),
    /// Like `Shared`, until the reader's task next runs. That proves that its runtime is running.
    EnteringExclusive(R),
    /// Only the reader's task watches the socket.
    Exclusive(R),
    /// Only a thread that waits for an answer watches the socket.
    BlockedThread,
    /// That thread still waits, but the session's task watches the socket again.
    SharedWithBlockedThread,
    /// That thread has its answer and will probably return soon. Only the watchdog reads.
    BetweenBlockedReads,
}

/// The place where a request waits for its answer.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RequestOrigin<R> {
    Runtime(R),
    BlockedThread,
}

/// The task that must run after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Wake {
    Neither,
    Session,
    Reader,
}

/// The mode of one connection, and the recent requests that determine it.
#[derive(Clone, Debug)]
pub(crate) struct ReadMode<R> {
    mode: SocketReaders<R>,
    pub(crate) pattern: RequestPattern<RequestOrigin<R>>,
}

impl<R> Default for ReadMode<R> {
    fn default() -> Self {
        Self {
            mode: SocketReaders::Background,
            pattern: RequestPattern::default(),
        }
    }
}

impl<R: Copy + PartialEq> ReadMode<R> {
    /// Returns `true` if the session's task runs its watchdog instead of watching the socket.
    pub(crate) const fn is_exclusive(&self) -> bool {
        match self.mode {
            SocketReaders::Exclusive(_)
            | SocketReaders::BlockedThread
            | SocketReaders::BetweenBlockedReads => true,
            SocketReaders::Background
            | SocketReaders::Shared(_)
            | SocketReaders::EnteringExclusive(_)
            | SocketReaders::SharedWithBlockedThread => false,
        }
    }

    /// Returns `true` if only the reader's task on `runtime` watches the socket.
    pub(crate) fn is_exclusive_on(&self, runtime: R) -> bool {
        self.mode == SocketReaders::Exclusive(runtime)
    }

    /// Returns `true` if only a blocked thread watches the socket.
    pub(crate) const fn is_blocked_thread(&self) -> bool {
        matches!(self.mode, SocketReaders::BlockedThread)
    }

    /// Returns `true` if the reader's task should start on `runtime`, which made the last request.
    pub(crate) fn wants_task_on(&self, runtime: R) -> bool {
        let current = self.runtime();
        current != Some(runtime) && self.pattern.has_settled(current.is_some())
    }

    /// Handles a request from `runtime`, or from a thread that has no runtime and will not read.
    pub(crate) fn on_request(&mut self, runtime: Option<R>, now: Time) -> Wake {
        let origin = runtime.map(RequestOrigin::Runtime);
        self.pattern.on_request(origin, now);
        match runtime {
            Some(runtime) if self.runtime() == Some(runtime) => {
                if self.is_exclusive() || !self.pattern.is_frequent() {
                    return Wake::Neither;
                }
                self.mode = SocketReaders::EnteringExclusive(runtime);
                Wake::Reader
            }
            // This request must not depend on another runtime or thread.
            Some(_) | None => self.share(),
        }
    }

    /// Handles a request from a thread that offers to read the answer. Returns `None`, and ignores
    /// the request, if another reader exists.
    pub(crate) fn on_blocking_request(&mut self, now: Time) -> Option<Wake> {
        if !matches!(
            self.mode,
            SocketReaders::Background | SocketReaders::BetweenBlockedReads
        ) {
            return None;
        }
        let origin = Some(RequestOrigin::BlockedThread);
        self.pattern.on_request(origin, now);
        Some(self.enter(if self.pattern.is_frequent() {
            SocketReaders::BlockedThread
        } else {
            SocketReaders::Background
        }))
    }

    /// Handles the start of the reader's task on `runtime`, which replaces any earlier task.
    pub(crate) fn on_task_start(&mut self, runtime: R) -> Wake {
        self.enter(SocketReaders::Shared(runtime))
    }

    /// Handles a poll of the reader's task.
    pub(crate) fn on_reader_poll(&mut self) -> Wake {
        if let SocketReaders::EnteringExclusive(runtime) = self.mode {
            return self.enter(SocketReaders::Exclusive(runtime));
        }
        Wake::Neither
    }

    /// Handles a watchdog interval without input. The session's task calls this, so it is awake.
    pub(crate) fn on_watchdog(&mut self, now: Time) {
        if self.is_exclusive() && !self.pattern.is_taking_turns(now) {
            let _awake = self.share();
        }
    }

    /// Handles input that a blocked thread has left to the session's task.
    pub(crate) fn on_unhandled_input(&mut self) -> Wake {
        self.share()
    }

    /// Handles the end of a blocked thread's wait. The session's task continues as before.
    pub(crate) const fn on_blocked_read_end(&mut self) {
        self.mode = match self.mode {
            SocketReaders::BlockedThread => SocketReaders::BetweenBlockedReads,
            SocketReaders::SharedWithBlockedThread => SocketReaders::Background,
            SocketReaders::Background
            | SocketReaders::Shared(_)
            | SocketReaders::EnteringExclusive(_)
            | SocketReaders::Exclusive(_)
            | SocketReaders::BetweenBlockedReads => return,
        };
    }

    /// Handles the end of the connection or of the reader's task.
    pub(crate) fn on_stop(&mut self) -> Wake {
        self.pattern = RequestPattern::default();
        self.enter(SocketReaders::Background)
    }

    /// Returns the runtime of the reader's task, if there is a task.
    const fn runtime(&self) -> Option<R> {
        match self.mode {
            SocketReaders::Shared(runtime)
            | SocketReaders::EnteringExclusive(runtime)
            | SocketReaders::Exclusive(runtime) => Some(runtime),
            SocketReaders::Background
            | SocketReaders::BlockedThread
            | SocketReaders::SharedWithBlockedThread
            | SocketReaders::BetweenBlockedReads => None,
        }
    }

    /// Makes the session's task watch the socket, alongside any other reader.
    fn share(&mut self) -> Wake {
        self.enter(match self.mode {
            SocketReaders::Background | SocketReaders::BetweenBlockedReads => {
                SocketReaders::Background
            }
            SocketReaders::Shared(runtime)
            | SocketReaders::EnteringExclusive(runtime)
            | SocketReaders::Exclusive(runtime) => SocketReaders::Shared(runtime),
            SocketReaders::BlockedThread | SocketReaders::SharedWithBlockedThread => {
                SocketReaders::SharedWithBlockedThread
            }
        })
    }

    fn enter(&mut self, mode: SocketReaders<R>) -> Wake {
        let was_exclusive = self.is_exclusive();
        self.mode = mode;
        if was_exclusive == self.is_exclusive() {
            Wake::Neither
        } else {
            Wake::Session
        }
    }
}

#[cfg(all(test, not(any(rm_loom, rm_shuttle))))]
mod tests {
    use std::collections::HashSet;
    use std::mem::{Discriminant, discriminant};
    use std::time::Duration;

    use super::*;

    /// Length of the event sequences.
    const DEPTH: usize = 5;
    /// Number of requests that establish every pattern.
    const BURST: usize = 6;
    /// A pause that ends every pattern.
    const PAUSE: Duration = Duration::from_secs(1);

    #[derive(Clone, Copy, Debug)]
    enum Event {
        Request(Option<u8>),
        /// A run of requests that each promptly follow a return.
        Burst(u8),
        BlockingRequest,
        BlockingBurst,
        TaskStart(u8),
        ReaderPoll,
        Watchdog,
        UnhandledInput,
        BlockedReadEnd,
        Stop,
        Pause,
    }

    const EVENTS: [Event; 13] = [
        Event::Request(None),
        Event::Request(Some(1)),
        Event::Request(Some(2)),
        Event::Burst(1),
        Event::BlockingRequest,
        Event::BlockingBurst,
        Event::TaskStart(2),
        Event::ReaderPoll,
        Event::Watchdog,
        Event::UnhandledInput,
        Event::BlockedReadEnd,
        Event::Stop,
        Event::Pause,
    ];

    /// The state machine, and two tasks that notice a new mode only when they are woken.
    #[derive(Clone, Debug)]
    struct Model {
        mode: ReadMode<u8>,
        now: Time,
        /// Whether the session's task runs its watchdog. Otherwise it watches the socket.
        runs_watchdog: bool,
        is_reader_woken: bool,
    }

    impl Model {
        fn wake(&mut self, wake: Wake) {
            match wake {
                Wake::Neither => {}
                Wake::Session => self.runs_watchdog = self.mode.is_exclusive(),
                Wake::Reader => self.is_reader_woken = true,
            }
        }

        fn apply(&mut self, event: Event) {
            let mut wake = Wake::Neither;
            match event {
                Event::Request(runtime) => self.request(runtime),
                Event::Burst(runtime) => (0..BURST).for_each(|_| {
                    self.mode.pattern.on_return(self.now);
                    self.request(Some(runtime));
                }),
                Event::BlockingRequest => match self.mode.on_blocking_request(self.now) {
                    Some(woken) => wake = woken,
                    None => self.request(None),
                },
                Event::BlockingBurst => (0..BURST).for_each(|_| {
                    self.apply(Event::BlockedReadEnd);
                    self.apply(Event::BlockingRequest);
                }),
                Event::TaskStart(runtime) => wake = self.mode.on_task_start(runtime),
                Event::ReaderPoll => {
                    self.is_reader_woken = false;
                    wake = self.mode.on_reader_poll();
                }
                Event::Watchdog => {
                    self.mode.on_watchdog(self.now);
                    wake = Wake::Session;
                }
                Event::UnhandledInput => wake = self.mode.on_unhandled_input(),
                Event::BlockedReadEnd => self.mode.on_blocked_read_end(),
                Event::Stop => wake = self.mode.on_stop(),
                Event::Pause => self.now = self.now.after(PAUSE),
            }
            self.wake(wake);
        }

        fn request(&mut self, runtime: Option<u8>) {
            let wake = self.mode.on_request(runtime, self.now);
            self.wake(wake);
            if let Some(runtime) = runtime
                && self.mode.wants_task_on(runtime)
            {
                self.apply(Event::TaskStart(runtime));
            }
        }
    }

    /// Calls `check` after every sequence of up to [`DEPTH`] events.
    fn explore(mut check: impl FnMut(&Model, &[Event]) -> bool) {
        let start = Model {
            mode: ReadMode::default(),
            now: Time::ZERO,
            runs_watchdog: false,
            is_reader_woken: false,
        };
        let (mut open, mut path) = (vec![(start, 0, None)], Vec::new());
        while let Some((model, depth, event)) = open.pop() {
            if let Some(event) = event {
                path.truncate(depth - 1);
                path.push(event);
            }
            assert!(check(&model, &path), "{path:?} leads to {model:?}");
            if depth < DEPTH {
                open.extend(EVENTS.map(|event| {
                    let mut next = model.clone();
                    next.apply(event);
                    (next, depth + 1, Some(event))
                }));
            }
        }
    }

    #[test]
    fn session_watches_the_socket_or_runs_its_watchdog_as_the_mode_requires() {
        let mut modes = HashSet::<Discriminant<_>>::new();
        explore(|model, _| {
            modes.insert(discriminant(&model.mode.mode));
            model.runs_watchdog == model.mode.is_exclusive()
        });
        assert_eq!(modes.len(), 7, "the sequences must reach every mode");
    }

    #[test]
    fn watchdog_returns_the_socket_to_the_session_after_a_pause() {
        explore(|model, path| {
            !(matches!(path, [.., Event::Pause, Event::Watchdog]) && model.runs_watchdog)
        });
    }

    #[test]
    fn request_never_depends_on_another_runtime_or_thread() {
        explore(|model, path| match path {
            [.., Event::Request(runtime)] | [.., Event::Request(runtime), Event::ReaderPoll] => {
                !model.runs_watchdog || runtime.is_some_and(|it| model.mode.is_exclusive_on(it))
            }
            _ => true,
        });
    }

    #[test]
    fn reader_is_woken_to_enter_exclusive_mode() {
        explore(|model, _| {
            model.is_reader_woken || !matches!(model.mode.mode, SocketReaders::EnteringExclusive(_))
        });
    }
}
