//! The operations on counters that C programs request with `dlm_ls_counter`.

use std::time::Duration;

use rm_core::runtime::AcquireError;
use rm_dlm::CounterError;
use rm_dlm::counter::Width;
use rm_dlm::manager::Lockspace;
use rm_dlm::packet::{Answer, COUNTER_IS_STALE, COUNTER_OUT_OF_RANGE, Code, Count, Name};

/// Maximum number of concurrent counter operations on one handle.
pub(super) const OPERATIONS_MAX: usize = 256;
/// How long an operation waits for the server and for other users of the counter.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Performs an operation and returns the answer for the program.
pub(super) async fn count(space: &Lockspace, call: &Count) -> Answer {
    let answer = |code: Code, result| Answer {
        code: code as u32,
        result,
        name: Name::default(),
    };
    let Some(width) = Width::from_bits(call.bits) else {
        return answer(Code::Invalid, 0);
    };
    let counter = space
        .counter(call.name.as_slice())
        .width(width)
        .timeout(TIMEOUT);
    // The numbers are those of the `DLM_COUNTER_` constants in `libdlm.h`.
    let outcome = match call.operation {
        0 => counter.current().await,
        1 => counter.add(call.operand).await,
        2 => counter.sub(call.operand).await,
        3 => counter.set(call.operand).await.map(|()| call.operand),
        4 => counter.at_least(call.operand).await,
        5 => counter.delete().await.map(|()| 0),
        _ => return answer(Code::Invalid, 0),
    };
    match outcome {
        Ok(value) => Answer {
            name: Name::new(&value.to_ne_bytes()).unwrap_or_default(),
            ..answer(Code::Done, 0)
        },
        Err(CounterError::Doubtful { .. }) => answer(Code::Invalid, COUNTER_IS_STALE),
        Err(CounterError::TooLarge { .. } | CounterError::Underflow { .. }) => {
            answer(Code::Invalid, COUNTER_OUT_OF_RANGE)
        }
        Err(CounterError::Acquire(AcquireError::Timeout { .. })) => answer(Code::TimedOut, 0),
        Err(CounterError::Acquire(AcquireError::Unavailable))
            if counter.resource().is_some_and(|it| it.is_delayed()) =>
        {
            answer(Code::TimedOut, 0)
        }
        Err(CounterError::Acquire(AcquireError::NotAllowed { .. })) => answer(Code::NotAllowed, 0),
        Err(CounterError::Acquire(AcquireError::Refused)) => answer(Code::TooMany, 0),
        Err(CounterError::Acquire(_)) => answer(Code::NotConnected, 0),
        Err(_) => answer(Code::Invalid, 0),
    }
}
