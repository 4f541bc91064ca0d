term: 1
---
term: 2
