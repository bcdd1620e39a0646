//! Staggered connection attempts, as in RFC 8305.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::Duration;

/// How long an attempt may be pending before the next one starts.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Runs `attempts` until one succeeds, and drops the others. Each attempt starts when the previous
/// one has failed or has been pending for `ATTEMPT_DELAY`. If all attempts fail, returns their
/// errors in the order of their occurrence. Cancel safe.
pub async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: Vec<F>,
) -> Result<T, Vec<E>> {
    let (mut running, mut errors) = (Vec::<Pin<Box<F>>>::new(), Vec::new());
    let mut attempts = attempts.into_iter();

    loop {
        running.extend(attempts.next().map(Box::pin));
        if running.is_empty() {
            return Err(errors);
        }

        let has_more = attempts.len() > 0;
        let mut delay = pin!(async { tokio::time::sleep(ATTEMPT_DELAY).await });
        let outcome = poll_fn(|cx| {
            for index in 0..running.len() {
                if let Poll::Ready(outcome) = running[index].as_mut().poll(cx) {
                    running.remove(index);
                    return Poll::Ready(Some(outcome));
                }
            }
            match has_more && delay.as_mut().poll(cx).is_ready() {
                true => Poll::Ready(None),
                false => Poll::Pending,
            }
        });

        match outcome.await {
            Some(Ok(winner)) => return Ok(winner),
            Some(Err(error)) => errors.push(error),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns `outcome`, or hangs if there is none.
    async fn attempt(outcome: Option<Result<u8, u8>>) -> Result<u8, u8> {
        match outcome {
            Some(outcome) => outcome,
            None => std::future::pending().await,
        }
    }

    #[tokio::test]
    async fn later_attempt_overtakes_one_that_hangs() {
        let attempts = [None, Some(Err(1)), Some(Ok(2)), Some(Ok(3))];
        assert_eq!(first_success(attempts.map(attempt).into()).await, Ok(2));
    }

    #[tokio::test]
    async fn all_errors_are_returned() {
        let attempts = [Some(Err(1)), Some(Err(2))];
        let outcome = first_success(attempts.map(attempt).into()).await;
        assert_eq!(outcome, Err(vec![1, 2]));
    }
}
