node: [a, b]
local_prefix: {a: b}
links: 3
ports: {device: x}
queues:
  policies: [just-a-text]
shards:
  - cpus
readonly_prefix:
  - [nested]
? [complex, key]
: 1
