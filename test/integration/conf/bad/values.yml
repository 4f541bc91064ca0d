node: 12345678-1234-1234-1234-12345678
cluster: 00000000-0000-0001-0000-00000000000g
listen_client_urls: ["http://", "localhost:0", "localhost:70000", "[::1", "a b:1", "ok:1"]
initial_advertise_peer_urls: ftp://x:1
peer_zones: [a, "a=", "=z", "h:1=z"]
log_levels: [queue, queue=loud, nobody=info]
metrics: {listen: justahost}
local_prefix: [""]
name: "a\0b"
