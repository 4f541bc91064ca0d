# flags: --queues-policies-match a --queues-policies-match=b --queues-policies-ttl-ms 5 --queues-policies-1-ttl-ms 7 --wal-dir /x --queues-policies-1-fail-fast
node: 00000000-0000-0000-0000-000000000001
queues:
  policies:
    - match: of-the-file
      dead_letter: dead
