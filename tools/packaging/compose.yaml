# SPDX-License-Identifier: Apache-2.0
#
# Three nodes, a worker, an HTTP server with its relay, and the front door on one machine. See docs/how-to/operations.md.
# The cluster has no logins, so the ports are published on 127.0.0.1 only.
name: ringpost

x-members: &members --initial-cluster=node1=http://node1:2380,node2=http://node2:2380,node3=http://node3:2380

# Ringpost's services use the image that node1 builds.
x-service: &service
  image: localhost/ringpost
  pull_policy: never
  restart: on-failure
  # A node waits up to 5 s until its stop is safe, up to 60 s for its queues to move, and up to 10 s to leave.
  stop_grace_period: 90s

services:
  node1:
    <<: *service
    build:
      context: ../..
      dockerfile: tools/packaging/Containerfile
      args:
        BASE: ${RP_BASE_IMAGE:-docker.io/library/debian:trixie-slim}
    command: [--name=node1, --auth-allow-unauthenticated, *members]
    volumes: ["node1:/var/lib/ringpost"]
    ports: ["127.0.0.1:2379:2379", "127.0.0.1:4222:4222"]

  node2:
    <<: *service
    command: [--name=node2, --auth-allow-unauthenticated, *members]
    volumes: ["node2:/var/lib/ringpost"]

  node3:
    <<: *service
    command: [--name=node3, --auth-allow-unauthenticated, *members]
    volumes: ["node3:/var/lib/ringpost"]

  worker:
    <<: *service
    entrypoint: [ringpostctl]
    command: ["--endpoints=node1:2379,node2:2379,node3:2379", work, shout, --, tr, a-z, A-Z]
    depends_on: [node1, node2, node3]

  # Put your own HTTP server here. Only the relay needs to reach the server, so the server publishes no port.
  server:
    image: docker.io/library/busybox:stable
    command: [sh, -c, "echo hello >/tmp/index.html && exec httpd -f -p 8080 -h /tmp"]
    restart: on-failure
    init: true

  # The services stop in the reverse order of depends_on, and a request may take 10 minutes to finish.
  relay:
    <<: *service
    entrypoint: [ringpost-http]
    command: [work, site, "--to=http://server:8080", --health=/, --slots=4, "--servers=node1:4222,node2:4222,node3:4222"]
    stop_grace_period: 660s
    depends_on: [node1, node2, node3, server]

  http:
    <<: *service
    entrypoint: [ringpost-http]
    command: [serve, --queue=shout, --queue=site, "--listen=:8000", --host=http, "--servers=node1:4222,node2:4222,node3:4222"]
    ports: ["127.0.0.1:8000:8000"]
    stop_grace_period: 660s
    depends_on: [node1, node2, node3, worker, relay]

volumes:
  node1:
  node2:
  node3:
