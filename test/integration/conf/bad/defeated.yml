queues:
  policies:
    - {match: a, delay_ms: 1000, ttl_ms: 1000}
    - {match: b, envelope: never, reply_to: c}
