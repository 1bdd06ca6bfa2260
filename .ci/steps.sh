# shellcheck shell=bash
# The runner of the steps of `make verify`, `make interop`, `make chaos` and `make bench`.
#
# A script calls `begin`, declares with `depends_on` which files decide the results, runs its steps, and ends with
# `summary`. A step that has passed is not run again until one of those files, or its command, changes.
#
# ONLY  selects steps by a pattern for their whole name: ONLY='hostile|mix-.*'
# JOBS  is the number of steps that may run side by side; the default is one per core
cargo=${CARGO:-cargo}
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
jobs=${JOBS:-$(nproc)}
# The process of the steps that only use spare CPU time, and so take no place among the JOBS.
background=none
# shellcheck disable=SC2034 # The scripts that source this one use it.
optimized=(--config .cargo/optimized.toml)

begin() { # name of the tier
    tier=$1 out=$target/$1 results=$target/steps.results stop=$target/steps.stop
    mkdir -p "$out"
    # Steps have fixed addresses, and measure time.
    exec 9>"$target/steps.lock"
    flock --nonblock 9 || { echo "$tier: other long tests are running in this clone: wait for them" >&2 && exit 2; }
    rm -f "$stop"
    : >"$results"
    trap 'interrupt' INT TERM
}

descendants() { # process
    local child
    for child in $(pgrep -P "$1"); do echo "$child" && descendants "$child"; done
}

interrupt() {
    trap '' INT TERM
    : >"$stop"
    # Ctrl-C has reached them already, but a signal to this process alone has not.
    descendants $$ | xargs kill -INT 2>/dev/null
    wait
    echo "$tier: interrupted; run the same command again to continue"
    exit 130
}

# Prints a hash of the contents of files and directories.
fingerprint() { # paths...
    find "$@" -type f -print0 | LC_ALL=C sort -z | xargs -0 cksum | cut -d' ' -f1,2 | sha256sum | cut -c1-16
}

# Sets the files that the results of the following steps depend on.
depends_on() { # paths...
    inputs=$(fingerprint "$@") || exit 2
}

# Builds some targets of the workspace, and appends their executables to the array `built`.
build() { # arguments for Cargo...
    local messages
    messages=$("$cargo" build --locked --workspace --message-format json-render-diagnostics "$@" 9>&-) || exit 2
    mapfile -t -O "${#built[@]}" built < <(sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' <<<"$messages")
}
built=()

use_release_binary() {
    HOLDLINE_BIN=$(realpath -e "${HOLDLINE_BIN:-$target/release/holdline}") || exit 2
    export HOLDLINE_BIN
}

# SeaweedFS is not in Debian. Versions 4.12 to 4.20 can loop at startup, and take a core.
install_seaweedfs() {
    PATH=$PATH:$target/seaweedfs/bin
    command -v weed >/dev/null || micromamba create -y -q -p "$target/seaweedfs" -c conda-forge seaweedfs=4.09
}

selected() { [[ $1 =~ ^(${ONLY:-.*})$ ]]; }

# `cargo test` succeeds when a filter matches nothing, so check that each one selected a test.
ran_tests() { # log, command...
    local log=$1 filter
    [[ " $* " == *" test --locked "* ]] || return 0
    grep -q '^test result: ok. [1-9]' "$log" || { echo "no test was run" >>"$log" && return 1; }
    for filter in "$@"; do
        [[ $filter != *::* ]] || grep -q "^test .*$filter" "$log" || { echo "no test matches $filter" >>"$log" && return 1; }
    done
}

# Prints the CPU time since boot, and the part that the hypervisor gave to other guests. See proc_stat(5).
cpu_ticks() { awk '/^cpu / { printf "%.0f %s", $2 + $3 + $4 + $5 + $6 + $7 + $8 + $9, $9 }' /proc/stat; }
steal_since() { # output of cpu_ticks
    awk '{ printf "CPU steal %.0f%%", 100 * ($4 - $2) / ($3 - $1 + 1) }' <<<"$1 $(cpu_ticks)"
}

# Succeeds if a step is selected and has not passed yet. Counts it otherwise.
is_due() { # name, command...
    selected "$1" && [ ! -e "$stop" ] || return 1
    echo "started $1" >>"$results"
    [ -n "${inputs:-}" ] && [ "$(cat "$out/$1.passed" 2>/dev/null)" = "$inputs ${*:2}" ] || return 0
    echo "$tier: $1 has passed before"
    echo "earlier $1" >>"$results"
    return 1
}

run_step() { # name, command...
    local name=$1 log=$out/$1.log started=$SECONDS ticks result=passed
    ticks=$(cpu_ticks)
    shift
    rm -f "$out/$name.passed"
    echo "$tier: $name started"
    # A background job would otherwise ignore Ctrl-C. The time limit reports a step that hangs.
    if ! env --default-signal=INT timeout --foreground --verbose --kill-after 30 2h "$@" >"$log" 2>&1 9>&- ||
        ! ran_tests "$log" "$@"; then
        result=FAILED
    elif grep -ah SKIPPED "$log" | sort -u | grep .; then
        result=skipped
    fi
    [ ! -e "$stop" ] || return 0
    local took
    took="$((SECONDS - started)) s ($(steal_since "$ticks"))"
    case $result in
    passed)
        grep -aho "${figures:-\bgap\(:\| in ms\).*}" "$log"
        echo "${inputs:-} $*" >"$out/$name.passed"
        echo "$tier: $name passed in $took"
        ;;
    skipped) echo "$tier: $name was SKIPPED in whole or in part, as above; nothing failed in $took" ;;
    FAILED)
        tail -n 40 "$log" | cut -c1-400
        echo "$tier: $name FAILED after $took; see $log; replay with: ${HOLDLINE_BIN:+HOLDLINE_BIN=$HOLDLINE_BIN }${*@Q}"
        ;;
    esac
    echo "$result $name" >>"$results"
}

# Runs a step and waits for it.
step() { # name, command...
    is_due "$@" || return 0
    # The shell handles a signal during `wait`, but not during a command.
    run_step "$@" &
    wait $!
}

# Starts a step as soon as fewer than JOBS others are running.
parallel() { # name, command...
    is_due "$@" || return 0
    while [ "$(jobs -rp | grep -cvx "$background")" -ge "$jobs" ]; do sleep 1; done
    run_step "$@" &
}

# Waits for all steps, and prints the totals. Fails if a step has failed, or if none was selected.
summary() {
    # A job that starts steps of its own may have ended before some of them.
    [ "$background" = none ] || wait "$background" || echo "started background-job" >>"$results"
    wait
    local failed skipped
    # This includes a step that was killed before it had a result.
    failed=$(awk '$1 == "started" { open[$2] } $1 ~ /^(passed|earlier|skipped)$/ { delete open[$2] }
        END { for (name in open) print name }' "$results" | sort | xargs)
    skipped=$(sed -n 's/^skipped //p' "$results" | xargs)
    [ -s "$results" ] || { echo "$tier: no step matches ONLY='${ONLY:-}': see .ci/$tier" >&2 && return 2; }
    [ -z "$failed" ] || echo "$tier: these steps failed: $failed"
    [ -z "$skipped" ] || echo "$tier: this host could not run all of: $skipped"
    ! grep -q ^earlier "$results" ||
        echo "$tier: $(grep -c ^earlier "$results") steps had passed before; to repeat them, delete $out"
    echo "$tier: $(grep -cE '^(passed|earlier)' "$results") passed, $(wc -w <<<"$failed") failed, $(wc -w <<<"$skipped") skipped"
    [ -z "$failed" ]
}
