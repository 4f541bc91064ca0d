queues:
  policies:
    - {match: a, delay_ms: 1000, ttl_ms: 1000}
    - {match: b, envelope: never, reply_to: c}
    - {match: c, job_ttl_ms: 2000, job_ttl_max_ms: 1000}
    - {match: d, delay_ms: 1000, job_ttl_max_ms: 1000}
