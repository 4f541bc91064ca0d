# Dead letters that would circulate forever. The last queue names itself, which is allowed.
node: 00000000-0000-0000-0000-000000000001
queues:
  policies:
    - match: jobs
      dead_letter: dead-1
    - match: dead-1
      dead_letter: dead-2
    - match: dead-2
      dead_letter: dead-1
    - match: dead-*
      dead_letter: dead-3
