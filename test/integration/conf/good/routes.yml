# TCP settings for specific peers.
tcp:
  syn_cookies: off
  routes:
    - peers: 10.1.0.0/16
      congestion: cubic
      ecn: accept
      rto_min_ms: 200
      ack_delay_us: 40000
      mtu: 1400
    - peers: fd00:1::/32
      ecn: off
