#!/usr/bin/env bash
# Starts deploy/compose.yaml, and kills each node's container in turn while calls are active. No call may be lost,
# according to both SIPp containers and the CDRs.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs docker=docker.io sipp=sip-tester strip=binutils python3=python3 prometheus=prometheus
if docker compose version >/dev/null 2>&1; then tool=(docker compose); else
    needs docker-compose=docker-compose
    tool=(docker-compose)
fi
project=holdline-test-$$
export HOLDLINE_IMAGE=$project:node SIPP_IMAGE=$project:sipp PROMETHEUS_IMAGE=$project:prometheus
export CALLS=30 CPS=5 CALL_SECONDS=600
on_exit "docker rmi $HOLDLINE_IMAGE $SIPP_IMAGE $PROMETHEUS_IMAGE"
deploy/image/build "$HOLDLINE_BIN" "$HOLDLINE_IMAGE"
deploy/image/build-sipp "$SIPP_IMAGE"
# Debian's Prometheus stands in for the official image, so that the test needs no registry.
# shellcheck source=deploy/image/rootfs.sh
. deploy/image/rootfs.sh
add_binary "$work/prometheus" "$(command -v prometheus)" prometheus
tar -C "$work/prometheus" -c . | docker import -c 'ENTRYPOINT ["/usr/bin/prometheus"]' - "$PROMETHEUS_IMAGE"

cp -r deploy "$work"
cd "$work/deploy"
rm -rf compose/secrets
compose/create-secrets
compose() { "${tool[@]}" --project-name "$project" "$@"; }
container() {
    docker ps --all --quiet --filter "label=com.docker.compose.project=$project" \
        --filter "label=com.docker.compose.service=$1"
}
holdline() { docker exec "$(container "$1")" holdline "${@:2}"; }
on_exit "compose --profile monitoring down --volumes --timeout 1"
on_exit "compose logs --no-color --tail 8"
timeout 180 "${tool[@]}" --project-name "$project" up --detach

settings=$(docker inspect --format '{{.Config.User}} {{.HostConfig.ReadonlyRootfs}}' "$(container node1)")
[ "$settings" = "65532:65532 true" ] || fail "the node runs as root or with a writable root: $settings"
bytes=$(docker image inspect --format '{{.Size}}' "$HOLDLINE_IMAGE")
ok "the image has $((bytes / 1000000)) MB, and runs read-only without root"

# Prints the number of established calls, and how many of them have a leg at the address of a node.
count_calls() { # node to query through its published port, node whose address counts
    python3 - "$@" <<'END'
import http.client, json, ssl, sys

api = http.client.HTTPSConnection(f"127.0.0.1:806{sys.argv[1]}", timeout=10, context=ssl._create_unverified_context())
def get(path):
    api.request("GET", path, headers={"Authorization": "Bearer " + open("compose/secrets/admin.token").read()})
    return json.load(api.getresponse())
calls = [get("/v1/calls/" + it["id"]) for it in get("/v1/calls")["items"] if it["state"] == "confirmed"]
print(len(calls), sum(f"172.30.60.1{sys.argv[2]}:5060" in (it["caller"]["local"], it["callee"]["local"]) for it in calls))
END
}
has_calls() { counts=$(count_calls "$1" "$2") && echo "$counts" && [[ $counts =~ ^$CALLS\ ($3)$ ]]; }
tolerates_a_failure() { holdline "$1" status | grep 'failure tolerance 1'; }

for n in 1 2 3; do
    other=$((n % 3 + 1))
    wait_for 60 "$CALLS active calls, some of them at node $n" has_calls $other $n '[1-9][0-9]*'
    affected=${counts#* }
    started=$SECONDS
    docker kill "$(container "node$n")"
    wait_for 60 "the calls to leave the address of node $n" has_calls $other $n 0
    ok "docker kill node$n: its $affected calls had moved after $((SECONDS - started)) s"
    docker start "$(container "node$n")"
    wait_for 60 "node $n to be ready" holdline "node$n" healthcheck
    wait_for 60 "node $n to catch up" tolerates_a_failure "node$other"
done

# An INFO makes the caller hang up. Each SIPp exits with 0 only if all of its calls succeeded.
for call in $(seq "$CALLS"); do
    printf -v info 'INFO sip:caller SIP/2.0\r\nTo: <sip:caller>\r\nCall-ID: %s\r\nCSeq: 1 INFO\r\n\r\n' \
        "$call-1@172.30.60.21"
    cat <<<"$info" >/dev/udp/172.30.60.21/5060
done
for peer in caller carrier; do
    status=$(timeout 60 docker wait "$(container $peer)") || fail "the $peer still has calls"
    [ "$status" = 0 ] || { docker logs --tail 80 "$(container $peer)" && fail "the $peer has failed calls"; }
done
check_cdrs() {
    holdline node1 cdr export | python3 -c '
import json, sys
cdrs, calls = [json.loads(line) for line in sys.stdin], int(sys.argv[1])
assert len(cdrs) == len({it["caller_call_id"] for it in cdrs}) == calls, f"{len(cdrs)} CDRs"
for cdr in cdrs:
    outcome = [cdr[key] for key in ("disposition", "status", "hangup_by", "relocation")]
    assert outcome == ["ANSWERED", 200, "caller", "moved"] and cdr["takeovers"] > 0, cdr' "$CALLS"
}
wait_for 10 "one CDR for each call" check_cdrs
ok "all $CALLS calls ended with the caller's BYE, and each has one CDR"

compose --profile monitoring up --detach --no-deps prometheus
is_scraped() {
    python3 -c '
import json, urllib.request
url = "http://127.0.0.1:9090/api/v1/query?query=sum(holdline_lease_held)"
assert json.load(urllib.request.urlopen(url))["data"]["result"][0]["value"][1] == "3"'
}
wait_for 40 "Prometheus to scrape the three nodes" is_scraped
ok "Prometheus scrapes the three nodes (Grafana is not started)"
