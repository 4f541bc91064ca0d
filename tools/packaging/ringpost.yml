# Configuration of ringpost.service.
#
# With nothing set, the service runs one node on localhost:2379 and needs no NIC and no hugepages.
# ringpostd(8) lists every option. /usr/share/doc/ringpost/how-to/nics.md shows how to link two hosts.
#
#   ringpostd --config /etc/ringpost/ringpost.yml --check-config    checks this file
#   systemctl reload ringpost                                       applies the reloadable options
#   systemctl restart ringpost                                      applies the others
#
# The service runs as the user ringpost, which must be able to read every file that is named here.
# The service sets admin_socket to /run/ringpost/admin.sock. If you put a password in this file, run:
#   chown root:ringpost /etc/ringpost/ringpost.yml && chmod 640 /etc/ringpost/ringpost.yml

## The name of this node in member lists.
#name: host-a

## The identity of this node. Give every node its own UUID, and keep it:
##   cat /proc/sys/kernel/random/uuid
#node: 0b6f1c1e-5a0d-4c58-9d0e-7f3a2b1c4d5e

## The identity of the cluster, which is the same on all nodes.
#cluster: 7d2e8a40-3c6d-4e9f-8a77-1b0c525f0e4a

## The address for clients and for the control traffic of peers. It belongs to a NIC of the kernel.
#listen_client_urls: http://192.0.2.1:2379

## The client addresses of all nodes, including this node.
#initial_advertise_peer_urls:
#  - http://192.0.2.1:2379
#  - http://192.0.2.2:2379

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

## The memory for messages and packet buffers.
#dpdk:
#  memory_mib: auto
#  hugepages: auto

## One of error, warning, info, debug and trace. Read the log with: journalctl -u ringpost
#log_level: info
