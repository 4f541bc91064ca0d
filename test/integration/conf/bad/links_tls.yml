# TLS wants a certificate, its key and who signs those of peers.
links:
  tls: on
tls:
  peer_ca_file: ca.pem
