#!/bin/sh
# Copies the files of each machine to it over SSH, and runs the script `install` there.
# `rmctl setup` rewrites this file.
set -eu

usage() {
    cat <<EOF
Usage: $0 [--package FILE] [--user NAME] [HOST...]

Installs certificates, settings, access rules and lock types, on one machine at a time, and then
checks the cluster. The default is all members, and then all application hosts.

  --package FILE  Also install, upgrade or roll back rmd with this Debian package
  --user NAME     Log in as this user and use sudo, instead of logging in as root
EOF
}

fail() {
    echo "deploy: $*" >&2
    exit 1
}

# Prints the folder of a machine.
folder_of() {
    if [ -f "$dir/members/$1/rmd.toml" ]; then
        echo "$dir/members/$1"
    elif [ -f "$dir/clients/$1/agent.env" ]; then
        echo "$dir/clients/$1"
    elif [ "${1#-}" != "$1" ]; then
        fail "put $1 before the host names"
    else
        fail "$1 is neither a member nor an application host; write it in lowercase, or add it with 'rmctl setup'"
    fi
}

# Usage: run_install HOST [ARGUMENT...]. Runs `install` on a machine, in a copy of its files.
run_install() {
    host=$1 copy=$staged/files
    shift
    rm -rf "$copy"
    mkdir -m 700 "$copy"
    for file in "$(folder_of "$host")"/* "$dir/install" "$dir/lock-types.toml"; do
        [ ! -f "$file" ] || cp -p "$file" "$copy"
    done
    [ ! -f "$copy/rmd.toml" ] || cp "$dir/rules.toml" "$copy"
    [ -z "$package" ] || [ $# -gt 0 ] || cp "$package" "$copy/rmd.deb"

    # shellcheck disable=SC2029
    tar -c -f - -C "$copy" . | ssh "$user@$host" \
        "d=\$(mktemp -d) && trap 'rm -rf \$d' EXIT && tar -x -o -f - -C \$d && $sudo sh \$d/install $*"
}

# Stops the services of a machine that is being replaced. Its member hands its locks over.
retire() {
    echo "deploy: retiring $1"
    # shellcheck disable=SC2029
    ssh -n -o ConnectTimeout=10 "$user@$1" \
        "$sudo systemctl --quiet disable --now rmd && { $sudo systemctl --quiet disable --now etcd || true; }" ||
        echo "deploy: cannot stop the services of $1; keep that machine switched off" >&2
}

unset CDPATH
dir=$(cd "$(dirname "$0")" && pwd)
package='' user=root
while [ $# -gt 0 ]; do
    case $1 in
        --package) package=${2:?--package needs a file} && shift 2 ;;
        --user) user=${2:?--user needs a name} && shift 2 ;;
        -h | --help) usage && exit ;;
        -*) usage >&2 && exit 64 ;;
        *) break ;;
    esac
done
case ${1:-} in
    *.deb) fail "two packages were given, $package and $1; name only one" ;;
esac
[ -z "$package" ] || [ -f "$package" ] || fail "$package does not exist; build it with packaging/debian/build"
sudo='sudo -n'
[ "$user" != root ] || sudo=''
if [ $# -eq 0 ]; then
    # A replacement comes first, because the other machines restart only while etcd is complete.
    for file in "$dir"/members/*/rmd.toml "$dir"/clients/*/agent.env; do
        folder=$(dirname "$file")
        if [ -f "$folder/replaces" ]; then
            set -- "$(basename "$folder")" "$@"
        elif [ -f "$file" ]; then
            set -- "$@" "$(basename "$folder")"
        fi
    done
fi
for host; do
    folder_of "$host" >/dev/null
done

staged=$(mktemp -d)
trap 'rm -rf "$staged"' EXIT
trap 'exit 1' HUP INT TERM
checker=''
for host; do
    replaces=$(folder_of "$host")/replaces
    if [ -f "$replaces" ]; then
        while read -r old; do
            retire "$old"
        done <"$replaces"
    fi

    echo "deploy: $host"
    run_install "$host" || fail "stopped at $host; correct the problem, and run this command again"
    rm -f "$replaces"
    [ ! -f "$dir/members/$host/rmd.toml" ] || checker=$host
done

# A member runs the check, because this machine may reach the cluster only through SSH.
for file in "$dir"/members/*/rmd.toml; do
    checker=${checker:-$(basename "$(dirname "$file")")}
done
members=$(sed -n 's/^advertise *= *"\(.*\)".*/\1/p' "$dir"/members/*/rmd.toml | paste -s -d ,)
echo "deploy: checking the cluster from $checker"
run_install "$checker" check "'$members'" || fail "the files are installed, but the cluster has not passed its check"
