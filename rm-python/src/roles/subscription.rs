//! The stream of a member's shards or of a watch's states, which any thread can read or end.
//!
//! The subscription owns the stream, and a reader only polls it. The end thus takes effect
//! immediately, even if a reader's event loop has stopped. A canceled read takes no item.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

use futures_util::future::{Either, select};
use futures_util::stream::{BoxStream, StreamExt as _};
use pyo3::prelude::*;
use rm_process::{ProcessLocal, Unpoisoned as _};
use tokio::sync::watch;

static ALL: ProcessLocal<Mutex<Vec<Weak<dyn End>>>> = ProcessLocal::new(Mutex::default);

trait End: Send + Sync {
    fn end(&self);
}

/// Ends all memberships and watches of this process, which is exiting.
pub(crate) fn end_all() {
    let all = std::mem::take(&mut *ALL.lock().unpoisoned());
    for subscription in all.iter().filter_map(Weak::upgrade) {
        subscription.end();
    }
}

pub(super) struct Subscription<T> {
    /// The stream, until it ends.
    stream: Mutex<Option<BoxStream<'static, PyResult<T>>>>,
    has_ended: watch::Sender<bool>,
    /// The right to poll the stream, which remembers only one waker.
    turn: tokio::sync::Semaphore,
}

impl<T: 'static> Subscription<T> {
    pub(super) fn new(stream: BoxStream<'static, PyResult<T>>) -> Arc<Self> {
        let subscription = Arc::new(Self {
            stream: Mutex::new(Some(stream)),
            has_ended: watch::Sender::default(),
            turn: tokio::sync::Semaphore::new(1),
        });

        let mut all = ALL.lock().unpoisoned();
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::<Self>::downgrade(&subscription));
        subscription
    }

    /// Waits for the next item. Returns `None` after the last item or an error.
    pub(super) async fn next(&self) -> PyResult<Option<T>> {
        let read = async {
            let _turn = self.turn.acquire().await;
            poll_fn(|cx| match &mut *self.stream.lock().unpoisoned() {
                Some(stream) => stream.poll_next_unpin(cx),
                None => Poll::Ready(None),
            })
            .await
        };
        let mut has_ended = self.has_ended.subscribe();
        let ended = async { drop(has_ended.wait_for(|has_ended| *has_ended).await) };

        let item = match select(pin!(ended), pin!(read)).await {
            Either::Left(_) => None,
            Either::Right((item, _)) => item,
        };
        if !matches!(item, Some(Ok(_))) {
            self.close();
        }
        item.transpose()
    }

    /// Drops the stream, and ends the reads.
    pub(super) fn close(&self) {
        let stream = self.stream.lock().unpoisoned().take();
        drop(stream);
        self.has_ended.send_replace(true);
    }
}

impl<T: 'static> End for Subscription<T> {
    fn end(&self) {
        self.close();
    }
}
