"""The configuration that the image writes from its environment, without a server."""

import json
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

    def test_the_names_of_the_certificate_go_into_any_endpoint_and_make_none(self) -> None:
        names = ["shop.test", "*.shop.test", "10.0.0.1"]
        for extra, wanted in [
            ("", names),
            ('[replication]\n[endpoint]\nlisten = "0.0.0.0:5000"\n[endpoint.roles.report]\npool-size = 5', names),
            ('[endpoint]\ncertificate-names = ["own.test"]', ["own.test"]),
        ]:
            with self.subTest(extra):
                written = tomllib.loads(start(CERTIFICATE_NAMES="shop.test, *.shop.test 10.0.0.1", MAX_NODES="32", EXTRA_CONFIG=extra))
                self.assertEqual((written["endpoint"]["certificate-names"], written["replication"]), (wanted, {"max-nodes": 32}))
        self.assertNotIn("endpoint", tomllib.loads(start(CERTIFICATE_NAMES="shop.test", WRITERS="many")))
        self.assertNotIn("certificate-names", start(CERTIFICATE_NAMES=""))

    def test_it_does_not_offer_the_port_without_a_password(self) -> None:
        ports = json.loads(run("docker", "image", "inspect", "--format={{json .Config.ExposedPorts}}", "synapsedb:local"))
        self.assertEqual(sorted(ports), ["5000/tcp", "5001/tcp", "7401/tcp"])

    def test_a_max_nodes_that_is_no_number_is_refused_by_name(self):
        self.assertIn("SYNAPSE_MAX_NODES=many: expected a number", start(MAX_NODES="many", code=2))
