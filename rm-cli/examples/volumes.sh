#!/bin/sh
# A control plane written as a shell script. A volume exists either on all nodes or on none,
# regardless of which node handles the request or which process crashes.
#
#   volumes.sh create NAME SIZE | resize NAME SIZE | delete NAME
#
# NODES lists the servers, which run `rmd --objects` as members of one cluster. The first server
# stores the journal. If an operation crashes, the next operation on that volume reports the crash.
# Inspect the state it left behind, then run the command again with AFTER=ID.
set -eu
action=$1 volume=$2 size=${3:-}

if [ -z "${RM_OP:-}" ]; then
    exec rmctl op run --exclusive "vol/$volume" --shared cluster --wait 30s \
        --journal "${NODES%% *}" ${AFTER:+--after "$AFTER"} "$action $volume" -- "$0" "$@"
fi

# Records the current phase and runs the optional AT_PHASE hook, which tests use to inject crashes.
phase() {
    rmctl op phase "$1"
    ${AT_PHASE:-:} "$1"
}

phase prepare
for node in $NODES; do
    echo "$node: ready to $action $volume"
done

phase commit
set --
for node in $NODES; do
    case $action in
        delete) set -- "$@" --delete "$node:volumes/$volume" ;;
        *) set -- "$@" "$node:volumes/$volume=$size" ;;
    esac
done
rmctl txn put --label "$action $volume" "$@"

phase 'clean up'
