# Written by `ringpostctl init`. ringpostd(8) lists every option.
# The node takes its host's name, and the address from which it reaches the members.
edge: true
# The node keeps nothing, and a directory in memory is safe from a full disk.
data_dir: /run/ringpost/edge
listen_client_urls: "https://127.0.0.1:2379"
nats:
  listen: "127.0.0.1:4222"
  tls: true
shm:
  socket: /run/ringpost/client.sock
auth:
  required: true
initial_cluster_token: ringpost-c545f69b4dc0f5aa
initial_cluster:
  - "a=https://127.0.0.2:2380"
  - "b=https://127.0.0.3:2380"
  - "c=https://127.0.0.4:2380"
links:
  secret_file: /etc/ringpost/cluster-secret
  tls: true
tls:
  cert_file: /etc/ringpost/node.pem
  key_file: /etc/ringpost/node.key
  peer_cert_file: /etc/ringpost/node.pem
  peer_key_file: /etc/ringpost/node.key
  peer_ca_file: /etc/ringpost/ca.pem
