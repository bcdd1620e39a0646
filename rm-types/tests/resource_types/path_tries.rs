//! Tests of many simultaneous `try` requests that need another compatibility class.

use rm_types::path::{PathMode, PathType};

use crate::tries::{FORMER_USER, LAYOUTS, TRIES, answer, cluster_of, granted, start_tries};

#[test]
fn read_tries_succeed_if_a_conflicting_mode_is_only_cached() {
    for former in [PathMode::Write, PathMode::IntentWrite] {
        for layout in LAYOUTS {
            let mut cluster = cluster_of(&PathType, layout);
            let hold = cluster.acquire(FORMER_USER, former.into());
            cluster.settle();
            cluster.release(hold);

            let tries = start_tries(&mut cluster, layout, &PathMode::Read.into());
            answer(&mut cluster, &tries);
            assert_eq!(granted(&cluster, &tries), TRIES, "{former:?}, {layout:?}");
        }
    }
}

#[test]
fn read_tries_behind_a_conflicting_holder_fail_with_few_messages() {
    for former in [PathMode::Write, PathMode::IntentWrite] {
        for layout in LAYOUTS {
            let mut cluster = cluster_of(&PathType, layout);
            cluster.acquire(FORMER_USER, former.into());
            cluster.settle();

            let tries = start_tries(&mut cluster, layout, &PathMode::Read.into());
            let messages = answer(&mut cluster, &tries);
            assert_eq!(granted(&cluster, &tries), 0, "{former:?}, {layout:?}");
            assert!(messages <= 3 * TRIES, "{former:?}, {layout:?}: {messages}");
        }
    }
}
