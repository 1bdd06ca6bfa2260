# The values that every release of deploy/tests/kubernetes.sh has.
image: {pullPolicy: Never}
storage: {className: local}
resources: {requests: {cpu: 300m, memory: 100Mi}}
zoneSpread: required
# Five pods must fit on three hosts.
hostSpread: preferred
sip:
  virtualIP: {addresses: [10.77.0.31, 10.77.0.32, 10.77.0.33]}
  loadBalancer: {address: 10.80.0.1, deregistrationSeconds: 3}
extraEnv:
  # Longer timeouts, because the whole cluster shares one machine.
  - {name: HOLDLINE_CLUSTER_ROUND_TRIP_MS, value: "100"}
  - {name: HOLDLINE_CLUSTER_FAILBACK_DELAY_MS, value: "2000"}
  - {name: HOLDLINE_STORAGE_TRACE_BYTES, value: "1048576"}
