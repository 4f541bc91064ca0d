name: a
data_dir: /var/lib/ringpost
initial_cluster: a=https://10.0.0.1:2380,b=https://10.0.0.2:2380
tls: {peer_cert_file: node.pem, peer_key_file: node.key, peer_ca_file: ca.pem}
links: {tls: false}
