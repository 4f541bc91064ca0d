# Only the entries 1, 3 and 4 have settings that never apply.
queues:
  policies:
    - {match: "tasks-*", durability: disk}
    - {match: tasks-mail, rate_limit: 10}
    - {match: "a*", priority: 1}
    - {match: "a?c*", priority: 2}
    - {match: ab, durability: memory, priority: 3}
    - {match: ac, durability: disk, copies: 2}
    - {match: "b?", priority: 1}
    - {match: "b*", copies: 5}
    - {match: "*", durability: memory}
