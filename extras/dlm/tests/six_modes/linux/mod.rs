//! Tests of the manager's Linux rules, which compare it with a reference model of the kernel.
//!
//! `RM_DLM_SCRIPTS` sets the number of random scripts. A failure prints its seed and its script.
//!
//! - **Model against kernel.** `kernel/run` boots Linux 6.1 as a single node in QEMU, and replays
//!   1,000 random scripts. A test checks the model against the recorded checksum of the results.
//!   The scripts and the model leave out the kernel's defects.
//! - **Manager against model.** Random scripts of 50 calls run on one to six simulated hosts. Each
//!   lock's errors, callbacks, status flags and values are compared after every call. A call that
//!   would run into a documented difference is replaced, and the test prints how many were. The
//!   separate callbacks of a new holder that blocks several modes are tolerated instead.

mod cases;
mod differences;
mod hosts;
mod model;
mod programs;
mod races;
mod script;

use std::collections::BTreeMap;

use rm_core::testing::random::Random;
use rm_dlm::Mode;
use rm_dlm::manager::Flags;

use self::differences::{Difference, Transition, merge_callbacks_after_grants};
use self::hosts::Hosts;
use self::model::{Model, conflict};
use self::programs::Programs;
use self::script::{Action, Events, PROCESSES, Step, UNREAD, describe, lock_flags};

const CHECKSUM: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/six_modes/linux/kernel/checksum"
);
const STEPS: usize = 50;

fn scripts() -> u64 {
    let count = std::env::var("RM_DLM_SCRIPTS");
    count.map_or(100, |count| {
        count.parse().expect("RM_DLM_SCRIPTS is a number")
    })
}

/// Returns a step that a program could take in the state `model`.
fn random_step(random: &mut Random, model: &Model) -> Step {
    let (process, mode) = (random.index(PROCESSES), random.pick(&Mode::ALL));
    let lock = model.lock_of(process).map(|id| model.locks[id]);
    let is_pending = lock.is_some_and(|lock| lock.requested.is_some());
    // The original library passes no value to an unlock, so only the last lock call counts.
    let valblk = lock.map_or(Flags::empty(), |lock| lock.flags & Flags::VALBLK);
    let (action, flags) = match (lock, random.below(100)) {
        (None, 0..20) if !model.orphans.is_empty() => (Action::Purge, Flags::empty()),
        (None, 0..60) if !model.orphans.is_empty() => (Action::Lock, Flags::ORPHAN),
        (None, _) => (Action::Lock, lock_flags(random, mode, false)),
        (_, 0..8) => (Action::Exit, Flags::empty()),
        (_, 8..10) => (Action::EndDeadlock, Flags::empty()),
        (_, 10..13) => (Action::Unlock, Flags::CANCEL),
        (_, 13..20) => {
            let flags = [Flags::IVVALBLK, Flags::FORCEUNLOCK, Flags::NOQUEUE];
            let flag = random.pick(&flags[..if is_pending { 2 } else { 3 }]);
            (Action::Unlock, valblk | flag)
        }
        (_, 20..38) => (Action::Unlock, valblk),
        (_, 38..55) if is_pending => (Action::Unlock, Flags::CANCEL),
        (_, 55..95) if is_pending => return random_step(random, model),
        _ => (Action::Lock, lock_flags(random, mode, true)),
    };
    let value = match lock {
        // In Linux, even a rejected conversion replaces the buffer of the pending request.
        Some(lock) if is_pending => lock.buffer,
        Some(lock) if lock.held >= Some(Mode::Pw) => 1 + random.below(200) as u8,
        _ => UNREAD,
    };
    Step {
        process,
        action,
        mode,
        flags,
        value,
    }
}

/// Returns a random step, the model after it, its events and the difference that it runs into.
fn propose(random: &mut Random, before: &Model) -> (Step, Model, Events, Option<Difference>) {
    let (step, mut after) = (random_step(random, before), before.clone());
    let events = after.apply(&step);
    let transition = Transition {
        before,
        step: &step,
        after: &after,
        events: &events,
    };
    let difference = transition.difference();
    (step, after, events, difference)
}

/// Runs one script, and counts the steps that it replaces or adjusts because of a documented difference.
fn compare(seed: u64, replaced: &mut BTreeMap<Difference, u64>) -> Result<(), String> {
    let hosts = [1, 2, 3, PROCESSES][seed as usize % 4];
    let (mut random, mut model) = (Random::new(seed), Model::new(hosts));
    let mut programs = Programs::new(Hosts::new(hosts, seed));
    let mut log = vec![format!("seed {seed}, {hosts} hosts")];
    while log.len() <= STEPS {
        let (step, after, expected, difference) = propose(&mut random, &model);
        if let Some(difference) = difference {
            *replaced.entry(difference).or_default() += 1;
            continue;
        }
        log.push(format!("{step} ={}", describe(&expected)));
        let mut found = programs.apply(&step);
        if hosts > 1 && found != expected {
            let merged = merge_callbacks_after_grants(&after, &mut found);
            *replaced
                .entry(Difference::StepwiseBlockingCallbacks)
                .or_default() += merged;
        }
        if found != expected {
            let (log, found) = (log.join("\n"), describe(&found));
            let state = model.describe();
            return Err(format!(
                "{log}\n{state}\n{step:?}\nseed {seed}: the manager reported{found}"
            ));
        }
        model = after;
    }
    Ok(())
}

#[test]
fn manager_matches_the_reference_model_on_random_scripts() {
    let (scripts, mut replaced) = (scripts(), BTreeMap::new());
    let outcomes = (0..scripts).map(|seed| compare(seed, &mut replaced));
    let failures: Vec<_> = outcomes.filter_map(Result::err).collect();
    println!(
        "{} of {scripts} scripts differ; documented differences: {replaced:?}",
        failures.len()
    );
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

/// Returns `true` if the step would leave the kernel with inconsistent state: an orphan without a
/// mode, a leftover deadlock mark, or a queued conversion that accepts the mode that it holds.
fn reaches_kernel_defect(step: &Step, after: &Model, events: &Events) -> bool {
    let mut converting = after.converting.iter().map(|id| after.locks[*id]);
    after
        .orphans
        .iter()
        .any(|id| after.locks[*id].held.is_none())
        || (step.action == Action::EndDeadlock && events[step.process].is_empty())
        || converting.any(|lock| lock.modes().last() == lock.held.as_ref())
}

/// `kernel/run` sets `RM_DLM_PREDICTIONS` to get the scripts, and records the kernel's checksum.
#[test]
fn reference_model_predicts_the_recorded_behavior_of_the_kernel() {
    let mut lines = Vec::new();
    for seed in 0..1_000 {
        let (mut random, mut model) = (Random::new(seed), Model::new(1));
        lines.push(format!("script {seed}\n"));
        for _ in 0..STEPS {
            let step = random_step(&mut random, &model);
            let mut after = model.clone();
            let events = after.apply(&step);
            if !reaches_kernel_defect(&step, &after, &events) {
                lines.push(format!("{step} ={}\n", describe(&events)));
                model = after;
            }
        }
    }
    let text = lines.concat();
    if let Some(path) = std::env::var_os("RM_DLM_PREDICTIONS") {
        return std::fs::write(path, text).expect("the file can be written");
    }
    let add = |sum: u64, byte| sum.wrapping_mul(1_000_003).wrapping_add(u64::from(byte));
    assert_eq!(
        format!("{:016x}\n", text.bytes().fold(0, add)),
        std::fs::read_to_string(CHECKSUM).expect("the file is in the repository"),
        "the model or the scripts have changed; check them with kernel/run"
    );
}

#[test]
fn compatibility_matrix_is_that_of_the_kernel() {
    for one in Mode::ALL {
        for other in Mode::ALL {
            assert_ne!(
                one.is_compatible_with(other),
                conflict(one, other),
                "{one} and {other}"
            );
        }
    }
}
