"""compose.endpoint.yaml: one address in front of the three nodes."""

import json
import re
import shutil
import unittest

from playwright.sync_api import expect, sync_playwright

from machine import DOCKER, PATIENCE, PROJECT, Compose, get, run, until

MANUAL = (PROJECT / "docs/operate/containers.md").read_text()


class Endpoint(unittest.TestCase):
    def test_the_address_of_the_manual_outlives_the_writer_that_the_page_names(self):
        files = DOCKER / "compose.yaml", DOCKER / "compose.endpoint.yaml"
        compose = Compose("endpoint", *files, POSTGRES_PASSWORD="root", GRAFANA_PASSWORD="unused")
        self.addCleanup(compose.down)
        compose.up("n1", "n2", "n3")
        for node in "n1", "n2", "n3":
            compose.ctl(node, "health", "--ready", f"--wait={PATIENCE}s")
        recipe = re.search("```sh\n(.*?)```", MANUAL, re.S)[1]
        run("sh", "-ec", recipe, env=compose.env, input="")
        address = re.search(r"postgresql://app@127\S+", MANUAL)[0]

        def sql(statement):
            return run("psql", address, "-qAt", "--command", statement, env={"PGPASSWORD": "secret"})

        sql("CREATE TABLE t (id serial PRIMARY KEY)")
        sql("INSERT INTO t DEFAULT VALUES")
        writer = json.loads(get(7403, "/v1/status"))["writer"]["node"]
        with sync_playwright() as playwright:
            page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
            page.goto("http://127.0.0.1:7403/")
            expect(page.locator("#nodes li", has_text="writer")).to_contain_text(writer, timeout=1000 * PATIENCE)
        compose("kill", writer, writer.replace("n", "pg"))
        until(lambda: sql("SELECT count(*) FROM t") == "1")
        sql("INSERT INTO t DEFAULT VALUES")
        self.assertEqual(sql("SELECT count(*) FROM t"), "2")
