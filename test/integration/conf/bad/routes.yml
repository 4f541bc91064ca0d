# Invalid routes of the TCP stack.
tcp:
  syn_cookies: sometimes
  routes:
    - congestion: reno
    - peers: 10.0.0.0/33
      mtu: 30000
    - peers: fd00::/64
      ecn: maybe
