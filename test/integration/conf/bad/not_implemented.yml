# A durable queue or a Raft cluster without data_dir is refused.
node: 6f1b6c0e-3f0a-4a63-9a57-0d4b4a2f9e01
initial-cluster: a=http://10.0.0.1:2380,b=http://10.0.0.2:2380
snapshot-count: 10000
queues:
  policies:
    - {match: orders, durability: disk}
  rebalance_s: 10
rack: a
