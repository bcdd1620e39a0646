//! Random calls that overlap with the messages of earlier calls.

use std::time::Duration;

use rm_core::testing::random::Random;
use rm_dlm::Mode;
use rm_dlm::manager::{Flags, GrantFlags, Status};

use super::hosts::Hosts;
use super::model::conflict;
use super::programs::Programs;
use super::script::{Action, Event, PROCESSES, Step, lock_flags};

/// What a process knows about its lock.
#[derive(Clone, Copy, Debug, Default)]
struct ProcessView {
    /// A mode that the lock's real mode includes.
    held: Option<Mode>,
    call: Option<Step>,
    is_notified: bool,
}

struct Race {
    programs: Programs,
    views: [ProcessView; PROCESSES],
}

impl Race {
    fn call(&mut self, process: usize, action: Action, mode: Mode, flags: Flags) {
        let step = Step {
            process,
            action,
            mode,
            flags,
            value: 1,
        };
        let view = &mut self.views[process];
        if self.programs.call(&step).is_ok() && flags != Flags::CANCEL {
            view.call = Some(step);
            let may_drop = flags.intersects(Flags::CONVDEADLK | Flags::ALTPR);
            if view
                .held
                .is_some_and(|held| may_drop || !mode.includes(held))
            {
                view.held = Some(Mode::Nl);
            }
        }
    }

    fn read_events(&mut self) {
        for (view, events) in self.views.iter_mut().zip(self.programs.events()) {
            for event in events {
                let Event::Completed(status, flags, _) = event else {
                    view.is_notified = true;
                    continue;
                };
                let call = view.call.take().expect("each call completes once");
                view.held = match status {
                    Status::Granted if flags.contains(GrantFlags::ALTMODE) => Some(Mode::Pr),
                    Status::Granted => Some(call.mode),
                    Status::Unlocked => None,
                    Status::Busy | Status::Cancelled | Status::Deadlock => continue,
                    status => panic!("{status:?}"),
                };
                view.is_notified = false;
            }
        }
        let mut held = self.views.iter().filter_map(|view| view.held);
        while let Some(mode) = held.next() {
            assert!(
                !held.clone().any(|other| conflict(mode, other)),
                "{:?}",
                self.views
            );
        }
    }
}

#[test]
fn overlapping_calls_exclude_each_other_and_complete_if_notified_holders_release() {
    for seed in 0..super::scripts() {
        println!("seed {seed}");
        let mut random = Random::new(seed);
        let mut hosts = Hosts::new(2 + random.index(2), seed);
        if seed % 4 == 0 {
            hosts.add_native_host();
        }
        let mut race = Race {
            programs: Programs::new(hosts),
            views: Default::default(),
        };
        for _ in 0..80 {
            let (process, mode) = (random.index(PROCESSES), random.pick(&Mode::ALL));
            let view = race.views[process];
            let flags = lock_flags(&mut random, mode, view.held.is_some());
            match (view.call, view.held, random.one_in(4)) {
                (Some(_), _, true) => race.call(process, Action::Unlock, mode, Flags::CANCEL),
                (Some(_), _, false) => race.programs.hosts.fire_timers(Duration::from_millis(20)),
                (None, Some(_), true) => {
                    race.call(process, Action::Unlock, Mode::Nl, Flags::empty())
                }
                (None, ..) => race.call(
                    process,
                    Action::Lock,
                    mode,
                    flags - Flags::NODLCKWT - Flags::ALTCW,
                ),
            }
            for _ in 0..random.below(12) {
                race.programs.hosts.deliver();
                race.read_events();
            }
        }
        for _ in 0..2 * PROCESSES {
            race.programs.hosts.settle();
            race.read_events();
            for (process, view) in race.views.into_iter().enumerate() {
                if view.is_notified && view.call.is_none() {
                    race.call(process, Action::Unlock, Mode::Nl, Flags::empty());
                }
            }
        }
        assert!(
            race.views.iter().all(|view| view.call.is_none()),
            "{:?}",
            race.views
        );
    }
}
