node:
name: ~
links:
ports:
queues:
  policies: null
limits:
  queue_depth:
