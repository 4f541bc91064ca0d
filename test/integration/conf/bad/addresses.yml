# Conflicts between addresses. Each comment precedes the port that it describes.
ports:
  # Twice, none of a host, and a gateway off the link.
  - device: a
    ipv4: [10.0.0.1/24, 10.0.0.1/16]
    ipv6: [ff02::1/64]
    gateway: [10.0.0.254, 10.0.0.253, fd00::9]
  # Another port's, a small MTU, and itself as gateway.
  - device: b
    ipv4: 10.0.0.1/24
    ipv6: fd00:1::1/64
    gateway: fd00:1::1
    mtu: 1000
    neighbours: fd00:1::8=2:0:0:0:0:9
  # A tag that there is not, neighbours that cannot be.
  - device: c
    ipv6: fd00:2::1/64
    vlan: 4095
    neighbours: [fd00:2::9=02:00:00:00:00:09, "fd00:2::9=03:00:00:00:00:09", fd00:3::9=02:00:00:00:00:09]
    dad: perhaps
  # Nothing that peers could be told.
  - device: d
    ipv6: fe80::1/64
