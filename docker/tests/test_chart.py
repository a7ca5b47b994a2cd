"""The Helm chart: rendered, checked against Kubernetes' schemas, and its pods run by Docker."""

import base64
import os
import re
import shutil
import unittest
from typing import Any

import kubernetes_validate
import yaml

from machine import DOCKER, SCRATCH, VISITS, Compose, recipe, run, scratch_file, until, verify_full

HELM = "helm", "template", "shop", DOCKER / "chart", "--set=synapsed.image=synapsedb:local"
ON_A_CLAIM = {"store": "/archive/{node}", "existingClaim": "backups"}
ENDPOINT = {"enabled": True}
# kubectl exec [-i] POD -c CONTAINER -- COMMAND, for the containers that `services` names.
KUBECTL = """kubectl() {
    shift; local input=; [ "$1" != -i ] || { input=-i; shift; }
    docker exec $input "chart-$3${1#shop-synapse-}-1" "${@:5}"
}
"""


def render(**values):
    return [part for part in yaml.safe_load_all(run(*HELM, "--values", scratch_file("values.yaml", values))) if part]


def of_kind(kind, parts):
    return {part["metadata"]["name"]: part["spec"] for part in parts if part["kind"] == kind}


def selected(selector, parts, port=None):
    """The StatefulSets and CronJobs whose pods have these labels, and a port of that name."""
    jobs = {name: spec["jobTemplate"]["spec"] for name, spec in of_kind("CronJob", parts).items()}
    pods = {name: spec["template"] for name, spec in (of_kind("StatefulSet", parts) | jobs).items()}
    ports = lambda pod: [None, *(it["name"] for container in pod["spec"]["containers"] for it in container.get("ports", []))]
    return sorted(name for name, pod in pods.items() if selector.items() <= pod["metadata"]["labels"].items() and port in ports(pod))


def reached(parts: list[dict[str, Any]], labels: dict[str, str]) -> set[int]:
    """The ports of a node that the NetworkPolicy opens to a pod with these labels, in the release's namespace."""
    (policy,) = of_kind("NetworkPolicy", parts).values()
    assert policy["policyTypes"] == ["Ingress"]
    assert of_kind("StatefulSet", parts).keys() <= set(selected(policy["podSelector"]["matchLabels"], parts))

    def admits(rule: dict[str, Any]) -> bool:
        return not rule.get("from") or any(peer["podSelector"]["matchLabels"].items() <= labels.items() for peer in rule["from"])

    return {it["port"] for rule in policy["ingress"] if admits(rule) for it in rule["ports"]}


def services(pod, spec, index, files, cell=""):
    """The containers of a pod as services of Compose, set up as a kubelet would. `files` are Secret and ConfigMap."""
    volumes = {volume["name"]: volume for volume in spec["volumes"]}
    user = spec["securityContext"]

    def mount(wanted):
        volume = volumes.get(wanted["name"], {})
        path = SCRATCH / "pods" / ("shared" if "persistentVolumeClaim" in volume else pod) / wanted["name"]
        path.mkdir(parents=True, exist_ok=True)
        os.chown(path, 0, user["fsGroup"])
        path.chmod(0o2775)
        for kind in files.keys() & volume.keys():
            for item in volume[kind].get("items") or [{"key": name, "path": name} for name in files[kind]]:
                (path / item["path"]).write_text(files[kind][item["key"]])
        return f"{path}:{wanted['mountPath']}:{'ro' if wanted.get('readOnly') else 'rw'}"

    for position, container in enumerate(spec["containers"]):
        env = {}
        for entry in container["env"]:
            if "value" in entry:
                env[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], entry["value"])
            elif "fieldRef" in entry["valueFrom"]:
                env[entry["name"]] = str(index)
            else:
                assert entry["valueFrom"]["secretKeyRef"].get("optional"), entry
        service = {
            "image": container["image"],
            "command": container.get("args"),
            "environment": env,
            "user": f"{user['runAsUser']}:{user['runAsGroup']}",
            "read_only": container["securityContext"]["readOnlyRootFilesystem"],
            "cap_drop": container["securityContext"]["capabilities"]["drop"],
            "volumes": [mount(wanted) for wanted in container["volumeMounts"]],
        }
        if probe := container.get("readinessProbe"):
            service["healthcheck"] = {"test": ["CMD", *probe["exec"]["command"]], "interval": "2s", "retries": 90}
        else:
            service["profiles"] = ["jobs"]
        if position == 0:
            service["networks"] = {"default": {"aliases": [pod]}}
        else:
            service["network_mode"] = f"service:{spec['containers'][0]['name']}{cell}{index}"
        yield f"{container['name']}{cell}{index}", service


class Chart(unittest.TestCase):
    def test_what_is_rendered_fits_the_schemas_of_kubernetes(self):
        run("helm", "lint", "--strict", *HELM[3:])
        plain = render()
        kinds = ["ConfigMap", "Job", "Job", "NetworkPolicy", "PodDisruptionBudget", "Role", "RoleBinding", "Secret", "Service", "Service", "ServiceAccount", "StatefulSet"]
        self.assertEqual(sorted(part["kind"] for part in plain), kinds)
        full = render(
            nodes=1, database="123", existingSecret="ours", storageClass="fast", serviceAccountName="s3",
            imagePullSecrets=[{"name": "registry"}], tolerations=[{"operator": "Exists"}], nodeSelector={"disk": "ssd"},
            postgres={"parameters": {"autovacuum_freeze_max_age": 400000000, "work_mem": "8MB"}},
            backup={"store": "s3://bucket/{node}?region=x", "credentials": "aws"},
        )
        self.assertIn("'--autovacuum_freeze_max_age=400000000', '--work_mem=8MB'", str(full))
        self.assertNotIn("Secret", [part["kind"] for part in full])
        for part in plain + full + render(nodes=1, backup=ON_A_CLAIM, endpoint={"enabled": True, "quorum": False}):
            kubernetes_validate.validate(part, "1.34", strict=True)

    def test_the_pods_of_a_cell_prefer_different_regions_zones_and_machines(self):
        spec = of_kind("StatefulSet", render())["shop-synapse"]["template"]["spec"]
        terms = spec["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
        self.assertEqual([it["podAffinityTerm"]["topologyKey"].split("/")[1] for it in terms], ["region", "zone", "hostname"])

    def test_a_label_of_its_pod_gives_a_node_its_region(self):
        self.assertNotIn("SYNAPSE_REGION", str(render()))
        parts = render(regionLabel="topology.kubernetes.io/zone")
        for part in parts:
            kubernetes_validate.validate(part, "1.34", strict=True)
        daemon = of_kind("StatefulSet", parts)["shop-synapse"]["template"]["spec"]["containers"][1]
        label = {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}
        self.assertIn({"name": "SYNAPSE_REGION", "valueFrom": label}, daemon["env"])

    def test_the_service_leads_to_the_servers_themselves_only_with_many_writers(self):
        for values, port in ({}, "writer"), ({"writers": "many"}, "postgres"), ({"endpoint": {"enabled": False}}, "postgres"):
            self.assertEqual(of_kind("Service", render(**values))["shop-synapse"]["ports"][0]["targetPort"], port)

    def test_other_pods_reach_only_the_ports_that_applications_need(self) -> None:
        other_release = {"app.kubernetes.io/name": "synapsedb", "app.kubernetes.io/instance": "other"}
        for values, ports in [
            ({}, {5000, 5001, 7401}),
            # As after `helm upgrade --reuse-values` from a chart without these values.
            ({"networkPolicy": None, "clusterDomain": None, "endpoint": {"certificateNames": None}}, {5000, 5001, 7401}),
            ({"writers": "many"}, {5000, 5001, 5432, 7401}),
            ({"endpoint": {"enabled": False}}, {5432, 7401}),
        ]:
            with self.subTest(values):
                self.assertEqual(reached(render(**values), other_release), ports)
        self.assertEqual(of_kind("NetworkPolicy", render(networkPolicy={"enabled": False})), {})

    def test_named_clients_and_monitors_get_their_ports_and_the_release_keeps_its_own(self) -> None:
        web, prometheus = {"app": "web"}, {"app": "prometheus"}
        peers = {"clients": [{"podSelector": {"matchLabels": web}}], "monitoring": [{"podSelector": {"matchLabels": prometheus}}]}
        parts = render(networkPolicy=peers, cells=[{"name": "b", "nodes": 1}], backup=ON_A_CLAIM)
        for part in parts:
            kubernetes_validate.validate(part, "1.34", strict=True)
        self.assertEqual([reached(parts, labels) for labels in (web, prometheus, {})], [{5000, 5001, 7401}, {7403}, set()])
        jobs = [spec["jobTemplate"]["spec"] for spec in of_kind("CronJob", parts).values()]
        for spec in *of_kind("StatefulSet", parts).values(), *jobs:
            self.assertEqual(reached(parts, spec["template"]["metadata"]["labels"]), {5432, 7401})

    def test_wrong_values_are_refused_by_name(self):
        for wrong in "nodes=0", "replicas=3", "synapsed.image=", "backup.store=s3://one-for-all", "backup.existingClaim=alone", "endpoint.quorum=all", "networkPolicy.client=all":
            self.assertIn(re.search(r"(\w+)=", wrong)[1], run(*HELM, "--set", wrong, code=1))

    def test_cells_that_could_not_work_are_refused_by_name(self):
        b = {"name": "b", "nodes": 3}
        for said, values in [
            ("endpoint.enabled", {"cells": [b], "endpoint": {"enabled": False}}),
            ("endpoint.quorum", {"cells": [b], "endpoint": ENDPOINT | {"quorum": "off"}}),
            ("endpoint.quorum", {"cells": [b], "endpoint": ENDPOINT | {"quorum": False}}),
            ("a cell b already", {"cells": [b, b]}),
            ("a cell main already", {"cells": [b | {"name": "main"}]}),
            ("name", {"cells": [b | {"name": "b_1"}]}),
            ("nodes", {"cells": [{"name": "b"}]}),
            ("nodes", {"cells": [b | {"nodes": 0}]}),
            ("maxNodes is 16, and the cell main needs 17", {"nodes": 16, "cells": [b]}),
            ("maxNodes is 2, and the cell main needs 3", {"maxNodes": 2}),
        ]:
            with self.subTest(values):
                self.assertIn(said, run(*HELM, "--values", scratch_file("values.yaml", {"endpoint": ENDPOINT} | values), code=1))
        long = "helm", "template", "s" * 33, *HELM[3:], "--values", scratch_file("values.yaml", {"endpoint": ENDPOINT, "cells": [b]})
        self.assertIn("more than 33 characters", run(*long, code=1))

    def test_a_release_without_the_values_of_cells_keeps_its_selectors_and_its_max_nodes(self):
        released = {"app.kubernetes.io/name": "synapsedb", "app.kubernetes.io/instance": "shop", "app.kubernetes.io/component": "node"}
        # None: `helm upgrade --reuse-values` knows only the values of the older chart.
        for parts in render(nodes=16), render(cells=None, maxNodes=None):
            self.assertEqual(of_kind("StatefulSet", parts)["shop-synapse"]["selector"], {"matchLabels": released})
            self.assertEqual([spec["selector"] for spec in of_kind("Service", parts).values()], [released] * 2)
            self.assertNotRegex(str(parts), "max-nodes|MAX_NODES|max_prepared|SYNAPSE_CELL")
        with_cells = render(endpoint=ENDPOINT, cells=[{"name": "b", "nodes": 11}])
        self.assertEqual(of_kind("StatefulSet", with_cells)["shop-synapse"]["selector"], {"matchLabels": released})

    def test_each_cell_has_its_own_parts_and_an_endpoint_is_behind_each_port(self):
        cells = [{"name": "b", "nodes": 11}, {"name": "b1", "nodes": 1}, {"name": "n", "nodes": 1}]
        parts = render(endpoint=ENDPOINT, cells=cells, maxNodes=32, backup=ON_A_CLAIM, postgres={"parameters": {"max_connections": 300}})
        for part in parts:
            kubernetes_validate.validate(part, "1.34", strict=True)
        sets, balancers = of_kind("StatefulSet", parts), of_kind("Service", parts)
        self.assertEqual(sorted(sets), ["shop-synapse", "shop-synapse-b", "shop-synapse-b1", "shop-synapse-n"])
        for name, spec in sets.items():
            self.assertEqual(selected(spec["selector"]["matchLabels"], parts), [name])
            self.assertEqual(of_kind("PodDisruptionBudget", parts)[name]["selector"], spec["selector"])
            for port in balancers[spec["serviceName"]]["ports"]:
                self.assertEqual(selected(balancers[spec["serviceName"]]["selector"], parts, port["targetPort"]), [name])
            self.assertRegex(str(spec), "--max_prepared_transactions=300'.*max-nodes = 32")
        service = balancers["shop-synapse"]
        behind = {port["port"]: selected(service["selector"], parts, port["targetPort"]) for port in service["ports"]}
        self.assertEqual(behind, {5432: sorted(sets), 5000: sorted(sets), 5001: sorted(sets)})
        stores = re.findall(r"/archive/\w+", str(of_kind("CronJob", parts)))
        self.assertEqual((len(stores), len(set(stores))), (16, 16))

    def start(self, **values):
        """Returns the project of Compose that runs the pods, and the pods' names."""
        shutil.rmtree(SCRATCH / "pods", ignore_errors=True)
        parts = render(backup=ON_A_CLAIM, postgres={"image": os.environ["POSTGRES_IMAGE"]}, **values)
        data = {part["kind"]: part.get("data") for part in parts}
        secret = {key: base64.b64decode(value).decode() for key, value in data["Secret"].items()}
        files = {"secret": secret, "configMap": data["ConfigMap"]}
        pods, names = {}, []
        for name, nodes in of_kind("StatefulSet", parts).items():
            cell = f"{name}-".removeprefix("shop-synapse-")
            for index in range(nodes["replicas"]):
                names.append(f"{name}-{index}.{nodes['serviceName']}")
                pods.update(services(names[-1], nodes["template"]["spec"], index, files, cell))
                job = of_kind("CronJob", parts)[f"{name}-backup-{index}"]
                pods.update(services("job", job["jobTemplate"]["spec"]["template"]["spec"], index, files, cell))
        compose = Compose("chart", scratch_file("pods.yaml", {"services": pods}))
        self.addCleanup(compose.down)
        compose.up()
        return compose, names

    def test_clients_verify_an_endpoint_under_the_names_of_the_service_and_no_environment_has_the_password(self) -> None:
        compose, names = self.start(nodes=1, endpoint={"certificateNames": ["db.shop.test"]})
        password = (SCRATCH / f"pods/{names[0]}/password/password").read_text()
        self.assertNotIn(password, compose("--profile=*", "config"))
        authority = SCRATCH / "chart.crt"
        authority.write_text(until(lambda: compose.ctl("synapsed0", "cert", "ca")))
        address = run("docker", "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", "chart-postgres0-1")

        def ask(name: str, port: int, code: int = 0) -> str:
            return run("psql", verify_full(name, port, authority, address), "-c", "SELECT", env={"PGPASSWORD": password}, code=code)

        service = [f"shop-synapse{rest}" for rest in ("", ".default", ".default.svc", ".default.svc.cluster.local")]
        for name in *service, "db.shop.test":
            for port in 5000, 5001:
                until(lambda: ask(name, port))
        self.assertIn("does not match", ask("other.test", 5000, code=2))

    def test_the_endpoint_of_each_pod_commits_on_the_writer_with_a_quorum_and_reaches_a_second_cell(self):
        # All pods start at once, so those of b call on a cluster that has not begun.
        compose, names = self.start(nodes=2, endpoint=ENDPOINT, cells=[{"name": "b", "nodes": 2}], maxNodes=32)
        for server in "postgres0", "postgres1":
            compose.sql(server, "CREATE ROLE app LOGIN PASSWORD 'secret'")
        until(lambda: compose.ctl("synapsed0", "writer", "move", "--to=n0"))
        compose.sql("postgres0", "GRANT CREATE ON SCHEMA public TO app")

        def ask(pod, statements, port=5000):
            psql = "psql", f"postgresql://app:secret@{pod}:{port}/app", "-qAt", "--set=ON_ERROR_STOP=1"
            return compose("exec", "-T", "postgres0", *psql, input=statements)

        # The Service leads to the pods of b before that cell is added.
        question = "SELECT current_setting('synchronous_commit'), pg_postmaster_start_time(), synapse.check_quorum()"
        answers = {until(lambda: ask(pod, question)) for pod in names}
        self.assertEqual(len(answers), 1, answers)
        self.assertRegex(answers.pop(), r"^remote_write\|.*\|t$")

        ask(names[0], "CREATE TABLE notes (tenant int PRIMARY KEY); SELECT synapse.shard_table('notes', 'tenant')")
        ask(names[-1], "INSERT INTO notes SELECT generate_series(1, 50)")
        steps = recipe("kubernetes.md", "More cells").replace(" shop-synapse-b-2", "")
        run("bash", "-e", "-o", "pipefail", "-c", KUBECTL + steps, input="")
        # A writer that stalls on a busy machine loses its lease. That undoes a move, which the cluster then repeats.
        until(lambda: compose.ctl("synapsed0", "shard", "rebalance", "--confirm", "--output=json"))
        until(lambda: 10 < int(compose.sql("postgresb-1", "SELECT count(*) FROM notes")) < 40)
        reads = "".join(f"SELECT tenant FROM notes WHERE tenant = {tenant};" for tenant in range(1, 51))
        for pod in names:
            for port in 5000, 5001:
                self.assertEqual(ask(pod, reads, port).split(), [str(tenant) for tenant in range(1, 51)], (pod, port))
        self.assertEqual(compose.sql("postgresb-1", "SELECT node, max_nodes FROM synapse.node"), "b_1|32")
        compose("run", "--rm", "backupb-1")
        self.assertRegex(compose.ctl("synapsedb-1", "backup", "list"), "full.*Z$")

    def test_its_pods_become_a_cluster_and_its_job_takes_a_backup(self):
        compose, names = self.start(nodes=2, writers="many")
        compose.sql("postgres0", VISITS)
        for server in "postgres0", "postgres1":
            until(lambda: compose.sql(server, "SELECT to_regclass('visits')"))
            compose.sql(server, "INSERT INTO visits (place) VALUES ('pod')")
        until(lambda: compose.sql("postgres1", "SELECT count(*) FROM visits") == "2")
        until(lambda: "the nodes have the key" in compose.ctl("synapsed0", "cert", "list"))
        compose("run", "--rm", "backup1")
        self.assertRegex(compose.ctl("synapsed1", "backup", "list"), "full.*Z$")
        # What fsGroup may do to a volume when its pod starts again.
        compose("stop", "synapsed1")
        run("chmod", "-R", "g+rwX", SCRATCH / f"pods/{names[1]}/synapsed")
        compose.up()
