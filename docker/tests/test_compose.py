"""compose.yaml with many writers, as its users meet it: one cluster, which each test leaves healthy."""

import json
import re
import shutil
import time
import unittest

from playwright.sync_api import expect, sync_playwright

from machine import DOCKER, PATIENCE, PICTURES, PROJECT, SCRATCH, VISITS, Compose, get, query, recipe, run, scratch_file, until
from test_monitoring import ALERTS, CELL_METRICS, WATCHED, WATCHED_WITH_CELLS

COPY = SCRATCH / "docker"
# ./up builds its image, from the programs at hand. No package brings Grafana.
STAGES = {"programs": f"{SCRATCH}/programs", "authorities": "docker-image://server"}
OFFLINE = {"authority": {"build": {"context": str(PROJECT), "additional_contexts": STAGES}}, "grafana": {"profiles": ["absent"]}}
FILES = COPY / "compose.yaml", scratch_file("offline.yaml", {"services": OFFLINE})
compose = Compose("synapse", *FILES, SYNAPSE_IMAGE="synapsedb:by-up", SYNAPSE_WRITERS="many")
ctl, sql = compose.ctl, compose.sql
SERVERS = ["pg1", "pg2", "pg3"]


def setUpModule():
    shutil.copytree(DOCKER, COPY, ignore=shutil.ignore_patterns(".env"))
    unittest.addModuleCleanup(compose.down)
    began = time.monotonic()
    said = run(COPY / "up", env=compose.env)
    assert "http://127.0.0.1:7403/" in said, said
    print(f"built and up after {time.monotonic() - began:.0f} s", flush=True)
    everywhere(VISITS)


def everywhere(statement):
    sql("pg1", statement)
    ctl("n1", "wait")


def equal():
    for node in "n1", "n2", "n3":
        ctl(node, "health", "--ready", f"--wait={PATIENCE}s")
    ctl("n1", "wait")
    ctl("n1", "verify")


def conflict(table, columns, on_n1, on_n2):
    everywhere(f"CREATE TABLE {table} ({columns})")
    ctl("n1", "link", "hold", "--from=n1", "--to=n2")
    until(lambda: "held" in ctl("n2", "status"))
    sql("pg1", f"INSERT INTO {table} VALUES {on_n1}")
    sql("pg2", f"INSERT INTO {table} VALUES {on_n2}")
    ctl("n1", "link", "resume", "--from=n1", "--to=n2")
    equal()


class Cluster(unittest.TestCase):
    def test_the_ports_take_the_password_of_dot_env_and_no_other(self):
        password = re.search("POSTGRES_PASSWORD=(.+)", (COPY / ".env").read_text())[1]
        self.assertNotIn(password, run("docker", "inspect", "synapse-pg1-1"))
        for port in 5432, 5433, 5434:
            psql = "psql", f"postgresql://postgres@127.0.0.1:{port}/app", "-c", "INSERT INTO visits (place) VALUES ('outside')"
            run(*psql, env={"PGPASSWORD": password})
            self.assertIn("authentication failed", run(*psql, env={"PGPASSWORD": "wrong"}, code=2))
        equal()
        self.assertEqual(sql("pg2", "SELECT count(*) FROM visits WHERE place = 'outside'"), "3")
        self.assertEqual(sql("pg1", "SELECT rolsuper FROM pg_roles WHERE rolname = 'synapse'"), "f")
        until(lambda: "the nodes have the key" in ctl("n1", "cert", "list"))

    def test_a_new_cluster_gets_32_places_and_one_that_exists_is_not_given_them(self):
        self.assertEqual([sql(server, "SELECT max_nodes FROM synapse.node") for server in SERVERS], ["32"] * 3)
        # As in a new clone. --no-recreate leaves the containers as they are.
        clone = shutil.copytree(DOCKER, SCRATCH / "clone", ignore=shutil.ignore_patterns(".env"))
        run(clone / "up", "--no-recreate", "pg1", env=compose.env)
        self.assertIn("\nSYNAPSE_MAX_NODES=\n", (clone / ".env").read_text())

    def test_a_node_that_crashes_comes_back_in_new_containers_and_loses_nothing(self):
        compose("kill", "n3")
        sql("pg3", "INSERT INTO visits (place) VALUES ('crash')")
        compose("kill", "pg3")
        compose("rm", "--force", "pg3", "n3")
        sql("pg1", "INSERT INTO visits (place) SELECT 'crash' FROM generate_series(1, 1000)")
        until(lambda: ctl("n1", "health", "--ready", code=1))
        ctl("n1", "health")
        compose.up()
        equal()
        self.assertEqual(sql("pg3", "SELECT count(*) FROM visits WHERE place = 'crash'"), "1001")

    def test_the_manual_replaces_a_node_whose_volumes_are_lost(self):
        sql("pg1", "INSERT INTO visits (place) VALUES ('before')")
        steps = recipe("containers.md", "Replace a node whose volumes are lost")
        run("bash", "-e", "-o", "pipefail", "-c", steps, env=compose.env, input="")
        sql("pg3", "INSERT INTO visits (place) VALUES ('after')")
        equal()

    def test_a_backup_is_restored_beside_the_cluster_to_before_a_mistake(self):
        until(lambda: "can be restored" in ctl("n1", "backup", "status"))
        sql("pg2", "INSERT INTO visits (place) VALUES ('precious')")
        ctl("n1", "backup", "take")
        sql("pg3", "INSERT INTO visits (place) VALUES ('precious')")
        equal()
        before = sql("pg1", "SELECT clock_timestamp()")
        sql("pg1", "DELETE FROM visits WHERE place = 'precious'")
        restore = "run", "--rm", "restore", "n1", "--target-time", before
        until(lambda: compose(*restore, "--plan"))
        compose(*restore)
        compose.up("restored")
        self.assertEqual(sql("restored", "SELECT count(*) FROM visits WHERE place = 'precious'"), "2")
        self.assertIn("a server runs", compose(*restore, "--delta", code=3))
        compose("stop", "restored")
        compose(*restore, "--delta", "--discard-wal")

    def test_prometheus_has_data_for_every_panel_and_every_alert(self):
        conflict("counted", "id int PRIMARY KEY", "(1)", "(1)")
        run("promtool", "check", "metrics", input=get(7403, "/metrics"))
        until(lambda: len(query("up == 1")) == 3)
        for text in sorted(WATCHED - WATCHED_WITH_CELLS):
            with self.subTest(text):
                until(lambda: query(text))
        self.assertEqual([name for name in CELL_METRICS if query(name)], [])
        self.assertEqual(len(json.loads(get(9090, "/api/v1/targets"))["data"]["activeTargets"]), 3)
        self.assertEqual(len(json.loads(get(9090, "/api/v1/rules"))["data"]["groups"][0]["rules"]), len(ALERTS))


class Page(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.browser = cls.enterClassContext(sync_playwright()).chromium.launch(executable_path=shutil.which("chromium"))
        expect.set_options(timeout=1000 * PATIENCE)

    def open(self, width, **options):
        page = self.enterContext(self.browser.new_page(viewport={"width": width, "height": 700}, **options))
        asked, errors = set(), []
        page.on("request", lambda request: asked.add(request.url))
        page.on("pageerror", lambda error: errors.append(error))
        page.goto("http://127.0.0.1:7403/")
        self.addCleanup(lambda: self.assertEqual((asked, errors), ({page.url, page.url + "v1/status"}, [])))
        return page

    def test_a_healthy_cluster_is_read_with_the_keyboard_and_a_silent_daemon_shows(self):
        page = self.open(1200)
        expect(page.get_by_role("status")).to_have_text("All is well")
        expect(page.locator("#nodes li")).to_have_count(3)
        expect(page.get_by_text("caught up")).to_have_count(6)
        expect(page.get_by_role("img")).to_have_count(6)
        expect(page.locator("#archive")).to_contain_text("ago")
        expect(page.locator("#archive")).to_contain_text(re.compile(r"WAL kept for its slot\d"))
        page.screenshot(path=PICTURES / "healthy.png", full_page=True)
        page.keyboard.press("Tab")
        for verdict in "Paused", "All is well":
            page.keyboard.press("Enter")
            expect(page.get_by_role("status")).to_have_text(verdict)
        for name in "Summary", "Nodes", "Links", "Conflicts", "Archive", "This node":
            page.keyboard.press("Tab")
            expect(page.get_by_role("region", name=name)).to_be_focused()
        compose("stop", "n1")
        expect(page).to_have_title("No answer · SynapseDB")
        compose("start", "n1")
        expect(page.get_by_role("status")).to_have_text("All is well")
        expect(page.get_by_role("region", name="This node")).to_be_focused()

    def test_trouble_is_shown_on_a_phone_with_what_to_do(self):
        page = self.open(360, color_scheme="dark", is_mobile=True)
        name = "<img src=x>_and_a_name_that_is_longer_than_a_phone_is_wide"
        conflict(f'"{name}"', "id int PRIMARY KEY, mail text UNIQUE", "(1, 'a'), (2, 'same')", "(1, 'b'), (3, 'same')")
        sql("pg1", "SET synapse.ddl TO alone; ALTER TABLE visits ADD CONSTRAINT here CHECK (place <> 'refused')")
        sql("pg2", "INSERT INTO visits (place) VALUES ('refused')")
        until(lambda: sql("pg3", "UPDATE visits SET place = 'seen' WHERE place = 'refused' RETURNING id"))
        expect(page.locator("#conflicts")).to_contain_text(name)
        for text in "cannot apply a transaction of n2 to public.visits", "synapsectl apply retry --from n2", "displaced 1 row":
            expect(page.locator("#findings")).to_contain_text(text)
        expect(page.locator("#links")).to_contain_text("n1 waits for n2")
        self.assertEqual(page.evaluate("document.documentElement.scrollWidth"), 360)
        page.screenshot(path=PICTURES / "phone.png", full_page=True)
        sql("pg1", f'SET synapse.ddl TO alone; ALTER TABLE visits DROP CONSTRAINT here; TRUNCATE "{name}"')
        equal()
        expect(page.get_by_role("status")).to_have_text("All is well")

    def test_a_server_that_hangs_is_unhealthy_and_shows_on_another_nodes_page(self):
        page = self.open(1200)
        compose("pause", "pg3")
        expect(page.locator("#findings")).to_contain_text("on n3: PostgreSQL does not answer")
        ctl("n3", "health", code=1)
        compose("unpause", "pg3")
        expect(page.get_by_role("status")).to_have_text("All is well")

    def test_a_link_that_is_out_of_sight_is_explained(self):
        page = self.open(1200)
        compose("stop", "n3")
        expect(page.locator("#links")).to_contain_text("out of sight")
        expect(page.get_by_text("Out of sight: this node has no link")).to_be_visible()
        compose("start", "n3")
        expect(page.get_by_role("status")).to_have_text("All is well")
        expect(page.locator("#unseen")).to_be_hidden()

    def test_a_certificate_near_its_end_stands_out(self):
        page = self.open(1200)
        page.clock.set_fixed_time(time.time() + 719.5 * 86400)
        expect(page.locator("#node .warn")).to_have_text("10 days left")
