# The public API. The excluded packages are the nodes' own protocols and formats, and change in any release.
version: v2
modules:
  - path: .
    excludes:
      - rookery/cluster
      - rookery/node
      - rookery/storage
