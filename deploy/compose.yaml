# Three nodes on one machine, for evaluation and development. See "Docker Compose" in README.md.
#
#   deploy/compose up --wait
#
# That script chooses the project name, which prefixes the volume names. A `name` in this file would detach the volumes
# of clusters that were started without one.

x-node: &node
  image: rookery:0.12.0
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s
  ulimits:
    nofile: ${OPEN_FILES_MAX:-1048576}
  depends_on:
    secrets: {condition: service_completed_successfully}
  command:
    - serve
    - --api=0.0.0.0:8443
    - --ops=0.0.0.0:8080
    - --peer=0.0.0.0:8550
    - --join=n1:8550,n2:8550,n3:8550
    - --expect-voters=3
    - --join-secret-file=/run/secrets/join.secret
    - --admin-token-file=/run/secrets/admin.token
  healthcheck:
    test: [CMD, rookery, ready]
    interval: 5s
    timeout: 15s
    start_period: 2m

x-settings: &settings
  ROOKERY_NODE__GRACE_PERIOD_S: "50"
  ROOKERY_SECURITY__TLS_NAMES: '["n1", "n2", "n3"]'
  # For the commands that run in the containers.
  ROOKERY_TOKEN_FILE: /run/secrets/admin.token

services:
  # Generates the admin token and the join secret once. Files in deploy/secrets take precedence.
  secrets:
    image: busybox:1.37
    network_mode: none
    volumes: ["secrets:/secrets", ".:/deploy:ro"]
    command:
      - sh
      - -euc
      - |
        umask 077
        cd /secrets
        for name in admin.token join.secret; do
          if [ -f /deploy/secrets/$$name ]; then
            cat /deploy/secrets/$$name > new && mv new $$name
          elif [ ! -s $$name ]; then
            hexdump -v -n 32 -e '32/1 "%02x" "\n"' /dev/urandom > $$name
          fi
          chown 10001:10001 $$name
        done
  n1:
    <<: *node
    # Builds the image if it is missing. Only one service may, because parallel builds of one tag collide.
    build: {context: .., dockerfile: deploy/Dockerfile}
    environment: {<<: *settings, ROOKERY_NODE__NAME: n1, ROOKERY_CLUSTER__ADVERTISE_PEER: "n1:8550"}
    volumes: ["n1:/var/lib/rookery", "secrets:/run/secrets:ro"]
    ports: ["8883:8883", "${API_ADDRESS:-127.0.0.1}:8443:8443", "127.0.0.1:8081:8080"]
  n2:
    <<: *node
    environment: {<<: *settings, ROOKERY_NODE__NAME: n2, ROOKERY_CLUSTER__ADVERTISE_PEER: "n2:8550"}
    volumes: ["n2:/var/lib/rookery", "secrets:/run/secrets:ro"]
    ports: ["8884:8883", "${API_ADDRESS:-127.0.0.1}:8444:8443", "127.0.0.1:8082:8080"]
  n3:
    <<: *node
    environment: {<<: *settings, ROOKERY_NODE__NAME: n3, ROOKERY_CLUSTER__ADVERTISE_PEER: "n3:8550"}
    volumes: ["n3:/var/lib/rookery", "secrets:/run/secrets:ro"]
    ports: ["8885:8883", "${API_ADDRESS:-127.0.0.1}:8445:8443", "127.0.0.1:8083:8080"]

volumes: {n1: {}, n2: {}, n3: {}, secrets: {}}
