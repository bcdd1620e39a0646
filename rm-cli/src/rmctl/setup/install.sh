#!/bin/sh
# Installs the files in this script's folder on a Debian machine, and starts its services. The
# folder holds the files of one member and rules.toml, or those of one application host. It may
# also hold lock-types.toml, and the package as rmd.deb. `rmctl setup` rewrites this file.
#
# In a member's folder, `install check ADDRESS,...` only checks the cluster of those members.
#
# A service is restarted only if its settings or its key changed. Certificates need no restart.
# An IPv6 address in brackets must not be expanded as a file name.
set -euf
cd "$(dirname "$0")"
umask 022
# A file in this directory marks a service for a restart, so that a later run makes up for an
# interrupted one.
pending=/run/rm-setup

fail() {
    echo "install: $*" >&2
    exit 1
}

# Refuses to take over a machine that was set up in another way.
check_owner() {
    if [ -e /etc/rm/setup-id ]; then
        cmp -s setup-id /etc/rm/setup-id || fail "this machine is $(cat /etc/rm/setup-id), not" \
            "$(cat setup-id); to reuse it, stop its services, and remove their data and /etc/rm/setup-id"
        return
    fi
    for file in /etc/rm/rmd.toml /etc/default/rmd-agent $([ ! -f etcd.env ] || echo /etc/default/etcd); do
        ! grep -qs '^ *[A-Za-z]' "$file" || fail "$file already has settings; move it away to replace them"
    done
}

install_packages() {
    set --
    [ ! -f rmd.deb ] || set -- ./rmd.deb
    if [ -f etcd.env ] && ! { [ -x /usr/bin/etcd ] && [ -x /usr/bin/etcdctl ]; }; then
        set -- "$@" etcd-server etcd-client
    fi
    [ -f rmd.deb ] || [ -x /usr/bin/rmd ] || fail "rmd is not installed; run deploy with --package"
    [ $# -gt 0 ] || return 0
    apt-get -qq update
    DEBIAN_FRONTEND=noninteractive apt-get -qq install --allow-downgrades -o Dpkg::Options::=--force-confold \
        -o APT::Sandbox::User=root "$@" </dev/null
}

# Usage: put FILE TARGET MODE OWNER [SERVICE]. Replaces TARGET atomically. If it changes, marks
# SERVICE for a restart.
put() {
    if [ $# -eq 5 ] && ! cmp -s "$1" "$2"; then
        touch "$pending/$5"
    fi
    install -m "$3" -o "$4" "$1" "$2.new"
    mv "$2.new" "$2"
}

prepare() {
    mkdir -p /etc/rm "$pending"
    [ -d /etc/credstore ] || mkdir -m 700 /etc/credstore
    put setup-id /etc/rm/setup-id 644 root
    put ca.pem /etc/rm/ca.pem 644 root
}

# Usage: start SERVICE [FLAG]. Enables and starts the service, or restarts it if it is marked.
start() {
    action=start
    [ ! -e "$pending/$1" ] || action=restart
    # On a host with LVM, rmd-agent is an alias, which cannot be enabled.
    systemctl --quiet is-enabled "$1" || systemctl --quiet enable "$1"
    systemctl "$action" "$@"
    rm -f "$pending/$1"
}

# Usage: as_member ADDRESSES ARGUMENT... Runs rmctl with this member's certificate.
as_member() {
    timeout 20 rmctl --tls-ca ca.pem --tls-cert rmd.pem --tls-key rmd.key --endpoints "$@"
}

# Succeeds if a member at the given address grants locks.
is_active() {
    as_member "$1" --json status 2>/dev/null | grep -q '"standing":"active"'
}

# Usage: listen_on_ipv6 FILE ADDRESS,... If one of the machines has only IPv6 addresses, makes the
# settings in FILE listen on both families.
listen_on_ipv6() {
    for name in $(echo "$2" | sed 's/:[0-9]*\(,\|$\)/ /g' | tr -d '[]'); do
        if ! getent ahostsv4 "$name" >/dev/null && getent hosts "$name" >/dev/null; then
            sed -i 's/\([="]\)0\.0\.0\.0:/\1[::]:/' "$1"
        fi
    done
}

# Runs `rmd --check-config` with the given flags, and fails unless peers would accept the process.
check_config() {
    if ! rmd --check-config "$@" >/dev/null 2>report || grep -q 'peers reject this process' report; then
        fail "the settings, access rules or certificates are invalid: $(cat report)"
    fi
    # A running process uses its addresses.
    grep 'warning:' report | grep -v 'in use' >&2 || true
}

# Runs etcdctl against the cluster's etcd.
etcd_control() {
    etcdctl --endpoints "$etcd_addresses" --cacert etcd-ca.pem --cert etcd.pem --key etcd.key "$@"
}

# Usage: retry SECONDS COMMAND... Runs the command until it succeeds or the time is up.
retry() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ] || return 1
        sleep 1
    done
}

# Registers this machine with etcd again if it has lost its data. An etcd server must not return
# empty under its old ID, because it has forgotten its votes.
rejoin_etcd() {
    # A new cluster does not respond yet, and none of its servers can start before its peers.
    if ! etcd_control member list >members 2>/dev/null; then
        no_block=--no-block
        return
    fi
    if [ -f replaces ]; then
        while read -r old; do
            remove_retired_etcd "$old" </dev/null
        done <replaces
    fi
    peer=$(sed -n 's/^ETCD_INITIAL_ADVERTISE_PEER_URLS=//p' etcd.env)
    name=$(sed -n 's/^ETCD_NAME=//p' etcd.env)
    # The fields are the ID, the state, the name, the peer address and the client address.
    entry=$(grep -F ", $peer, " members || true)
    case $entry in
        # One of the first servers that has never run.
        *", $name, $peer, , "*) return 0 ;;
        # An earlier run was interrupted after it added the server.
        *", , $peer, "*) ;;
        *)
            [ -z "$entry" ] || echo "install: replacing the etcd server $name, which has lost its data"
            [ -z "$entry" ] || retry 30 etcd_control member remove "${entry%%,*}" >report 2>&1 ||
                fail "cannot remove the old etcd server: $(tail -n 1 report)"
            retry 30 etcd_control member add "$name" --peer-urls "$peer" >report 2>&1 ||
                fail "cannot add the etcd server: $(tail -n 1 report)"
            ;;
    esac
    join_existing_etcd
    no_block=''
}

# Usage: remove_retired_etcd HOST. Removes the etcd server of a machine that this one replaces.
remove_retired_etcd() {
    entry=$(grep -F -e "//$1:2380, " -e "//[$1]:2380, " members) || return 0
    retry 30 etcd_control member remove "${entry%%,*}" >report 2>&1 ||
        fail "cannot remove the etcd server of $1: $(tail -n 1 report)"
}

join_existing_etcd() {
    sed -i 's/^ETCD_INITIAL_CLUSTER_STATE=.*/ETCD_INITIAL_CLUSTER_STATE=existing/' etcd.env
}

install_etcd() {
    ! grep -qs '^ETCD_INITIAL_CLUSTER_STATE=existing' /etc/default/etcd || join_existing_etcd
    is_voting=''
    if [ ! -d "$(sed -n 's/^ETCD_DATA_DIR=//p' etcd.env)/member/wal" ]; then
        rejoin_etcd
    elif [ -z "$no_block" ] && systemctl --quiet is-active etcd; then
        is_voting=yes
    fi

    # Debian's unit leaves etcd down after an error.
    mkdir -p /etc/systemd/system/etcd.service.d
    printf '%s\n' '[Unit]' StartLimitIntervalSec=0 '[Service]' Restart=always RestartSec=2s >restart.conf
    put restart.conf /etc/systemd/system/etcd.service.d/rm.conf 644 root
    systemctl daemon-reload

    put etcd.key /etc/rm/etcd.key 600 etcd etcd
    put etcd.env /etc/default/etcd 644 root etcd
    # A restart while another etcd server is down would suspend all members.
    if [ -e "$pending/etcd" ] && [ -n "$is_voting" ]; then
        retry 10 etcd_control endpoint health >report 2>&1 || fail "cannot restart etcd while" \
            "another etcd server is down; deploy to that machine first: $(grep 'is unhealthy' report | sort -u)"
    fi
    start etcd $no_block
}

read_member_settings() {
    address=$(sed -n 's/^advertise *= *"\(.*\)".*/\1/p' rmd.toml)
    etcd_addresses=$(sed -n 's/^coordinator *= *"etcd=\(.*\)".*/\1/p' rmd.toml)
}

install_member() {
    read_member_settings
    listen_on_ipv6 rmd.toml "$address,$etcd_addresses"
    if [ -n "$types" ] && ! grep -q '^lock-types' rmd.toml; then
        sed -i '1a lock-types = "/etc/rm/lock-types.toml"' rmd.toml
    fi
    install_packages
    check_config --config rmd.toml --rules rules.toml --data-dir "$PWD/data" $types \
        --tls-ca ca.pem --tls-client-ca ca.pem --tls-cert rmd.pem --tls-key rmd.key \
        --etcd-ca etcd-ca.pem --etcd-cert etcd.pem --etcd-key etcd.key
    # Wait for the services if any member runs. A new etcd cannot start before its peers.
    no_block=--no-block
    for member in "$address" $(echo "$etcd_addresses" | sed 's/:2379/:7600/g; s/,/ /g'); do
        if is_active "$member"; then
            no_block=''
            break
        fi
    done

    prepare
    put rmd.key /etc/credstore/rmd.key 600 root rmd
    put rmd.pem /etc/rm/rmd.pem 644 root
    put etcd.key /etc/credstore/rmd-etcd.key 600 root rmd
    put etcd.pem /etc/rm/etcd.pem 644 root
    put etcd-ca.pem /etc/rm/etcd-ca.pem 644 root etcd
    put rules.toml /etc/rm/rules.toml 644 root
    [ -z "$types" ] || put lock-types.toml /etc/rm/lock-types.toml 644 root rmd
    put rmd.toml /etc/rm/rmd.toml 644 root rmd
    [ ! -f etcd.env ] || install_etcd
    if [ ! -e "$pending/rmd" ] && systemctl --quiet is-active rmd; then
        systemctl reload rmd
    fi
    start rmd $no_block

    [ -n "$no_block" ] || retry 120 is_active "$address" || fail "the member does not grant locks; see 'journalctl -u rmd'"
}

install_agent() {
    listen_on_ipv6 agent.env "$(sed -n 's/^RM_CREDITOR=//p' agent.env | tr -d '"')"
    if [ -n "$types" ] && ! grep -q '^RM_LOCK_TYPES=' agent.env; then
        sed -i '1a RM_LOCK_TYPES=/etc/rm/lock-types.toml' agent.env
    fi
    install_packages
    sed -n 's/="\(.*\)"$/=\1/; /^[A-Za-z0-9_]*=/p' agent.env | {
        # shellcheck disable=SC2163
        while IFS= read -r setting; do export "$setting"; done
        check_config --agent --listen "unix:$PWD/check.sock" $types \
            --tls-ca ca.pem --tls-cert client.pem --tls-key client.key
    }
    getent group rm >/dev/null || groupadd --system rm
    prepare
    put client.key /etc/credstore/rmd.key 600 root rmd-agent
    put client.pem /etc/rm/client.pem 644 root
    [ -z "$types" ] || put lock-types.toml /etc/rm/lock-types.toml 644 root rmd-agent
    put agent.env /etc/default/rmd-agent 644 root rmd-agent
    if [ -e "$pending/rmd-agent" ] && [ -S /run/rm/dlm.sock ]; then
        echo "install: restart rmd-agent when this host has no libdlm locks" >&2
    else
        start rmd-agent
    fi
}

# Succeeds if all of the comma-separated members grant locks. Sets `member` to one that does not.
are_active() {
    for member in $(echo "$1" | tr , ' '); do
        is_active "$member" || return 1
    done
}

# Fails with the remedy unless all members grant locks, and no server is missing.
check_cluster() {
    read_member_settings
    # A new cluster first waits for the leases of any earlier one.
    if ! retry 120 are_active "$1"; then
        if [ -x /usr/bin/etcdctl ] && ! etcd_control get rm >/dev/null 2>&1; then
            fail "etcd has no quorum, so no member can grant locks. If two of its machines have lost" \
                "their data, follow 'Rebuild etcd' in /usr/share/doc/rmd/docs/operations/production.md." \
                "Otherwise, deploy to each of them, or read 'journalctl -u etcd' there"
        fi
        fail "$member does not grant locks; deploy to that machine, or read 'journalctl -u rmd' there"
    fi

    # The members notice the return of an etcd server after a few seconds.
    retry 30 as_member "$1" doctor >report 2>&1 ||
        fail "the doctor has found a problem: $(as_member "$1" doctor 2>&1 | grep -v '^ok')"
}

[ -f setup-id ] || fail "this folder holds no machine's files; run the script 'deploy' instead"
[ "$(id -u)" -eq 0 ] || fail "run this script as root"
check_owner
types=''
[ ! -f lock-types.toml ] || types=--lock-types=lock-types.toml
if [ "${1:-}" = check ]; then
    check_cluster "$2"
elif [ -f rmd.toml ]; then
    install_member
else
    install_agent
fi
