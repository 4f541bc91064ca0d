links: &l
  per_peer: *l
ports: &p [*p, {device: *p}]
