#!/usr/bin/env bash
# Installs deploy/helm on a real Kubernetes, and evicts, kills, upgrades and scales its pods while calls are active.
# No call may be lost, according to both SIPp processes and the CDRs.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs sipp=sip-tester python3=python3 curl=curl
# shellcheck source=deploy/tests/kubernetes/cluster.sh
. deploy/tests/kubernetes/cluster.sh
on_exit "kubectl get events | tail -n 8; kubectl logs --prefix --tail 4 -l app.kubernetes.io/name=holdline; kubectl get pods -o wide"

calls=12
batch=10
# Each batch of calls has its own carrier. A takeover retransmits the BYEs of recent calls, which a later SIPp at the
# same port would count as failed calls.
{
    printf '[[trunk]]\nname = "caller"\naddress = "10.77.0.21"\nrole = "customer"\ninbound.caller_ids = ["*"]\n'
    for n in {11..29}; do
        printf '[[trunk]]\nname = "carrier%s"\naddress = "10.77.0.22:51%s"\nsources = []\ndialog_keepalive.interval_s = 0\n' "$n" "$n"
        printf '[[route]]\nprefix = "49%s"\ntrunks = ["carrier%s"]\n' "$n" "$n"
    done
} >"$work/cluster.toml"
for peer in 21 22; do "${lan[@]}" ip address add 10.77.0.$peer/24 dev lan; done

holdline() { kubectl exec --stdin holdline-0 -- holdline "$@"; }
pods() { kubectl get pods --selector app.kubernetes.io/component=node --output "jsonpath={.items[*].$1}"; }
pod() { kubectl get pod "holdline-$1" --output "jsonpath={.$2}"; }
address() { pod "$1" status.podIP; }
install() {
    helm install holdline deploy/helm --wait --timeout 3m --values deploy/tests/kubernetes/values.yaml \
        --set "image.repository=$image" --set-string image.tag=1 "$@"
}
upgrade() { helm upgrade holdline deploy/helm --wait --timeout 5m --reuse-values --hide-notes "$@"; }
evict() {
    kubectl create --raw "/api/v1/namespaces/default/pods/holdline-$1/eviction" --filename - \
        <<<"{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"holdline-$1\"}}"
}
# Kills the node's process, so that it cannot drain, and deletes its pod.
crash() {
    local container
    container=$(pod "$1" 'status.containerStatuses[0].containerID')
    ctr --address "$work/$(pod "$1" spec.nodeName)/containerd.sock" --namespace k8s.io tasks kill --signal KILL "${container##*/}"
    kubectl delete pod "holdline-$1" --grace-period 1
}
rejects() { # words of the error, command...
    if "${@:2}" >"$work/rejected" 2>&1; then fail "${*:2} succeeded"; fi
    grep -- "$1" "$work/rejected" || fail "${*:2}: $(cat "$work/rejected")"
}

has_members() { # count
    [ "$(pods 'status.containerStatuses[*].ready' | sed 's/true */+/g')" = "$(printf '+%.0s' $(seq "$1"))" ] &&
        [ -z "$(pods metadata.deletionTimestamp)" ] && holdline member list --output json | python3 -c '
import json, sys
members = [(it["state"], it["alive"]) for it in json.load(sys.stdin)["members"] if it["state"] != "removed"]
assert members == [("voter", True)] * int(sys.argv[1]), members' "$1"
}
settle() { wait_for 120 "$1 ready pods that are all voters" has_members "$1"; }

has_calls() { [ "$(holdline call list --state confirmed --output json | grep -o '"confirmed"' | wc -l)" = $calls ]; }
have_moved() {
    local call
    for call in $(holdline call list --state confirmed --output json | grep -Po '"id": *"\K\w+'); do
        holdline call show "$call" --output json | python3 -c 'import json, sys; assert json.load(sys.stdin)["relocation"] == "moved"' || return
    done
}
# Establishes a new batch of calls, spread over the given addresses. SIPp never sends an INVITE to a second address.
place_calls() {
    batch=$((batch + 1))
    { echo SEQUENTIAL && for target; do echo "$target;$target"; done; } >"$work/nodes.csv"
    local sipp=("${lan[@]}" sipp -nostdin -m "$calls" -trace_err)
    "${sipp[@]}" -sf deploy/compose/carrier.xml -i 10.77.0.22 -p "51$batch" -error_file "$work/carrier.errors" \
        >"$work/carrier.log" 2>&1 &
    carrier=$!
    # After a takeover, an OPTIONS may cross the caller's BYE. With -aa, SIPp responds to it.
    "${sipp[@]}" -sf deploy/compose/caller.xml -aa -i 10.77.0.21 -p 5060 -error_file "$work/caller.errors" "$1" \
        -inf "$work/nodes.csv" -s "49${batch}123456" -r 10 -l $calls -cid_str "%u@batch$batch" >"$work/caller.log" 2>&1 &
    caller=$!
    wait_for 30 "$calls established calls" has_calls
    started=$SECONDS
}
caller='' carrier='' balancer=''
stop_peers() { xargs --no-run-if-empty kill -KILL <<<"$caller $carrier $balancer"; }
on_exit stop_peers

has_cdrs() { # relocation
    holdline cdr export | python3 -c '
import json, sys
batch, calls, relocation = sys.argv[1], int(sys.argv[2]), sys.argv[3]
cdrs = [it for it in map(json.loads, sys.stdin) if it["caller_call_id"].endswith(batch)]
assert len(cdrs) == len({it["caller_call_id"] for it in cdrs}) == calls, f"{len(cdrs)} CDRs"
for cdr in cdrs:
    outcome = [cdr[key] for key in ("disposition", "status", "hangup_by")]
    assert outcome == ["ANSWERED", 200, "caller"] and cdr["relocation"] == relocation, cdr
assert relocation == "moved" or any(cdr["takeovers"] for cdr in cdrs), "no call was taken over"' "@batch$batch" $calls "$1"
}
has_exited() { ! kill -0 "$1"; }
# Ends the batch. Every call must have been moved to another address (`moved`), or have kept its own (`none`).
hang_up() { # relocation, description
    local seconds=$((SECONDS - started)) call info peer
    # An INFO makes the caller hang up. Each SIPp exits with 0 only if all of its calls succeeded.
    for call in $(seq $calls); do
        printf -v info 'INFO sip:caller SIP/2.0\r\nTo: <sip:caller>\r\nCall-ID: %s\r\nCSeq: 1 INFO\r\n\r\n' "$call@batch$batch"
        "${lan[@]}" bash -c 'cat >/dev/udp/10.77.0.21/5060' <<<"$info"
    done
    for peer in caller carrier; do
        wait_for 45 "the calls of the $peer to end" has_exited "${!peer}"
        wait "${!peer}" || fail "$2: the $peer has failed calls: $(cat "$work/$peer.errors")"
    done
    caller='' carrier=''
    wait_for 10 "one CDR for each call" has_cdrs "$1"
    ok "$2: $seconds s, $calls calls kept"
}

started=$SECONDS
install --set sip.mode=pod --set-file configuration="$work/cluster.toml"
settle 3
[ "$(pods spec.nodeName | xargs -n 1 | sort -u | wc -l)" = 3 ] || fail "the pods are not in three zones"
ok "helm install: three voters in three zones after $((SECONDS - started)) s"

place_calls "$(address 1)"
evict 1
rejects 'disruption budget' evict 2
settle 3
hang_up moved "eviction, with a second one rejected"

leader=$(holdline member list --output json | python3 -c '
import json, sys
print(*[it["id"] - 1 for it in json.load(sys.stdin)["members"] if it["leader"]])')
old=$(address "$leader")
place_calls "$old"
crash "$leader"
settle 3
[ "$(address "$leader")" != "$old" ] || fail "the new pod has the old address"
hang_up moved "SIGKILL and deletion of the leader's pod, which gets a new address"

kubectl cordon "$(pod 1 spec.nodeName)"
kubectl delete pod holdline-1
rejects 'would lose the quorum' upgrade --set-string image.tag=2
kubectl uncordon node{1,2,3}
settle 3
ok "an upgrade that would restart a second pod is rejected"

printf '\n[[route]]\nprefix = "+33"\ntrunks = ["carrier11"]\n' >>"$work/cluster.toml"
place_calls "$(address 0)" "$(address 1)" "$(address 2)"
upgrade --set-string image.tag=2 --set-file configuration="$work/cluster.toml"
settle 3
[ "$(pods 'spec.containers[0].image')" = "$image:2 $image:2 $image:2" ] || fail "a pod has the old image"
holdline config show | grep -F '"+33"' || fail "the upgrade has not applied the configuration"
hang_up moved "helm upgrade of the image and the configuration"

founders=$(pods metadata.uid)
place_calls "$(address 0)" "$(address 1)" "$(address 2)"
upgrade --set replicas=5
settle 5
hang_up none "scaling from 3 to 5"
place_calls "$(address 3)" "$(address 4)"
upgrade --set replicas=3
settle 3
hang_up moved "scaling from 5 to 3"
[ "$(pods metadata.uid)" = "$founders" ] || fail "scaling has restarted a pod"
holdline status --wait=90s

rejects 'kubectl delete pvc --namespace default data-holdline-3 data-holdline-4' upgrade --set replicas=5
kubectl delete pvc data-holdline-{3,4}
upgrade --set replicas=5
settle 5
place_calls "$(address 3)" "$(address 4)"
helm rollback holdline --wait --timeout 5m
settle 3
hang_up moved "helm rollback from 5 to 3, after scaling up again with new volumes"

rejects 'holdline-apply' upgrade --set-file configuration=<(head -n -4 "$work/cluster.toml")
kubectl logs job/holdline-apply --container apply | grep 'removes 1 of 20 routes'
upgrade --set confirmDestructiveChanges=true --set-file configuration=<(head -n -4 "$work/cluster.toml")
if holdline config show | grep -F '"+33"'; then fail "the route has not been removed"; fi
ok "a configuration that removes a route needs confirmDestructiveChanges"

# Stands in for a cloud's load balancer: it routes the Service's address to a host that passes the health check.
balance() {
    local port host=1
    until port=$(kubectl get service holdline-sip --output 'jsonpath={.spec.healthCheckNodePort}' 2>/dev/null); do sleep 1; done
    kubectl patch service holdline-sip --subresource status --patch '{"status": {"loadBalancer": {"ingress": [{"ip": "10.80.0.1"}]}}}'
    while sleep 0.5; do
        "${lan[@]}" curl --silent --fail --max-time 1 --output /dev/null "http://10.77.0.1$host:$port/healthz" || host=$((host % 3 + 1))
        "${lan[@]}" ip route replace 10.80.0.1 via 10.77.0.1$host
    done
}
balance &
balancer=$!
upgrade --set sip.mode=loadBalancer
settle 3
# Prints the ordinal of the pod that the load balancer sends to.
backend() { pods status.hostIP | xargs -n 1 | grep -nxF "$("${lan[@]}" ip route show 10.80.0.1 | cut -d ' ' -f 3)" | awk -F : '{ print $1 - 1 }'; }
for action in evict crash; do
    place_calls 10.80.0.1
    $action "$(backend)"
    settle 3
    hang_up moved "mode loadBalancer: $action"
done
kill "$balancer"
balancer=''

upgrade --set sip.mode=host
settle 3
[ "$(pods status.podIP)" = "$(pods status.hostIP)" ] || fail "the pods do not have their hosts' addresses"
for action in evict crash; do
    place_calls "$(address 1)"
    # A pod that is back on its host within 5.25 s keeps its address, and then no call would move.
    kubectl cordon "$(pod 1 spec.nodeName)"
    $action 1
    wait_for 30 "the calls to move" have_moved
    kubectl uncordon node{1,2,3}
    settle 3
    hang_up moved "mode host: $action"
done

rejects 'cannot change to or from virtualIP' upgrade --set sip.mode=virtualIP
keys() { kubectl get secret holdline-keys --output 'jsonpath={.data}'; }
old=$(keys)
helm uninstall holdline --wait --cascade foreground
kubectl delete pvc data-holdline-{0,1,2}
install --set sip.mode=virtualIP
[ "$(keys)" = "$old" ] || fail "the second installation has replaced the keys"
holdline config apply - <"$work/cluster.toml"
settle 3
ok "helm uninstall keeps the volumes and the keys; a release without a configuration becomes ready"
for action in evict crash; do
    place_calls 10.77.0.32
    $action 1
    settle 3
    hang_up none "mode virtualIP: $action"
done

place_calls 10.77.0.32
"${lan[@]}" ip link set "$(pod 1 spec.nodeName)" down
hang_up none "mode virtualIP: hanging up while the host is disconnected"
