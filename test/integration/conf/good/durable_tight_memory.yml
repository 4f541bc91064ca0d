data_dir: /var/lib/ringpost
limits: {queue_memory_bytes: 4 MiB}
