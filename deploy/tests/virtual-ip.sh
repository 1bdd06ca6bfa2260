#!/usr/bin/env bash
# The scripts in deploy/virtual-ip: move-vip-aws against a mock of AWS, and move-vip-bird with BIRD and three nodes.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs /usr/sbin/bird=bird2 setpriv=util-linux
# shellcheck source=deploy/tests/regions/lib.sh
. deploy/tests/regions/lib.sh

# The nodes and the scripts run as in the systemd unit: not as root, and with only these capabilities.
user=65534
unprivileged=(setpriv --reuid "$user" --regid "$user" --groups bird --no-new-privs
    '--inh-caps=-all,+net_admin,+net_raw' '--ambient-caps=+net_admin,+net_raw')
chmod 755 "$work"
install deploy/virtual-ip/move-vip-* "$work"
install "$HOLDLINE_BIN" "$work/holdline"
has_address() { [ -n "$(inside "$1" ip -oneline address show to "$2")" ]; }

start_aws
boto "
subnet = ec2.create_subnet(VpcId=ec2.create_vpc(CidrBlock='10.0.0.0/24')['Vpc']['VpcId'], CidrBlock='10.0.0.0/24')
iam.create_role(RoleName='node', AssumeRolePolicyDocument='{}')
iam.create_instance_profile(InstanceProfileName='node')
for host in 11, 12:
    instance = ec2.run_instances(ImageId='ami-12', MinCount=1, MaxCount=1, SubnetId=subnet['Subnet']['SubnetId'],
        PrivateIpAddress=f'10.0.0.{host}', IamInstanceProfile={'Name': 'node'})['Instances'][0]
    print(host, instance['NetworkInterfaces'][0]['MacAddress'])" >"$work/instances"
while read -r host mac; do
    add_host "ec2-$host" "10.0.0.$host" 10.0.0.1
    inside "ec2-$host" ip link set eth0 address "$mac"
done <"$work/instances"
vip=10.0.0.21
move() { inside "ec2-$1" "${unprivileged[@]}" timeout 15 "$work/move-vip-aws" eth0 "$2" $vip; }
holders() {
    boto "print(*(nic['PrivateIpAddress'] for nic in ec2.describe_network_interfaces()['NetworkInterfaces']
        if '$vip' in [it['PrivateIpAddress'] for it in nic['PrivateIpAddresses']]))"
}

! move 11 acquire 2>"$work/denied" || fail "acquire succeeded without the permission"
grep 'not authorized to perform: ec2:AssignPrivateIpAddresses' "$work/denied" || fail "the error is: $(<"$work/denied")"
! has_address ec2-11 $vip || fail "a rejected acquire added the address"
boto "iam.put_role_policy(RoleName='node', PolicyName='vip', PolicyDocument=json.dumps({'Version': '2012-10-17',
    'Statement': [{'Effect': 'Allow', 'Action': 'ec2:AssignPrivateIpAddresses', 'Resource': '*'}]}))"
for host in 11 11 12; do
    move $host acquire
    inside ec2-$host curl --silent -H 'X-aws-ec2-metadata-token: metadata-token' \
        "169.254.169.254/latest/meta-data/network/interfaces/macs/$(sed -n "s/^$host //p" "$work/instances")/local-ipv4s" |
        grep -xF $vip || fail "acquire returned before the address had moved"
    [ "$(holders)" = 10.0.0.$host ] || fail "EC2 has the address on $(holders), not on host $host"
    has_address ec2-$host $vip || fail "host $host cannot bind the address"
done
move 11 release
move 11 release
! has_address ec2-11 $vip || fail "release left the address on the host"
[ "$(holders)" = 10.0.0.12 ] || fail "a late release took the address from its new holder"
ok "move-vip-aws moves an address with a signed request, is idempotent, and reports a missing permission"
kill_all_in router

# PoP N has the host 198.51.N.2 and the virtual IP 192.0.2.N.
pops=(1 2 3)
vip=192.0.2.1
start_bird() { inside "$1" bird -f -c "$work/$1.bird" -s "$work/$1.ctl" -u $user -g bird & }
start_node() {
    ip netns exec "$(ns "pop$1")" "${unprivileged[@]}" "$work/holdline" node --config "$work/pop$1/node.toml" \
        >>"$work/pop$1.log" 2>&1 &
    node_pids[$1]=$!
}
holdline() { inside pop2 "$work/holdline" --url http://127.0.0.1:8060 --token-file "$work/pop2/data/admin.token" "$@"; }
cat >"$work/router.bird" <<END
router id 198.18.0.1;
protocol device {}
protocol kernel { ipv4 { export all; }; }
protocol bfd { interface "*" { interval 200 ms; multiplier 5; }; }
END
members=
for n in "${pops[@]}"; do members+="{ id = $n, rpc = \"198.51.$n.2:7060\", pop = \"pop$n\" },"; done
key=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
for n in "${pops[@]}"; do
    add_host "pop$n" "198.51.$n.2" "198.51.$n.1"
    sed "s/198\.51\.100\./198.51.$n./; s/65001/6500$n/" deploy/virtual-ip/bird.conf >"$work/pop$n.bird"
    echo "protocol bgp { local 198.51.$n.1 as 65000; neighbor 198.51.$n.2 as 6500$n; bfd on; error wait time 1, 2;
        ipv4 { import all; export none; }; }" >>"$work/router.bird"
    install -d -o $user -m 700 "$work/pop$n"
    install -o $user -m 600 /dev/stdin "$work/pop$n/node.toml" <<END
node = { id = $n, data_dir = "$work/pop$n/data" }
cluster = { name = "bgp", key = "$key", members = [$members], failback_delay_ms = 2000 }
[sip]
addresses = ["192.0.2.$n"]
address_scope = "cluster"
virtual_ip.command = { program = "$work/move-vip-bird", args = ["$work/pop$n.ctl"] }
END
    on_exit "tail -n 8 '$work/pop$n.log'"
done

move_bird() { inside pop1 "${unprivileged[@]}" "$work/move-vip-bird" "$work/pop1.ctl" "$@"; }
is_rejected() { # address, message
    local output
    ! output=$(move_bird acquire "$1" 2>&1) && echo "$output" && grep -q "$2" <<<"$output" && move_bird release "$1"
}
is_rejected $vip 'cannot query BIRD' || fail "acquire does not report that BIRD is not running"
for n in "${pops[@]}"; do start_bird "pop$n"; done
wait_for 10 "acquire to report that no session is up" is_rejected $vip 'does not announce'
start_bird router
wait_for 30 "a BGP session" move_bird acquire $vip
move_bird acquire $vip
move_bird release $vip
move_bird release $vip
is_rejected 203.0.113.1 'does not announce' || fail "acquire accepted an address that the filter rejects"
ok "move-vip-bird is idempotent, and fails without BIRD, without a session, and for a filtered address"

# Succeeds if the router has exactly one BGP route to the address, and forwards along it.
is_routed_to() { # pattern of the PoP's number
    local routes
    routes=$(birdc -s "$work/router.ctl" show route $vip/32 | grep -o 'via [0-9.]*') && echo "$routes" &&
        [[ $routes =~ ^via\ 198\.51\.$1\.2$ ]] && inside router ip route show $vip | grep -F "$routes"
}
has_answered_call() { holdline call list | grep -iE 'established|answered|confirmed'; }
# Runs a command that makes PoP 1 fail during a call to its address.
survives() { # description, leader, command
    wait_for 60 "the route to PoP 1" is_routed_to 1
    holdline status --wait
    holdline leader transfer "$2"
    start_call $vip 12000
    wait_for 10 "the call to be answered" has_answered_call
    local started=${EPOCHREALTIME/./}
    "$3"
    wait_for 8 "the route to move" is_routed_to '[23]'
    local milliseconds=$(((${EPOCHREALTIME/./} - started) / 1000))
    kill -0 "$caller_pid" || fail "the call ended before the route moved"
    finish_call
    ok "$1: the route moved within $milliseconds ms, and the BYE was relayed without a re-INVITE"
}
crash_node() {
    kill -KILL "${node_pids[1]}"
    # shellcheck disable=SC2046 # The command has several words.
    inside pop1 "${unprivileged[@]}" $(sed -n 's/^ExecStopPost=//p' deploy/virtual-ip/holdline-bird.conf)
}
# The link stays up and no TCP reset leaves the site, so only BFD can detect the loss.
cut_power() {
    inside pop1 nft 'add table inet cut; add chain inet cut out { type filter hook output priority 0; policy drop; }'
    kill_all_in pop1
}

for n in "${pops[@]}"; do start_node "$n"; done
wait_for 30 "the admin token" test -s "$work/pop2/data/admin.token"
holdline cluster init --wait=1m
add_trunks holdline
survives "crash of the node" 2 crash_node
start_node 1
survives "loss of the leader's site" 1 cut_power
start_call $vip 100
finish_call
has_cdrs() { [ "$(holdline cdr export | grep -c '"disposition":"ANSWERED"')" = 3 ]; }
wait_for 20 "three CDRs" has_cdrs
ok "the lost site's address accepts a new call, and each call has one CDR"
