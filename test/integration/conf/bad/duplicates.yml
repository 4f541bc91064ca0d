term: 1
term: 2
listen_client_urls: localhost:1
listen-client-urls: localhost:2
links:
  per_peer: 1
  per_peer: 1
links:
  listen: 1
