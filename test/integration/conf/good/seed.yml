# An unmodified configuration file of etcds.
name: default
data_dir: ""
wal_dir: ""
snapshot_count: 10000
heartbeat_interval: 100
election_timeout: 1000
listen_client_urls: http://10.0.0.1:2379
initial_advertise_peer_urls: http://10.0.0.1:2379,http://10.0.0.2:2379,http://10.0.0.3:2379
node: 6f1b6c0e-3f0a-4a63-9a57-0d4b4a2f9e01
cluster: 0d9c9b3c-8a1e-4f59-9f06-27b9f2b9d7aa
term: 3
local_prefix: /local/,/secret/
local_prefix_except: /local/shared/
local_only_prefix: /secret/
readonly_prefix: /secret/
zone: eu
zone_prefix: /zone/
peer_zones: 10.0.0.2:2379=eu, 10.0.0.3=us
clickhouse_url: http://user:pw@127.0.0.1:8123
clickhouse_db: ""
log_level: info
max_txn_ops: 128
max_request_bytes: 1572864
client_cert_auth: false
