#!/usr/bin/env bash
# Runs the `sh` blocks of docs/tutorial.md in this shell, and compares the output of each with the `text` block that
# follows it. `<!-- test: skip -->` before a block skips it. `<!-- test: retry -->` repeats it until it passes or 60 s elapse.
# Usage: tutorial.sh BINARY NETWORK [PAGE]
# NETWORK, such as 127.16.3.0, is an unused /24 that replaces 127.0.0.0/24. PAGE is a tutorial that continues after step 4.
set -u
root=$(realpath "$(dirname "$0")/../../..")
page=$(< "$root/docs/tutorial.md")
[ -z "${3:-}" ] || page="${page%%## 5.*}$(< "$root/docs/$3")"
examples=$root/deploy/examples
network=${2%0}
work=$(mktemp -d)
ln -s "$(realpath "$1")" "$work/holdline"
unset "${!HOLDLINE_@}"
export PATH=$work:$PATH TMPDIR=$work HOLDLINE_CONTEXTS=$work/contexts.toml
trap 'kill -KILL $(jobs -pr) 2>/dev/null; wait; rm -rf "$work"' EXIT
trap 'exit 1' INT TERM

fail() {
    echo "$*" >&2
    tail -n 20 "$work"/tmp.*/*.log >&2
    exit 1
}

# Masks the values that differ between runs, and the column widths that depend on them.
normalize() {
    sed -E 's/│|─/ /g; s/ +/ /g; s/^ | $//g
        s/^cluster ID [0-9]+/cluster ID/
        s/[0-9a-f]{16,}|^[0-9]+\.[0-9]+ /ID /
        s/[0-9]{4}-[0-9]{2}-[0-9]{2} |[0-9]{2}:[0-9]{2}:[0-9.]+/TIME/g
        s/(in|ANSWERED|_hangup) [0-9][0-9.ms]*( ms)?/\1 DURATION/
        s/^leader [123], term [0-9]+/leader N/; s/default leader/default up/
        s/[0-9]+ [0-9]+\.[0-9]+\.[0-9]+ /LAG VERSION /
        s/(node |confirmed |1>)[23]/\1SURVIVOR/' "$1"
}

# Runs block $1. It passes if every command succeeds and the output has the expected lines, in order.
# Additional lines, such as a retransmission in a trace, are allowed.
passes() {
    local failed=0
    trap 'failed=1' ERR
    source "$work/$1.sh" > "$work/output" 2>&1
    trap - ERR
    [ "$failed" = 0 ] || return 1
    [ -e "$work/$1.text" ] || return 0
    diff <(normalize "$work/$1.text") <(normalize "$work/output") > "$work/diff"
    ! sed -n 's/^</missing:/p' "$work/diff" | grep . >> "$work/output"
}

# Split the page into N.sh, N.text and N.mode.
sed "s/127\.0\.0\./$network/g; s,${network}1/32,127.0.0.1/32," <<< "$page" | awk -v dir="$work" '
    /^<!-- test: / { mode = $3 }
    /^```sh$/      { n++; print mode > (dir "/" n ".mode"); mode = ""; file = dir "/" n ".sh"; next }
    /^```text$/    { file = dir "/" n ".text"; next }
    /^```/         { file = "" }
    file           { print > file }'

checked=0
for ((block = 1; ; block++)); do
    [ -e "$work/$block.sh" ] || break
    mode=$(< "$work/$block.mode")
    [ "$mode" = skip ] && continue
    deadline=$((SECONDS + 60))
    # Not `until passes`: bash ignores the ERR trap inside a condition.
    while :; do
        passes "$block"
        [ $? = 0 ] && break
        [ "$mode" = retry ] && ((SECONDS < deadline)) || fail "$(cat "$work/$block.sh" "$work/output")"
        sleep 0.2
    done
    [ -e "$work/$block.text" ] && ((++checked))
done
((checked >= 7)) || fail "only $checked outputs were checked; has the page's format changed?"
