"""compose.yaml with its defaults: one writer, and one address in front of the three nodes. Then compose.cells.yaml adds a cell behind it."""

import json
import re
import shutil
import unittest

from playwright.sync_api import expect, sync_playwright

from machine import DOCKER, PATIENCE, PICTURES, PROJECT, Compose, get, query, recipe, run, scratch_file, until
from test_monitoring import WATCHED_WITH_CELLS

ADDRESS = re.search(r"postgresql://app@127\S+", (PROJECT / "docs/operate/containers.md").read_text())[0]
FILES = (DOCKER / "compose.yaml",)
PASSWORDS = {"POSTGRES_PASSWORD": "root", "GRAFANA_PASSWORD": "unused"}
compose = Compose("endpoint", *FILES, **PASSWORDS)
MAIN, B = ["n1", "n2", "n3"], ["b1", "b2", "b3"]
CELLS = *FILES, DOCKER / "compose.cells.yaml"
as_shipped = Compose("endpoint", *CELLS, **PASSWORDS)
# Twelve containers beside a build can stall for longer than a writer's lease, and a new writer would undo the move.
WITH_SECTION = Compose("endpoint", *FILES, DOCKER / "compose.endpoint.yaml", **PASSWORDS)
SECTION = json.loads(WITH_SECTION("config", "--format=json"))["services"]["n1"]["environment"]["SYNAPSE_EXTRA_CONFIG"]
PATIENT = {"environment": {"SYNAPSE_EXTRA_CONFIG": SECTION + 'failover-after = "20s"', "SYNAPSE_REGION": "eu"}}
with_cells = Compose("endpoint", *CELLS, scratch_file("patient.yaml", {"services": dict.fromkeys(MAIN + B, PATIENT)}), **PASSWORDS)
TENANTS = range(1, 201)


def sql(statements):
    return run("psql", ADDRESS, "-qAt", "--set=ON_ERROR_STOP=1", input=statements, env={"PGPASSWORD": "secret"})


def start(project, nodes, *others):
    project.up(*nodes, *others)
    for node in nodes:
        project.ctl(node, "health", "--ready", f"--wait={PATIENCE}s")


def follow(heading, project):
    run("bash", "-e", "-o", "pipefail", "-c", recipe("containers.md", heading), env=project.env, input="")


class Files(unittest.TestCase):
    def test_the_nodes_of_the_second_cell_are_set_up_like_those_of_main(self):
        services = json.loads(as_shipped("config", "--format=json"))["services"]

        def settings(name):
            own = "SYNAPSE_NODE", "SYNAPSE_POSTGRES_HOST", "SYNAPSE_CELL"
            service = services[name] | {"ports": None, "depends_on": None}
            service["environment"] = {key: value for key, value in service["environment"].items() if key not in own}
            service["volumes"] = [(volume["target"], volume.get("read_only")) for volume in service["volumes"]]
            return service

        for i in 1, 2, 3:
            self.assertEqual(settings(f"b{i}"), settings(f"n{i}"))
            self.assertEqual(settings(f"pgb{i}"), settings(f"pg{i}"))
        without = json.loads(compose("config", "--format=json"))["services"]
        self.assertEqual(services["pg1"]["command"][:-1], without["pg1"]["command"])

    def test_bind_opens_only_the_ports_that_ask_for_a_password(self) -> None:
        self.assertEqual(set(as_shipped.published().values()), {"127.0.0.1"})
        for variable, ports in ("BIND", {3000, 5000, 5001, 5432}), ("MONITOR_BIND", {7403, 9090}):
            published = Compose("endpoint", *CELLS, **PASSWORDS, **{variable: "10.0.0.1"}).published()
            self.assertEqual({port for port, address in published.items() if address == "10.0.0.1"}, ports)


class Endpoint(unittest.TestCase):
    """One cluster. The tests run in the order of their names, so the failover is that of a cluster with one cell."""

    @classmethod
    def setUpClass(cls):
        cls.addClassCleanup(with_cells.down)
        start(compose, MAIN)
        follow("One address", compose)
        cls.browser = cls.enterClassContext(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        expect.set_options(timeout=1000 * PATIENCE)

    def test_the_address_of_the_manual_outlives_the_writer_that_the_page_names(self):
        sql("CREATE TABLE t (id serial PRIMARY KEY)")
        sql("INSERT INTO t DEFAULT VALUES")
        writer = json.loads(get(7403, "/v1/status"))["writer"]["node"]
        peer = next(node for node in MAIN if node != writer).replace("n", "pg")
        self.assertIn("not the writer", compose.exec(peer, "psql", "-U", "postgres", "app", "-c", "DELETE FROM t", code=1))
        with self.browser.new_page() as page:
            page.goto("http://127.0.0.1:7403/")
            expect(page.locator("#nodes li", has_text="writer")).to_contain_text(writer)
            cards = page.get_by_role("region", name="Writer, quorum and pools").get_by_role("listitem")
            expect(cards).to_contain_text([f"Writer of main{writer}", "needs2 nodes", "writer portserves", "reader portserves"])
            expect(page.locator("#sharding")).to_be_hidden()
        compose("kill", writer, writer.replace("n", "pg"))
        self.addCleanup(start, compose, MAIN)
        until(lambda: sql("SELECT count(*) FROM t") == "1")
        sql("INSERT INTO t DEFAULT VALUES")
        self.assertEqual(sql("SELECT count(*) FROM t"), "2")

    def test_the_second_cell_of_the_manual_takes_shards_and_is_watched(self):
        sql("CREATE TABLE notes (tenant int PRIMARY KEY, note text); SELECT synapse.shard_table('notes', 'tenant')")
        sql(f"INSERT INTO notes SELECT i, 'of ' || i FROM generate_series({TENANTS[0]}, {TENANTS[-1]}) i")
        start(with_cells, MAIN + B, "prometheus")
        # The manual takes the roles from the server of n1, which need not be the writer.
        with_cells.ctl("n2", "writer", "move", "--to", "n2")
        follow("A second cell", with_cells)
        until(lambda: query('synapse_cell_shards{cell="b"} > 0'))
        # This waits for the rest of the moves.
        with_cells.ctl("n1", "shard", "rebalance", "--confirm")

        notes = sql("".join(f"SELECT note FROM notes WHERE tenant = {tenant};" for tenant in TENANTS))
        self.assertEqual(notes.splitlines(), [f"of {tenant}" for tenant in TENANTS])
        for server in "pg3", "pgb3":
            until(lambda server=server: 80 <= int(with_cells.sql(server, "SELECT count(*) FROM notes")) <= 120)
            self.assertEqual(with_cells.sql(server, "SELECT max_nodes FROM synapse.node"), "16")
        with_cells.ctl("n1", "cell", "verify")

        # Homes and feeds have metrics only while there are any.
        with_cells.ctl("n1", "shard", "home", "0", "--region=eu", "--confirm")
        for server in "pg1", "pg2", "pg3", "pgb1", "pgb2", "pgb3":
            with_cells.sql(server, "GRANT CREATE ON DATABASE app TO app")
        sql("CREATE PUBLICATION shop FOR TABLE notes")
        with_cells.ctl("n1", "feed", "create", "search", "--publication=shop")
        until(lambda: len(query("up == 1")) == 6)
        run("promtool", "check", "metrics", input=get(7403, "/metrics"))
        self.assertIn("synapse_cell_up", WATCHED_WITH_CELLS)
        for text in sorted(WATCHED_WITH_CELLS):
            with self.subTest(text):
                until(lambda text=text: query(text))

        self.look_at_cells("cells.png", 7403, 1200)
        self.look_at_cells("cells-phone.png", 7433, 360, color_scheme="dark", is_mobile=True)

    def look_at_cells(self, picture, port, width, **options):
        with self.browser.new_page(viewport={"width": width, "height": 700}, **options) as page:
            errors = []
            page.on("pageerror", lambda error: errors.append(error))
            page.goto(f"http://127.0.0.1:{port}/")
            cards = page.get_by_role("region", name="Cells").get_by_role("listitem")
            expect(cards).to_contain_text([re.compile(r"main.*\d+ shards.*n\d \(writer\)"), re.compile(r"b.*\d+ shards.*b\d \(writer\)")])
            expect(page.locator("#shards .shard")).to_have_count(256)
            expect(page.get_by_role("img", name=re.compile(r"Cell main has shards \d.*Cell b has shards \d"))).to_be_visible()
            expect(page.locator("#shards .moves")).to_have_count(0)
            in_b = int(with_cells.sql("pgb1", "SELECT synapse.shard_of(tenant) FROM notes LIMIT 1"))
            expect(page.locator("#shards .shard").nth(in_b)).to_have_attribute("title", f"shard {in_b}: b")
            page.screenshot(path=PICTURES / picture, full_page=True)
            self.assertEqual((page.evaluate("document.documentElement.scrollWidth"), errors), (width, []))
