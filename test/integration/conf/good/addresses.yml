ports:
  - device: a
    ipv4: [10.0.0.1/24, 10.0.1.1/24]
    ipv6: [fd00::1/64, "2001:db8::1/48", fe80::2/64]
    gateway: [10.0.0.254, fe80::1]
    vlan: 100
    ttl: 10
    dscp: 46
    neighbours: [10.0.0.254=02:00:00:00:00:fe, fe80::1=02:00:00:00:00:FE]
    dad: no
