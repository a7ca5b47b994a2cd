# The pod with index 0 is the node n0, and so on. Read docs/operate/kubernetes.md before you change this later.
nodes: 3
# More cells beside main, for sharded tables, like [{ name: b, nodes: 3 }]. Their nodes are b_0, b_1, and so on.
# They need endpoints with a quorum, and share all other values with main.
cells: []
# The most nodes of the cell main. So many nodes and cells get their own ranges of sequences. It cannot be changed later.
# Choose 32 for a new cluster. 16 is what a release has that was installed without this value.
maxNodes: 16
# The database that is replicated. It cannot be changed later.
database: app

synapsed:
  # Required: the image of docker/Dockerfile, in a registry that your cluster reaches.
  image: ""
  storage: 10Gi
  # Keep it below `storage`: large transactions need room beside the journal.
  journalLimit: 6GB
  memoryLimit: 256MB
  # Tables that stay local, like public.sessions.
  exclude: []
  resources: { requests: { cpu: 100m, memory: 320Mi } }

# one: only the writer's server takes writes. many: each does, and conflicts are resolved.
# Empty: a release that exists keeps its choice, and a new one has one writer unless `endpoint.enabled` is false.
writers: ""

# One address, with a pool and failover: port 5000 of the Service writes, and 5001 reads. A failover needs three nodes.
# With one writer, port 5432 of the Service is the same as port 5000.
endpoint:
  enabled: true
  # off, durable or applied.
  quorum: durable
  # Server connections of each pod, for each role, node and port.
  poolSize: 10
  # The endpoints' certificates have the Service's names. Add those of a load balancer, for sslmode=verify-full.
  certificateNames: []

# It holds only if the cluster's network plugin enforces NetworkPolicies. Both lists are like `from` of an ingress rule.
networkPolicy:
  enabled: true
  # Who may reach the endpoints, the links, and with many writers the servers. All ask for a login. Empty: everybody.
  clients: []
  # Who may reach port 7403, which asks for none, like [{ namespaceSelector: { matchLabels: { team: ops } } }]. Empty: nobody.
  monitoring: []

postgres:
  # A Debian variant of the official image, or one made from it.
  image: postgres:17-bookworm
  storage: 20Gi
  # Settings of the server, like shared_buffers: 1GB.
  parameters: {}
  resources: { requests: { cpu: 250m, memory: 512Mi } }

backup:
  # The archive, like s3://bucket/{node}?region=eu-central-1. Empty: no WAL is archived, and no backup is taken.
  store: ""
  # A Secret whose keys become the environment of whatever reaches the store, like AWS_ACCESS_KEY_ID.
  credentials: ""
  # Instead of a bucket: a ReadWriteMany claim, mounted at /archive. Then `store` is /archive/{node}.
  existingClaim: ""
  schedule: "17 2 * * *"
  keepWindow: 14d

# A Secret with `password`, `ca.crt` and `ca.key`. Empty: the chart makes one. Argo CD and `helm template` need yours.
existingSecret: ""
storageClass: ""
serviceType: ClusterIP
clusterDomain: cluster.local
serviceAccountName: ""
imagePullSecrets: []
nodeSelector: {}
tolerations: []
# Empty: the nodes of a cell prefer different regions, zones and machines.
affinity: {}
# The label of a pod that names its node's region, like topology.kubernetes.io/zone. Empty: the nodes have no region.
regionLabel: ""
podAnnotations: {}
