# With data_dir, the cluster options have etcd's meaning.
data_dir: /var/lib/ringpost
name: c
node: 6f1b6c0e-3f0a-4a63-9a57-0d4b4a2f9e01
cluster: 7d2e8a40-3c6d-4e9f-8a77-1b0c525f0e4a
initial-cluster: a=http://10.0.0.1:2380,b=http://10.0.0.2:2380
initial-cluster-state: old
listen-peer-urls: https://10.0.0.3:2380
heartbeat-interval: 500
