# Adding data_dir to the configuration of a broadcast cluster must not start unrelated nodes.
data_dir: /var/lib/ringpost
initial_advertise_peer_urls: [http://10.0.0.1:2379, http://10.0.0.2:2379]
