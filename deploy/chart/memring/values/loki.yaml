# One cache for Loki's chunks (both cache levels, L1 and L2) and results.
# Set `memory` by docs/sizing.md. docs/query-tiers.md has Loki's settings.
# Chunks and results never change, so two copies at level `one`, the default for two copies, are enough.
copies: 2
# When memory is full, rarely read items keep one copy. A crash then costs reads from the object store.
coldCopies: 1
# Everything can be fetched again, so a dropped refill is no reason to switch to LRU.
eviction: adaptive
# Chunks have 1.5 MB and more, results up to 5 MB.
maxItemSize: 5m
# Clients keep their connections, so a new pod would get few. Each connection that moves costs one request.
spreadConnections: true
# Shares of the memory. To add or change one, use `extraNamespaces`. Results have hashed keys, and use what these leave.
namespaces:
  # Chunks, in both cache levels. With tenants, their keys begin with the tenant's name instead of "fake".
  - {prefix: "fake/", memoryMin: 60%}
  # Lists of bloom blocks.
  - {prefix: "bloom/", memoryMin: 5%}
