#!/usr/bin/env bash
# Builds the container image and takes a lock in it. Run this as root in a new network namespace.
#
# The arguments are a minimal Debian system, the directory of rmd and rmctl, and an empty directory.
# That system replaces both base images, and a stand-in for cargo copies the programs.
set -euo pipefail
system=$1 programs=$2 scratch=$3

export BUILDAH_ISOLATION=chroot
buildah() {
    command buildah --root "$scratch/images" --runroot "$scratch/run" --storage-driver vfs "$@"
}

cat >"$scratch/cargo" <<'EOF'
#!/bin/sh -e
test -f Cargo.lock
if [ "$1" = build ]; then
    mkdir -p target/release
    cp /prebuilt/* target/release
fi
EOF
chmod +x "$scratch/cargo"

mapfile -t bases < <(awk '$1 == "FROM" { print $2 }' packaging/Containerfile)
for name in "${bases[@]}"; do
    [[ $name == *.*/* ]] || { echo "error: Podman may not resolve the short name $name" >&2; exit 1; }
done

base=$(buildah from scratch)
buildah add --quiet "$base" "$system" /
buildah commit --quiet "$base" "${bases[1]}"
buildah add --quiet "$base" "$scratch/cargo" /usr/bin/
buildah add --quiet "$base" "$programs/rmd" "$programs/rmctl" /prebuilt/
buildah commit --quiet --rm "$base" "${bases[0]}"

buildah build --pull=never --format docker -f packaging/Containerfile -t rmd .

# `buildah run` uses the image's user and variables, but not its entry point or health check.
ip link set lo up
buildah run --mount type=tmpfs,target=/dev/shm "$(buildah from --pull=never rmd)" -- sh -ec '
    test "$(id -u)" = 7600
    RM_WAIT_IF_EMPTY=false rmd --insecure &
    rmctl lock -w 30 hello -- true
    rmctl --endpoints unix:/dev/shm/rmd.sock status
    kill $!
    wait $!
'
