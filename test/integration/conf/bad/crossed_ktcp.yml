links: {transport: tcp}
limits: {peers: 1}
initial_advertise_peer_urls: [a:1, b:1, A:1, "localhost:2379", "http://127.0.0.1:2379"]
listen_client_urls: []
