#!/usr/bin/env bash
# The life of the package in a Debian container with systemd and no compiler: installation, first call, reload,
# upgrade, watchdog, removal and purge. The container has a network of its own.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs systemd-nspawn=systemd-container

bootstrap_debian
cp -a "$debian" "$work/root"
deploy/package "$HOLDLINE_BIN" "$work/root/dist" --fast
deb=/dist/$(basename "$work"/root/dist/*.deb)

# The container creates cgroups below the one that it starts in, so give it its own.
cgroups=()
for hierarchy in /sys/fs/cgroup{,/unified,/systemd}; do
    [ ! -e "$hierarchy/cgroup.procs" ] || cgroups+=("$hierarchy/holdline-test-$$")
done
mkdir "${cgroups[@]}"
on_exit "find ${cgroups[*]} -depth -type d -delete"
(
    for cgroup in "${cgroups[@]}"; do echo 0 >"$cgroup/cgroup.procs"; done
    SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --directory "$work/root" --boot --private-network \
        --register=no --keep-unit --machine "holdline-test-$$" >"$work/console.log" 2>&1
) &
nspawn=$!
on_exit "kill $nspawn; wait $nspawn"
find_init() { init=$(pgrep --parent "$nspawn" --exact systemd); }
wait_for 30 "the container to boot" find_init
run() { nsenter --target "$init" --all --root --wd env -i PATH=/usr/sbin:/usr/bin HOME=/root "$@"; }
has_booted() { [[ $(run systemctl is-system-running) =~ ^(running|degraded)$ ]]; }
wait_for 60 "systemd" has_booted
on_exit "run journalctl --unit holdline --lines 25 --no-pager"
unit() { run systemctl show holdline --value --property "$1"; }
if run sh -c 'command -v cc || command -v gcc || command -v rustc'; then fail "the container has a compiler"; fi
run sh -ec 'ip link add eth0 type veth peer name gateway; ip link set eth0 up; ip link set gateway up
    ip address add 192.0.2.11/24 dev eth0; ip route add default via 192.0.2.1'

# Places one call from 192.0.2.21 to 192.0.2.22, and waits for its CDR.
call() { # number of CDRs afterwards
    run sipp -sn uas -i 192.0.2.22 -p 5060 -mp 7000 -m 1 -nostdin -timeout 30 -timeout_error >"$work/uas.log" &
    local callee=$!
    run sipp -sn uac -i 192.0.2.21 -p 5060 -m 1 -s 4930123456 -nostdin -timeout 30 -timeout_error 192.0.2.11 \
        >"$work/uac.log" || { cat "$work/uac.log" && fail "the call failed"; }
    wait $callee || { cat "$work/uas.log" && fail "the call failed at the callee"; }
    wait_for 10 "$1 CDRs" has_cdrs "$1"
}
has_cdrs() { [ "$(run holdline cdr export | grep -c '"disposition":"ANSWERED"')" = "$1" ]; }

started=$SECONDS
run apt-get install --yes --no-install-recommends "$deb"
[ "$(unit ActiveState)" = inactive ] || fail "the installation started the node"
run holdline init
run systemctl enable --now holdline
run sh -ec 'ip address add 192.0.2.21/32 dev lo; ip address add 192.0.2.22/32 dev lo'
wait_for 30 "the node to be ready" run holdline healthcheck
run holdline trunk add pbx address=192.0.2.21 role=customer inbound.default_caller_id=+49695550100
run holdline trunk add carrier address=192.0.2.22
run holdline route add any trunks=carrier
call 1
[ $((SECONDS - started)) -lt 60 ] || fail "the first call took $((SECONDS - started)) s"
ok "installation, init and the first call took $((SECONDS - started)) s"

pid=$(unit MainPID)
[ "$(run stat --format %U "/proc/$pid")" = holdline ] || fail "the node does not run as holdline"
run systemd-analyze security --threshold 25 holdline | tail -n 1
is_same_process() { [ "$(unit MainPID)" = "$pid" ] && [ "$(unit ActiveState)" = active ]; }
has_logged() { run journalctl --unit holdline --grep "$1"; }

printf '\n[log]\nlevel = "debug"\n' >>"$work/root/etc/holdline/node.toml"
! has_logged DEBUG || fail "the log level was debug before the reload"
run systemctl reload holdline
wait_for 20 "a debug message after the reload" has_logged DEBUG
is_same_process || fail "the reload restarted the node"
sed -i '/^level = "debug"/d' "$work/root/etc/holdline/node.toml"
run systemctl reload holdline
ok "systemctl reload changes the log level"

run dpkg --install "$deb" | tee "$work/upgrade.out"
grep -q 'not started or restarted' "$work/upgrade.out" || fail "the upgrade does not say that a restart is needed"
is_same_process || fail "the upgrade restarted the node"
call 2
ok "an upgrade leaves the node running"

before=$(unit WatchdogTimestampMonotonic)
has_pinged() { [ "$(unit WatchdogTimestampMonotonic)" -gt "$before" ]; }
wait_for 30 "the node to ping the watchdog" has_pinged
is_same_process || fail "the watchdog restarted a healthy node"
started=$SECONDS
run systemctl kill --signal STOP holdline
is_restarted() { [ "$(unit NRestarts)" = 1 ] && [ "$(unit ActiveState)" = active ]; }
wait_for 90 "the watchdog to restart the node" is_restarted
has_logged 'Watchdog timeout'
ok "the watchdog restarted a frozen node after $((SECONDS - started)) s"

run apt-get remove --yes holdline
[ "$(unit MainPID)" = 0 ] && [ ! -e "$work/root/usr/bin/holdline" ] || fail "the removal left the node behind"
run apt-get install --yes --no-install-recommends "$deb"
run systemctl start holdline
wait_for 30 "the node to be ready" run holdline healthcheck
call 3
ok "removal stops the node, and keeps its configuration and CDRs"

# Its standard input is closed, so a question would fail it.
run dpkg --purge holdline <&-
left=$(cd "$work/root" && find etc usr var/lib -ipath '*holdline*' -prune -print | sort | xargs)
[ "$left" = "etc/holdline var/lib/holdline" ] || fail "the purge left: $left"
run apt-get install --yes --no-install-recommends "$deb"
run systemctl start holdline
wait_for 30 "the node to be ready" run holdline healthcheck
call 4
ok "a purge asks nothing, and keeps the configuration, the keys and the CDRs"
