queues:
  policies:
    - {match: a, delay_ms: 1000, ttl_ms: 1000}
    - {match: b, envelope: never, reply_to: c}
    - {match: c, job_ttl_ms: 2000, job_ttl_max_ms: 1000}
    - {match: d, delay_ms: 1000, job_ttl_max_ms: 1000}
    - {match: e, keep_success_ms: 2000, keep_max_ms: 1000}
    - {match: f, keep_success_ms: 60}
