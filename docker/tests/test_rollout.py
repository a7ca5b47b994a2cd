"""`helm upgrade` with the chart's own hooks, against a model of the API server and of the StatefulSet controller."""

import json
import os
import re
import ssl
import subprocess
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer

from machine import PATIENCE, SCRATCH, run, until
from test_chart import ENDPOINT, render

ACCOUNT = SCRATCH / "account"
LONG_AGO, TOO_LATELY = "2020-01-01T00:00:00Z", "2999-01-01T00:00:00Z"
# What the API server has made of the chart of 0.1.0, which named no strategy.
RELEASED = {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}
MAIN = [f"shop-synapse-{index}" for index in range(3)]


class Kubernetes(HTTPServer):
    """Runs the pods of an older release. A pod that it makes is not ready until the test says so."""

    def __init__(self, parts):
        super().__init__(("127.0.0.1", 0), Request)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(ACCOUNT / "ca.crt", ACCOUNT / "key")
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.parts, self.sets, self.taken, self.looks, self.budget = parts, {}, [], 0, True
        self.pods: dict[str, dict[str, str | None]] = {}
        for part in self.of_kind("StatefulSet"):
            self.store(part | {"spec": part["spec"] | {"updateStrategy": RELEASED}}, "old")
            for name in self.pods_of(part):
                self.pods[name] = {"revision": "old", "since": LONG_AGO}

    def of_kind(self, kind):
        return [part for part in self.parts if part["kind"] == kind]

    def pods_of(self, part):
        return [f"{part['metadata']['name']}-{index}" for index in range(part["spec"]["replicas"])]

    def store(self, part, revision):
        status = {"observedGeneration": 1, "updateRevision": revision}
        self.sets[part["metadata"]["name"]] = part | {"metadata": part["metadata"] | {"generation": 1}, "status": status}

    def take(self, name):
        self.pods[name] = {"revision": self.sets[name.rpartition("-")[0]]["status"]["updateRevision"], "since": None}
        self.taken.append(name)

    def apply(self):
        """Helm's part, and the controller's first step (`updateStatefulSet` in stateful_set_control.go)."""
        for part in self.of_kind("StatefulSet"):
            strategy = self.sets[part["metadata"]["name"]]["spec"]["updateStrategy"] | part["spec"].get("updateStrategy", {})
            assert strategy["type"] == "RollingUpdate" or not strategy.get("rollingUpdate"), "the API server refuses that"
            self.store(part, "new")
            if strategy["type"] == "RollingUpdate":
                self.take(self.pods_of(part)[-1])

    def allows(self, verb, resource, name):
        rules = [rule for role in self.of_kind("Role") for rule in role["rules"]]
        return any(verb in it["verbs"] and resource in it["resources"] and name in it.get("resourceNames", [name]) for it in rules)

    def answer(self, method, path, body):
        found = re.fullmatch(r"/apis?/(?:apps/)?v1/namespaces/shop/(\w+)(?:/([\w-]+))?(/eviction)?(?:\?.*)?", path)
        assert found, path
        resource, name, more = found.groups("")
        verb = {"GET": "get" if name else "list", "PATCH": "patch", "POST": "create"}[method]
        if not self.allows(verb, resource + more, name):
            return 403, {}
        if resource == "statefulsets":
            if name in self.sets and body:
                self.sets[name]["spec"] |= body["spec"]
            return (200, self.sets[name]) if name in self.sets else (404, {})
        if verb == "list":
            self.looks += 1
            return 200, {"items": [pod(name, **it) for name, it in self.pods.items()]}
        if not self.budget:
            return 429, {}
        self.take(name)
        return 201, {}

    def hooks(self, event):
        """Starts the jobs of an event."""
        env = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(self.server_port), "SERVICE_ACCOUNT_DIR": str(ACCOUNT)}
        jobs = [job for job in self.of_kind("Job") if event in job["metadata"]["annotations"]["helm.sh/hook"].split(",")]
        commands = [it["command"] + it["args"] for job in jobs for it in job["spec"]["template"]["spec"]["containers"]]
        assert not re.search(r"\$[$(]", str(commands)), "a kubelet would replace that"
        return [subprocess.Popen(command, env=os.environ | env, stdout=subprocess.DEVNULL) for command in commands]


def pod(name, revision, since):
    ready = {"type": "Ready", "status": str(bool(since)), "lastTransitionTime": since or LONG_AGO}
    return {"metadata": {"name": name, "uid": revision, "labels": {"controller-revision-hash": revision}}, "status": {"conditions": [ready]}}


class Request(BaseHTTPRequestHandler):
    server: Kubernetes

    def do_GET(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])) or "null")
        is_known = self.headers["Authorization"] == "Bearer secret"
        status, answer = self.server.answer(self.command, self.path, body) if is_known else (401, {})
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())
        self.connection.unwrap()

    do_PATCH = do_POST = do_GET

    def log_message(self, *_):
        pass


class Rollout(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        ACCOUNT.mkdir()
        (ACCOUNT / "token").write_text("secret")
        (ACCOUNT / "namespace").write_text("shop")
        names = "-subj", "/CN=kubernetes", "-addext", "subjectAltName=IP:127.0.0.1"
        run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", *names, "-keyout", ACCOUNT / "key", "-out", ACCOUNT / "ca.crt")

    def upgrade(self, down, **values):
        """Returns Kubernetes, and the jobs for which Helm waits at the end."""
        cluster = Kubernetes(render(**values))
        threading.Thread(target=cluster.serve_forever, daemon=True).start()
        self.addCleanup(cluster.server_close)
        self.addCleanup(cluster.shutdown)
        for name in down:
            cluster.pods[name]["since"] = None
        self.end(self.start(cluster, "pre-upgrade"))
        cluster.apply()
        return cluster, self.start(cluster, "post-upgrade")

    def start(self, cluster, event):
        jobs = cluster.hooks(event)
        for job in jobs:
            self.addCleanup(job.wait)
            self.addCleanup(job.kill)
        return jobs

    def end(self, jobs):
        self.assertEqual([job.wait(PATIENCE) for job in jobs], [0] * len(jobs))

    def stays_at(self, cluster, taken):
        """The job has looked at the pods as they are now, and has done all that it would."""
        looks = cluster.looks
        until(lambda: cluster.looks >= looks + 2 or len(cluster.taken) > len(taken))
        self.assertEqual(cluster.taken, taken)

    def test_no_pod_is_taken_while_another_is_down(self):
        first, second, third = MAIN
        cluster, jobs = self.upgrade([first])
        self.stays_at(cluster, [first])
        cluster.pods[first]["since"] = TOO_LATELY
        self.stays_at(cluster, [first])
        cluster.pods[first]["since"] = LONG_AGO
        self.stays_at(cluster, [first, third])
        # A pod fails in the midst of the upgrade.
        cluster.pods[first]["since"] = None
        cluster.pods[third]["since"] = LONG_AGO
        self.stays_at(cluster, [first, third])
        # A machine is being drained.
        cluster.budget, cluster.pods[first]["since"] = False, LONG_AGO
        self.stays_at(cluster, [first, third])
        cluster.budget = True
        self.stays_at(cluster, [first, third, second])
        self.assertEqual([job.poll() for job in jobs], [None])
        cluster.pods[second]["since"] = LONG_AGO
        self.end(jobs)

    def test_pods_of_other_cells_count_too(self):
        cell = ["shop-synapse-b-0", "shop-synapse-b-1"]
        cluster, _ = self.upgrade(cell, endpoint=ENDPOINT, cells=[{"name": "b", "nodes": 2}])
        self.stays_at(cluster, [])
        cluster.pods[cell[0]]["since"] = LONG_AGO
        self.stays_at(cluster, [cell[1]])
