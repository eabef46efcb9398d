# A cluster of three members on one machine. See "Docker Compose" in docs/server/docker.md.
name: leasekv

x-member: &member
  build:
    context: ../..
    dockerfile: leasekv-server/packaging/Dockerfile
  environment:
    LEASEKV_PASSWORD: ${LEASEKV_PASSWORD:?set the password of members and operators in .env}
    LEASEKV_STANDALONE_PASSWORD: ${LEASEKV_STANDALONE_PASSWORD:?set the password of applications in .env}
  # Without a limit, each member would count on the whole machine.
  mem_limit: ${LEASEKV_MEMORY_LIMIT:?set the memory limit of each member in .env, such as 1g}
  restart: unless-stopped
  healthcheck:
    # The image has no HTTP client.
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/7080 && printf 'GET /ready HTTP/1.0\r\n\r\n' >&3 && grep '^HTTP/1.. 200' <&3
    interval: 15s
    # A member is not ready while it loads its directory or catches up.
    start_period: 5m

# The options are not in `entrypoint`, so that `docker compose run` can replace them by a tool's.
services:
  kv1:
    <<: *member
    command:
      - --advertise=kv1:6379
      - &members --members=kv1:6379,kv2:6379,kv3:6379
      - &standalone --listen-standalone=0.0.0.0:6380
      - &http --http=127.0.0.1:7080
      # The three volumes share a disk.
      - &history --max-history=1gb
    ports: ["127.0.0.1:6381:6380"]
    volumes: ["kv1:/data"]
  kv2:
    <<: *member
    command: ["--advertise=kv2:6379", *members, *standalone, *http, *history]
    ports: ["127.0.0.1:6382:6380"]
    volumes: ["kv2:/data"]
  kv3:
    <<: *member
    command: ["--advertise=kv3:6379", *members, *standalone, *http, *history]
    ports: ["127.0.0.1:6383:6380"]
    volumes: ["kv3:/data"]

volumes:
  kv1:
  kv2:
  kv3:
