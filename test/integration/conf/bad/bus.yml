queues:
  policies:
    - {match: "jobs", dead_letter: letters}
    - {match: "ticks", backend: store, ttl_ms: 5, overflow: drop-oldest, dead_letter: dead, fail_fast: true}
    - {match: "letters", backend: store, depth_max: 10}
