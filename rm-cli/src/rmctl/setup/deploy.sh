#!/bin/sh
# Copies the files of each machine to it over SSH, and runs the script `install` there.
# `rmctl setup` rewrites this file.
set -eu

usage() {
    cat <<EOF
Usage: $0 [--package FILE] [--user NAME] [HOST...]

Installs certificates, settings and access rules, on one machine at a time.
The default is all members, and then all application hosts.

  --package FILE  Also install or upgrade rmd from this Debian package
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
[ -z "$package" ] || [ -f "$package" ] || fail "$package does not exist; build it with packaging/debian/build"
sudo='sudo -n'
[ "$user" != root ] || sudo=''
if [ $# -eq 0 ]; then
    for file in "$dir"/members/*/rmd.toml "$dir"/clients/*/agent.env; do
        [ ! -f "$file" ] || set -- "$@" "$(basename "$(dirname "$file")")"
    done
fi
for host; do
    folder_of "$host" >/dev/null
done

staged=$(mktemp -d)
trap 'rm -rf "$staged"' EXIT
trap 'exit 1' HUP INT TERM
for host; do
    echo "deploy: $host"
    mkdir -m 700 "$staged/$host"
    for file in "$(folder_of "$host")"/* "$dir/install"; do
        [ ! -f "$file" ] || cp -p "$file" "$staged/$host"
    done
    [ ! -f "$staged/$host/rmd.toml" ] || cp "$dir/rules.toml" "$staged/$host"
    [ -z "$package" ] || cp "$package" "$staged/$host/rmd.deb"
    # shellcheck disable=SC2029
    tar -c -f - -C "$staged/$host" . | ssh "$user@$host" \
        "d=\$(mktemp -d) && trap 'rm -rf \$d' EXIT && tar -x -o -f - -C \$d && $sudo sh \$d/install" ||
        fail "stopped at $host; correct the problem, and run this command again"
    rm -r "${staged:?}/$host"
done
