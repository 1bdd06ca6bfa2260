#!/usr/bin/env bash
# The module in deploy/regions. OpenTofu applies it with the real AWS provider to a mock of AWS. Its user data then
# boots three Debian containers with systemd and cloud-init, behind a router that imitates the Elastic IPs and the
# security groups. OpenTofu and the provider come from conda-forge, which needs micromamba.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs /usr/sbin/debootstrap=debootstrap systemd-nspawn=systemd-container
# shellcheck source=deploy/tests/regions/lib.sh
. deploy/tests/regions/lib.sh

tools=$cache/opentofu-1.11-aws-6.46
if [ ! -x "$tools/bin/tofu" ]; then
    command -v micromamba || fail "micromamba is missing: install it to get OpenTofu from conda-forge"
    micromamba create --yes --quiet --prefix "$tools" --channel conda-forge opentofu=1.11 terraform-provider-aws=6.46
fi
# The containers cannot reach a mirror, so they start with the packages that the setup installs. wg-quick uses
# wireguard-go if the kernel has no WireGuard.
suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
image=$cache/cloud-$suite
if [ ! -d "$image" ]; then
    packages=systemd,systemd-sysv,dbus,iproute2,cloud-init,python3-cffi-backend
    packages+=,ca-certificates,curl,jq,wireguard-tools,wireguard-go
    debootstrap --variant=minbase --include=$packages "$suite" "$work/bootstrap"
    mv -T "$work/bootstrap" "$image"
fi
deploy/package "$HOLDLINE_BIN" "$work/dist" --fast
deb=$(basename "$work"/dist/*.deb)

start_aws
inside router python3 -m http.server --directory "$work/dist" 8000 2>/dev/null &
mkdir "$work/plugins"
cp -rs "$tools/plugins/registry.terraform.io" "$work/plugins/registry.opentofu.org"
unset "${!TF_@}"
cp -r deploy/regions "$work/module"
tofu() { inside router "$tools/bin/tofu" -chdir="$work/module" "$1" -no-color "${@:2}"; }
zone=$(boto "print(route53.create_hosted_zone(Name='example.com', CallerReference='1')['HostedZone']['Id'].split('/')[-1])")
cat >"$work/module/terraform.tfvars" <<END
package_url = "http://169.254.169.254:8000/$deb?a=1&b=2"
package_sha256 = "$(sha256sum <"$work/dist/$deb" | cut -d ' ' -f 1)"
domain = "sip.example.com"
dns_zone_id = "$zone"
sip_cidrs = ["$caller/32", "$callee/32"]
round_trip_ms = 250 # The containers and wireguard-go share this machine's CPUs.
ssh_cidrs = []
ssh_public_keys = ["ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIA test"]
END
"$tools/bin/tofu" fmt -check -diff deploy/regions
tofu init -plugin-dir="$work/plugins"
! tofu plan -var 'pops=[{name="a",zone="eu-west-2a"},{name="b",zone="eu-west-2a"},{name="c",zone="eu-west-3a"}]' \
    >"$work/plan" 2>&1 || fail "the plan accepts two voters in one zone"
grep 'List three PoPs' "$work/plan" || fail "the plan failed for another reason: $(<"$work/plan")"
tofu apply -auto-approve -parallelism=30 | tail -n 12
state=$work/module/terraform.tfstate
attribute() { # resource type, PoP, jq filter
    jq -r ".resources[] | select(.type == \"$1\").instances[] | select(.index_key == \"$2\").attributes | $3" "$state"
}
ok "OpenTofu created $(jq '[.resources[] | select(.mode == "managed").instances[]] | length' "$state") resources"

pops=(fra par lon)
declare -A public nspawn init
inside router nft -f - <<END
table ip aws {
    chain inbound { type nat hook prerouting priority dstnat; }
    chain outbound { type nat hook postrouting priority srcnat; }
    chain groups { type filter hook forward priority 0; policy drop; ct state established,related accept;
        ip daddr { $caller, $callee } accept; }
}
END
for pop in "${pops[@]}"; do
    private=$(attribute aws_network_interface "$pop" .private_ip)
    public[$pop]=$(attribute aws_eip "$pop" .public_ip)
    add_host "$pop" "$private" "${private%.*}.1"
    inside router nft -f - <<END
add rule aws inbound ip daddr ${public[$pop]} dnat to $private
add rule aws outbound ip saddr $private snat to ${public[$pop]}
END
done
# The router filters before it translates the source, so a node's rule must name its private address.
for pop in "${pops[@]}"; do
    rules=$(attribute aws_security_group "$pop" '.ingress[] |
        "ip saddr { \(.cidr_blocks | join(", ")) } \(.protocol) dport \([.from_port, .to_port] | unique | map(tostring) | join("-")) ct status dnat accept"')
    for peer in "${pops[@]}"; do
        rules=${rules//${public[$peer]}\//$(attribute aws_network_interface "$peer" .private_ip)/}
    done
    while read -r rule; do inside router nft "add rule aws groups oifname to-$pop $rule"; done <<<"$rules"
done

# The containers create cgroups below the one that they start in, so give each its own.
hierarchies=()
for hierarchy in /sys/fs/cgroup{,/unified,/systemd}; do
    [ ! -e "$hierarchy/cgroup.procs" ] || hierarchies+=("$hierarchy/holdline-test-$$")
done
mkdir "${hierarchies[@]}"
on_exit "find ${hierarchies[*]} -depth -type d -delete"
on() { nsenter --target "${init[$1]}" --all --root --wd env -i PATH=/usr/local/sbin:/usr/sbin:/usr/bin HOME=/root "${@:2}"; }
find_init() { init[$1]=$(pgrep --parent "${nspawn[$1]}" --exact systemd); }
power_off() { kill -KILL "${init[$1]}" && { wait "${nspawn[$1]}" || true; }; }
# Boots a PoP's host from an empty disk.
boot() { # PoP
    local disk root seed
    disk=$(mktemp -d -p "$work") && root=$disk/root seed=$disk/root/var/lib/cloud/seed/nocloud
    mkdir "$disk"/{root,upper,work}
    mount -t overlay -o "lowerdir=$image,upperdir=$disk/upper,workdir=$disk/work" overlay "$root"
    on_exit "umount '$root'"
    mkdir -p "$seed"
    attribute aws_instance "$1" .user_data >"$seed/user-data"
    [ "$(wc -c <"$seed/user-data")" -le 16384 ] || fail "the user data exceeds EC2's limit of 16 KiB"
    echo "{instance-id: $1, local-hostname: $1}" >"$seed/meta-data"
    echo 'network: {config: disabled}' >"$root/etc/cloud/cloud.cfg.d/network.cfg"
    echo "DefaultEnvironment=AWS_ENDPOINT_URL=$AWS_ENDPOINT_URL" >>"$root/etc/systemd/system.conf"
    : >"$root/etc/apt/sources.list"
    ln -sf /dev/null "$root/etc/systemd/system/networking.service"
    (
        for cgroup in "${hierarchies[@]}"; do mkdir "$cgroup/${disk##*.}" && echo 0 >"$cgroup/${disk##*.}/cgroup.procs"; done
        SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 exec systemd-nspawn --directory "$root" --boot --register=no --keep-unit \
            --network-namespace-path "/run/netns/$(ns "$1")" --capability CAP_NET_ADMIN \
            --machine "holdline-$$-$1" >"$disk/console.log" 2>&1
    ) &
    nspawn[$1]=$!
    on_exit "kill $! 2>/dev/null; wait $!"
    wait_for 30 "the host of $1 to boot" find_init "$1"
    on_exit "on $1 journalctl --unit '*holdline*' --lines 15 --no-pager"
}
# Also waits for the slots to settle: a slot's new owner retransmits recent BYEs, which fails SIPp's callee.
is_complete() {
    on par holdline member list -o json |
        jq -e '.votes.voters == 3 and all(.members[]; .slots_owned >= 21 and .slots_owned == .slots_preferred)' &&
        on par holdline status
}

for pop in "${pops[@]}"; do boot "$pop"; done
wait_for 240 "three voters" is_complete
on fra holdline status
on fra cloud-init schema --system
wait_for 60 "doctor to find no problem" on fra holdline doctor
on fra holdline pop list | grep 'up to 250 ms' || fail "the founder does not use round_trip_ms"
on fra holdline selftest
ok "cloud-init installed the package, and the three nodes formed a cluster over WireGuard"

add_trunks on fra holdline
for pop in "${pops[@]}"; do
    start_call "${public[$pop]}" 100
    finish_call
done
ok "a call to each Elastic IP passes the security groups and the NAT"

boto "
for it in route53.list_resource_record_sets(HostedZoneId='$zone')['ResourceRecordSets']:
    for record in it['ResourceRecords'] if it['Type'] not in ('NS', 'SOA') else []:
        print(it['Name'], it['TTL'], 'IN', it['Type'], record['Value'])" | sort >"$work/published"
on fra holdline pop dns sip.example.com | tr -s ' ' | sort | diff - "$work/published" || fail "the DNS records differ"
ok "Route 53 has the $(wc -l <"$work/published") records that holdline pop dns prints"

tofu apply -auto-approve -parallelism=30 -var "package_sha256=$(printf '%064d' 0)" | tee "$work/apply" | tail -n 80
grep -q '0 added, 0 changed, 0 destroyed' "$work/apply" || fail "a second apply with a new package changed resources"
key=$(on fra wg show holdline private-key)
! grep -qF "$key" "$state" || fail "the state contains a WireGuard key"
ok "a second apply with a new package changes nothing, and reads no key into the state"

power_off fra
inside fra ip link delete holdline || true # A kernel interface outlives the container.
boot fra
wait_for 120 "the new host to wait for a token" on fra journalctl --unit holdline-pop --grep 'waiting for a join token'
on fra test ! -e /etc/holdline/node.toml || fail "the founder's replacement founded a second cluster"
on lon env "AWS_ENDPOINT_URL=$AWS_ENDPOINT_URL" holdline-pop invite fra
wait_for 120 "the new host to be ready" on fra holdline healthcheck
wait_for 120 "three voters" is_complete
start_call "${public[fra]}" 100
finish_call
ok "the founder's replacement waits for an invitation, then rejoins and carries a call"
