# The nodes of compose.cells.yaml.
- targets: [b1:7403, b2:7403, b3:7403]
