# A three-node cluster on one host, and a SIPp that places calls through it. See docs/how-to/install.md.
#
#   make image && cd deploy && compose/create-secrets
#   docker compose up --detach                         # add --profile monitoring before `up` for Prometheus and Grafana
#   docker compose exec node1 holdline status
#
# A container's address cannot move, so the calls of a node that fails are moved to another address by re-INVITE.
# SIP and relayed media (UDP 16384-32767) are reachable at the containers' addresses only. For outside peers, use
# `network_mode: host` with one node per host: publishing a range of this size starts a proxy for each port.

x-container: &container
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-holdline: &holdline
  <<: *container
  image: ${HOLDLINE_IMAGE:-holdline:latest}
  secrets: [cluster.key, admin.token]

x-node: &node
  <<: *holdline
  restart: unless-stopped
  # On SIGTERM, a node waits for its streams and moves its calls away before it exits.
  stop_grace_period: 160s

x-settings: &settings
  HOLDLINE_NODE_DATA_DIR: /var/lib/holdline
  HOLDLINE_CLUSTER_NAME: compose
  HOLDLINE_CLUSTER_KEY_FILE: /run/secrets/cluster.key
  HOLDLINE_CLUSTER_MEMBERS: '[{id=1,rpc="node1:7060"},{id=2,rpc="node2:7060"},{id=3,rpc="node3:7060"}]'
  HOLDLINE_CLUSTER_INITIAL_CONFIG: /etc/holdline/cluster.toml
  HOLDLINE_SIP_ADDRESS_SCOPE: node
  HOLDLINE_ADMIN_LISTEN: 0.0.0.0:8060
  HOLDLINE_ADMIN_TOKEN_FILE: /run/secrets/admin.token
  HOLDLINE_ADMIN_TLS_NAMES: localhost

x-sipp: &sipp
  <<: *container
  image: ${SIPP_IMAGE:-holdline-sipp:latest}

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      HOLDLINE_CLUSTER_ADVERTISE: node1:7060
      HOLDLINE_SIP_ADDRESSES: 172.30.60.11
    networks: {default: {ipv4_address: 172.30.60.11}}
    ports: ["127.0.0.1:8061:8060"]
    volumes: ["node1:/var/lib/holdline", "./compose/cluster.toml:/etc/holdline/cluster.toml:ro"]

  node2:
    <<: *node
    environment:
      <<: *settings
      HOLDLINE_CLUSTER_ADVERTISE: node2:7060
      HOLDLINE_SIP_ADDRESSES: 172.30.60.12
    networks: {default: {ipv4_address: 172.30.60.12}}
    ports: ["127.0.0.1:8062:8060"]
    volumes: ["node2:/var/lib/holdline", "./compose/cluster.toml:/etc/holdline/cluster.toml:ro"]

  node3:
    <<: *node
    environment:
      <<: *settings
      HOLDLINE_CLUSTER_ADVERTISE: node3:7060
      HOLDLINE_SIP_ADDRESSES: 172.30.60.13
    networks: {default: {ipv4_address: 172.30.60.13}}
    ports: ["127.0.0.1:8063:8060"]
    volumes: ["node3:/var/lib/holdline", "./compose/cluster.toml:/etc/holdline/cluster.toml:ro"]

  # Founds the cluster, and does nothing if it exists. In production, run this command once and by hand: if all volumes
  # were ever missing, it would create a new, empty cluster.
  init:
    <<: *holdline
    command: [cluster, init, --wait=5m]
    environment:
      HOLDLINE_URL: https://node1:8060
      HOLDLINE_TOKEN_FILE: /run/secrets/admin.token
      HOLDLINE_CLUSTER_KEY_FILE: /run/secrets/cluster.key
    healthcheck: {disable: true}
    depends_on: [node1, node2, node3]

  carrier:
    <<: *sipp
    command: -sf carrier.xml -i 172.30.60.22 -p 5060 -nostdin -f 10 -m ${CALLS:-1000000000}
    networks: {default: {ipv4_address: 172.30.60.22}}

  caller:
    <<: *sipp
    command: >-
      172.30.60.11 -sf caller.xml -inf nodes.csv -s 4930123456 -i 172.30.60.21 -p 5060 -nostdin -f 10
      -r ${CPS:-2} -l 10000 -m ${CALLS:-1000000000} -recv_timeout ${CALL_SECONDS:-30}s -aa
    networks: {default: {ipv4_address: 172.30.60.21}}
    depends_on:
      carrier: {condition: service_started}
      init: {condition: service_completed_successfully}
      node1: {condition: service_healthy}
      node2: {condition: service_healthy}
      node3: {condition: service_healthy}

  prometheus:
    profiles: [monitoring]
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    secrets: [admin.token]
    volumes:
      - ./compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/rules.yml:/etc/prometheus/rules.yml:ro

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./compose/grafana-datasource.yml:/etc/grafana/provisioning/datasources/holdline.yml:ro
      - ./compose/grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/holdline.yml:ro
      - ./grafana:/etc/grafana/dashboards:ro

networks:
  default:
    ipam: {config: [{subnet: 172.30.60.0/24}]}

volumes: {node1: {}, node2: {}, node3: {}}

secrets:
  cluster.key: {file: ./compose/secrets/cluster.key}
  admin.token: {file: ./compose/secrets/admin.token}
