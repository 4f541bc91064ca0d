queues:
  policies:
    - {match: "a*", dead_letter: "inbox:11111111111111111111111111111111"}
    - {match: "b*", reply_to: "ch:a.b.c"}
