"""The configuration that the image writes from its environment, without a server."""

import tomllib
import unittest

from machine import run

# The script waits for a server once it has written the file.
SCRIPT = """
synapse-node 2>/tmp/said & node=$!
until [ -s /etc/synapse/token ]; do kill -0 $node 2>/dev/null || { cat /tmp/said >&2; exit 2; }; sleep 0.05; done
cat /etc/synapse/synapse.toml
"""


def start(code=0, **variables):
    options = [f"--env=SYNAPSE_{name}={value}" for name, value in {"NODE": "n1", **variables}.items()]
    return run("docker", "run", "--rm", "--network=none", *options, "synapsedb:local", "bash", "-c", SCRIPT, code=code)


class Image(unittest.TestCase):
    def test_without_the_variables_the_daemon_keeps_its_defaults(self):
        self.assertNotRegex(start(MAX_NODES="", CELL=""), "max-nodes|cell")

    def test_max_nodes_shares_the_section_of_the_extra_configuration(self):
        for extra, wanted in [
            ("", {"max-nodes": 32}),
            ('[endpoint]\nlisten = "0.0.0.0:5000"', {"max-nodes": 32}),
            ("[schema]\n  [ replication ] # ours\nexclude = []\n[conflicts]", {"max-nodes": 32, "exclude": []}),
            ("[replication]\n# max-nodes = 20", {"max-nodes": 32}),
            ("[replication]\nmax-nodes=20", {"max-nodes": 20}),
        ]:
            with self.subTest(extra):
                written = tomllib.loads(start(MAX_NODES="32", CELL="b", EXTRA_CONFIG=extra))
                self.assertEqual((written["replication"], written["node"]["cell"]), (wanted, "b"))

    def test_a_max_nodes_that_is_no_number_is_refused_by_name(self):
        self.assertIn("SYNAPSE_MAX_NODES=many: expected a number", start(MAX_NODES="many", code=2))
