# The first entry names no durability, so the second would put the local queues on disk.
local_prefix: /q/here-
queues:
  policies:
    - {match: "here-*", priority: 1}
    - {match: "*", durability: disk}
