links:
  per_peer: 1
 listen: 7400
