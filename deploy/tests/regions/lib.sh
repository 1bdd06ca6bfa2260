# shellcheck shell=bash disable=SC2154 # $cache and $work come from ../lib.sh.
# Shared by regions.sh and virtual-ip.sh: network namespaces, SIPp calls and a mock of AWS.
needs ip=iproute2 /usr/sbin/nft=nftables sipp=sip-tester jq=jq curl=curl '/usr/lib/python3*/ensurepip=python3-venv'
PATH=$PATH:/usr/sbin

ns() { echo "holdline-$$-$1"; }
inside() { ip netns exec "$(ns "$1")" "${@:2}"; }
kill_all_in() { ip netns pids "$(ns "$1")" | xargs --no-run-if-empty kill -KILL; }
add_namespace() {
    ip netns add "$(ns "$1")"
    on_exit "kill_all_in $1; ip netns delete $(ns "$1")"
    inside "$1" ip link set lo up
}

# The namespace "router" connects all others, and runs the mock of AWS.
add_namespace router
inside router sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'
add_host() { # name, its address, the router's address
    add_namespace "$1"
    inside router ip link add "to-$1" type veth peer name eth0 netns "$(ns "$1")"
    inside router sh -ec "ip address add $3 peer $2 dev to-$1; ip link set to-$1 up"
    inside "$1" sh -ec "ip address add $2 peer $3 dev eth0; ip link set eth0 up; ip route add default via $3"
}

caller=198.18.0.2 callee=198.18.1.2
add_host caller $caller 198.18.0.1
add_host callee $callee 198.18.1.1
add_trunks() { # command that runs holdline...
    "$@" config apply --yes - <<END
trunk = [
    { name = "pbx", address = "$caller", role = "customer", inbound.caller_ids = ["*"] },
    { name = "carrier", address = "$callee" },
]
route = [{ prefix = "", trunks = ["carrier"] }]
END
}
# Starts a call that the caller ends. Either side fails on any other request, such as a re-INVITE.
start_call() { # address, milliseconds
    local options=(-aa -p 5060 -m 1 -nostdin -timeout 90 -timeout_error)
    inside callee sipp -sn uas -i $callee "${options[@]}" -trace_msg -message_file "$work/callee.messages" \
        >"$work/callee.log" 2>&1 &
    callee_pid=$!
    inside caller sipp -sn uac -i $caller "${options[@]}" -s 4930123456 -d "$2" "$1" >"$work/caller.log" 2>&1 &
    caller_pid=$!
}
finish_call() {
    wait $caller_pid || { cat "$work/caller.log" && fail "the caller's call failed"; }
    wait $callee_pid || { cat "$work"/callee.{log,messages} && fail "the callee's call failed"; }
}

# Runs Python with the boto3 clients ec2, iam and route53.
boto() {
    inside router "$moto/bin/python" -c "import boto3, json
ec2, iam, route53 = map(boto3.client, ['ec2', 'iam', 'route53'])
$1"
}
start_aws() {
    moto=$cache/moto-5.2.1
    if [ ! -e "$moto/complete" ]; then
        /usr/bin/python3 -m venv "$moto"
        "$moto/bin/pip" install --quiet "moto[ssm]==${moto##*-}" flask flask-cors
        touch "$moto/complete"
    fi
    unset "${!AWS_@}"
    export AWS_ENDPOINT_URL=http://169.254.169.254:5000 AWS_DEFAULT_REGION=eu-central-1
    export AWS_ACCESS_KEY_ID=operator AWS_SECRET_ACCESS_KEY=none no_proxy='*' NO_PROXY='*'
    inside router ip address add 169.254.169.254/32 dev lo
    inside router "$moto/bin/python" deploy/tests/regions/aws.py >"$work/aws.log" 2>&1 &
    on_exit "grep -v '\" 200 ' '$work/aws.log' | tail -n 20"
    wait_for 120 "the mock of AWS" inside router curl --silent http://169.254.169.254
}
