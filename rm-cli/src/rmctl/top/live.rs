//! The interactive mode of `rmctl top`. The terminal is restored on exit, including after an error,
//! a signal or a panic.
//!
//! One task queries the servers, a thread reads keys, and the main task draws the screen. The main
//! task never waits for a server, so the user can quit even if a server hangs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyEvent, KeyEventKind};
use rm_core::id::ResourceKey;
use rm_node::internal::task;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use super::sample::{Sampler, TopLine};
use super::screen::{KeyAction, Screen};
use crate::args::Sort;
use crate::io::exit::{Exit, Failure};
use crate::io::output::escape_text;
use crate::io::signals::{ENDING, Signals};
use crate::report::why::explanation::Explanation;
use crate::report::why::layout;
use crate::report::why::subject::Subject;
use crate::report::why::survey::Survey;

/// How often the keyboard thread checks whether it should exit.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Capacity of the channels for keys, commands and updates.
const QUEUE_MAX: usize = 64;

/// A command from the main task to the sampler task.
enum SamplerCommand {
    Choose(Sort, String),
    Why(String),
}

/// An update from the sampler task.
enum SamplerUpdate {
    Sample(Result<TopLine, Failure>),
    Why(String),
}

/// A guard that restores the terminal when dropped.
struct TerminalGuard(DefaultTerminal);

impl TerminalGuard {
    /// Sets up the terminal, and installs a panic hook that restores it.
    fn set() -> Result<Self, Failure> {
        let terminal = ratatui::try_init();
        terminal
            .map(Self)
            .map_err(|error| Failure::system("cannot use the terminal", &error))
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

pub(super) async fn run(sampler: Sampler, duration: Duration) -> Result<Exit, Failure> {
    let mut signals = Signals::listen(&ENDING)?;
    let filter = String::from_utf8_lossy(&sampler.prefix).into_owned();
    let mut screen = Screen::new(sampler.sort, &filter);
    let (orders, ordered) = mpsc::channel(QUEUE_MAX);
    let (tell, mut news) = mpsc::channel(QUEUE_MAX);
    let asking = task::spawn(ask(sampler, duration, ordered, tell));
    let mut stage = TerminalGuard::set()?;
    let mut keys = Keyboard::listen();
    let done = loop {
        let drawn = stage.0.draw(|frame| screen.draw(frame));
        if let Err(error) = drawn {
            break Err(Failure::system("cannot draw on the terminal", &error));
        }
        let act = tokio::select! {
            key = keys.next() => match key {
                Ok(Some(key)) => screen.on_key(key),
                Ok(None) => KeyAction::Nothing,
                Err(error) => break Err(Failure::system("cannot read the terminal", &error)),
            },
            told = news.recv() => {
                match told {
                    Some(SamplerUpdate::Sample(Ok(line))) => screen.show(line),
                    Some(SamplerUpdate::Sample(Err(failure))) => screen.trouble(&failure.error),
                    Some(SamplerUpdate::Why(text)) => screen.explain(text),
                    None => break Err(Failure::new(Exit::SYSTEM, "the sampler task has exited")),
                }
                KeyAction::Nothing
            }
            signal = signals.next() => break Ok(Exit::signaled(signal.as_raw())),
        };
        // If the command queue is full, the key press is dropped.
        let _ = match act {
            KeyAction::Nothing => Ok(()),
            KeyAction::Quit => break Ok(Exit::OK),
            KeyAction::Choose => {
                orders.try_send(SamplerCommand::Choose(screen.sort, screen.filter.clone()))
            }
            KeyAction::Why(name) => orders.try_send(SamplerCommand::Why(name)),
        };
    };
    asking.abort();
    done
}

/// Runs the sampler task, which queries the servers periodically and on command.
async fn ask(
    mut sampler: Sampler,
    duration: Duration,
    mut orders: mpsc::Receiver<SamplerCommand>,
    news: mpsc::Sender<SamplerUpdate>,
) {
    let mut ticks = interval(duration);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let told = tokio::select! {
            _ = ticks.tick() => SamplerUpdate::Sample(sampler.sample().await),
            order = orders.recv() => match order {
                Some(SamplerCommand::Choose(sort, filter)) => {
                    sampler.sort = sort;
                    sampler.prefix = filter.into_bytes();
                    continue;
                }
                Some(SamplerCommand::Why(name)) => {
                    let text = explain(&mut sampler, &name).await;
                    SamplerUpdate::Why(text.unwrap_or_else(|failure| escape_text(&failure.error)))
                }
                None => return,
            },
        };
        if news.send(told).await.is_err() {
            return;
        }
    }
}

/// Explains the lock whose name is `name` in hexadecimal, as `rmctl why` does.
async fn explain(sampler: &mut Sampler, name: &str) -> Result<String, Failure> {
    let bytes = hex::decode(name).ok();
    let key = bytes.and_then(|bytes| ResourceKey::new(&bytes).ok());
    let error = "the server returned an invalid resource name";
    let key = key.ok_or_else(|| Failure::new(Exit::PROTOCOL, error))?;

    let servers = sampler.connections.servers().await?;
    let survey = Survey::of(servers, &Subject::named(&key, None)).await?;
    let explanations = Explanation::of_each(servers, survey).await?;
    Ok(layout::describe_unstyled(&explanations))
}

/// Key events from a reader thread, which exits when this value is dropped.
struct Keyboard {
    events: mpsc::Receiver<io::Result<Event>>,
    is_over: Arc<AtomicBool>,
}

impl Keyboard {
    fn listen() -> Self {
        let (tell, events) = mpsc::channel(QUEUE_MAX);
        let is_over = Arc::new(AtomicBool::new(false));
        let ends = Arc::clone(&is_over);
        std::thread::spawn(move || {
            // Relaxed is enough, because the flag guards no data and a slightly late exit is
            // harmless.
            while !ends.load(Ordering::Relaxed) {
                let event = match event::poll(KEY_POLL_INTERVAL) {
                    Ok(false) => continue,
                    Ok(true) => event::read(),
                    Err(error) => Err(error),
                };
                let is_error = event.is_err();
                if tell.blocking_send(event).is_err() || is_error {
                    return;
                }
            }
        });
        Self { events, is_over }
    }

    /// Returns the next key press, or `None` for another event such as a resize. This method is
    /// cancel safe.
    async fn next(&mut self) -> io::Result<Option<KeyEvent>> {
        match self.events.recv().await {
            Some(Ok(Event::Key(key))) if key.kind == KeyEventKind::Press => Ok(Some(key)),
            Some(Ok(_)) => Ok(None),
            Some(Err(error)) => Err(error),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        // Relaxed is enough, because the flag guards no data.
        self.is_over.store(true, Ordering::Relaxed);
    }
}
