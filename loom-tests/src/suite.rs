//! Test suites. Each scenario becomes one test, which runs on all cases that apply to the lock
//! type.
//!
//! The [`models!`](crate::models) macro generates tests that call the functions in this module.
//! Each function runs one model and takes the name of the calling test.

use crate::check::Bound::{Full, Given};
use crate::check::check_each;
use crate::lock::{Converts, ModelLock, ModelPair, ShutsDown};
use crate::matrix;
use crate::scenarios::{conversion, lock, pair, shut_down};

/// Generates a test module for a type. Each test runs one model on all of its cases.
///
/// For a [`Subject`](crate::subject::Subject), generate all the suites:
///
/// ```text
/// rm_loom::models! { mod train for resource Train }
/// ```
///
/// For a type from [`lock_type!`](rm_core::lock_type), generate all two-thread models. Most of
/// its conversion models have a preemption bound, because a table can have many cases:
///
/// ```text
/// rm_loom::models! { mod journal for table Journal }
/// ```
///
/// For a custom lock, list the features that it supports:
///
/// ```text
/// rm_loom::models! { mod handle for lock MyLock, converts MyLock, shuts_down MyLock, pair MyPair }
/// ```
///
/// Add `three_threads MyLock` to include the three-thread models, which cost about a hundred times
/// as much. For a table, they need a second call:
///
/// ```text
/// use rm_loom::{local::Local, subject::AllModes};
///
/// rm_loom::models! { mod journal_crowded for three_threads Local<AllModes<Journal>> }
/// ```
///
/// The macro exists only under `cfg(any(rm_loom, rm_shuttle))`, so put that condition on the call or
/// on its whole file. The [front page](crate) shows how to run the tests.
///
/// # Models
///
/// The cases are combinations of modes from [`matrix`]. A model reports that it has
/// no cases if no combination applies, as `late_comer_waits` does for a single exclusive mode.
///
/// | Model | Checks that | Cases |
/// |---|---|---|
/// | `exclusion_of_two` | Conflicting holders are never in the critical section together, and the later one sees the earlier one's writes. | Each pair |
/// | `exclusion_of_three`, `.._alike` | The same holds with three threads. | The weakest and strongest modes; three mutually exclusive requests |
/// | `hand_over`, `hand_over_to_two` | A release wakes every waiter that can proceed. | Each conflicting pair; the weakest and strongest modes, with three threads |
/// | `cancel_while_queued` | A request that is queued behind a canceled request proceeds. | Each triple of held, canceled and queued modes |
/// | `cancel_races_grant` | A request that is dropped while being granted leaks nothing, and the next waiter is woken. | Each conflicting pair |
/// | `ask_and_give_up` | The same holds for a request that is dropped after one or two polls. | Each conflicting pair |
/// | `guard_dropped_elsewhere` | A guard can be dropped on another thread. | Each conflicting pair |
/// | `try_never_waits` | A try request completes on its first poll. | Each conflicting pair |
/// | `try_races_request` | A try request and a normal request that race for a free lock do not both get it. | Each conflicting pair |
/// | `late_comer_waits` | A new request does not overtake a conflicting waiter. | Each triple of held, waiting and new modes |
/// | `upgrade_races_release`, `upgrade_given_up_races_grant` | A conversion is woken by the release that it waits for, and canceling it leaves the hold unchanged, unless it is irreversible. | Each triple of held mode, other holder's mode and target mode |
/// | `rival_upgrades_end` | If two upgrades wait for each other, one fails and the other succeeds. | Both holders have the same mode |
/// | `downgrade_admits` | A downgrade admits compatible waiters. | Each triple of held, reduced and waiting modes |
/// | `shut_down_races_request`, `.._waiter`, `.._release` | A shutdown notifies every request, and nothing is granted afterward. | Each mode; each conflicting pair |
/// | `recall_races_cached_take` | A recall can safely race with two acquisitions from the debtor's cache. | Each conflicting pair |
/// | `recall_races_release`, `want_races_release` | A recall or a want can safely race with a release. | Each conflicting pair |
/// | `grant_races_cancel`, `spare_return_races_cached_take` | A grant can safely race with a cancellation, and a return with a new request. | Each mode |
/// | `crowd_on_one_node`, `crowd_on_two_nodes` | Eight threads can acquire, try and cancel concurrently. These run only under shuttle. | One |
#[macro_export]
macro_rules! models {
    (mod $name:ident for table $table:ty) => {
        $crate::models! {
            mod $name for
            lock $crate::local::Local<$crate::subject::AllModes<$table>>,
            converts $crate::local::Local<$crate::subject::AllModes<$table>>,
            shuts_down $crate::local::Local<$crate::subject::AllModes<$table>>,
            pair $crate::pair::Joined<$crate::subject::AllModes<$table>>
        }
    };
    (mod $name:ident for resource $subject:ty) => {
        $crate::models! {
            mod $name for
            lock $crate::local::Local<$subject>,
            three_threads $crate::local::Local<$subject>,
            converts $crate::local::Local<$subject>,
            shuts_down $crate::local::Local<$subject>,
            pair $crate::pair::Joined<$subject>
        }
    };
    (mod $name:ident for $($what:ident $type:ty),+) => {
        mod $name {
            #[allow(unused_imports)]
            use super::*;
            $($crate::__models! { $what $type })+
        }
    };
}

/// Generates the tests of one suite.
#[doc(hidden)]
#[macro_export]
macro_rules! __models {
    (lock $lock:ty) => {
        $crate::__tests! { $lock:
            exclusion_of_two, hand_over, cancel_while_queued, cancel_races_grant, ask_and_give_up, guard_dropped_elsewhere, try_never_waits,
            try_races_request, late_comer_waits
        }
        $crate::__crowds! { $lock: crowd_on_one_node }
    };
    (three_threads $lock:ty) => {
        $crate::__tests! { $lock: exclusion_of_three, exclusion_of_three_alike, hand_over_to_two }
    };
    (converts $lock:ty) => {
        $crate::__tests! { $lock:
            upgrade_races_release, upgrade_given_up_races_grant, rival_upgrades_end,
            downgrade_admits
        }
    };
    (shuts_down $lock:ty) => {
        $crate::__tests! { $lock:
            shut_down_races_request, shut_down_races_waiter, shut_down_races_release
        }
    };
    (pair $pair:ty) => {
        $crate::__tests! { $pair:
            recall_races_cached_take, recall_races_release, want_races_release,
            grant_races_cancel, spare_return_races_cached_take
        }
        $crate::__crowds! { $pair: crowd_on_two_nodes }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! __tests {
    ($type:ty: $($model:ident),+) => {
        $(
            #[test]
            fn $model() {
                let name = $crate::suite::name_of(module_path!(), stringify!($model));
                $crate::suite::$model::<$type>(&name);
            }
        )+
    };
}

/// Expands to nothing, because loom cannot explore models with many threads.
#[cfg(rm_loom)]
#[doc(hidden)]
#[macro_export]
macro_rules! __crowds {
    ($type:ty: $model:ident) => {};
}

#[cfg(all(rm_shuttle, not(rm_loom)))]
#[doc(hidden)]
#[macro_export]
macro_rules! __crowds {
    ($type:ty: $model:ident) => {
        $crate::__tests! { $type: $model }
    };
}

/// Returns a test's name as the test harness knows it, without the crate name.
#[must_use]
pub fn name_of(module_path: &str, test: &str) -> String {
    match module_path.split_once("::") {
        Some((_, module)) => format!("{module}::{test}"),
        None => test.into(),
    }
}

/// Checks mutual exclusion between two threads for each pair of modes.
pub fn exclusion_of_two<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::pairs::<L>(), |modes| {
        lock::exclusion::<L>(&modes);
    });
}

/// Checks mutual exclusion among three threads, one in the mode with the most conflicts and two in
/// the mode with the fewest.
pub fn exclusion_of_three<L: ModelLock>(name: &str) {
    let (strongest, weakest) = matrix::extremes::<L>();
    check_each(name, Given, &[[strongest, weakest, weakest]], |modes| {
        lock::exclusion::<L>(&modes);
    });
}

/// Checks mutual exclusion among three threads that use the same mode.
pub fn exclusion_of_three_alike<L: ModelLock>(name: &str) {
    check_each(name, Given, &matrix::three_alike::<L>(), |modes| {
        lock::exclusion::<L>(&modes);
    });
}

/// Races a release against one request.
pub fn hand_over<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        lock::hand_over::<L>(held, &[asked]);
    });
}

/// Races a release against two requests.
pub fn hand_over_to_two<L: ModelLock>(name: &str) {
    let (strongest, weakest) = matrix::extremes::<L>();
    let cases = [
        [strongest, strongest, weakest],
        [weakest, strongest, strongest],
    ];
    check_each(name, Given, &cases, |[held, first, second]| {
        lock::hand_over::<L>(held, &[first, second]);
    });
}

/// Checks that canceling a queued request unblocks a later request, provided that the later request
/// is compatible with the holder.
pub fn cancel_while_queued<L: ModelLock>(name: &str) {
    check_each(
        name,
        Full,
        &matrix::barriers::<L>(),
        |[held, dropped, passing]| {
            lock::cancel_lets_others_pass::<L>(held, dropped, passing);
        },
    );
}

/// Races the cancellation of a request against its grant.
pub fn cancel_races_grant<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        lock::cancel_races_grant::<L>(held, asked, held);
    });
}

/// Creates and cancels a request while the holder releases the lock.
pub fn ask_and_give_up<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        lock::ask_and_give_up::<L>(held, asked);
    });
}

/// Checks that a guard can be dropped on another thread.
pub fn guard_dropped_elsewhere<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        lock::guard_dropped_elsewhere::<L>(held, asked);
    });
}

/// Checks that `try_acquire` completes on its first poll.
pub fn try_never_waits<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, tried]| {
        lock::try_never_waits::<L>(held, tried);
    });
}

/// Races `try_acquire` against `acquire`.
pub fn try_races_request<L: ModelLock>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[asked, tried]| {
        lock::try_races_request::<L>(asked, tried);
    });
}

/// Checks that a waiting request acts as a barrier to later conflicting requests.
pub fn late_comer_waits<L: ModelLock>(name: &str) {
    check_each(
        name,
        Full,
        &matrix::barriers::<L>(),
        |[held, waiting, late]| {
            lock::late_comer_waits::<L>(held, waiting, late);
        },
    );
}

/// Races an upgrade against the release that it waits for.
pub fn upgrade_races_release<L: Converts>(name: &str) {
    let cases = matrix::upgrades::<L>();
    check_each(name, L::CONVERSION_BOUND, &cases, |[held, other, to]| {
        conversion::upgrade_races_release::<L>(held, other, to);
    });
}

/// Races the cancellation of an upgrade against its grant.
pub fn upgrade_given_up_races_grant<L: Converts>(name: &str) {
    check_each(name, Full, &matrix::upgrades::<L>(), |[held, other, to]| {
        conversion::upgrade_given_up_races_grant::<L>(held, other, to);
    });
}

/// Checks that two upgrades that block each other do not deadlock.
pub fn rival_upgrades_end<L: Converts>(name: &str) {
    let cases = matrix::rivals::<L>();
    check_each(name, L::CONVERSION_BOUND, &cases, |[held, to]| {
        conversion::rival_upgrades_end::<L>(held, to);
    });
}

/// Checks that a downgrade admits compatible requests.
pub fn downgrade_admits<L: Converts>(name: &str) {
    let cases = matrix::downgrades::<L>();
    check_each(name, L::CONVERSION_BOUND, &cases, |[held, to, waiting]| {
        conversion::downgrade_admits::<L>(held, to, waiting);
    });
}

/// Races a request against node shutdown.
pub fn shut_down_races_request<L: ShutsDown>(name: &str) {
    check_each(
        name,
        Full,
        L::MODES,
        shut_down::shut_down_races_request::<L>,
    );
}

/// Races a blocked request against node shutdown.
pub fn shut_down_races_waiter<L: ShutsDown>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        shut_down::shut_down_races_waiter::<L>(held, asked);
    });
}

/// Races a release against node shutdown.
pub fn shut_down_races_release<L: ShutsDown>(name: &str) {
    check_each(name, Full, &matrix::conflicts::<L>(), |[held, asked]| {
        shut_down::shut_down_races_release::<L>(held, asked);
    });
}

/// Races a recall against an acquisition of cached credit.
pub fn recall_races_cached_take<P: ModelPair>(name: &str) {
    check_each(
        name,
        Full,
        &matrix::conflicts::<P::Lock>(),
        |[cached, asked]| {
            pair::recall_races_cached_take::<P>(cached, asked);
        },
    );
}

/// Races a recall against a release.
pub fn recall_races_release<P: ModelPair>(name: &str) {
    check_each(
        name,
        Full,
        &matrix::conflicts::<P::Lock>(),
        |[held, asked]| {
            pair::recall_races_release::<P>(held, asked);
        },
    );
}

/// Races a debtor's request for credit against a release on the root.
pub fn want_races_release<P: ModelPair>(name: &str) {
    check_each(
        name,
        Full,
        &matrix::conflicts::<P::Lock>(),
        |[held, asked]| {
            pair::want_races_release::<P>(held, asked);
        },
    );
}

/// Races an in-flight grant against the cancellation of its request.
pub fn grant_races_cancel<P: ModelPair>(name: &str) {
    check_each(name, Full, P::Lock::MODES, pair::grant_races_cancel::<P>);
}

/// Races the return of unused credit against a cached acquisition.
pub fn spare_return_races_cached_take<P: ModelPair>(name: &str) {
    check_each(
        name,
        Full,
        P::Lock::MODES,
        pair::spare_return_races_cached_take::<P>,
    );
}

/// Runs many threads on one node. Intended for shuttle.
pub fn crowd_on_one_node<L: ModelLock>(name: &str) {
    crate::check::check(name, Full, crate::scenarios::crowd::on_one_node::<L>);
}

/// Runs many threads on two nodes. Intended for shuttle.
pub fn crowd_on_two_nodes<P: ModelPair>(name: &str) {
    crate::check::check(name, Full, crate::scenarios::crowd::on_two_nodes::<P>);
}
