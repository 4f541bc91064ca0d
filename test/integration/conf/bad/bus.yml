queues:
  policies:
    - {match: "ticks", backend: store, depth_max: 10}
