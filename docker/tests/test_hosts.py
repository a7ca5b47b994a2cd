"""compose.node.yaml: a project for each machine. One network stands in for that between the machines."""

import unittest

from machine import DOCKER, PATIENCE, VISITS, Compose, run, scratch_file, until

FILE = DOCKER / "compose.node.yaml"


class Hosts(unittest.TestCase):
    def host(self, i, **env):
        lan = {
            "services": {"synapsed": {"networks": {"default": {}, "lan": {"aliases": [f"db{i}.test"]}}}},
            "networks": {"lan": {"external": True}},
        }
        env |= {"SYNAPSE_NODE": f"n{i}", "SYNAPSE_ADVERTISE": f"db{i}.test:7401", "POSTGRES_PASSWORD": "it's $ecret"}
        env |= {"WRITER_PORT": f"640{i}", "READER_PORT": f"650{i}"}
        host = Compose(f"host{i}", FILE, scratch_file(f"lan{i}.yaml", lan), PG_PORT=f"610{i}", LINK_PORT=f"620{i}", PAGE_PORT=f"630{i}", **env)
        self.addCleanup(host.down)
        host("up", "--detach")
        return host

    def test_a_second_machine_joins_with_a_token_and_gets_the_rows(self):
        run("docker", "network", "create", "lan")
        first, second = self.host(1, SYNAPSE_CREATE="yes"), self.host(2)
        until(lambda: "belongs to no cluster yet" in second("logs", "synapsed"))
        until(lambda: first.ctl("synapsed", "health"))
        for host in first, second:
            host.sql("postgres", VISITS)
        first.sql("postgres", "INSERT INTO visits (place) VALUES ('first')")
        second.env["SYNAPSE_JOIN_TOKEN"] = first.ctl("synapsed", "node", "add", "n2", "--quiet")
        second("up", "--detach")
        second.ctl("synapsed", "health", f"--wait={PATIENCE}s")
        insert = "psql", "postgresql://postgres@127.0.0.1:6402/app", "-c", "INSERT INTO visits (place) VALUES ('second')"
        until(lambda: run(*insert, env={"PGPASSWORD": "it's $ecret"}))
        # The used token is still in its environment.
        second("restart", "synapsed")
        for host in second, first:
            host.ctl("synapsed", "health", "--ready", f"--wait={PATIENCE}s")
        first.ctl("synapsed", "wait")
        first.ctl("synapsed", "verify")
        self.assertEqual(first.sql("postgres", "SELECT count(*) FROM visits"), "2")

    def test_swarm_reads_the_file_and_pins_both_services(self):
        env = {"SYNAPSE_NODE": "n1", "SYNAPSE_ADVERTISE": "db1.test:7401", "POSTGRES_PASSWORD": "x"}
        self.assertEqual(run("docker", "stack", "config", "-c", FILE, env=env).count("node.labels.synapse == n1"), 2)
