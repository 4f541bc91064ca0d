# Written by `ringpostctl init`. ringpostd(8) lists every option.
name: "a"
data_dir: /var/lib/ringpost
listen_client_urls: "https://127.0.0.2:2379"
advertise_client_urls: "https://127.0.0.2:2379"
nats:
  listen: "127.0.0.2:4222"
  advertise: "127.0.0.2:4222"
  tls: true
auth:
  required: true
  root_password_file: /etc/ringpost/root-password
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
