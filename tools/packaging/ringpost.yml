# An example for /etc/ringpost/ringpost.yml, the configuration of ringpost.service.
#
# With this file as it is, the service runs one node that needs no NIC and no hugepages. The node serves
# etcd clients on localhost:2379 and NATS clients on localhost:4222.
# ringpostd(8) lists every option. /usr/share/doc/ringpost/how-to/nics.md shows how to add a NIC.
#
#   ringpostd --config /etc/ringpost/ringpost.yml --check-config    checks this file
#   systemctl reload ringpost                                       applies the reloadable options
#   systemctl restart ringpost                                      applies the others
#
# The service runs as the user ringpost, which must be able to read every file that is named here.
# The service sets admin_socket to /run/ringpost/admin.sock. If you put a password in this file, run:
#   chown root:ringpost /etc/ringpost/ringpost.yml && chmod 640 /etc/ringpost/ringpost.yml

## ---- Options for operators ----

## The name of this node in member lists.
#name: host-a

## Keys, users and queues are stored here. With "", the node keeps everything in memory.
## Remove this option for broadcast mode; see /usr/share/doc/ringpost/how-to/broadcast-mode.md.
data_dir: /var/lib/ringpost

## The address for clients. It belongs to a NIC of the kernel.
#listen_client_urls: http://192.0.2.1:2379

## The address for NATS clients and the SDKs. The default serves only this host, and "" turns the
## listener off.
#nats:
#  listen: 192.0.2.1:4222

## The names and peer addresses of all nodes, including this node. A node that has run alone
## refuses to start with this list until you empty data_dir.
#initial_cluster:
#  - host-a=http://192.0.2.1:2380
#  - host-b=http://192.0.2.2:2380
#  - host-c=http://192.0.2.3:2380

## The socket for programs on this host that use libringpost. Every account may connect, and logs in
## as on a client URL.
#shm:
#  socket: /run/ringpost/client.sock

## The secret with which nodes authenticate each other. The file has at least 32 bytes, is the same on
## all nodes, belongs to the user ringpost and has mode 600.
#links:
#  secret_file: /etc/ringpost/secret

## The NICs that carry messages between nodes. Without ports, messages use the kernel's sockets.
## Bind each NIC with ringpost-bind-nic, and then check the host with ringpost-check-host.
#ports:
#  - device: "0000:03:00.0"
#    ipv4: 198.51.100.1/24
#    mtu: 1500

## The CPUs that poll the NICs.
#shards:
#  cpus: auto

## The memory for packet buffers. Queued messages use limits.queue_memory_bytes instead.
#dpdk:
#  memory_mib: auto
#  hugepages: auto

## One of error, warning, info, debug and trace. Read the log with: journalctl -u ringpost
#log_level: info

## ---- Options for tuning ----
## Change these options only if a measurement or a guide gives a reason. ringpostd(8) lists the others.

## The Raft timers in milliseconds. Members that are far apart need longer times.
#heartbeat_interval: 100
#election_timeout: 1000

## How long a disconnected consumer keeps its unacked messages.
#queues:
#  resume_ms: 5000
