"""compose.node.yaml: a project for each machine. One network stands in for that between the machines."""

import unittest

from machine import DOCKER, PATIENCE, SCRATCH, VISITS, Compose, get, run, scratch_file, until, verify_full

FILE, PORTS = DOCKER / "compose.node.yaml", DOCKER / "compose.node.ports.yaml"
PASSWORD, SECRET = "it's $ecret", SCRATCH / "postgres.password"
NODE = {"SYNAPSE_NODE": "n1", "SYNAPSE_ADVERTISE": "db1.test:7401"}
WITH_A_LOGIN = dict.fromkeys([5000, 5001, 7401], "0.0.0.0")


class Hosts(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        SECRET.touch(0o600)
        SECRET.write_text(f"{PASSWORD}\n")

    def host(self, i, *files, **env):
        lan = {
            "services": {"synapsed": {"networks": {"default": {}, "lan": {"aliases": [f"db{i}.test"]}}}},
            "networks": {"lan": {"external": True}},
        }
        env |= {"SYNAPSE_NODE": f"n{i}", "SYNAPSE_ADVERTISE": f"db{i}.test:7401", "POSTGRES_PASSWORD_FILE": str(SECRET)}
        env |= {"WRITER_PORT": f"640{i}", "READER_PORT": f"650{i}"}
        host = Compose(f"host{i}", FILE, *files, scratch_file(f"lan{i}.yaml", lan), PG_PORT=f"610{i}", LINK_PORT=f"620{i}", PAGE_PORT=f"630{i}", **env)
        self.addCleanup(host.down)
        host("up", "--detach")
        return host

    def test_a_second_machine_joins_with_a_token_and_gets_the_rows(self):
        run("docker", "network", "create", "lan")
        first, second = self.host(1, PORTS, SYNAPSE_CREATE="yes"), self.host(2, SYNAPSE_CERTIFICATE_NAMES="shop.test")
        until(lambda: "belongs to no cluster yet" in second("logs", "synapsed"))
        until(lambda: first.ctl("synapsed", "health"))
        for host in first, second:
            host.sql("postgres", VISITS)
        first.sql("postgres", "INSERT INTO visits (place) VALUES ('first')")
        second.env["SYNAPSE_JOIN_TOKEN"] = first.ctl("synapsed", "node", "add", "n2", "--quiet")
        second("up", "--detach")
        second.ctl("synapsed", "health", f"--wait={PATIENCE}s")
        insert = "psql", "postgresql://postgres@127.0.0.1:6402/app", "-c", "INSERT INTO visits (place) VALUES ('second')"
        until(lambda: run(*insert, env={"PGPASSWORD": PASSWORD}))
        self.check_what_the_machines_show(first, second)
        # The used token is still in its environment.
        second("restart", "synapsed")
        for host in second, first:
            host.ctl("synapsed", "health", "--ready", f"--wait={PATIENCE}s")
        first.ctl("synapsed", "wait")
        first.ctl("synapsed", "verify")
        self.assertEqual(first.sql("postgres", "SELECT count(*) FROM visits"), "2")

    def check_what_the_machines_show(self, first: Compose, second: Compose) -> None:
        self.assertNotIn(PASSWORD, run("docker", "inspect", "host2-postgres-1", "host2-synapsed-1"))
        self.assertEqual(run("docker", "port", "host2-postgres-1"), "")
        self.assertNotIn("7403", run("docker", "port", "host2-synapsed-1"))
        self.assertEqual(run("docker", "port", "host1-postgres-1", "5432"), "127.0.0.1:6101")
        self.assertEqual(run("docker", "port", "host1-synapsed-1", "7403"), "127.0.0.1:6301")
        get(6301, "/healthz")
        authority, login = SCRATCH / "hosts.crt", {"PGPASSWORD": PASSWORD}
        authority.write_text(first.ctl("synapsed", "cert", "ca"))
        for name in "db2.test", "shop.test":
            until(lambda name=name: run("psql", verify_full(name, 6402, authority), "-c", "SELECT", env=login))
        self.assertIn("does not match", run("psql", verify_full("other.test", 6402, authority), "-c", "SELECT", env=login, code=2))

    def test_only_ports_with_tls_and_a_login_reach_the_network_unless_an_address_is_named(self) -> None:
        self.assertEqual(Compose("host", FILE, **NODE).published(), WITH_A_LOGIN)
        self.assertEqual(Compose("host", FILE, PORTS, **NODE).published(), WITH_A_LOGIN | {5432: "127.0.0.1", 7403: "127.0.0.1"})
        named = Compose("host", FILE, PORTS, PG_BIND="10.0.0.1", MONITOR_BIND="10.0.1.1", **NODE)
        self.assertEqual(named.published(), WITH_A_LOGIN | {5432: "10.0.0.1", 7403: "10.0.1.1"})

    def test_no_server_starts_without_the_file_of_its_password(self) -> None:
        host = Compose("bare", FILE, POSTGRES_PASSWORD_FILE=str(SCRATCH / "absent.password"), **NODE)
        self.addCleanup(host.down)
        self.assertIn("absent.password", host("up", "--detach", "postgres", code=1))

    def test_swarm_reads_the_file_and_pins_both_services(self):
        self.assertEqual(run("docker", "stack", "config", "-c", FILE, env=NODE).count("node.labels.synapse == n1"), 2)

    def test_swarm_refuses_the_ports_that_it_would_publish_on_all_addresses(self) -> None:
        self.assertIn("host_ip", run("docker", "stack", "config", "-c", FILE, "-c", PORTS, env=NODE, code=1))
