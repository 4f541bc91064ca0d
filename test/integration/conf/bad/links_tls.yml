# TLS requires a certificate, its key, and the CA of the peers.
links:
  tls: on
tls:
  peer_ca_file: ca.pem
