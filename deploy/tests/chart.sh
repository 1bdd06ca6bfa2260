#!/usr/bin/env bash
# Checks deploy/helm without a cluster: the node accepts the settings of each mode, and unsafe values are rejected.
# shellcheck source=deploy/tests/lib.sh
. "$(dirname "$0")/lib.sh"
needs /usr/lib/python3/dist-packages/yaml=python3-yaml openssl=openssl
# shellcheck source=deploy/tests/kubernetes/tools.sh
. deploy/tests/kubernetes/tools.sh
conda_tools helm kubernetes-helm=4

version=$("$HOLDLINE_BIN" --version | awk 'NR == 1 { print $2 }')
grep -x "appVersion: $version" deploy/helm/Chart.yaml || fail "the chart's appVersion is not $version"
# The package, because it must not depend on the files around the chart.
helm package deploy/helm --destination "$work"
chart=$(echo "$work"/holdline-*.tgz)

mkdir -p "$work"/{run/{keys,tls},etc/holdline/{cluster,nodes}}
(umask 077 && openssl rand -hex 32 | tee "$work/run/keys/cluster.key" >"$work/run/keys/admin.token")
openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout "$work/run/tls/tls.key" -out "$work/run/tls/tls.crt"
cp -a "$work/run/tls" "$work/run/customer-api"
cat >"$work/values.yaml" <<END
customerAPI: {enabled: true, port: 9443, tlsSecret: api-certificate, serviceType: LoadBalancer}
replicas: 5
maxUnavailable: 2
existingSecret: own-keys
sip:
  listeners: [{transport: udp, port: 5060}, {transport: tcp, port: 5060}, {transport: tls, port: 5061}]
  tlsSecret: certificate
  virtualIP: {addresses: [192.0.2.21, 192.0.2.22, 192.0.2.23, 192.0.2.24, 192.0.2.25]}
  loadBalancer: {address: 192.0.2.30}
monitoring:
  labels: {release: prometheus}
  serviceMonitor: {enabled: true, tokenSecret: viewer, tlsConfig: {serverName: holdline}}
  prometheusRule: {enabled: true}
END
helm lint --strict "$chart"
public=$(for host in 1 2 3 4 5; do printf ',sip.host.publicAddresses.192\\.0\\.2\\.1%s=203.0.113.%s' $host $host; done)
for mode in host "host$public" virtualIP loadBalancer pod; do
    values=(--values "$work/values.yaml" --set "sip.mode=$mode" --set-file configuration=deploy/cluster.toml)
    helm lint --strict "$chart" "${values[@]}"
    helm template sip "$chart" "${values[@]}" >"$work/manifests.yaml"
    /usr/bin/python3 - "$work" "$mode" <<'END'
import base64, os, pathlib, re, subprocess, sys, yaml

work = pathlib.Path(sys.argv[1])
found = {(it["kind"], it["metadata"]["name"]): it for it in yaml.safe_load_all((work / "manifests.yaml").read_text()) if it}
assert ("Secret", "sip-keys") not in found, "existingSecret is ignored"
assert found["PrometheusRule", "sip"]["spec"] == yaml.safe_load(open("deploy/prometheus/rules.yml"))
monitor = found["ServiceMonitor", "sip"]["spec"]
services = [it for (kind, _), it in found.items() if kind == "Service"]
[scraped] = [it for it in services if monitor["selector"]["matchLabels"].items() <= it["metadata"]["labels"].items()]
assert monitor["endpoints"][0]["port"] == scraped["spec"]["ports"][0]["name"]

(work / "etc/holdline/cluster/initial.toml").write_bytes(base64.b64decode(found["Secret", "sip-configuration"]["data"]["initial.toml"]))
for name, text in found.get(("ConfigMap", "sip-nodes"), {}).get("data", {}).items():
    (work / "etc/holdline/nodes" / name).write_text(text)
[container] = found["StatefulSet", "sip"]["spec"]["template"]["spec"]["containers"]
[api] = found["Service", "sip-customer-api"]["spec"]["ports"]
assert {"name": api["targetPort"], "containerPort": 9443, "protocol": "TCP"} in container["ports"]
assert {"name": "HOLDLINE_CUSTOMER_API_LISTEN", "value": "0.0.0.0:9443"} in container["env"]
assert ({"name": "HOLDLINE_MEDIA_PORTS", "value": "none"} in container["env"]) == (sys.argv[2] == "loadBalancer")
if "publicAddresses" in sys.argv[2]:
    assert 'advertise="203.0.113.1:5061"' in found["ConfigMap", "sip-nodes"]["data"]["192.0.2.11.toml"]
    assert container["args"] == ["node", "--config=/etc/holdline/nodes/$(POD_IP).toml"]
for pod, expected in [("sip-2", "for node 3 of 3"), ("sip-4", "for a node that joins")]:
    def expand(text):
        text = text.replace("$(POD_NAME)", pod).replace("$(POD_IP)", "192.0.2.11")
        return re.sub("^(--config=)?(?=/run/|/etc/holdline/)", str(work), text)
    env = {it["name"]: expand(it["value"]) for it in container["env"] if "value" in it}
    command = [os.environ["HOLDLINE_BIN"], "config", "validate", *map(expand, container["args"][1:])]
    result = subprocess.run(command, env=env, capture_output=True, text=True)
    assert result.returncode == 0 and expected in result.stdout, result
END
done
ok "the chart lints in all four modes, a node accepts its settings, and the rules equal deploy/prometheus/rules.yml"

helm template sip "$chart" | grep 'name: sip-init'
for option in --is-upgrade --set=initialize=false; do
    helm template sip "$chart" "$option" >"$work/manifests.yaml"
    if grep '"cluster","init"' "$work/manifests.yaml"; then fail "the chart can found a cluster with $option"; fi
done
ok "only an installation founds a cluster"

rejected=0
while IFS='|' read -r values words; do
    if helm template sip "$chart" --set "$values" >/dev/null 2>"$work/error"; then fail "$values is accepted"; fi
    grep -F -- "$words" "$work/error" || fail "$values: $(cat "$work/error")"
    rejected=$((rejected + 1))
done <<'END'
replicas=0|would lose the quorum
replicas=1|would lose the quorum
replicas=2|would lose the quorum
replicas=4|use an odd number
replicas=17|/replicas
maxUnavailable=2|use at most 1
replicas=5,maxUnavailable=3|use at most 2
maxUnavailable=50%|/maxUnavailable
extraEnv[0].name=HOLDLINE_CLUSTER_MEMBERS|the chart manages
replica=5|'replica' not allowed
customerAPI.port=8060|/customerAPI/port
sip.mode=nodePort|/sip/mode
sip.mode=virtualIP,sip.virtualIP.addresses={192.0.2.21,192.0.2.22}|2 addresses for 3 replicas
sip.virtualIP.addresses={192.0.2.21,192.0.2.21}|/sip/virtualIP/addresses
sip.host.publicAddresses.10\.0\.1\.5=203.0.113.5|1 hosts for 3 replicas
sip.mode=loadBalancer|reserve an address
sip.mode=loadBalancer,sip.loadBalancer.address=192.0.2.30,configuration=media = "relay"|would be rejected
sip.mode=loadBalancer,sip.loadBalancer.address=192.0.2.30,configuration=srtp = 'required'|would be rejected
sip.listeners[0].transport=tls,sip.listeners[0].port=5061|set sip.tlsSecret
monitoring.serviceMonitor.enabled=true|needs an API token
monitoring.serviceMonitor.enabled=true,monitoring.serviceMonitor.tokenSecret=viewer|must verify the nodes
END
ok "$rejected sets of unsafe or misspelled values are rejected"
