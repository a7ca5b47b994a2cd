# Empty, so that no target is down in a cluster of one cell. compose.cells.yaml mounts cell-b.yml in its place.
[]
