# shellcheck shell=bash
# Shared by the deployment tests. Sourcing it changes to the repository's root, and creates the directory $work,
# which is removed on exit. $cache is for downloads that later runs can reuse.
set -euo pipefail
HOLDLINE_BIN=$(realpath -e "${HOLDLINE_BIN:?set it to the binary under test, or run make deploy-test}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
cache=${HOLDLINE_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/holdline}
mkdir -p "$cache"
work=$(mktemp -d)

cleanups=("rm -rf --one-file-system '$work'")
# Registers a command to run on exit. The last one registered runs first.
on_exit() { cleanups=("$*" "${cleanups[@]}"); }
clean_up() {
    local command
    for command in "${cleanups[@]}"; do eval "$command" || true; done
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# Installs missing Debian packages: needs sipp=sip-tester /usr/lib/cni/bridge=containernetworking-plugins
needs() { .ci/setup "$@"; }

# Reports a result in the summary of `make deploy-test`.
ok() { echo "ok: $*"; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# Repeats a command until it succeeds. At the deadline, prints its last output and fails the test.
wait_for() { # seconds, description, command...
    local seconds=$1 description=$2 deadline=$((SECONDS + $1))
    shift 2
    until "$@" >"$work/wait_for.out" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { cat "$work/wait_for.out" && fail "waited $seconds s for $description"; }
        sleep 0.3
    done
}

# Sets $debian to a cached root file system with systemd and SIPp, which the caller must not change. It is the same
# release as this machine's, because the binary is linked with its libraries.
bootstrap_debian() {
    local suite
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    debian=$cache/debian-$suite
    [ ! -d "$debian" ] || return 0
    needs /usr/sbin/debootstrap=debootstrap
    /usr/sbin/debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,iproute2,sip-tester,ca-certificates \
        "$suite" "$work/bootstrap"
    mv -T "$work/bootstrap" "$debian"
}
