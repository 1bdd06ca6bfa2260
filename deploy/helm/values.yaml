# See docs/how-to/deploy-on-kubernetes.md.

image:
  repository: holdline
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# An odd number from 3 to 15. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3
# How many pods may be evicted at once. It must leave a quorum.
maxUnavailable: 1
# Allows an upgrade to restart pods while the cluster cannot tolerate another failure.
allowQuorumLoss: false

# Founds the cluster during `helm install`, and never during an upgrade. Set it to false to install over existing volumes.
initialize: true

# The cluster configuration in TOML: --set-file configuration=cluster.toml. Every upgrade and rollback applies it, which
# replaces changes made with the CLI. If it is empty, the chart leaves the configuration to you.
configuration: ""
# Allows a configuration that removes trunks, routes or other resources.
confirmDestructiveChanges: false

sip:
  # How SIP reaches the pods, and what an established call survives:
  #   host          At each host's address. When a pod stops or fails, its calls move to another host by re-INVITE.
  #   virtualIP     At one virtual IP per pod. Another pod takes the address over, and peers on UDP notice nothing.
  #   loadBalancer  At one address for all pods. Calls move by re-INVITE once the load balancer has dropped the pod.
  #   pod           At each pod's address, which peers must be able to reach. Calls move by re-INVITE.
  # Relayed media uses UDP ports 16384-32767 of the same address. A load balancer cannot forward them, so that mode rejects
  # calls that need the relay.
  mode: host
  # The transports are udp, tcp, tls, ws and wss.
  listeners:
    - {transport: udp, port: 5060}
  # A Secret of type kubernetes.io/tls, for tls and wss listeners.
  tlsSecret: ""
  host:
    # Behind a 1:1 NAT: the public IPv4 address of each host that may run a pod, by its own, such as {10.0.1.5: 203.0.113.5}.
    publicAddresses: {}
  virtualIP:
    # The hosts' interface, which must have the same name and layer 2 network on all of them.
    interface: eth0
    # One unused IPv4 address per pod.
    addresses: []
  loadBalancer:
    # A reserved IPv4 address. The nodes put it in Via and Contact.
    address: ""
    annotations: {}
    sourceRanges: []
    # How long a pod that is being stopped keeps serving, so that the load balancer can drop it first.
    deregistrationSeconds: 15

# The call API for customers, which serves nothing of cluster management, and its Service RELEASE-customer-api.
customerAPI:
  enabled: false
  port: 8443
  # A Secret of type kubernetes.io/tls. If it is empty, the listener uses the certificate of the admin listener.
  tlsSecret: ""
  # ClusterIP, NodePort or LoadBalancer. An ingress must pass TLS through or encrypt again.
  serviceType: ClusterIP

# A Secret with the keys cluster.key and admin.token. By default, `helm install` creates RELEASE-keys unless it exists.
existingSecret: ""

storage:
  # Use SSDs: call setup waits for the disk. Empty selects the default class.
  className: ""
  size: 20Gi
  # A pod with a new volume is not ready until it has all CDRs, so that replacing one host after another cannot destroy
  # the last copy. Turn this off only if volumes outlive their hosts.
  waitForCdrs: true

# Set no CPU limit: throttling delays signaling and audio, and a stall as long as the lease (1.5 s) causes a takeover.
resources:
  requests: {cpu: "1", memory: 2Gi}

# With `required`, pods stay pending unless they can be spread evenly over at least three zones.
zoneSpread: preferred
# With `preferred`, pods may share a host, whose failure can then cost the quorum.
hostSpread: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

# Any node setting, such as {name: HOLDLINE_LOG_LEVEL, value: debug}. See docs/reference/configuration.md.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# These need the Prometheus Operator.
monitoring:
  # The labels by which your Prometheus selects the two resources.
  labels: {}
  serviceMonitor:
    enabled: false
    # A Secret with the key `token`: holdline token create prometheus --role viewer --ttl forever
    tokenSecret: ""
    # The endpoint's tlsConfig, with the CA and the server name by which Prometheus verifies the nodes.
    tlsConfig: {}
  # The rules cover every Holdline cluster that a Prometheus scrapes, so enable them in one release only.
  prometheusRule:
    enabled: false
